//! URLs, addresses and networks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use crate::run::{Outcome, failed};
use crate::url::Url;
use crate::value::{Key, Value};
use api::names;
use api::schema::format;

/// An address in its strict form: no leading zeros, no zone, not IPv4 in IPv6.
fn parse_ip(text: &str) -> Option<IpAddr> {
    let ip: IpAddr = text.parse().ok()?;
    let is_mapped = matches!(ip, IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some());
    (!is_mapped).then_some(ip)
}

fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/')?;
    IpNet::new(parse_ip(address)?, length.parse().ok().filter(|bits: &u8| bits.to_string() == length)?).ok()
}

fn bad_ip(text: &str) -> Outcome {
    failed(format!("IP Address {text:?} parse error during conversion from string"))
}

fn bad_cidr(text: &str) -> Outcome {
    failed(format!("network address parse error during conversion from string: {text:?}"))
}

pub(super) fn call(name: &str, args: &[Value]) -> Option<Outcome> {
    match args {
        [Value::Text(text)] => read(name, text),
        [Value::Url(url)] => of_url(name, url),
        [Value::Ip(ip)] => of_ip(name, *ip),
        [Value::Cidr(cidr)] => Some(Ok(match name {
            "ip" => Value::Ip(cidr.addr()),
            "masked" => Value::Cidr(cidr.trunc()),
            "prefixLength" => Value::Int(cidr.prefix_len().into()),
            _ => return None,
        })),
        [Value::Cidr(cidr), other] => contains(name, cidr, other),
        _ => None,
    }
}

fn read(name: &str, text: &str) -> Option<Outcome> {
    Some(match name {
        "url" => Url::parse(text).map_or_else(failed, |url| Ok(Value::Url(Arc::new(url)))),
        "isURL" => Ok(Value::Bool(format::Url::parse_request_uri(text).is_ok())),
        "ip" => parse_ip(text).map_or_else(|| bad_ip(text), |ip| Ok(Value::Ip(ip))),
        "isIP" => Ok(Value::Bool(parse_ip(text).is_some())),
        "ip.isCanonical" => match parse_ip(text) {
            Some(ip) => Ok(Value::Bool(ip.to_string() == text)),
            None => bad_ip(text),
        },
        "cidr" => parse_cidr(text).map_or_else(|| bad_cidr(text), |cidr| Ok(Value::Cidr(cidr))),
        "isCIDR" => Ok(Value::Bool(parse_cidr(text).is_some())),
        _ => return None,
    })
}

fn of_url(name: &str, url: &Url) -> Option<Outcome> {
    let (host, port) = url.host_and_port();
    Some(Ok(match name {
        "getScheme" => Value::text(&url.parts.scheme),
        "getHost" => Value::text(&url.parts.host),
        "getHostname" => Value::text(host),
        "getPort" => Value::text(port),
        "getEscapedPath" => Value::text(&url.escaped_path()),
        "getQuery" => query_of(url),
        _ => return None,
    }))
}

fn of_ip(name: &str, ip: IpAddr) -> Option<Outcome> {
    let is_local_multicast = match ip {
        IpAddr::V4(ip) => ip.octets()[..3] == [224, 0, 0],
        IpAddr::V6(ip) => ip.segments()[0] & 0xff0f == 0xff02,
    };
    let is_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    Some(Ok(match name {
        "family" => Value::Int(if ip.is_ipv4() { 4 } else { 6 }),
        "isUnspecified" => Value::Bool(ip.is_unspecified()),
        "isLoopback" => Value::Bool(ip.is_loopback()),
        "isLinkLocalMulticast" => Value::Bool(is_local_multicast),
        "isLinkLocalUnicast" => Value::Bool(is_local),
        "isGlobalUnicast" => Value::Bool(
            !(ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_multicast()
                || is_local
                || ip == IpAddr::from([255; 4])),
        ),
        _ => return None,
    }))
}

fn contains(name: &str, cidr: &IpNet, other: &Value) -> Option<Outcome> {
    Some(match (name, other) {
        ("containsIP", Value::Ip(ip)) => Ok(Value::Bool(cidr.contains(ip))),
        ("containsIP", Value::Text(text)) => match names::parse_ip(text).and_then(|_| parse_ip(text)) {
            Some(ip) => Ok(Value::Bool(cidr.contains(&ip))),
            None => bad_ip(text),
        },
        ("containsCIDR", Value::Cidr(other)) => Ok(Value::Bool(cidr.trunc().contains(other))),
        ("containsCIDR", Value::Text(text)) => match parse_cidr(text) {
            Some(other) => Ok(Value::Bool(cidr.trunc().contains(&other))),
            None => bad_cidr(text),
        },
        _ => return None,
    })
}

fn query_of(url: &Url) -> Value {
    let mut found: BTreeMap<Key, Vec<Value>> = BTreeMap::new();
    for (name, value) in url.query() {
        found.entry(Key::Text(name.into())).or_default().push(Value::text(&value));
    }
    Value::Map(Arc::new(found.into_iter().map(|(key, values)| (key, Value::list(values))).collect()))
}
