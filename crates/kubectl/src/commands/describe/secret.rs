//! Describes Secret objects.

use api::types::core::v1::Secret;

use super::Subject;
use super::text::Text;
use crate::typed::{at, entries, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Secret>) {
    let object = subject.object;
    out.name(&object.metadata);
    out.metadata(&object.metadata);
    let kind = text(at!(object.type_));
    out.line(0, format_args!("\nType:\t{kind}"));
    out.line(0, "\nData\n====");
    for (key, value) in entries(at!(object.data)) {
        let bytes = &value.0;
        if key == "token" && kind == "kubernetes.io/service-account-token" {
            out.field(key, String::from_utf8_lossy(bytes));
        } else {
            out.field(key, format_args!("{} bytes", bytes.len()));
        }
    }
}
