//! Describes PersistentVolume objects.

use api::types::core::v1::{PersistentVolume, PersistentVolumeSpec};

use super::Subject;
use super::persistentvolumeclaim::{class, modes, phase};
use super::text::{Text, bracketed};
use super::volumes;
use crate::typed::{at, is_empty, items, joined, lookup, quantity_or, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, PersistentVolume>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    out.field("Name", text(at!(metadata.name)));
    out.metadata(&object.metadata);
    out.field("Finalizers", bracketed(at!(metadata.finalizers)));
    out.field("StorageClass", class(metadata, at!(spec.storage_class_name)));
    phase(out, metadata, at!(status.phase), subject.now);
    match at!(spec.claim_ref) {
        Some(claim) => {
            out.field("Claim", format_args!("{}/{}", text(at!(claim.namespace)), text(at!(claim.name))));
        }
        None => out.field("Claim", ""),
    }
    out.field("Reclaim Policy", text(at!(spec.persistent_volume_reclaim_policy)));
    out.field("Access Modes", modes(at!(spec.access_modes)));
    out.optional("VolumeMode", at!(spec.volume_mode));
    out.field("Capacity", quantity_or(lookup(at!(spec.capacity), "storage"), "0"));
    affinity(out, spec);
    out.field("Message", text(at!(status.message)));
    out.line(0, "Source:");
    if let Some(spec) = spec {
        volumes::persistent_source(out, spec);
    }
}

fn affinity(out: &mut Text, spec: Option<&PersistentVolumeSpec>) {
    let Some(required) = at!(spec.node_affinity.required) else {
        return out.field("Node Affinity", "<none>");
    };
    out.field("Node Affinity", "");
    if is_empty(at!(required.node_selector_terms)) {
        return out.field_at(1, "Required Terms", "<none>");
    }
    out.field_at(1, "Required Terms", "");
    for (index, term) in items(at!(required.node_selector_terms)).enumerate() {
        let expressions = items(at!(term.match_expressions)).map(|one| {
            let start = format!("{} {}", text(at!(one.key)), text(at!(one.operator)).to_lowercase());
            match joined(at!(one.values), ", ") {
                none if none.is_empty() => start,
                values => format!("{start} [{values}]"),
            }
        });
        // The lines after the first stand in the same column, at the same depth.
        let mut title = format!("Term {index}:");
        let mut any = false;
        for expression in expressions {
            out.line(2, format_args!("{title}\t{expression}"));
            title.clear();
            any = true;
        }
        if !any {
            out.line(2, format_args!("{title}\t<none>"));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn modes_are_short() {
        assert_eq!(
            super::modes(Some(&crate::typed::fixture(&json!(["ReadWriteMany", "ReadWriteOnce"])))),
            "RWO,RWX"
        );
    }
}
