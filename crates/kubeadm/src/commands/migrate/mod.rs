//! `kubeadm migrate`: copies the objects of a running kubeadm or k3s cluster into this one.
//!
//! Each run compares both clusters and imports the difference, so it needs no state file to resume.

mod inventory;
mod pause;
mod reader;
mod report;
mod rules;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::types::core::v1::ConfigMap;
use api::{Object, Reason, Status};
use client::{Client, Patch, Session, Target, WriteOptions};
use futures::{StreamExt as _, stream};

use self::inventory::{Inventory, Item, Key, differences};
use self::reader::Reader;
use self::report::{Outcome, Report};

/// The ConfigMap in `kube-system` that marks a finished migration.
const MARKER: &str = "kubeadm-migration";
const CONCURRENT_WRITES: usize = 16;
const PROGRESS_EVERY: usize = 1000;
/// Objects that others need before they can be stored.
const PREREQUISITES: [&str; 3] = ["namespaces", "customresourcedefinitions", "servicecidrs"];

/// Options of a migration.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct Options {
    /// Validate the objects and print the report, without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Keep this cluster's controllers paused afterwards, so that no workload starts before --finish.
    #[arg(long)]
    pub hold: bool,
    /// Copy again after a finished migration, replacing changes made here since.
    #[arg(long)]
    pub overwrite: bool,
    /// Name every object in the report.
    #[arg(long)]
    pub list_all: bool,
}

/// Copies `source` into `target`, verifies the result and prints a report.
///
/// # Errors
/// A cluster cannot be read, or an object was not copied. Once copying has begun, the controllers
/// then stay paused.
pub async fn migrate(
    source: &Session,
    target: &Session,
    options: Options,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let client = Client::new(target, "kubeadm")?;
    ensure!(
        Reader(target).version().await?.contains("corten"),
        "--kubeconfig must name a Corten cluster; {} is not one",
        target.server
    );
    let is_repeated = client.find::<ConfigMap>("kube-system", MARKER).await?.is_some();
    ensure!(
        !is_repeated || options.overwrite || options.dry_run,
        "this cluster was already migrated to; --overwrite copies again"
    );
    let version = Reader(source).version().await?;
    say(&format!("[migrate] Reading {} ({})", source.server, version.escape_debug()));
    let (mut wanted, existing) = (Reader(source).inventory().await?, Reader(target).inventory().await?);
    check_clusters(&wanted, &existing, say)?;
    let (total, mut report) = (wanted.len(), Report::default());
    rules::plan(&mut wanted, &existing, version.contains("k3s"), &mut report);
    let differs = |(key, item): &(&Key, &Item)| {
        existing.get(key).is_none_or(|copy| !differences(&item.object, &copy.object).is_empty())
    };
    let mut pending: Vec<_> = wanted.iter().filter(differs).collect();
    say(&format!(
        "[migrate] {total} objects, not counting Events: {} to copy, {} up to date",
        pending.len(),
        wanted.len() - pending.len()
    ));
    let importer = Importer { client: &client, wanted: &wanted, dry_run: options.dry_run };
    if options.dry_run {
        // A custom resource cannot be validated before its CRD exists.
        pending.retain(|(key, _)| !wanted.contains_key(&key.crd()) || existing.contains_key(&key.crd()));
        importer.import_all(pending, &mut report, say).await;
    } else {
        say(
            "[migrate] Pausing this cluster's scheduler and controllers; if interrupted, run this command again",
        );
        pause::pause(&client).await?;
        importer.import_all(pending, &mut report, say).await;
        say("[migrate] Verifying");
        verify(&wanted, &Reader(target).inventory().await?, &mut report);
    }
    report.print(options.list_all, say);
    let failed = report.keys(Outcome::Failed).count();
    if options.dry_run {
        ensure!(failed == 0, "{failed} objects would not be copied; nothing was changed");
        say("[migrate] Dry run: nothing was changed");
        return Ok(());
    }
    ensure!(
        failed == 0,
        "{failed} objects were not copied, and the controllers stay paused. Fix the cause and run this \
         command again, or go on without these objects and their dependents: kubeadm migrate --finish"
    );
    say(&format!("[migrate] Verified {} objects", wanted.len()));
    if options.hold {
        say("[migrate] The controllers stay paused. To start the workloads: kubeadm migrate --finish");
        return Ok(());
    }
    finish(target, say).await
}

