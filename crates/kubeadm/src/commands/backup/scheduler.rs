//! Sets and removes the cluster's backup schedule, and starts its runs on each control plane.
//!
//! `kubeadm monitor` claims a run that is due with a conditional write to its record, and then starts
//! `corten-backup.service`. So any control plane can take a backup, and only one does.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::Reason;
use api::types::core::v1::{ConfigMap, Node};
use client::{Client, DeleteOptions, ListOptions, Session};
use daemon::Clock;
use jiff::{SignedDuration, Timestamp};
use tokio::process::Command;

use super::archive::Passphrase;
use super::catalog::Reader;
use super::console::Console;
use super::destination::Destination;
use super::identity::StoreId;
use super::location::Location;
use super::run::{BackupOptions, REQUEST_TIMEOUT, run};
use super::s3_options::S3Options;
use super::status::{self, Run};
use super::{check_own_cluster, mounts, rotation, volumes};
use crate::cluster::backup::{self as settings, Keys, NAME, NAMESPACE, Schedule, VolumeLimits};
use crate::commands::init;
use crate::host::journal::Journal;
use crate::host::units::{self, BACKUP};
use crate::host::{Host, installation, node, systemd};
use crate::os::calendar;

const INTERVAL: Duration = Duration::from_secs(30);
/// Control planes read the calendar expression in time zones of their own.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_hours(26);

/// Gives the cluster a schedule, and takes its first backup. Unset options keep their values.
///
/// # Errors
/// The expression or the destination is unusable: then nothing has changed. Or the first backup fails.
pub async fn set_schedule(
    host: &Host,
    session: &Session,
    expression: &str,
    options: &BackupOptions,
    clock: &dyn Clock,
    console: &Console<'_>,
) -> anyhow::Result<()> {
    set_schedule_with(host, session, (expression, VolumeLimits::default()), options, clock, console).await
}

/// Like [`set_schedule`], with new limits for volumes.
pub(crate) async fn set_schedule_with(
    host: &Host,
    session: &Session,
    (expression, limits): (&str, VolumeLimits),
    options: &BackupOptions,
    clock: &dyn Clock,
    console: &Console<'_>,
) -> anyhow::Result<()> {
    check_own_cluster(host, session).context("--schedule needs root on a control plane of the cluster")?;
    calendar::next_elapse(expression).context("--schedule")?;
    let client = Client::new(session, "kubeadm")?.with_timeout(REQUEST_TIMEOUT);
    let earlier = load_map(&client).await?;
    let previous = Schedule::of(&earlier)?;
    let stored = Keys::synchronize(host, &client, clock.now()).await?;
    let is_generated = stored.is_none() && options.passphrase_file.is_none();
    let mut keys = stored.unwrap_or_else(|| Keys::generate(host));
    let directory =
        options.directory.clone().or_else(|| Some(PathBuf::from(&previous.as_ref()?.destination)));
    let location = match Location::parse(&directory.unwrap_or_else(|| settings::directory(host)))? {
        Location::Local(path) => {
            ensure!(options.s3 == S3Options::default(), "the --s3 flags need --dir s3://BUCKET/PREFIX");
            ensure!(path.to_str().is_some(), "--dir is not valid UTF-8");
            let path = std::path::absolute(path)?;
            let run = previous.as_ref().zip(node::installed_name(host).ok());
            let run = run.and_then(|(old, node)| Run::of(&earlier, &status::key(old, &node)));
            check_directory(host, &path, run).context("the schedule was not changed")?;
            Location::Local(path)
        }
        other => other,
    };
    let (keep_set_in, keep_set_at) = match options.keep {
        Some(_) => Some(position(&client).await?).unzip(),
        None => previous.as_ref().map(|old| (old.keep_set_in.clone(), old.keep_set_at)).unwrap_or_default(),
    };
    let schedule = Schedule {
        calendar: expression.to_owned(),
        destination: location.to_string(),
        keep: options.keep.or(previous.as_ref().map(|old| old.keep)).unwrap_or(settings::DEFAULT_KEEP),
        keep_set_in,
        keep_set_at,
        volumes: options.volumes.or(previous.as_ref().map(|old| old.volumes)).unwrap_or(false),
        unencrypted: options.unencrypted,
        limits: limits.or(previous.as_ref().map(|old| old.limits.clone()).unwrap_or_default()),
        first_run: clock.now(),
    };
    if let Some(file) = &options.passphrase_file {
        keys.set_passphrase(Passphrase::read(file)?.to_line());
    }
    if schedule.volumes {
        volumes::check_restic().await?;
    }
    let destination = Destination::open(location, &options.s3, keys.s3.as_ref())?;
    let warnings = destination.check_for_schedule().await.context("the schedule was not changed")?;
    warnings.iter().for_each(|text| (console.warn)(text));
    // A host's own directory may have the backups of the cluster that it was in before a reset.
    if schedule.is_shared() && previous.is_none_or(|old| old.destination != schedule.destination) {
        let passphrase = Passphrase::parse(keys.passphrase.clone()).ok();
        let reader = Reader::new(host, &destination, passphrase.as_ref());
        rotation::check_not_foreign(&reader, &client).await.context("the schedule was not changed")?;
    }
    keys.s3 = destination.access.or(keys.s3);
    keys.store(&client).await?;
    keys.save_passphrase(host, clock.now())?;
    status::store_schedule(&client, &schedule, &earlier).await?;
    install_service(host, console.say)?;
    describe(host, &schedule, console.say);
    if is_generated {
        (console.warn)(&format!(
            "the cluster now has a backup passphrase. Without a copy of {}, no backup can be restored unless it \
             was taken with --unencrypted or --passphrase-file",
            settings::passphrase_file(host).display()
        ));
    }
    let first = run(host, session, &BackupOptions::default(), true, clock, console).await;
    first.context("the schedule is set, but its first backup failed")
}

