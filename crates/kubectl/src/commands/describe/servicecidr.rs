//! Describes ServiceCIDR objects.

use api::types::networking::v1::ServiceCIDR;

use super::Subject;
use super::text::{Text, time};
use crate::typed::{at, is_empty, items, joined, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, ServiceCIDR>) {
    let object = subject.object;
    out.field("Name", text(at!(object.metadata.name)));
    out.metadata(&object.metadata);
    out.field("CIDRs", joined(at!(object.spec.cidrs), ", "));
    if is_empty(at!(object.status.conditions)) {
        return;
    }
    out.line(0, "Status:");
    out.dated_conditions(
        items(at!(object.status.conditions)).map(|row| {
            ([&*row.type_, &row.status, &row.reason, &row.message], time(&row.last_transition_time))
        }),
    );
}
