//! Describes StorageClass objects.

use api::types::storage::v1::StorageClass;

use super::Subject;
use super::text::{Text, flag, inline_labels};
use crate::typed::{at, is_empty, items, joined, lookup, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, StorageClass>) {
    let object = subject.object;
    let metadata = &object.metadata;
    out.field("Name", text(at!(metadata.name)));
    let is_default =
        ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"]
            .iter()
            .any(|key| text(lookup(at!(metadata.annotations), key)) == "true");
    out.field("IsDefaultClass", if is_default { "Yes" } else { "No" });
    out.field("Annotations", inline_labels(at!(metadata.annotations)));
    out.field("Provisioner", text(at!(object.provisioner)));
    out.field("Parameters", inline_labels(at!(object.parameters)));
    out.field("AllowVolumeExpansion", flag(at!(object.allow_volume_expansion), "<unset>"));
    if is_empty(at!(object.mount_options)) {
        out.field("MountOptions", "<none>");
    } else {
        out.line(0, "MountOptions:");
        for option in items(at!(object.mount_options)) {
            out.line(1, text(option));
        }
    }
    for (title, value) in [
        ("ReclaimPolicy", at!(object.reclaim_policy)),
        ("VolumeBindingMode", at!(object.volume_binding_mode)),
    ] {
        if value.is_some() {
            out.field(title, text(value));
        }
    }
    let topologies @ Some(_) = at!(object.allowed_topologies) else { return };
    out.field("AllowedTopologies", if is_empty(topologies) { "<none>" } else { "" });
    for (index, term) in items(topologies).enumerate() {
        let mut title = format!("Term {index}:");
        for one in items(at!(term.match_label_expressions)) {
            let values = joined(at!(one.values), ", ");
            out.line(1, format_args!("{title}\t{} in [{values}]", text(at!(one.key))));
            title.clear();
        }
        if !title.is_empty() {
            out.line(1, format_args!("{title}\t<none>"));
        }
    }
}