/// The running store's ID and revision.
async fn position(client: &Client) -> anyhow::Result<(String, u64)> {
    let nodes =
        client.list::<Node>(&ListOptions::default()).await.context("cannot read the store's revision")?;
    Ok((StoreId::running(client).await?.into(), nodes.revision))
}

/// The ConfigMap of the schedule; an empty one if there is none.
async fn load_map(client: &Client) -> anyhow::Result<ConfigMap> {
    let found = client.find::<ConfigMap>(NAMESPACE, NAME).await;
    Ok(found.context("cannot read the backup schedule")?.unwrap_or_default())
}

fn check_directory(host: &Host, directory: &Path, last: Option<Run>) -> anyhow::Result<()> {
    for cleared in [&host.kubelet_state, &host.pod_logs, &host.cni_cache, &host.kubelet.join("pods")] {
        ensure!(!directory.starts_with(cleared), "kubeadm reset deletes everything in {}", cleared.display());
    }
    mounts::check(host, directory, last.and_then(|run| run.last_success).as_ref())
}

/// Removes the cluster's schedule, and this host's timer from an earlier release.
///
/// # Errors
/// The API server refuses, or a unit cannot be removed.
pub async fn remove_schedule(host: &Host, session: &Session, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let client = Client::new(session, "kubeadm")?.with_timeout(REQUEST_TIMEOUT);
    match client.delete::<ConfigMap>(NAMESPACE, NAME, &DeleteOptions::default()).await {
        Err(status) if status.reason == Reason::NotFound => {}
        deleted => deleted.context("cannot remove the backup schedule")?,
    }
    if check_own_cluster(host, session).is_ok() {
        systemd::remove(&host.units, &[format!("{BACKUP}.timer"), format!("{BACKUP}.service")])?;
    }
    say("The cluster has no backup schedule now. Existing backups and the passphrase stay.");
    Ok(())
}

/// Starts the runs that are due, until the process ends.
pub(super) async fn follow(host: &Host, clock: &dyn Clock, say: &dyn Fn(&str)) {
    let (mut installed, mut last_failure) = (None, None);
    loop {
        tokio::time::sleep(INTERVAL).await;
        // A restore or an upgrade is at work.
        if installation::try_lock(host).is_none()
            || Journal::read(host).is_ok_and(|journal| journal.is_rebuilding())
        {
            continue;
        }
        let failure = check(host, &mut installed, clock.now(), say).await.err();
        let failure = failure.map(|error| format!("error: {error:#}"));
        if let Some(text) = failure.as_ref().filter(|_| failure != last_failure) {
            say(text);
        }
        last_failure = failure;
    }
}

