//! The conditions of a terminating Namespace.

use std::collections::BTreeMap;

use api::types::core::v1::{NamespaceCondition, NamespaceStatus};
use jiff::Timestamp;
use reconcile::SyncContext;

use super::Observed;
use crate::objects::status;

pub(super) fn status(observed: &Observed, context: &SyncContext) -> NamespaceStatus {
    let now = context.now;
    let mut kinds: BTreeMap<String, usize> = BTreeMap::new();
    let mut finalizers: BTreeMap<&str, usize> = BTreeMap::new();
    for entry in &observed.content {
        *kinds.entry(format!("{}.{}", entry.kind.resource, entry.kind.group)).or_default() += 1;
        for finalizer in &entry.finalizers {
            *finalizers.entry(finalizer).or_default() += 1;
        }
    }
    // The texts are upstream's: people and scripts look for them.
    let listed = |counts: Vec<String>| counts.join(", ");
    let kinds = kinds.iter().map(|(kind, count)| format!("{kind} has {count} resource instances")).collect();
    let finalizers = finalizers
        .iter()
        .map(|(one, count)| format!("{one} in {count} resource instances"))
        .collect::<Vec<_>>();
    let remaining = if observed.content.is_empty() {
        ("False", "ContentRemoved", "All content successfully removed".to_owned())
    } else {
        ("True", "SomeResourcesRemain", format!("Some resources are remaining: {}", listed(kinds)))
    };
    let finalizing = if finalizers.is_empty() {
        ("False", "ContentHasNoFinalizers", "All content-preserving finalizers finished".to_owned())
    } else {
        let text = format!("Some content in the namespace has finalizers remaining: {}", listed(finalizers));
        ("True", "SomeFinalizersRemain", text)
    };
    let mut status = observed.namespace.status.clone().unwrap_or_default();
    status.phase = Some("Terminating".to_owned());
    let conditions = status.conditions.get_or_insert_default();
    let ok = |reason, text: &str| ("False", reason, text.to_owned());
    let unavailable = &observed.discovery.unavailable;
    let discovered = if unavailable.is_empty() {
        ok("ResourcesDiscovered", "All resources successfully discovered")
    } else {
        let stale = |(group, version): &(String, String)| {
            format!("{group}/{version}: stale GroupVersion discovery: {group}/{version}")
        };
        let (count, groups) = (unavailable.len(), listed(unavailable.iter().map(stale).collect()));
        let text = format!(
            "Discovery failed for some groups, {count} failing: unable to retrieve the complete list of server APIs: {groups}"
        );
        ("True", "DiscoveryFailed", text)
    };
    let parsed = ok("ParsedGroupVersions", "All legacy kube types successfully parsed");
    let failure = context.failure.as_ref().filter(|failure| failure.verb.starts_with("delete"));
    let deleted = match failure {
        None => ok("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
        Some(failure) => {
            let text = format!("Failed to delete all resource types, 1 remaining: {}", failure.message);
            ("True", "ContentDeletionFailed", text)
        }
    };
    for (kind, (value, reason, message)) in [
        ("NamespaceDeletionDiscoveryFailure", discovered),
        ("NamespaceDeletionGroupVersionParsingFailure", parsed),
        ("NamespaceDeletionContentFailure", deleted),
        ("NamespaceContentRemaining", remaining),
        ("NamespaceFinalizersRemaining", finalizing),
    ] {
        set_condition(conditions, now, kind, value, reason, message);
    }
    status
}

fn set_condition(
    conditions: &mut Vec<NamespaceCondition>,
    now: Timestamp,
    kind: &str,
    value: &str,
    reason: &str,
    message: String,
) {
    let before = conditions.iter().position(|condition| condition.type_ == kind);
    let same = before.is_some_and(|index| conditions[index].status == value);
    let since = before.filter(|_| same).and_then(|index| conditions[index].last_transition_time.clone());
    let condition = NamespaceCondition {
        type_: kind.to_owned(),
        status: value.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_transition_time: Some(since.unwrap_or_else(|| status::time(now))),
    };
    match before {
        Some(index) => conditions[index] = condition,
        None => conditions.push(condition),
    }
}
