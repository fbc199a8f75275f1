//! Describes IPAddress objects.

use api::types::networking::v1::IPAddress;

use super::Subject;
use super::text::Text;
use crate::typed::{at, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, IPAddress>) {
    let object = subject.object;
    out.field("Name", text(at!(object.metadata.name)));
    out.metadata(&object.metadata);
    if let Some(parent) = at!(object.spec.parent_ref) {
        out.line(0, "Parent Reference:");
        for (title, value) in [
            ("Group", at!(parent.group)),
            ("Resource", at!(parent.resource)),
            ("Namespace", at!(parent.namespace)),
            ("Name", at!(parent.name)),
        ] {
            out.field_at(1, title, text(value));
        }
    }
}