/// Sends a separate cluster's backups to the default directory. The original's destination must go on
/// standing for the original.
pub(super) async fn leave_destination(
    host: &Host,
    client: &Client,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    // A schedule that cannot be read starts no run.
    let schedule = Schedule::of(&load_map(client).await?).ok().flatten();
    let own = settings::directory(host).display().to_string();
    let Some(old) = schedule.filter(|schedule| schedule.destination != own) else { return Ok(()) };
    let Schedule { calendar, destination, volumes, .. } = &old;
    let warning = format!(
        "\t[WARNING Schedule]: this is a separate cluster, so its backups go to {own}, without volumes, and not \
         to {destination}. To give it a destination of its own: kubeadm backup --schedule '{calendar}' \
         --volumes={volumes} --dir DIR"
    );
    Schedule { destination: own, volumes: false, ..old }.store(client, BTreeMap::new()).await?;
    say(&warning);
    Ok(())
}

/// The schedule and the keys of a cluster that is about to be rolled back. They say where its newer backups are and
/// how many stay, so they do not go back in time.
pub(super) struct CurrentSchedule {
    map: ConfigMap,
    schedule: Schedule,
    keys: Keys,
}

impl CurrentSchedule {
    /// `None` if the API server does not answer, has no schedule, or has another cluster than `backed_up`.
    pub(super) async fn read(host: &Host, backed_up: StoreId) -> Option<Self> {
        let client = init::admin(host).ok()?.with_timeout(REQUEST_TIMEOUT);
        let reading = async {
            StoreId::running(&client).await.ok().filter(|id| id.cluster() == backed_up.cluster())?;
            let map = load_map(&client).await.ok()?;
            Some(Self { schedule: Schedule::of(&map).ok()??, keys: Keys::load(&client).await.ok()??, map })
        };
        tokio::time::timeout(REQUEST_TIMEOUT, reading).await.ok()?
    }

    /// Writes them to the restored cluster.
    pub(super) async fn put_back(mut self, client: &Client) -> anyhow::Result<()> {
        self.schedule.first_run = calendar::next_elapse(&self.schedule.calendar)?;
        self.keys.store(client).await?;
        status::store_schedule(client, &self.schedule, &self.map).await
    }
}

/// Lets a restored schedule continue at its next time, instead of catching up on a half-restored cluster.
pub(super) async fn resume(
    client: &Client,
    source: Option<&Destination>,
) -> anyhow::Result<Option<Schedule>> {
    let earlier = load_map(client).await?;
    let Some(mut schedule) = Schedule::of(&earlier)? else { return Ok(None) };
    schedule.first_run = calendar::next_elapse(&schedule.calendar)?;
    status::store_schedule(client, &schedule, &earlier).await?;
    let location = Location::parse(Path::new(&schedule.destination))?;
    if let Some(source) = source.filter(|source| source.access.is_some() && source.location == location)
        && let Some(mut keys) = Keys::load(client).await?
        && keys.s3 != source.access
    {
        // Working credentials stay: those of the restore may be temporary or read-only.
        let works = match Destination::open(location, &S3Options::default(), keys.s3.as_ref()) {
            Ok(stored) => stored.backups().await.is_ok(),
            Err(_) => false,
        };
        if !works {
            keys.s3.clone_from(&source.access);
            keys.store(client).await?;
        }
    }
    Ok(Some(schedule))
}

