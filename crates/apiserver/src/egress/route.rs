//! Asks the kernel whether this host has a route into the pod network.
//!
//! A lookup by netlink honours policy routing, which some CNI plugins use, and costs the same with any
//! number of Nodes. The layout of the messages is in `rtnetlink(7)`.

use std::net::IpAddr;
use std::os::fd::AsRawFd as _;

use nix::libc::{AF_INET, AF_INET6};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

const RTM_NEWROUTE: u16 = 24;
const RTM_GETROUTE: u16 = 26;
const NLM_F_REQUEST: u16 = 1;
/// Asks for the matching entry of the routing table, with its prefix length.
const RTM_F_FIB_MATCH: u32 = 0x2000;
const RTA_DST: u16 = 1;
const RTN_UNICAST: u8 = 1;
const RTN_LOCAL: u8 = 2;
/// The sizes of `nlmsghdr` and `rtmsg`.
const HEADER: usize = 16;
const ROUTE: usize = 12;

#[derive(Debug, PartialEq, Eq)]
struct Route {
    kind: u8,
    prefix_length: u8,
}

/// Whether a route leads to a Pod's IP.
pub(super) fn leads_to_pod(ip: IpAddr) -> bool {
    look_up(ip).is_some_and(|route| is_pod_route(&route, ip))
}

/// CNI plugins route a Node's range, a block of it, or one Pod. A wider route, such as the default route
/// or a VPN's `10.0.0.0/8`, leads to other hosts, which may have the same address.
fn is_pod_route(route: &Route, ip: IpAddr) -> bool {
    let widest = if ip.is_ipv4() { 16 } else { 48 };
    matches!(route.kind, RTN_UNICAST | RTN_LOCAL) && route.prefix_length >= widest
}

/// `None` without a route, and for one of the types `unreachable`, `prohibit` and `blackhole`.
fn look_up(ip: IpAddr) -> Option<Route> {
    // The kernel answers within `send`, so nothing blocks.
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let netlink = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute).ok()?;
    send(netlink.as_raw_fd(), &request(ip)?, MsgFlags::empty()).ok()?;
    let mut response = [0; HEADER + ROUTE];
    let length = recv(netlink.as_raw_fd(), &mut response, MsgFlags::empty()).ok()?;
    let is_route = length == response.len() && response[4..6] == RTM_NEWROUTE.to_ne_bytes();
    is_route.then(|| Route { kind: response[HEADER + 7], prefix_length: response[HEADER + 1] })
}

fn request(ip: IpAddr) -> Option<Vec<u8>> {
    let (family, octets) = match ip {
        IpAddr::V4(ip) => (AF_INET, ip.octets().to_vec()),
        IpAddr::V6(ip) => (AF_INET6, ip.octets().to_vec()),
    };
    let attribute_length = 4 + octets.len();
    let mut message = Vec::new();
    message.extend(u32::try_from(HEADER + ROUTE + attribute_length).ok()?.to_ne_bytes());
    message.extend(RTM_GETROUTE.to_ne_bytes());
    message.extend(NLM_F_REQUEST.to_ne_bytes());
    message.resize(HEADER, 0);
    message.extend([u8::try_from(family).ok()?, u8::try_from(8 * octets.len()).ok()?, 0, 0, 0, 0, 0, 0]);
    message.extend(RTM_F_FIB_MATCH.to_ne_bytes());
    message.extend(u16::try_from(attribute_length).ok()?.to_ne_bytes());
    message.extend(RTA_DST.to_ne_bytes());
    message.extend(octets);
    Some(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_names_the_matching_route() {
        assert_eq!(look_up([127, 0, 0, 1].into()), Some(Route { kind: RTN_LOCAL, prefix_length: 32 }));
        assert_eq!(look_up([127, 0, 0, 2].into()), Some(Route { kind: RTN_LOCAL, prefix_length: 8 }));
    }

    #[test]
    fn wide_routes_do_not_lead_to_pods() {
        for (ip, prefix_length, expected) in [
            ("10.244.1.5", 0, false),
            ("10.244.1.5", 1, false),
            ("10.244.1.5", 8, false),
            ("10.244.1.5", 16, true),
            ("10.244.1.5", 26, true),
            ("10.244.1.5", 32, true),
            ("fd00:10:244:1::5", 0, false),
            ("fd00:10:244:1::5", 7, false),
            ("fd00:10:244:1::5", 64, true),
        ] {
            let route = Route { kind: RTN_UNICAST, prefix_length };
            assert_eq!(is_pod_route(&route, ip.parse().expect("an IP")), expected, "{ip}/{prefix_length}");
        }
    }
}
