//! One run of `kubeadm backup`: it saves the store, then the volumes, deletes old backups and records the outcome.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Seek as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::{Client, Session};
use daemon::Clock;
use jiff::{SignedDuration, Timestamp};

use super::archive::Passphrase;
use super::destination::Destination;
use super::location::Location;
use super::s3_options::S3Options;
use super::status::{self, Run, Success};
use super::{Contents, check_own_cluster, file_name, fill, host_passphrase, volumes, write_atomically};
use crate::cluster::backup::{self as settings, Keys, Schedule};
use crate::host::{self, Host, node};
use crate::os::calendar;

/// How long the API server may take to return the settings, or to record a run.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the search for an unused name may take. The upload reports a bucket that cannot be reached.
const NAME_TIMEOUT: Duration = Duration::from_secs(5);
/// The time to the next run if the calendar expression gives none.
const FALLBACK_INTERVAL: SignedDuration = SignedDuration::from_hours(24);

/// The flags of `kubeadm backup`. With none of them, a run follows the cluster's schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupOptions {
    /// The output: a path, `-` or an `s3://` URL.
    pub file: Option<PathBuf>,
    /// The directory or `s3://` prefix of a backup with a timestamped name.
    pub directory: Option<PathBuf>,
    /// How many backups stay in the directory.
    pub keep: Option<usize>,
    /// A file with the passphrase; by default the cluster's is used.
    pub passphrase_file: Option<PathBuf>,
    /// Writes the objects and the keys of Secrets in clear.
    pub unencrypted: bool,
    /// Whether local-path volumes are saved too.
    pub volumes: Option<bool>,
    /// Access to S3.
    pub s3: S3Options,
}

/// Receives the output of a run.
pub struct Console<'a> {
    /// A line of standard output.
    pub say: &'a dyn Fn(&str),
    /// A warning.
    pub warn: &'a dyn Fn(&str),
    /// The bytes of the store that are saved, and their total.
    pub progress: &'a dyn Fn(u64, u64),
}

struct Runner<'a> {
    host: &'a Host,
    session: &'a Session,
    client: Client,
    clock: &'a dyn Clock,
    console: &'a Console<'a>,
    /// Whether this process can read the keys of a control plane of the session's cluster.
    has_pki: bool,
}

/// Takes a backup now. With `requires_schedule` it fails on a cluster that has no schedule.
///
/// # Errors
/// The store or a volume was not saved and verified, or old backups cannot be deleted.
pub async fn run(
    host: &Host,
    session: &Session,
    options: &BackupOptions,
    requires_schedule: bool,
    clock: &dyn Clock,
    console: &Console<'_>,
) -> anyhow::Result<()> {
    let client = Client::new(session, "kubeadm")?.with_timeout(REQUEST_TIMEOUT);
    let has_pki = check_own_cluster(host, session).is_ok() && File::open(host.pki.join("sa.key")).is_ok();
    let runner = Runner { host, session, client, clock, console, has_pki };
    let schedule = if has_pki && *options == BackupOptions::default() {
        match Schedule::load(&runner.client).await {
            // The store can be saved without a quorum, when no object can be read.
            Err(error) if !requires_schedule => {
                (console.warn)(&format!("{error:#}; the backup stays on this host"));
                None
            }
            loaded => loaded?,
        }
    } else {
        None
    };
    ensure!(schedule.is_some() || !requires_schedule, "the cluster has no backup schedule");
    runner.run(options, schedule.as_ref()).await
}

/// The name for `time`, or for a later second if another backup has that one.
async fn unused_name(destination: Option<&Destination>, mut time: Timestamp) -> anyhow::Result<String> {
    // Credentials may allow writing without listing.
    let taken = match destination {
        Some(destination) => {
            let listing = tokio::time::timeout(NAME_TIMEOUT, destination.backups()).await;
            listing.ok().and_then(Result::ok).unwrap_or_default()
        }
        None => Vec::new(),
    };
    while taken.contains(&file_name(time)) {
        time = time.checked_add(SignedDuration::from_secs(1))?;
    }
    Ok(file_name(time))
}

