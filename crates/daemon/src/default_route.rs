//! The host's address on the default route of the main routing table, which is the table that upstream reads.
//!
//! A full-tunnel VPN, such as wg-quick or a Tailscale exit node, puts its default route into another
//! table. A plain socket follows that route, and would give the VPN's address to the node.

use std::ffi::OsString;
use std::net::{IpAddr, UdpSocket};
use std::process::Command;

use nix::sys::socket::{setsockopt, sockopt};

/// The source address of the main table's IPv4 default route; without one, that of any table.
#[must_use]
pub fn ipv4_source() -> Option<IpAddr> {
    let routes = std::fs::read_to_string("/proc/thread-self/net/route").unwrap_or_default();
    source("0.0.0.0:0", "192.0.2.1:9", ipv4_interface(&routes))
}

/// The source address of the main table's IPv6 default route; without one, that of any table.
#[must_use]
pub fn ipv6_source() -> Option<IpAddr> {
    // `/proc/net/ipv6_route` mixes the routes of all tables.
    let output = Command::new("ip").args(["-6", "route", "show", "default"]).output();
    let routes = output.map(|output| output.stdout).unwrap_or_default();
    source("[::]:0", "[2001:db8::1]:9", ipv6_interface(&String::from_utf8_lossy(&routes)))
}

/// Connecting a datagram socket sends nothing; it only chooses a route. A socket that is bound to an
/// interface skips the routes through other interfaces.
fn source(from: &str, to: &str, interface: Option<&str>) -> Option<IpAddr> {
    let socket = UdpSocket::bind(from).ok()?;
    if let Some(interface) = interface
        && let Err(error) = setsockopt(&socket, sockopt::BindToDevice, &OsString::from(interface))
    {
        tracing::warn!(interface, %error, "cannot bind to the default route's interface; following policy routing");
    }
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The interface of the default route with the lowest metric in `/proc/net/route`.
fn ipv4_interface(routes: &str) -> Option<&str> {
    let defaults = routes.lines().filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let [interface, _, _, _, _, _, metric, "00000000", ..] = columns[..] else { return None };
        // An unreachable or blackhole route has no interface.
        (interface != "*").then_some((metric.parse::<u32>().ok()?, interface))
    });
    defaults.min_by_key(|(metric, _)| *metric).map(|(_, interface)| interface)
}

/// The first interface in the output of `ip route`, which is sorted by metric. Unreachable routes name `lo`.
fn ipv6_interface(routes: &str) -> Option<&str> {
    let mut pairs = routes.split_whitespace().zip(routes.split_whitespace().skip(1));
    pairs.find(|(word, name)| *word == "dev" && *name != "lo").map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ipv4_default_route_with_the_lowest_metric_is_chosen() {
        let others = "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                      tun0 00000000 0100080A 0003 0 0 0 00000080 0 0 0\n\
                      * 00000000 00000000 0201 0 0 5 00000000 0 0 0\n";
        let defaults = "wlan0 00000000 0100020A 0003 0 0 600 00000000 0 0 0\n\
                        eth0 00000000 0100010A 0003 0 0 100 00000000 0 0 0\n";
        assert_eq!(ipv4_interface(others), None);
        assert_eq!(ipv4_interface(&format!("{others}{defaults}")), Some("eth0"));
    }

    #[test]
    fn the_first_usable_ipv6_default_route_is_chosen() {
        for (routes, expected) in [
            (
                "default via fd01::1 dev eth0 metric 100\ndefault via fd02::1 dev wlan0 metric 600\n",
                Some("eth0"),
            ),
            ("default metric 1024\n\tnexthop via fd01::1 dev eth1 weight 1\n", Some("eth1")),
            ("unreachable default dev lo metric 1024\n", None),
            ("", None),
        ] {
            assert_eq!(ipv6_interface(routes), expected, "{routes}");
        }
    }
}
