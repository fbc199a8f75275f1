//! The numbers that a stateful set's pods are to have.

use std::ops::Range;

use api::types::apps::v1::StatefulSet;

/// The first ordinal.
pub(super) fn first(set: &StatefulSet) -> i32 {
    let ordinals = set.spec.as_ref().and_then(|spec| spec.ordinals.as_ref());
    ordinals.and_then(|ordinals| ordinals.start).unwrap_or_default()
}

/// The ordinals that are to have pods.
pub(super) fn wanted(set: &StatefulSet) -> Range<i32> {
    let replicas = set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
    first(set)..first(set).saturating_add(replicas.max(0))
}
