//! Describes LimitRange objects.

use std::collections::BTreeSet;

use api::types::core::v1::LimitRange;

use super::Subject;
use super::text::Text;
use crate::typed::{at, entries, items, lookup, quantity_or, text};

const TITLES: &str = "Type\tResource\tMin\tMax\tDefault Request\tDefault Limit\tMax Limit/Request Ratio";
const RULES: &str = "----\t--------\t---\t---\t---------------\t-------------\t-----------------------";

pub(super) fn write(out: &mut Text, subject: &Subject<'_, LimitRange>) {
    let object = subject.object;
    out.name(&object.metadata);
    out.line(0, TITLES);
    out.line(0, RULES);
    limits(out, object, "");
}

/// All limits of a namespace.
pub(super) fn of_namespace(out: &mut Text, ranges: &[LimitRange]) {
    if ranges.is_empty() {
        return out.line(0, "No LimitRange resource.");
    }
    out.line(0, format_args!("Resource Limits\n {TITLES}"));
    out.line(0, format_args!(" {RULES}"));
    for range in ranges {
        limits(out, range, " ");
    }
}

fn limits(out: &mut Text, range: &LimitRange, prefix: &str) {
    for item in items(at!(range.spec.limits)) {
        let columns =
            [&item.min, &item.max, &item.default_request, &item.default, &item.max_limit_request_ratio]
                .map(Option::as_ref);
        let names: BTreeSet<&String> = columns.into_iter().flat_map(entries).map(|(name, _)| name).collect();
        for name in names {
            let cells = columns.map(|column| quantity_or(lookup(column, name), "-"));
            out.line(0, format_args!("{prefix}{}\t{name}\t{}", text(at!(item.type_)), cells.join("\t")));
        }
    }
}
