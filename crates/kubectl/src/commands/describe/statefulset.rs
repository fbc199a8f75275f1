//! Describes StatefulSet objects.

use api::types::apps::v1::StatefulSet;
use api::types::core::v1::{PersistentVolumeClaim, Pod};

use super::Subject;
use super::template::{self, pods_status};
use super::text::{Text, bracketed, time};
use crate::related::Query;
use crate::typed::{
    List, at, int_or_string, is_empty, items, lookup, number, quantity_or, selector_text, text,
};

pub(super) fn related(set: &StatefulSet) -> Vec<Query> {
    vec![Query::of::<Pod>(text(at!(set.metadata.namespace))).labels(selector_text(at!(set.spec.selector)))]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, StatefulSet>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    out.name(metadata);
    out.field("CreationTimestamp", time(at!(metadata.creation_timestamp)));
    out.field("Selector", selector_text(at!(spec.selector)));
    out.metadata(&object.metadata);
    out.field(
        "Replicas",
        format_args!("{} desired | {} total", number(at!(spec.replicas)), number(at!(status.replicas))),
    );
    out.field("Update Strategy", text(at!(spec.update_strategy.type_)));
    if let Some(partition) = at!(spec.update_strategy.rolling_update.partition).copied() {
        out.field_at(1, "Partition", partition);
        let unavailable = at!(spec.update_strategy.rolling_update.max_unavailable);
        if unavailable.is_some() {
            out.field_at(1, "MaxUnavailable", int_or_string(unavailable));
        }
    }
    out.field("Pods Status", pods_status(subject.related, metadata));
    template::write(out, at!(spec.template));
    claims(out, at!(spec.volume_claim_templates));
}

fn claims(out: &mut Text, claims: List<'_, PersistentVolumeClaim>) {
    if is_empty(claims) {
        return out.field("Volume Claims", "<none>");
    }
    out.line(0, "Volume Claims:");
    for claim in items(claims) {
        let spec = at!(claim.spec);
        out.field_at(1, "Name", text(at!(claim.metadata.name)));
        out.field_at(
            1,
            "StorageClass",
            super::persistentvolumeclaim::class(&claim.metadata, at!(spec.storage_class_name)),
        );
        out.labels("  Labels", at!(claim.metadata.labels));
        // Annotations of these are laid out as labels are.
        out.labels("  Annotations", at!(claim.metadata.annotations));
        out.field_at(
            1,
            "Capacity",
            quantity_or(lookup(at!(spec.resources.requests), "storage"), "<default>"),
        );
        out.field_at(1, "Access Modes", bracketed(at!(spec.access_modes)));
    }
}
