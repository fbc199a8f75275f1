//! Describes DaemonSet objects.

use api::types::apps::v1::DaemonSet;
use api::types::core::v1::Pod;

use super::Subject;
use super::template::{self, pods_status};
use super::text::{Text, inline_labels};
use crate::related::Query;
use crate::typed::{at, number, selector_text, text};

pub(super) fn related(set: &DaemonSet) -> Vec<Query> {
    vec![Query::of::<Pod>(text(at!(set.metadata.namespace))).labels(selector_text(at!(set.spec.selector)))]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, DaemonSet>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    out.name(metadata);
    out.field("Selector", selector_text(at!(spec.selector)));
    out.field("Node-Selector", inline_labels(at!(spec.template.spec.node_selector)));
    out.metadata(&object.metadata);
    for (title, value) in [
        ("Desired Number of Nodes Scheduled", at!(status.desired_number_scheduled)),
        ("Current Number of Nodes Scheduled", at!(status.current_number_scheduled)),
        ("Number of Nodes Scheduled with Up-to-date Pods", at!(status.updated_number_scheduled)),
        ("Number of Nodes Scheduled with Available Pods", at!(status.number_available)),
        ("Number of Nodes Misscheduled", at!(status.number_misscheduled)),
    ] {
        out.line(0, format_args!("{title}: {}", number(value)));
    }
    out.field("Pods Status", pods_status(subject.related, metadata));
    template::write(out, at!(spec.template));
}
