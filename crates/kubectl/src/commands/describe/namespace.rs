//! Describes Namespace objects.

use api::types::core::v1::{LimitRange, Namespace, ResourceQuota};

use super::text::{Text, time};
use super::{Subject, limitrange, resourcequota};
use crate::related::Query;
use crate::typed::{at, is_empty, items, text};

pub(super) fn related(namespace: &Namespace) -> Vec<Query> {
    let name = text(at!(namespace.metadata.name));
    vec![Query::of::<ResourceQuota>(name), Query::of::<LimitRange>(name)]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Namespace>) {
    let object = subject.object;
    out.field("Name", text(at!(object.metadata.name)));
    out.metadata(&object.metadata);
    out.field("Status", text(at!(object.status.phase)));
    if !is_empty(at!(object.status.conditions)) {
        out.dated_conditions(items(at!(object.status.conditions)).map(|row| {
            (
                [&*row.type_, &row.status, text(at!(row.reason)), text(at!(row.message))],
                time(at!(row.last_transition_time)),
            )
        }));
    }
    out.line(0, "");
    resourcequota::of_namespace(out, &subject.related.quotas);
    out.line(0, "");
    limitrange::of_namespace(out, &subject.related.limit_ranges);
}
