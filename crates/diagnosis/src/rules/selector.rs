//! Services whose selector matches no Pod.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::LabelSelector;
use api::types::apps::v1::Deployment;
use api::types::core::v1::{Pod, Service};
use component_rules::typed::{at, entries, items, lookup};

use super::parse::{closest, stable_labels};
use crate::command::{Effect, kubectl};
use crate::finding::Finding;
use crate::history;
use crate::object_list::Entry;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::Snapshot;

pub(super) fn mismatch(
    snapshot: &Snapshot,
    service: &Service,
    selector: &LabelSelector,
    pods: &[Entry],
) -> Finding {
    let finding = Finding::failing(
        Reason::SelectorMismatch,
        format!("has no endpoints: no Pod matches the selector {selector}"),
    )
    .remedy("correct the selector, or start the Pods that it is meant for")
    .inspect(kubectl!(service.namespace(), "get pods --show-labels"))
    .suspect(service.reference(), &["selector"])
    .suspect(ObjectRef::new::<Deployment>(service.namespace(), service.name()), &["labels"]);
    let label_sets: BTreeSet<_> =
        pods.iter().filter(|pod| pod.is_active()).map(|pod| stable_labels(&pod.metadata.labels)).collect();
    let similarity = |labels: &BTreeMap<&String, &String>| {
        let values: Vec<&str> = labels.values().map(|value| value.as_str()).collect();
        let wanted =
            entries(at!(service.spec.selector)).map(|(_, value)| value.as_str()).chain([service.name()]);
        wanted.filter(|value| values.contains(value) || closest(value, &values).is_some()).count()
    };
    let mut ranked: Vec<_> = label_sets
        .iter()
        .map(|labels| (similarity(labels), labels))
        .filter(|(score, _)| *score > 0)
        .collect();
    ranked.sort_by_key(|(score, _)| Reverse(*score));
    let Some((_, labels)) = ranked.first() else {
        return finding
            .choice(kubectl!(service.namespace(), "set selector", service.reference(), "<key>=<value>"))
            .once_overdue(snapshot.is_focused() || snapshot.is_past_grace(&service.metadata));
    };
    // Sending traffic to other Pods is safe only if they are named like the Service, and if the selector
    // is misspelt. Otherwise it may ask for another version or role than theirs.
    let values: Vec<&str> = labels.values().map(|value| value.as_str()).collect();
    let is_misspelt = entries(at!(service.spec.selector)).all(|(_, value)| {
        values.contains(&value.as_str())
            || (!value.contains(|digit: char| digit.is_ascii_digit()) && closest(value, &values).is_some())
    });
    let is_certain = ranked.len() == 1 && is_misspelt && values.contains(&service.name());
    let labels = LabelSelector::from_map(labels.iter().map(|(key, value)| (*key, *value)));
    finding.details([format!("the most similar Pods have the labels {labels}")]).script(
        if is_certain { Effect::Fix } else { Effect::Choice },
        Some(kubectl!(service.namespace(), "set selector", service.reference(), labels)),
    )
}

/// A Service for a role that no Pod has, such as the replicas of a single database: the Pods that differ in
/// that one label have their own Service with the same target ports. Its traffic must not be sent to them.
pub(super) fn unfilled_role(
    snapshot: &Snapshot,
    service: &Service,
    selector: &LabelSelector,
) -> Option<Finding> {
    let (namespace, wanted) =
        (service.namespace(), at!(service.spec.selector).filter(|wanted| wanted.len() > 1)?);
    let targets = |service: &Service| {
        Vec::from_iter(items(at!(service.spec.ports)).map(|port| port.target_port.clone()))
    };
    let mut siblings = snapshot.list::<Service>(namespace).ok()?;
    siblings.retain(|&other| at!(other.spec.selector).is_some() && targets(other) == targets(service));
    let mut found = None;
    for pod in snapshot.entries::<Pod>(namespace).ok()?.iter().filter(|pod| pod.is_active()) {
        let labels = pod.metadata.labels.as_ref();
        let unmet: Vec<_> =
            wanted.iter().filter(|(key, value)| lookup(labels, key) != Some(*value)).collect();
        let role = match unmet[..] {
            [] => return None,
            [(_, role)] => role.as_str(),
            _ => continue,
        };
        let values: Vec<&str> = entries(labels).map(|(_, value)| value.as_str()).collect();
        if values.contains(&role) || closest(role, &values).is_some() {
            return None;
        }
        let selects = |other: &Service| {
            LabelSelector::from_map(entries(at!(other.spec.selector))).matches(&pod.metadata.labels)
        };
        found = Some((*siblings.iter().find(|other| selects(other))?, role));
    }
    let (sibling, role) = found?;
    // A changed selector or a deleted workload shows that the Service once had Pods.
    let changed = Finding::default().suspect(service.reference(), &["selector"]);
    let deleted = ObjectRef::new::<Deployment>(namespace, service.name());
    if history::last_update(snapshot, &changed.suspects).is_some() || history::is_recorded(snapshot, &deleted)
    {
        return None;
    }
    let finding = Finding::failing(
        Reason::SelectorMismatch,
        format!("has no endpoints: no Pod matches the selector {selector}"),
    )
    .details([format!("the Pods that match it except for {role} are behind Service {}", sibling.name())])
    .remedy("if clients need this Service, start the Pods that it is meant for")
    .inspect(kubectl!(namespace, "get pods --show-labels"));
    Some(finding)
}
