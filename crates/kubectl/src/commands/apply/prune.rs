//! `--prune`: deletes applied objects that are no longer in the manifests.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::Object;
use clap::Args;
use client::DeleteOptions;

use crate::changes::{DryRun, WriteFlags};
use crate::connection::discovery::{Discovery, Resource};
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_builder;
use crate::resource_info::Info;
use crate::three_way::LAST_APPLIED;

/// The kinds that are looked at where the command line names none, as API version and kind.
const KINDS: [(&str, &str); 16] = [
    ("v1", "ConfigMap"),
    ("v1", "Endpoints"),
    ("v1", "PersistentVolumeClaim"),
    ("v1", "Pod"),
    ("v1", "ReplicationController"),
    ("v1", "Secret"),
    ("v1", "Service"),
    ("batch/v1", "Job"),
    ("batch/v1", "CronJob"),
    ("networking.k8s.io/v1", "Ingress"),
    ("apps/v1", "DaemonSet"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "ReplicaSet"),
    ("apps/v1", "StatefulSet"),
    ("v1", "Namespace"),
    ("v1", "PersistentVolume"),
];

#[derive(Args)]
pub(crate) struct Prune {
    /// Delete previously applied objects that are not in the manifests; needs -l or --all
    #[arg(long)]
    prune: bool,
    /// Kind to consider for --prune, such as core/v1/ConfigMap
    #[arg(long, value_name = "GROUP/VERSION/KIND")]
    prune_allowlist: Vec<String>,
    /// With --prune: ApplySet parent that tracks the objects, as [RESOURCE[.GROUP]/]NAME
    #[arg(long, value_name = "PARENT")]
    pub(super) applyset: Option<String>,
    /// With --prune: consider all objects, whatever their labels
    #[arg(long)]
    all: bool,
    /// Label selector, such as app=web,tier!=cache
    #[arg(short = 'l', long, default_value = "", value_name = "SELECTOR")]
    selector: String,
}

impl Prune {
    /// The objects of files that are to be applied.
    pub(super) fn chosen(&self, infos: Vec<Info>) -> Result<Vec<Info>, Error> {
        if infos.is_empty() {
            return Err(Error::message("no objects passed to apply"));
        }
        if self.applyset.is_some() {
            let wrong = if !self.prune {
                "--applyset requires --prune"
            } else if self.all {
                "--all is incompatible with --applyset"
            } else if !self.selector.is_empty() {
                "--selector is incompatible with --applyset"
            } else if !self.prune_allowlist.is_empty() {
                "--prune-allowlist is incompatible with --applyset"
            } else {
                return Ok(infos);
            };
            return Err(Error::message(wrong));
        }
        if self.prune && !self.all && self.selector.is_empty() {
            return Err(Error::message(
                "all resources selected for prune without explicitly passing --all. To prune all resources, pass the \
                 --all flag. If you did not mean to prune all resources, specify a label selector",
            ));
        }
        if self.all && !self.selector.is_empty() {
            return Err(Error::message("cannot set --all and --selector at the same time"));
        }
        let selected = resource_builder::labelled(infos, &self.selector)?;
        if selected.is_empty() {
            // Pruning would delete every matching Namespace and PersistentVolume.
            return Err(Error::message("no objects passed to apply"));
        }
        Ok(selected)
    }
}

fn kinds(allowlist: &[String], discovery: &Discovery) -> Result<Vec<Arc<Resource>>, Error> {
    if allowlist.is_empty() {
        return KINDS.iter().map(|(api_version, kind)| discovery.of_kind(api_version, kind)).collect();
    }
    let read = |text: &String| match text.split('/').collect::<Vec<_>>().as_slice() {
        ["core" | "", version, kind] => discovery.of_kind(version, kind),
        [group, version, kind] => discovery.of_kind(&format!("{group}/{version}"), kind),
        _ => Err(Error::message(format!(
            "invalid GroupVersionKind format: {text}, please follow <group/version/kind>"
        ))),
    };
    allowlist.iter().map(read).collect()
}

impl Prune {
    /// Deletes what was applied before and not now, in the namespaces of what was.
    pub(super) async fn run(
        &self,
        kube: &Kube,
        applied: &[(Info, Object)],
        how: &WriteFlags,
        options: &DeleteOptions,
    ) -> Result<(), Error> {
        if !self.prune {
            return Ok(());
        }
        if self.prune_allowlist.is_empty() && kube.explicit_namespace().is_some() {
            eprintln!(
                "Deprecated: kubectl apply will no longer prune non-namespaced resources by default when used with the \
                 --namespace flag in a future release. To preserve the current behaviour, list the resources you want \
                 to target explicitly in the --prune-allowlist flag."
            );
        }
        for (kind, present) in candidates(kube, applied, &self.prune_allowlist, &self.selector).await? {
            delete_others(kube, &kind, present, applied, (how, options)).await?;
        }
        Ok(())
    }
}

/// Previously applied objects that match the selector, in the namespaces of those applied now.
pub(crate) async fn candidates(
    kube: &Kube,
    applied: &[(Info, Object)],
    allowlist: &[String],
    selector: &str,
) -> Result<Vec<(Arc<Resource>, Vec<Object>)>, Error> {
    let kinds = kinds(allowlist, kube.discovery().await?)?;
    let mut candidates = Vec::new();
    let namespaces: BTreeSet<&str> = applied
        .iter()
        .filter(|(info, _)| info.resource.namespaced)
        .map(|(info, _)| info.namespace.as_str())
        .collect();
    let places = namespaces
        .iter()
        .flat_map(|namespace| kinds.iter().filter(|kind| kind.namespaced).map(move |kind| (*namespace, kind)))
        .chain(kinds.iter().filter(|kind| !kind.namespaced).map(|kind| ("", kind)));
    for (namespace, kind) in places {
        let mut present = kube.list(kind.target(namespace, ""), selector, "").await?;
        present.retain(|object| object.annotation(LAST_APPLIED).is_some());
        candidates.push((Arc::clone(kind), present));
    }
    Ok(candidates)
}

/// Deletes those objects of a kind that were not applied now.
pub(super) async fn delete_others(
    kube: &Kube,
    kind: &Resource,
    present: Vec<Object>,
    applied: &[(Info, Object)],
    (how, options): (&WriteFlags, &DeleteOptions),
) -> Result<(), Error> {
    for object in present {
        if applied.iter().any(|(_, one)| one.uid() == object.uid()) {
            continue;
        }
        if how.dry_run()? != DryRun::Client {
            kube.delete(kind.target(object.namespace(), object.name()), options).await?;
        }
        let label = format!("{}/{}", kind.label(), object.name());
        how.report(&label, object, "pruned")?;
    }
    Ok(())
}