/// `installed` is the schedule for which this host has the passphrase and the service.
async fn check(
    host: &Host,
    installed: &mut Option<Schedule>,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let client = init::admin(host)?.with_timeout(REQUEST_TIMEOUT);
    let found = client.find::<ConfigMap>(NAMESPACE, NAME).await.context("cannot read the backup schedule")?;
    let Some(mut map) = found else { return Ok(()) };
    let Some(schedule) = Schedule::of(&map)? else { return Ok(()) };
    if installed.as_ref() != Some(&schedule) {
        Keys::synchronize(host, &client, now).await?;
        install_service(host, say)?;
        *installed = Some(schedule.clone());
    }
    // A clock that was far ahead when the schedule was set must not suspend backups, and their alerts, until then.
    if schedule.first_run > now
        && let Ok(next) = calendar::next_elapse(&schedule.calendar)
        && schedule.first_run.duration_since(next) > CLOCK_TOLERANCE
    {
        say(&format!(
            "the first backup was due at {}, so a clock was ahead; it is due now",
            schedule.first_run
        ));
        return status::store_schedule(&client, &Schedule { first_run: now, ..schedule }, &map).await;
    }
    let (node, service) = (node::installed_name(host)?, format!("{BACKUP}.service"));
    let key = status::key(&schedule, &node);
    let mut previous = Run::of(&map, &key);
    let is_due = previous.as_ref().map_or(schedule.first_run <= now, |run| run.is_followed(&node, now));
    if !is_due {
        return Ok(());
    }
    let is_busy =
        systemd::systemctl(&["show", "--value", "--property=ActiveState", &service])?.trim() == "activating";
    // Without volumes, the busy run is saving the store, unless it began under an earlier schedule.
    if is_busy && !schedule.volumes && previous.as_ref().is_some_and(|run| run.finished.is_none()) {
        return Ok(());
    }
    if let Some(run) = previous.as_mut().filter(|run| run.finished.is_none()) {
        run.error =
            Some(format!("the run that started on {} at {:.0} has not finished", run.node, run.started));
    }
    let mut run = Run::start(previous, Some(&schedule), &node, now);
    remove_obsolete_records(&client, &mut map, &schedule).await?;
    map.data.get_or_insert_default().insert(key.clone(), settings::encode(&run)?);
    match client.update(&map).await {
        Err(status) if status.reason == Reason::Conflict => return Ok(()),
        claimed => claimed.context("cannot claim the scheduled backup")?,
    };
    let started = if is_busy {
        say(&format!(
            "{service} is still saving volumes; taking the scheduled backup of the store beside it"
        ));
        save_store_only(host).await
    } else {
        say(&format!("starting the scheduled backup; see journalctl -u {BACKUP}"));
        install_service(host, say)
            .and_then(|()| systemd::systemctl(&["start", "--no-block", &service]))
            .map(drop)
    };
    if let Err(error) = &started {
        run.fail(error, now);
        run.store(&client, &key).await?;
    }
    started
}

/// Keeps a slow volume or hook from delaying the store's backups. The run records its own outcome.
async fn save_store_only(host: &Host) -> anyhow::Result<()> {
    let program = installation::Installation::require(host)?.host.program("kubeadm")?;
    let status = Command::new(program).args(scheduled_arguments(host)).arg("--volumes=false").status().await;
    status.map(drop).context("cannot run kubeadm backup")
}

fn scheduled_arguments(host: &Host) -> Vec<String> {
    // Unlike admin.conf, this file cannot lose its rights.
    let kubeconfig = format!("--kubeconfig={}", host.kubeconfig("super-admin.conf").display());
    vec!["backup".to_owned(), "--scheduled".to_owned(), kubeconfig]
}

/// Records of deleted Nodes, or of another kind of destination, would stay overdue for ever.
async fn remove_obsolete_records(
    client: &Client,
    map: &mut ConfigMap,
    schedule: &Schedule,
) -> anyhow::Result<()> {
    let data = map.data.get_or_insert_default();
    let keys: Vec<String> = data.keys().cloned().collect();
    for key in keys {
        let is_obsolete = match key.strip_prefix(status::NODE_PREFIX) {
            Some(node) => schedule.is_shared() || client.find::<Node>("", node).await?.is_none(),
            None => key == status::SHARED && !schedule.is_shared(),
        };
        if is_obsolete {
            data.remove(&key);
        }
    }
    Ok(())
}

/// Writes the service that runs the schedule, in the place of a timer from an earlier release.
fn install_service(host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let programs = installation::Installation::require(host)?.host;
    let [service, timer] = units::backup(&programs.program("kubeadm")?, scheduled_arguments(host), "");
    if host.units.join(&timer.name).exists() {
        say(&format!("The cluster's schedule replaces this host's {}.", timer.name));
        systemd::remove(&host.units, &[timer.name])?;
    }
    if fs::read_to_string(host.units.join(&service.name)).is_ok_and(|text| text == service.text) {
        return Ok(());
    }
    systemd::write(&host.units, &[service])
}

fn describe(host: &Host, schedule: &Schedule, say: &dyn Fn(&str)) {
    let Schedule { calendar, destination, keep, .. } = schedule;
    let hosts = if schedule.is_shared() { "" } else { " on each control plane" };
    say(&format!(
        "Backups are taken {calendar} into {destination}{hosts} from now on; the newest {keep} are kept."
    ));
    if !schedule.unencrypted {
        let file = settings::passphrase_file(host);
        say(&format!("A restore needs {}; keep a copy away from the cluster.", file.display()));
    }
}
