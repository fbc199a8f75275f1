//! Describes ConfigMap objects.

use api::types::core::v1::ConfigMap;

use super::Subject;
use super::text::Text;
use crate::typed::{at, entries, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, ConfigMap>) {
    let object = subject.object;
    out.name(&object.metadata);
    out.metadata(&object.metadata);
    out.line(0, "\nData\n====");
    for (key, value) in entries(at!(object.data)) {
        out.line(0, format_args!("{key}:\n----\n{}\n", text(value)));
    }
    out.line(0, "\nBinaryData\n====");
    for (key, value) in entries(at!(object.binary_data)) {
        out.line(0, format_args!("{key}: {} bytes", value.0.len()));
    }
    out.line(0, "");
}
