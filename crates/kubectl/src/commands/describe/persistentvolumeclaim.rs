//! Describes PersistentVolumeClaim objects.

use api::metav1::ObjectMeta;
use api::types::core::v1::{PersistentVolumeClaim, Pod};

use super::Subject;
use super::text::{Text, age, bracketed, time};
use crate::related::Query;
use crate::typed::{List, at, is_empty, items, lookup, quantity_or, text};

pub(super) fn related(claim: &PersistentVolumeClaim) -> Vec<Query> {
    vec![Query::of::<Pod>(text(at!(claim.metadata.namespace)))]
}

/// The StorageClass of a claim or volume. The beta annotation takes precedence.
pub(super) fn class<'a>(metadata: &'a ObjectMeta, name: Option<&'a String>) -> &'a str {
    text(lookup(at!(metadata.annotations), "volume.beta.kubernetes.io/storage-class").or(name))
}

pub(super) fn phase(out: &mut Text, metadata: &ObjectMeta, phase: Option<&String>, now: jiff::Timestamp) {
    match at!(metadata.deletion_timestamp) {
        None => out.field("Status", text(phase)),
        deleted => out.field("Status", format_args!("Terminating (lasts {})", age(deleted, now))),
    }
}

/// Abbreviated access modes, such as `RWO,ROX`.
pub(super) fn modes(modes: List<'_, String>) -> String {
    let names = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    names
        .iter()
        .filter(|(long, _)| items(modes).any(|mode| mode == long))
        .map(|(_, short)| *short)
        .collect::<Vec<_>>()
        .join(",")
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, PersistentVolumeClaim>) {
    let claim = subject.object;
    let (metadata, status) = (&claim.metadata, at!(claim.status));
    out.name(metadata);
    out.field("StorageClass", class(metadata, at!(claim.spec.storage_class_name)));
    phase(out, metadata, at!(status.phase), subject.now);
    out.field("Volume", text(at!(claim.spec.volume_name)));
    out.metadata(&claim.metadata);
    out.field("Finalizers", bracketed(at!(metadata.finalizers)));
    rest(out, claim);
    out.column("Used By", users(subject));
    if !is_empty(at!(status.conditions)) {
        out.line(0, "Conditions:");
        out.line(1, "Type\tStatus\tLastProbeTime\tLastTransitionTime\tReason\tMessage");
        out.line(1, "----\t------\t-----------------\t------------------\t------\t-------");
    }
    for one in items(at!(status.conditions)) {
        let line = format!(
            "{} \t{} \t{} \t{} \t{} \t{}",
            text(at!(one.type_)),
            text(at!(one.status)),
            time(at!(one.last_probe_time)),
            time(at!(one.last_transition_time)),
            text(at!(one.reason)),
            text(at!(one.message))
        );
        out.line(1, line);
    }
}

/// A claim's template in a pod.
pub(super) fn summary(out: &mut Text, template: &PersistentVolumeClaim) {
    out.field("StorageClass", class(&template.metadata, at!(template.spec.storage_class_name)));
    out.field("Volume", text(at!(template.spec.volume_name)));
    out.metadata(&template.metadata);
    rest(out, template);
}

fn rest(out: &mut Text, claim: &PersistentVolumeClaim) {
    let (spec, status) = (at!(claim.spec), at!(claim.status));
    let is_bound = !text(at!(spec.volume_name)).is_empty();
    out.field(
        "Capacity",
        if is_bound { quantity_or(lookup(at!(status.capacity), "storage"), "0") } else { "" },
    );
    out.field("Access Modes", if is_bound { modes(at!(status.access_modes)) } else { String::new() });
    out.optional("VolumeMode", at!(spec.volume_mode));
    if let Some(source) = at!(spec.data_source) {
        out.line(0, "DataSource:");
        if at!(source.api_group).is_some() {
            out.field_at(1, "APIGroup", text(at!(source.api_group)));
        }
        out.field_at(1, "Kind", text(at!(source.kind)));
        out.field_at(1, "Name", text(at!(source.name)));
    }
}

/// The pods that mount the claim, or own it.
fn users(subject: &Subject<'_, PersistentVolumeClaim>) -> Vec<String> {
    let metadata = &subject.object.metadata;
    let owns = |pod: &Pod| {
        items(at!(metadata.owner_references))
            .any(|owner| text(at!(owner.kind)) == "Pod" && at!(owner.uid) == at!(pod.metadata.uid))
    };
    let mounts = |pod: &Pod| {
        items(at!(pod.spec.volumes))
            .any(|volume| at!(volume.persistent_volume_claim.claim_name) == at!(metadata.name))
    };
    let mut names: Vec<String> = subject
        .related
        .pods
        .iter()
        .filter(|pod| mounts(pod) || owns(pod))
        .map(|pod| text(at!(pod.metadata.name)).to_owned())
        .collect();
    names.sort();
    names
}
