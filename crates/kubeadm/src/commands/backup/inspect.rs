//! `kubeadm backup list` and `kubeadm backup verify`. They change nothing, and need no running cluster.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};

use super::archive::Passphrase;
use super::catalog::{Catalog, Reader};
use super::destination::Destination;
use super::location::Location;
use super::record::Backup;
use super::run::REQUEST_TIMEOUT;
use super::s3_options::S3Options;
use super::source::stored_access;
use super::{SUFFIX, retention, volumes};
use crate::cluster::backup::{self as settings, Schedule};
use crate::commands::init;
use crate::host::Host;

pub(crate) struct InspectOptions {
    /// By default the schedule's destination.
    pub(crate) location: Option<PathBuf>,
    pub(crate) passphrase_file: Option<PathBuf>,
    pub(crate) s3: S3Options,
}

/// Prints the backups of a destination: by cluster, oldest first.
pub(crate) async fn list(host: &Host, options: &InspectOptions, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let location = locate(host, options).await?;
    if let (Some(_), Location::Local(path)) = (&options.location, &location) {
        ensure!(path.is_dir(), "{location} is not a directory");
    }
    let destination = open(host, location, options).await?;
    let passphrase = options.passphrase_file.as_deref().map(Passphrase::read).transpose()?;
    let mut catalog = Catalog::read(&destination).await?;
    catalog.identify(&Reader::new(host, &destination, passphrase.as_ref()), |_| true).await;
    if catalog.backups.is_empty() && catalog.unidentified.is_empty() {
        say(&format!("{} holds no backup", destination.location));
    } else {
        table(&catalog).iter().for_each(|line| say(line));
    }
    Ok(())
}

/// Reads one backup, or all of a destination, and checks that the passphrase opens the volumes.
pub(crate) async fn verify(host: &Host, options: &InspectOptions, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let location = locate(host, options).await?;
    let passphrase = options.passphrase_file.as_deref().map(Passphrase::read).transpose()?;
    let (destination, only) = directory_and_file(host, location.clone(), options).await?;
    let reader = Reader::new(host, &destination, passphrase.as_ref());
    let catalog = Catalog::read(&destination).await?;
    let names = match &only {
        Some(name) => vec![name.clone()],
        None => destination.backups().await?,
    };
    ensure!(!names.is_empty(), "{} holds no backup", destination.location);
    let mut failures = 0;
    let mut report = |name: &str, outcome: anyhow::Result<String>| match outcome {
        Ok(text) => say(&format!("OK      {text}")),
        Err(error) => {
            failures += 1;
            say(&format!("FAILED  {}: {error:#}", name.escape_debug()));
        }
    };
    for name in &names {
        report(name, verify_one(&reader, &catalog, name).await.map(|backup| backup.to_string()));
    }
    for lost in catalog.lost().filter(|_| only.is_none()) {
        report(&lost.name, Err(anyhow!("it is missing, and was taken after the backups that are left")));
    }
    if only.is_none()
        && let Some(counted) =
            volumes::count_snapshots(host, &destination, passphrase.as_ref()).await.transpose()
    {
        let describe = |count| {
            format!("volumes/ opens with the passphrase; snapshots: {count}, whose data was not read")
        };
        report("volumes/", counted.map(describe));
    }
    ensure!(failures == 0, "{location} failed its verification; failures: {failures}");
    Ok(())
}

async fn verify_one(reader: &Reader<'_>, catalog: &Catalog, name: &str) -> anyhow::Result<Backup> {
    let record = reader.verify(name).await?;
    let recorded = catalog.backups.iter().find(|backup| backup.name == name);
    let is_replaced = recorded.is_some_and(|backup| backup.record.sha256 != record.sha256)
        || catalog.unidentified.iter().any(|file| file.name == name && file.has_other_record);
    let backup = Backup { name: name.to_owned(), record };
    ensure!(
        !is_replaced,
        "it is a whole backup of the cluster {}, but its record does not describe it",
        backup.cluster()
    );
    Ok(backup)
}

async fn locate(host: &Host, options: &InspectOptions) -> anyhow::Result<Location> {
    if let Some(given) = &options.location {
        let location = Location::parse(given)?;
        ensure!(location != Location::Stream, "give a path or an s3:// URL");
        return Ok(location);
    }
    let schedule = async { Schedule::load(&init::admin(host)?.with_timeout(REQUEST_TIMEOUT)).await };
    match schedule.await.context("give the directory or the s3:// prefix of the backups")? {
        Some(schedule) => Location::parse(Path::new(&schedule.destination)),
        None => Ok(Location::Local(settings::directory(host))),
    }
}

async fn open(host: &Host, location: Location, options: &InspectOptions) -> anyhow::Result<Destination> {
    let stored = if matches!(location, Location::S3 { .. }) { stored_access(host).await } else { None };
    Destination::open(location, &options.s3, stored.as_ref())
}

/// As for a restore, a key without the suffix is a prefix if it has backups.
async fn directory_and_file(
    host: &Host,
    location: Location,
    options: &InspectOptions,
) -> anyhow::Result<(Destination, Option<String>)> {
    let whole = open(host, location.clone(), options).await?;
    let is_directory = match &location {
        _ if options.location.is_none() => true,
        Location::Local(path) => path.is_dir(),
        Location::S3 { key, .. } => {
            key.is_empty() || !key.ends_with(SUFFIX) && !whole.backups().await?.is_empty()
        }
        Location::Stream => false,
    };
    if is_directory {
        return Ok((whole, None));
    }
    let (directory, name) = location.split()?;
    Ok((open(host, directory, options).await?, Some(name)))
}

fn table(catalog: &Catalog) -> Vec<String> {
    let mut rows = vec![["NAME", "CLUSTER", "REVISION", "BYTES", "RETENTION"].map(str::to_owned)];
    for cluster in retention::clusters(&catalog.backups) {
        for Backup { name, record } in retention::oldest_first(&catalog.backups, cluster) {
            rows.push([
                name.escape_debug().to_string(),
                cluster.to_string(),
                record.revision.to_string(),
                record.bytes.to_string(),
                if record.is_rotated { "rotated" } else { "kept" }.to_owned(),
            ]);
        }
    }
    for file in &catalog.unidentified {
        let (name, retention) = (file.name.escape_debug().to_string(), format!("kept: {}", file.reason));
        rows.push([name.as_str(), "<unknown>", "-", "-", retention.as_str()].map(str::to_owned));
    }
    let widths: Vec<usize> =
        (0..5).map(|at| rows.iter().map(|row| row[at].len()).max().unwrap_or(0)).collect();
    let line = |row: &[String; 5]| {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}")).collect();
        cells.join("   ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}
