//! Enters a new backup into the catalog, and deletes those that [`retention`] finds superseded.

use anyhow::{Context as _, bail};
use client::Client;

use super::catalog::{self, Catalog, Reader, Unidentified};
use super::console::Console;
use super::identity::StoreId;
use super::record::{Backup, is_timestamped};
use super::retention;

/// Writes the record of a backup that was just verified. A run with `--keep` also writes those that the
/// backups of earlier releases and of interrupted runs lack.
pub(super) async fn register(
    reader: &Reader<'_>,
    mut new: Backup,
    console: &Console<'_>,
) -> anyhow::Result<Backup> {
    let destination = reader.destination;
    let mut catalog = Catalog::read(destination).await?;
    catalog.backups.retain(|backup| backup.name != new.name);
    catalog.unidentified.retain(|file| file.name != new.name);
    if new.record.is_rotated {
        for backup in catalog.identify(reader, lacks_record).await {
            catalog::write_record(destination, backup).await?;
        }
    }
    // The order of stores is final, so it waits until the other backups have been read.
    if new.record.is_rotated || catalog.doubtful().next().is_none() {
        new.record.stores = retention::stores_with(&catalog.backups, new.record.store, new.record.revision);
    }
    catalog::write_record(destination, &new).await?;
    if new.record.is_rotated {
        catalog.backups.push(new.clone());
        for warning in warnings(&catalog, &new) {
            (console.warn)(&format!("{} holds {warning}; see kubeadm backup list", destination.location));
        }
    }
    Ok(new)
}

/// Deletes the backups that `new` supersedes, and returns their names.
pub(super) async fn rotate(
    reader: &Reader<'_>,
    new: &Backup,
    keep: usize,
    console: &Console<'_>,
) -> anyhow::Result<Vec<String>> {
    let destination = reader.destination;
    let catalog = Catalog::read(destination).await?;
    let mut removed = Vec::new();
    for old in retention::superseded(&catalog.backups, new, keep) {
        let location = destination.location.join(&old.name);
        match reader.is_unchanged(old).await {
            Ok(true) => {
                destination.remove(&old.name).await?;
                (console.say)(&format!("removed {location}"));
                catalog::remove_record(destination, &old.name).await?;
                removed.push(old.name.clone());
            }
            Ok(false) => (console.warn)(&format!("{location} is kept, because it differs from its record")),
            Err(error) => (console.warn)(&format!("{location} is kept: {error:#}")),
        }
    }
    for orphan in catalog.orphans.iter().filter(|orphan| orphan.cluster() == new.cluster()) {
        catalog::remove_record(destination, &orphan.name).await?;
    }
    Ok(removed)
}

/// Refuses a destination that has backups, none of which is this cluster's.
pub(super) async fn check_not_foreign(reader: &Reader<'_>, client: &Client) -> anyhow::Result<()> {
    let mut catalog = Catalog::read(reader.destination).await?;
    catalog.identify(reader, lacks_record).await;
    let example = match (catalog.backups.last(), catalog.doubtful().last()) {
        (Some(backup), _) => backup.to_string(),
        (None, Some(file)) => format!("{}: {}", file.name, file.reason),
        (None, None) => return Ok(()),
    };
    let own =
        StoreId(client.store_report().await.context("cannot read this cluster's ID")?.cluster.id).cluster();
    if retention::clusters(&catalog.backups).contains(&own) {
        return Ok(());
    }
    let location = &reader.destination.location;
    bail!(
        "{location} holds backups that are not of this cluster, {own}, such as {example}. Give each cluster a \
         --dir of its own. To recover that cluster instead, run kubeadm reset, then: kubeadm restore {location} \
         --replace-cluster"
    )
}

fn lacks_record(file: &Unidentified) -> bool {
    is_timestamped(&file.name) && !file.has_other_record
}

/// What the catalog holds that this cluster's rotation leaves alone, although an operator may expect it to go.
fn warnings(catalog: &Catalog, new: &Backup) -> Vec<String> {
    let others =
        retention::clusters(&catalog.backups).into_iter().filter(|cluster| *cluster != new.cluster());
    let mut warnings: Vec<String> =
        others.map(|cluster| format!("backups of another cluster, {cluster}, which are kept")).collect();
    if let Some(file) = catalog.doubtful().last() {
        warnings.push(format!(
            "backups that are kept because they cannot be identified ({}: {})",
            file.name, file.reason
        ));
    }
    let mut own = catalog.backups.iter().filter(|backup| backup.cluster() == new.cluster());
    if let Some(forked) = own.rfind(|backup| retention::is_forked(&catalog.backups, backup)) {
        warnings.push(format!("backups of a copied or reverted disk, which are kept, such as {forked}"));
    }
    let last = retention::oldest_first(&catalog.backups, new.cluster()).pop();
    if let Some(last) = last.filter(|last| last.record.sequence < new.record.sequence) {
        warnings.push(format!(
            "{last}, which this backup does not supersede: this host's disk may be a copy or reverted, or the \
             cluster was restored elsewhere"
        ));
    }
    warnings
}
