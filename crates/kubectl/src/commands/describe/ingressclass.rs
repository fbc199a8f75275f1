//! Describes IngressClass objects.

use api::types::networking::v1::IngressClass;

use super::Subject;
use super::text::Text;
use crate::typed::{at, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, IngressClass>) {
    let object = subject.object;
    out.field("Name", text(at!(object.metadata.name)));
    out.metadata(&object.metadata);
    out.field("Controller", text(at!(object.spec.controller)));
    if let Some(parameters) = at!(object.spec.parameters) {
        out.line(0, "Parameters:");
        if at!(parameters.api_group).is_some() {
            out.field_at(1, "APIGroup", text(at!(parameters.api_group)));
        }
        out.field_at(1, "Kind", text(at!(parameters.kind)));
        out.field_at(1, "Name", text(at!(parameters.name)));
    }
}
