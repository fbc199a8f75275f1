//! Describes RoleBinding objects.

use api::types::rbac::v1::RoleBinding;

use super::Subject;
use super::text::Text;
use crate::typed::{at, items, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, RoleBinding>) {
    let object = subject.object;
    out.field("Name", text(at!(object.metadata.name)));
    out.metadata(&object.metadata);
    out.line(0, "Role:");
    out.field_at(1, "Kind", text(at!(object.role_ref.kind)));
    out.field_at(1, "Name", text(at!(object.role_ref.name)));
    out.line(0, "Subjects:");
    out.line(1, "Kind\tName\tNamespace");
    out.line(1, "----\t----\t---------");
    for one in items(at!(object.subjects)) {
        let (kind, name, namespace) = (text(at!(one.kind)), text(at!(one.name)), text(at!(one.namespace)));
        out.line(1, format_args!("{kind}\t{name}\t{namespace}"));
    }
}
