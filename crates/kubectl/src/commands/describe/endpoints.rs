//! Describes Endpoints objects.

use api::types::core::v1::{EndpointAddress, Endpoints};

use super::Subject;
use super::text::Text;
use crate::typed::{List, at, is_empty, items, number, text, text_or};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Endpoints>) {
    let object = subject.object;
    out.name(&object.metadata);
    out.metadata(&object.metadata);
    out.line(0, "Subsets:");
    for subset in items(at!(object.subsets)) {
        let addresses = |list: List<'_, EndpointAddress>| {
            let all: Vec<&str> = items(list).map(|one| text(at!(one.ip))).collect();
            if all.is_empty() { "<none>".to_owned() } else { all.join(",") }
        };
        out.field_at(1, "Addresses", addresses(at!(subset.addresses)));
        out.field_at(1, "NotReadyAddresses", addresses(at!(subset.not_ready_addresses)));
        if !is_empty(at!(subset.ports)) {
            out.line(1, "Ports:");
            out.line(2, "Name\tPort\tProtocol");
            out.line(2, "----\t----\t--------");
            for port in items(at!(subset.ports)) {
                let name = text_or(at!(port.name), "<unset>");
                out.line(2, format_args!("{name}\t{}\t{}", number(at!(port.port)), text(at!(port.protocol))));
            }
        }
        out.line(0, "");
    }
}
