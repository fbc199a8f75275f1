//! Advice on addresses that could be written in a better known form.

use std::net::Ipv6Addr;

use ipnet::Ipv6Net;
use serde_json::Value;

use api::json::Fields;

/// Advice on an address at a path.
pub(super) fn on_ip(text: &str, path: &str) -> Option<String> {
    let canonical = text.parse::<Ipv6Addr>().ok()?.to_string();
    let advice =
        format!("{path}: IPv6 address {text:?} should be in RFC 5952 canonical format ({canonical:?})");
    (canonical != text).then_some(advice)
}

/// Advice on a range of addresses at a path.
pub(super) fn on_range(text: &str, path: &str) -> Option<String> {
    let canonical = text.parse::<Ipv6Net>().ok()?.to_string();
    let advice =
        format!("{path}: IPv6 CIDR value {text:?} should be in RFC 5952 canonical format ({canonical:?})");
    (canonical != text).then_some(advice)
}

/// Advice on a list of addresses.
pub(super) fn on_list(of: &Value, list: &str, path: &str) -> Vec<String> {
    let addresses = of.list(list).iter().enumerate();
    addresses
        .filter_map(|(index, ip)| on_ip(ip.as_str().unwrap_or_default(), &format!("{path}[{index}]")))
        .collect()
}
