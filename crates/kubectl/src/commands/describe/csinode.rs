//! Describes CSINode objects.

use api::types::storage::v1::CSINode;

use super::Subject;
use super::text::{Text, bracketed, time};
use crate::typed::{at, items, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, CSINode>) {
    let object = subject.object;
    out.field("Name", text(at!(object.metadata.name)));
    out.metadata(&object.metadata);
    out.field("CreationTimestamp", time(at!(object.metadata.creation_timestamp)));
    out.line(0, "Spec:");
    if at!(object.spec.drivers).is_some() {
        out.line(1, "Drivers:");
    }
    for driver in items(at!(object.spec.drivers)) {
        out.line(2, format_args!("{}:", text(at!(driver.name))));
        out.field_at(3, "Node ID", text(at!(driver.node_id)));
        if let Some(count) = at!(driver.allocatable.count).copied() {
            out.line(3, "Allocatables:");
            out.field_at(4, "Count", count);
        }
        if at!(driver.topology_keys).is_some() {
            out.field_at(3, "Topology Keys", bracketed(at!(driver.topology_keys)));
        }
    }
}
