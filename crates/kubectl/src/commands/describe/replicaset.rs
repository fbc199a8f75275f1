//! Describes ReplicaSet objects.

use api::types::apps::v1::ReplicaSet;
use api::types::core::v1::Pod;

use super::Subject;
use super::template::{self, pods_status};
use super::text::{Text, controller, selector};
use crate::related::Query;
use crate::typed::{at, items, number, selector_text, text};

pub(super) fn related(set: &ReplicaSet) -> Vec<Query> {
    vec![Query::of::<Pod>(text(at!(set.metadata.namespace))).labels(selector_text(at!(set.spec.selector)))]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, ReplicaSet>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    out.name(metadata);
    out.field("Selector", selector(at!(spec.selector)));
    out.metadata(&object.metadata);
    if let Some(owner) = controller(&object.metadata) {
        out.field("Controlled By", owner);
    }
    out.field(
        "Replicas",
        format_args!("{} current / {} desired", number(at!(status.replicas)), number(at!(spec.replicas))),
    );
    out.field("Pods Status", pods_status(subject.related, metadata));
    template::write(out, at!(spec.template));
    out.conditions(
        items(at!(status.conditions)).map(|row| [&*row.type_, &row.status, text(at!(row.reason))]),
    );
}
