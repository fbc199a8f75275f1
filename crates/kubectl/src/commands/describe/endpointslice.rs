//! Describes EndpointSlice objects.

use api::types::discovery::v1::{Endpoint, EndpointSlice};

use super::Subject;
use super::text::Text;
use crate::related::Query;
use crate::typed::{at, is_empty, items, joined, number, text, text_or};

/// So many addresses are shown in one line.
const SHOWN: usize = 3;

/// The slices of a service.
pub(super) fn of_service(namespace: &str, service: &str) -> Query {
    Query::of::<EndpointSlice>(namespace).labels(format!("kubernetes.io/service-name={service}"))
}

/// The ready addresses of a port, the first of them.
pub(super) fn addresses(slices: &[EndpointSlice], port_name: &str) -> String {
    if slices.is_empty() {
        return "<none>".into();
    }
    let mut all = Vec::new();
    for slice in slices {
        let ready = || {
            items(at!(slice.endpoints))
                .filter(|one| at!(one.conditions.ready) != Some(&false))
                .map(|one| text(one.addresses.first()))
        };
        if is_empty(at!(slice.ports)) {
            all.extend(ready().map(str::to_owned));
        }
        for port in items(at!(slice.ports)).filter(|port| text(at!(port.name)) == port_name) {
            all.extend(ready().map(|address| host_port(address, number(at!(port.port)))));
        }
    }
    let more = all.len().saturating_sub(SHOWN);
    let first = all[..all.len() - more].join(",");
    if more > 0 { format!("{first} + {more} more...") } else { first }
}

fn host_port(host: &str, port: i64) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, EndpointSlice>) {
    let slice = subject.object;
    out.name(&slice.metadata);
    out.metadata(&slice.metadata);
    out.field("AddressType", text(at!(slice.address_type)));
    if is_empty(at!(slice.ports)) {
        out.line(0, "Ports: <unset>");
    } else {
        out.line(0, "Ports:");
        out.line(1, "Name\tPort\tProtocol");
        out.line(1, "----\t----\t--------");
        for port in items(at!(slice.ports)) {
            let number = at!(port.port).copied().map_or("<unset>".to_owned(), |number| number.to_string());
            let protocol = text_or(at!(port.protocol), "TCP");
            out.line(1, format_args!("{}\t{number}\t{protocol}", text_or(at!(port.name), "<unset>")));
        }
    }
    if is_empty(at!(slice.endpoints)) {
        return out.line(0, "Endpoints: <none>");
    }
    out.line(0, "Endpoints:");
    for one in items(at!(slice.endpoints)) {
        endpoint(out, one);
    }
}

fn endpoint(out: &mut Text, one: &Endpoint) {
    let addresses = joined(at!(one.addresses), ", ");
    out.field_at(1, "- Addresses", if addresses.is_empty() { "<none>" } else { &addresses });
    out.line(2, "Conditions:");
    let ready = at!(one.conditions.ready).copied().map_or("<unset>".to_owned(), |ready| ready.to_string());
    out.field_at(3, "Ready", ready);
    out.field_at(2, "Hostname", at!(one.hostname).map(String::as_str).unwrap_or("<unset>"));
    if let Some(target) = at!(one.target_ref) {
        out.field_at(2, "TargetRef", format_args!("{}/{}", text(at!(target.kind)), text(at!(target.name))));
    }
    out.field_at(2, "NodeName", at!(one.node_name).map(String::as_str).unwrap_or("<unset>"));
    out.field_at(2, "Zone", at!(one.zone).map(String::as_str).unwrap_or("<unset>"));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::typed::fixture;

    #[test]
    fn the_first_addresses_are_shown() {
        let endpoint = |address: &str| json!({"addresses": [address], "conditions": {"ready": true}});
        let slice = |count: usize| {
            json!({"ports": [{"name": "web", "port": 80}],
                   "endpoints": (0..count).map(|at| endpoint(&format!("10.0.0.{at}"))).collect::<Vec<_>>()})
        };
        assert_eq!(addresses(&[], "web"), "<none>");
        assert_eq!(addresses(&[fixture(&slice(1))], "web"), "10.0.0.0:80");
        assert_eq!(addresses(&[fixture(&slice(1))], "other"), "");
        assert_eq!(
            addresses(&[fixture(&slice(5))], "web"),
            "10.0.0.0:80,10.0.0.1:80,10.0.0.2:80 + 2 more..."
        );
        let six = json!({"ports": [{"name": "", "port": 1}], "endpoints": [endpoint("fd00::1")]});
        assert_eq!(addresses(&[fixture(&six)], ""), "[fd00::1]:1");
    }
}