/// Resumes the scheduler and the controllers.
///
/// # Errors
/// No migration is under way, or the API server fails.
pub async fn finish(target: &Session, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let client = Client::new(target, "kubeadm")?;
    ensure!(pause::is_paused(&client).await?, "no migration is under way");
    let marker = Patch::Apply(
        serde_json::json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": MARKER}}),
    );
    client
        .patch_json(
            client::verbs::target::<ConfigMap>("kube-system", MARKER),
            &marker,
            &WriteOptions::default(),
        )
        .await?;
    pause::resume(&client).await?;
    say("[migrate] Done. The controllers are resuming, and start the workloads on this cluster's nodes");
    Ok(())
}

fn check_clusters(source: &Inventory, target: &Inventory, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let key = Key::new("", "services", "default", "kubernetes");
    let (old, new) =
        source.get(&key).zip(target.get(&key)).context("the Service default/kubernetes is missing")?;
    ensure!(old.object.uid() != new.object.uid(), "--from and --kubeconfig name the same cluster");
    let [old, new] = [old, new].map(|service| service.object.text(&["spec", "clusterIP"]));
    if old != new {
        say(&format!(
            "\t[WARNING ServiceCIDR]: the source's starts at {old}, this cluster's at {new}. Services keep their \
             addresses, so create this cluster with the source's --service-cidr, or add a ServiceCIDR for it"
        ));
    }
    Ok(())
}

fn verify(wanted: &Inventory, stored: &Inventory, report: &mut Report) {
    let failed: BTreeSet<Key> = report.keys(Outcome::Failed).cloned().collect();
    for (key, item) in wanted.iter().filter(|(key, _)| !failed.contains(key)) {
        match stored.get(key).filter(|copy| copy.object.uid() == item.object.uid()) {
            Some(copy) => report_differences(key, &item.object, &copy.object, report),
            None => report.add(Outcome::Failed, "missing after the copy", key),
        }
    }
}

fn report_differences(key: &Key, source: &Object, copy: &Object, report: &mut Report) {
    for path in differences(source, copy) {
        report.add(Outcome::Changed, &format!("{path} differs as Kubernetes v1.36 stores it"), key);
    }
}

struct Importer<'a> {
    client: &'a Client,
    wanted: &'a Inventory,
    dry_run: bool,
}

impl Importer<'_> {
    async fn import_all(&self, pending: Vec<(&Key, &Item)>, report: &mut Report, say: &dyn Fn(&str)) {
        let (total, mut done) = (pending.len(), 0);
        let (first, rest): (Vec<_>, Vec<_>) =
            pending.into_iter().partition(|(key, _)| PREREQUISITES.contains(&key.resource.as_str()));
        for stage in [first, rest] {
            let failed: BTreeSet<Key> = report.keys(Outcome::Failed).cloned().collect();
            let imports = stream::iter(stage).map(|(key, item)| {
                let awaits_crd = self.wanted.contains_key(&key.crd()) && !failed.contains(&key.crd());
                async move { (key, item, self.import(key, item, awaits_crd).await) }
            });
            let mut results = imports.buffer_unordered(CONCURRENT_WRITES);
            while let Some((key, item, result)) = results.next().await {
                match result {
                    Ok(copy) if self.dry_run => report_differences(key, &item.object, &copy, report),
                    Ok(_) => {}
                    Err(status) => report.add(Outcome::Failed, &status.message, key),
                }
                done += 1;
                if done % PROGRESS_EVERY == 0 || done == total {
                    say(&format!(
                        "[migrate] {} {done} of {total}",
                        if self.dry_run { "Validated" } else { "Copied" }
                    ));
                }
            }
        }
    }

    async fn import(&self, key: &Key, item: &Item, awaits_crd: bool) -> Result<Object, Status> {
        let Key { group, resource, namespace, name } = key.clone();
        let target = Target {
            group,
            version: item.version.clone(),
            resource,
            subresource: "import".to_owned(),
            namespace,
            name,
        };
        let options = WriteOptions { dry_run: self.dry_run, ..WriteOptions::default() };
        let mut delays = [100, 400, 1500, 3000].map(Duration::from_millis).into_iter();
        loop {
            let is_transient = |status: &Status| {
                matches!(status.code, 409 | 429) || awaits_crd && status.reason == Reason::NotFound
            };
            match (
                self.client.create_json(target.clone(), item.object.to_vec().into(), &options).await,
                delays.next(),
            ) {
                (Err(status), Some(delay)) if is_transient(&status) => tokio::time::sleep(delay).await,
                (result, _) => return Object::from_slice(&result?.json).map_err(Status::internal),
            }
        }
    }
}
