//! Describes ServiceAccount objects.

use api::types::core::v1::ServiceAccount;

use super::Subject;
use super::text::Text;
use crate::typed::{at, items, text};

/// As wide as the title, so that the lines below it are in its column.
const BLANK: &str = "                   ";

pub(super) fn write(out: &mut Text, subject: &Subject<'_, ServiceAccount>) {
    let object = subject.object;
    out.name(&object.metadata);
    out.metadata(&object.metadata);
    let mut title = "Image pull secrets:";
    for one in items(at!(object.image_pull_secrets)) {
        out.line(0, format_args!("{title}\t{}", text(at!(one.name))));
        title = BLANK;
    }
    if title != BLANK {
        out.line(0, format_args!("{title}\t<none>"));
    }
}
