//! Containers that still run with values which their ConfigMap or Secret no longer has.

use std::collections::{BTreeMap, BTreeSet};

use api::types::core::v1::Pod;
use change_history::{ChangeList, ChangeQuery, Operation};
use component_rules::typed::at;
use serde_json::Value;

use super::parse::stable_labels;
use super::template::PodContainer;
use super::{MAX_LINKS, configuration};
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{GRACE, Request, Scope, Snapshot};

/// Variables and `subPath` mounts are copied when the container starts.
pub(super) fn explain(snapshot: &Snapshot, container: &PodContainer<'_>) -> Option<Link> {
    let PodContainer { pod, spec, status, template } = *container;
    let started = at!(status.state.running.started_at)?.0.as_second();
    // A Job ends with the values that it began with.
    if template.object.group() == "batch" {
        return None;
    }
    let mut copies = configuration::references(pod.namespace(), pod.spec.as_ref()?, spec);
    copies.retain(|reference| reference.is_copied);
    let sources: BTreeSet<&ObjectRef> = copies.iter().map(|reference| &reference.object).collect();
    let findings = sources.into_iter().take(MAX_LINKS).filter_map(|source| {
        let (mut keys, last) = changed_keys(snapshot, source, started)?;
        keys.retain(|key| {
            copies.iter().any(|copy| {
                copy.object == *source && copy.key.or(copy.picked).is_none_or(|own| own == key.as_str())
            })
        });
        let says = format!("still runs with former values of {source}: {}", abridged(&keys));
        let restart = kubectl!(pod.namespace(), "rollout restart", template.object);
        let can_restart = matches!(&*template.object.kind, "Deployment" | "StatefulSet" | "DaemonSet");
        let finding = Finding::failing(Reason::StaleConfiguration, says)
            .record(|evidence| evidence.stale_source = Some(source.clone()))
            .details([last, "variables and subPath mounts are read only when a container starts".to_owned()])
            .remedy("check the new values, then restart the Pods")
            .choice(can_restart.then_some(restart));
        (!keys.is_empty()).then(|| finding.about(template.object.clone()))
    });
    // All histories are requested in one round.
    let finding = findings.collect::<Vec<_>>().into_iter().next()?;
    // The new values may be what the other replica fails on, and a restart would spread them.
    (!status.ready || !has_unready_replica(snapshot, pod)).then_some(finding)
}

/// Whether a fault is about an address that the container has from the outdated source.
pub(super) fn explains(stale: &Link, fault: &Link) -> bool {
    let (Link::Found(_, stale), Link::Found(_, fault)) = (stale, fault) else { return false };
    fault.evidence.address_source.is_some() && fault.evidence.address_source == stale.evidence.stale_source
}

fn has_unready_replica(snapshot: &Snapshot, pod: &Pod) -> bool {
    let labels = stable_labels(&pod.metadata.labels);
    let mut pods = snapshot.entries::<Pod>(pod.namespace()).unwrap_or_default().iter();
    !labels.is_empty()
        && pods.any(|other| {
            other.is_active()
                && !other.has_condition("Ready")
                && other.metadata.name != pod.name()
                && stable_labels(&other.metadata.labels) == labels
        })
}

/// The keys that were changed after a time and not changed back, and a description of the last change.
fn changed_keys(snapshot: &Snapshot, source: &ObjectRef, since: i64) -> Option<(Vec<String>, String)> {
    let query = ChangeQuery {
        namespace: if snapshot.scope == Scope::Cluster { String::new() } else { source.namespace.clone() },
        resource: format!("{}s", source.kind.to_lowercase()),
        // One query serves all objects of a scan.
        name: if snapshot.is_focused() { source.name.clone() } else { String::new() },
        limit: Some(200),
        ..ChangeQuery::default()
    };
    let list: ChangeList = snapshot.document(Request::Document(query.to_path())).ok()?;
    let mut values: BTreeMap<&str, (&Option<Value>, bool)> = BTreeMap::new();
    let mut last = None;
    let own =
        list.items.iter().filter(|change| change.namespace == source.namespace && change.name == source.name);
    for change in own.filter(|change| change.operation == Operation::Update) {
        let time = change.time.as_deref().and_then(api::time::parse);
        let Some(time) = time.filter(|time| time.as_second() > since) else { break };
        // A rollout may follow.
        if snapshot.now.as_second() - time.as_second() <= GRACE {
            return None;
        }
        last.get_or_insert_with(|| format!("updated by {} at {}", change.actor(), api::time::format(time)));
        for field in &change.fields {
            let Some(key) = field.path.strip_prefix("data.") else { continue };
            // The newest value, and whether an older change began with the same.
            values
                .entry(key)
                .and_modify(|(newest, is_reverted)| *is_reverted = **newest == field.before)
                .or_insert((&field.after, false));
        }
    }
    let changed = values.into_iter().filter(|(_, (_, is_reverted))| !*is_reverted);
    Some((changed.map(|(key, _)| key.to_owned()).collect(), format!("{source} was {}", last?)))
}
