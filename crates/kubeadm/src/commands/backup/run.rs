//! One run of `kubeadm backup`: it saves the store, then the volumes, deletes old backups and records the outcome.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::{Client, Session};
use daemon::Clock;
use jiff::{SignedDuration, Timestamp};

use super::archive::Passphrase;
use super::catalog::{Catalog, Reader};
use super::console::Console;
use super::delivery::{LISTING_TIMEOUT, Name, deliver};
use super::destination::Destination;
use super::location::Location;
use super::manifest::Manifest;
use super::record::{Backup, Record, is_timestamped};
use super::s3_options::S3Options;
use super::status::{self, Run, Success};
use super::{
    Contents, check_own_cluster, fill, has_pki, host_passphrase, mounts, retention, rotation, stale_keys,
    verify, volumes,
};
use crate::cluster::backup::{self as settings, Keys, Schedule};
use crate::host::{self, Host, node};
use crate::os::calendar;

/// How long the API server may take to return the settings, or to record a run.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const NOT_CATALOGUED: &str = "the store is saved, but not entered into the catalog";
/// The ConfigMap with the records of runs must stay small.
const SKIPPED_VOLUMES_RECORDED: usize = 50;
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
    /// Whether local volumes are saved too.
    pub volumes: Option<bool>,
    /// Access to S3.
    pub s3: S3Options,
}

struct Runner<'a> {
    host: &'a Host,
    session: &'a Session,
    client: Client,
    clock: &'a dyn Clock,
    console: &'a Console<'a>,
    /// Whether this process can read the keys of a control plane of the session's cluster.
    has_pki: bool,
    /// Whether this scheduled run ends after the store, because the previous one is still saving volumes.
    is_store_only: bool,
}

