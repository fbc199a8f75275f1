//! The node's own address, and the MTU of its interface.

use std::net::IpAddr;

use daemon::default_route;
use ipnet::IpNet;
use nix::sys::socket::SockaddrStorage;

use super::netlink::Netlink;

/// Name prefixes of interfaces whose addresses no other host reaches.
const HOST_ONLY: [&str; 6] = ["lo", "cni", "docker", "veth", "virbr", "br-"];

/// The node's address: the source of the main table's default route. While there is no default route the
/// `current` address stays as long as it is assigned, or nothing else is.
pub(crate) fn detect(current: Option<IpAddr>, prefers_ipv6: bool) -> Option<IpAddr> {
    // The other family counts only without a preferred address, and looking up IPv6 starts a process.
    let source =
        |is_ipv6: bool| if is_ipv6 { default_route::ipv6_source() } else { default_route::ipv4_source() };
    let preferred = source(prefers_ipv6);
    let routed = [preferred, preferred.or_else(|| source(!prefers_ipv6))];
    choose(current, routed, &assigned())
}

/// The MTU of the interface that has an address.
pub(super) fn mtu(address: IpAddr) -> Option<u32> {
    let (name, _) = assigned().into_iter().find(|(name, own)| *own == address && name != "lo")?;
    // `eth0:1` is a label of `eth0`.
    Netlink::open().ok()?.mtu(name.split(':').next()?)
}

fn choose(
    current: Option<IpAddr>,
    [preferred, other]: [Option<IpAddr>; 2],
    assigned: &[(String, IpAddr)],
) -> Option<IpAddr> {
    let kept = current.filter(|current| assigned.iter().any(|(_, address)| address == current));
    // Between two DHCP leases a node must not change to the other family.
    let other = other.filter(|other| current.is_none_or(|current| current.is_ipv6() == other.is_ipv6()));
    let any = assigned.iter().find(|(name, address)| {
        address.is_ipv4() && !HOST_ONLY.iter().any(|prefix| name.starts_with(prefix))
    });
    preferred.or(kept).or(other).or(any.map(|(_, address)| *address)).or(current)
}

/// All addresses, each with the name of its interface.
fn assigned() -> Vec<(String, IpAddr)> {
    networks().into_iter().map(|(interface, network)| (interface, network.addr())).collect()
}

/// All addresses with their prefix lengths, each with the name of its interface.
pub(super) fn networks() -> Vec<(String, IpNet)> {
    let ip = |address: SockaddrStorage| {
        let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        ipv4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))
    };
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    interfaces
        .filter_map(|interface| {
            let address = ip(interface.address?)?;
            let network =
                interface.netmask.and_then(ip).and_then(|mask| IpNet::with_netmask(address, mask).ok());
            Some((interface.interface_name, network.unwrap_or_else(|| address.into())))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_follows_the_default_route_and_outlasts_its_absence() {
        let ip = |text: &str| text.parse::<IpAddr>().ok();
        for (current, routed, eth0, expected) in [
            ("10.0.0.1", ["10.0.0.2", ""], "10.0.0.2", "10.0.0.2"),
            ("10.0.0.1", ["", "fd00::1"], "", "10.0.0.1"),
            ("10.0.0.1", ["", ""], "10.0.0.2", "10.0.0.2"),
            ("", ["", "fd00::1"], "", "fd00::1"),
            ("", ["", ""], "", ""),
            ("", ["fd00::1", "10.0.0.2"], "10.0.0.2", "fd00::1"),
            ("fd00::1", ["", "10.0.0.2"], "", "fd00::1"),
        ] {
            let assigned = [("lo", "127.0.0.1"), ("cni0", "10.244.0.1"), ("eth0", eth0)];
            let assigned: Vec<_> =
                assigned.iter().filter_map(|(name, text)| Some(((*name).to_owned(), ip(text)?))).collect();
            assert_eq!(choose(ip(current), routed.map(ip), &assigned), ip(expected), "{current} {routed:?}");
        }
    }
}
