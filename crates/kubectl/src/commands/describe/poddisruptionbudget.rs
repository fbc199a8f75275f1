//! Describes PodDisruptionBudget objects.

use api::types::policy::v1::PodDisruptionBudget;

use super::Subject;
use super::text::{Text, selector};
use crate::typed::{at, int_or_string, number};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, PodDisruptionBudget>) {
    let object = subject.object;
    let (spec, status) = (at!(object.spec), at!(object.status));
    out.name(&object.metadata);
    if at!(spec.min_available).is_some() {
        out.field("Min available", int_or_string(at!(spec.min_available)));
    } else if at!(spec.max_unavailable).is_some() {
        out.field("Max unavailable", int_or_string(at!(spec.max_unavailable)));
    }
    match at!(spec.selector) {
        Some(of) => out.field("Selector", selector(of)),
        None => out.field("Selector", "<unset>"),
    }
    out.line(0, "Status:");
    for (title, value) in [
        ("Allowed disruptions", at!(status.disruptions_allowed)),
        ("Current", at!(status.current_healthy)),
        ("Desired", at!(status.desired_healthy)),
        ("Total", at!(status.expected_pods)),
    ] {
        out.field_at(2, title, number(value));
    }
}