/// A backup of the store that is in its destination, and verified.
struct Saved {
    name: String,
    bytes: u64,
    record: Option<Record>,
    passphrase: Option<Passphrase>,
    /// The destination's catalog before this backup, if it could be read in time.
    catalog: Option<Catalog>,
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
    let has_pki = has_pki(host, session);
    let is_store_only = requires_schedule && options.volumes == Some(false);
    let runner = Runner { host, session, client, clock, console, has_pki, is_store_only };
    let schedule = if has_pki && (*options == BackupOptions::default() || is_store_only) {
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

/// It is read before the snapshot is taken, so that runs that overlap do not look out of order.
async fn read_catalog(destination: Option<&Destination>) -> Option<Catalog> {
    tokio::time::timeout(LISTING_TIMEOUT, Catalog::read(destination?)).await.ok()?.ok()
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

        let local = match &directory {
            Location::Local(path) => Some(path),
            _ => None,
        };
        let mut mount = None;
        let outcome = async {
            local.map_or(Ok(()), |path| mounts::check(self.host, path, run.last_success.as_ref()))?;
            mount = local.filter(|_| schedule.is_some()).map(|path| mounts::mount_point(path)).transpose()?;
            let keys = self.keys(&options, schedule.is_some()).await?;
            let stored = keys.as_ref().and_then(|keys| keys.s3.as_ref());
            let destination = (directory != Location::Stream)
                .then(|| Destination::open(directory.clone(), &options.s3, stored))
                .transpose()?;
            let name = given_name.map_or(Name::Timestamped(started), Name::Given);
            let mut saved = self.save_store(&options, keys.as_ref(), destination.as_ref(), name).await?;
            let Some(destination) = destination else { return anyhow::Ok(saved) };
            (self.console.say)(&format!("{} ({} bytes)", directory.join(&saved.name), saved.bytes));
            // Retries for a volume that keeps failing would displace all older backups.
            run.next_attempt = self.next_time(schedule).await.or(run.next_attempt);
            let _ = run.store(&self.client, &key).await;
            run.skipped_volumes.retain(|_| options.volumes == Some(true));
            let skipped = &mut run.skipped_volumes;
            self.save_volumes_and_rotate(
                &options,
                schedule,
                keys.as_ref(),
                &destination,
                &mut saved,
                skipped,
            )
            .await?;
            Ok(saved)
        }
        .await;

        run.skipped_volumes.truncate(SKIPPED_VOLUMES_RECORDED);
        let now = self.clock.now();
        match &outcome {
            Ok(Saved { name, bytes, .. }) => {
                let success =
                    Success { time: now, backup: directory.join(name).to_string(), bytes: *bytes, mount };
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
        let file = settings::passphrase_file(self.host);
        let before = fs::read(&file).ok();
        let loaded = if self.has_pki {
            Keys::synchronize(self.host, &self.client, self.clock.now()).await
        } else {
            Ok(None)
        };
        if before.is_some() && before != fs::read(&file).ok() {
            (self.console.warn)(&format!(
                "{} was not the cluster's passphrase, and was replaced with it; copy it again. To change the \
                 passphrase, give --passphrase-file with --schedule",
                file.display()
            ));
        }
        if is_scheduled || options.volumes == Some(true) {
            return loaded?.map(Some).context(
                "the cluster has no backup passphrase, or this is not root on a control plane; set one with \
                 kubeadm backup --schedule",
            );
        }
        Ok(loaded.inspect_err(|error| (self.console.warn)(&format!("{error:#}"))).unwrap_or_default())
    }

    /// Without a destination, the backup goes to standard output.
    async fn save_store(
        &self,
        options: &BackupOptions,
        keys: Option<&Keys>,
        destination: Option<&Destination>,
        name: Name,
    ) -> anyhow::Result<Saved> {
        // Such a backup would displace those that can be restored.
        if self.has_pki && options.keep.is_some() {
            check_own_cluster(self.host, self.session)?;
            Manifest::minimal(self.host)?;
            stale_keys::check(self.host).await?;
        }
        let passphrase = match (&options.passphrase_file, keys) {
            (Some(file), _) => Some(Passphrase::read(file)?),
            _ if options.unencrypted || !self.has_pki => None,
            (None, Some(keys)) => Some(
                Passphrase::parse(keys.passphrase.clone())
                    .context("the cluster's backup passphrase is invalid")?,
            ),
            (None, None) => host_passphrase(self.host)?,
        };
        // A cluster of an earlier release has no passphrase, and its scripts rely on backups with the keys.
        let contents = passphrase.as_ref().map_or(Contents::KeysInClear, |passphrase| Contents::Encrypted {
            passphrase,
            requires_pki: keys.is_some() || options.passphrase_file.is_some(),
        });
        passphrase.iter().filter_map(Passphrase::warning).for_each(|text| (self.console.warn)(&text));
        let catalog = read_catalog(destination.filter(|_| matches!(name, Name::Timestamped(_)))).await;
        let sequence = catalog.as_ref().map(|catalog| retention::next_sequence(&catalog.backups));
        let (is_rotated, mut record) = (options.keep.is_some(), None);
        let write = async |file: &File| -> anyhow::Result<()> {
            record = fill(self.host, self.session, contents, options.keep, file, self.console).await?;
            Ok(())
        };
        let staging = if self.has_pki { self.host.data.with_file_name("") } else { std::env::temp_dir() };
        let (name, bytes) = deliver(destination, name, &staging, write).await?;
        let has_volumes = (options.volumes == Some(true)).then_some(false);
        let record =
            record.map(|record| Record { is_rotated, keep: options.keep, has_volumes, sequence, ..record });
        Ok(Saved { name, bytes, record, passphrase, catalog })
    }

    /// `skipped` gets the volumes that backups leave out, once they are known.
    async fn save_volumes_and_rotate(
        &self,
        options: &BackupOptions,
        schedule: Option<&Schedule>,
        keys: Option<&Keys>,
        destination: &Destination,
        saved: &mut Saved,
        skipped: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        if !is_timestamped(&saved.name) {
            return Ok(());
        }
        let reader = Reader::new(self.host, destination, saved.passphrase.as_ref());
        let registered = async {
            let record = saved.record.clone().context(verify::UNKNOWN_FORMAT)?;
            let mut catalog = match saved.catalog.take() {
                Some(catalog) => catalog,
                None => Catalog::read(destination).await?,
            };
            let new = Backup { name: saved.name.clone(), record };
            let new = rotation::register(&reader, &mut catalog, new, schedule, self.console).await?;
            anyhow::Ok((catalog, new))
        };
        let keys = keys.filter(|_| options.volumes == Some(true));
        let registered = registered.await.context(NOT_CATALOGUED);
        let (mut catalog, mut new) = match registered {
            Err(error) if options.keep.is_none() && keys.is_none() => {
                (self.console.warn)(&format!("{error:#}"));
                return Ok(());
            }
            registered => registered?,
        };
        if self.is_store_only && keys.is_some() {
            bail!("the store is saved, but no volume: the previous run has not finished with them");
        }
        let (backup, keep) = (&new.clone(), new.record.keep);
        let rotate = async move |saved: Option<usize>| {
            if let Some(snapshots) = saved {
                rotation::complete(&reader, &mut catalog, &mut new, snapshots).await?;
            }
            match keep {
                Some(keep) => rotation::rotate(&reader, catalog, &new, keep, self.console).await,
                None => Ok(Vec::new()),
            }
        };
        let Some(keys) = keys else { return rotate(None).await.map(drop) };
        let run = volumes::VolumeRun { host: self.host, destination, keys, backup, keep };
        volumes::save(&run, rotate, skipped, self.console).await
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
