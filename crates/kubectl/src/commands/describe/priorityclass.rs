//! Describes PriorityClass objects.

use api::types::scheduling::v1::PriorityClass;

use super::Subject;
use super::text::{Text, inline_labels};
use crate::typed::{at, is_true, number, text, text_or};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, PriorityClass>) {
    let object = subject.object;
    out.field("Name", text(at!(object.metadata.name)));
    out.field("Value", number(at!(object.value)));
    out.field("GlobalDefault", is_true(at!(object.global_default)));
    out.field("PreemptionPolicy", text_or(at!(object.preemption_policy), "PreemptLowerPriority"));
    out.field("Description", text(at!(object.description)));
    out.field("Annotations", inline_labels(at!(object.metadata.annotations)));
}