impl Runner<'_> {
    async fn run(&self, options: &BackupOptions, schedule: Option<&Schedule>) -> anyhow::Result<()> {
        let options = schedule.map_or_else(|| options.clone(), options_of);
        let (directory, given_name) = self.output(&options)?;
        let started = self.clock.now();
        let node = node::installed_name(self.host).or_else(|_| host::node_name(None)).unwrap_or_default();
        let key = schedule.map_or_else(|| status::MANUAL.to_owned(), |schedule| status::key(schedule, &node));
        let mut run = Run::start(Run::load(&self.client, &key).await, schedule, &node, started);
        // A failure to record the progress recurs at the end, where it is reported.
        let _ = run.store(&self.client, &key).await;

        let outcome = async {
            let keys = self.keys(&options, schedule.is_some()).await?;
            let stored = keys.as_ref().and_then(|keys| keys.s3.as_ref());
            let destination = (directory != Location::Stream)
                .then(|| Destination::open(directory.clone(), &options.s3, stored))
                .transpose()?;
            let name = match given_name {
                Some(name) => name,
                None => unused_name(destination.as_ref(), started).await?,
            };
            let bytes = self.save_store(&options, keys.as_ref(), destination.as_ref(), &name).await?;
            let Some(destination) = destination else { return anyhow::Ok((name, bytes)) };
            (self.console.say)(&format!("{} ({bytes} bytes)", directory.join(&name)));
            // Retries for a volume that keeps failing would displace all older backups.
            run.next_attempt = self.next_time(schedule).await.or(run.next_attempt);
            let _ = run.store(&self.client, &key).await;
            self.save_volumes_and_rotate(&options, keys.as_ref(), &destination, &name).await?;
            Ok((name, bytes))
        }
        .await;

        let now = self.clock.now();
        match &outcome {
            Ok((name, bytes)) => {
                let success = Success { time: now, backup: directory.join(name).to_string(), bytes: *bytes };
                (run.finished, run.error, run.last_success) = (Some(now), None, Some(success));
                run.due = self.next_time(schedule).await;
                run.next_attempt = run.due.or(schedule.map(|_| now + FALLBACK_INTERVAL));
            }
            Err(error) => run.fail(error, now),
        }
        if let Err(error) = run.store(&self.client, &key).await {
            (self.console.warn)(&format!("{error:#}"));
        }
        outcome.map(drop)
    }

    /// The next time of the schedule, which may have been changed since this run started.
    async fn next_time(&self, schedule: Option<&Schedule>) -> Option<Timestamp> {
        let at_start = schedule?;
        let current = Schedule::load(&self.client).await.unwrap_or_default();
        calendar::next_elapse(&current.as_ref().unwrap_or(at_start).calendar).ok()
    }

    /// The directory of the backup, and its name if the user gave one.
    fn output(&self, options: &BackupOptions) -> anyhow::Result<(Location, Option<String>)> {
        let default = settings::directory(self.host);
        let given = options.file.as_ref().or(options.directory.as_ref()).unwrap_or(&default);
        let location = Location::parse(given)?;
        let is_directory = options.file.is_none() || given.to_string_lossy().ends_with('/');
        let is_stream = location == Location::Stream;
        ensure!(
            is_directory && !is_stream || options.keep.is_none() && options.volumes != Some(true),
            "--keep and --volumes need a directory or a bucket as --dir"
        );
        ensure!(!is_stream || !io::stdout().is_terminal(), "standard output is a terminal; redirect it");
        ensure!(
            matches!(location, Location::S3 { .. }) || options.s3 == S3Options::default(),
            "the --s3 flags need a destination like s3://BUCKET/PREFIX"
        );
        if is_directory {
            return Ok((location, None));
        }
        location.split().map(|(directory, name)| (directory, Some(name)))
    }

    /// The cluster's keys, which only a control plane uses.
    async fn keys(&self, options: &BackupOptions, is_scheduled: bool) -> anyhow::Result<Option<Keys>> {
        let loaded = if self.has_pki {
            Keys::synchronize(self.host, &self.client, self.clock.now()).await
        } else {
            Ok(None)
        };
        if is_scheduled || options.volumes == Some(true) {
            return loaded?.map(Some).context(
                "the cluster has no backup passphrase, or this is not root on a control plane; set one with \
                 kubeadm backup --schedule",
            );
        }
        Ok(loaded.inspect_err(|error| (self.console.warn)(&format!("{error:#}"))).unwrap_or_default())
    }

    /// Returns the backup's size. Without a destination it goes to standard output.
    async fn save_store(
        &self,
        options: &BackupOptions,
        keys: Option<&Keys>,
        destination: Option<&Destination>,
        name: &str,
    ) -> anyhow::Result<u64> {
        let passphrase = match (&options.passphrase_file, keys) {
            (Some(file), _) => Some(Passphrase::read(file)?),
            _ if options.unencrypted || !self.has_pki => None,
            (None, Some(keys)) => Some(self.cluster_passphrase(keys)?),
            (None, None) => host_passphrase(self.host)?,
        };
        // A cluster of an earlier release has no passphrase, and its scripts rely on backups with the keys.
        let contents = passphrase.as_ref().map_or(Contents::KeysInClear, |passphrase| Contents::Encrypted {
            passphrase,
            requires_pki: keys.is_some() || options.passphrase_file.is_some(),
        });
        let Console { warn, progress, .. } = *self.console;
        if let Some(Location::Local(directory)) = destination.map(|destination| &destination.location) {
            let write =
                async |file: &File| fill(self.host, self.session, contents, file, progress, warn).await;
            return write_atomically(&directory.join(name), write).await;
        }
        let staging = if self.has_pki { self.host.data.with_file_name("") } else { std::env::temp_dir() };
        let mut file = tempfile::tempfile_in(&staging)
            .with_context(|| format!("cannot create a temporary file in {}", staging.display()))?;
        fill(self.host, self.session, contents, &file, progress, warn).await?;
        let bytes = file.metadata()?.len();
        if let Some(destination) = destination {
            destination.upload(name, &file).await?;
        } else {
            file.rewind()?;
            let copied = io::copy(&mut file, &mut io::stdout().lock()).and_then(|_| io::stdout().flush());
            copied.context("cannot write to standard output")?;
        }
        Ok(bytes)
    }

    fn cluster_passphrase(&self, keys: &Keys) -> anyhow::Result<Passphrase> {
        // `kubeadm reset` keeps the passphrase on a host that has this directory.
        let directory = settings::directory(self.host);
        fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        Passphrase::parse(keys.passphrase.clone()).context("the cluster's backup passphrase is invalid")
    }

    async fn save_volumes_and_rotate(
        &self,
        options: &BackupOptions,
        keys: Option<&Keys>,
        destination: &Destination,
        name: &str,
    ) -> anyhow::Result<()> {
        let mut old = Vec::new();
        let mut oldest_kept = None;
        if let Some(keep) = options.keep {
            // The new backup stays even if a wrong clock gave later names to others.
            old = destination.backups().await?;
            old.retain(|other| other != name);
            let mut kept = old.split_off(old.len().saturating_sub(keep.saturating_sub(1)));
            kept.push(name.to_owned());
            oldest_kept = kept.into_iter().min();
        }
        let saved = match keys.filter(|_| options.volumes == Some(true)) {
            Some(keys) => {
                volumes::save(self.host, destination, keys, name, oldest_kept.as_deref(), self.console.say)
                    .await
            }
            None => Ok(()),
        };
        for other in &old {
            destination.remove(other).await?;
            (self.console.say)(&format!("removed {}", destination.location.join(other)));
        }
        saved
    }
}

fn options_of(schedule: &Schedule) -> BackupOptions {
    BackupOptions {
        directory: Some(PathBuf::from(&schedule.destination)),
        keep: Some(schedule.keep),
        unencrypted: schedule.unencrypted,
        volumes: Some(schedule.volumes),
        ..BackupOptions::default()
    }
}
