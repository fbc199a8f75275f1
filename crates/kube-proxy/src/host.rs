//! The host's addresses and network sysctls.

use std::net::IpAddr;

use anyhow::Context as _;

/// Every local address, with the name of its interface.
pub(crate) fn addresses() -> impl Iterator<Item = (String, IpAddr)> {
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(|interface| {
        let address = interface.address?;
        let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
        // `eth0:1` is a label of `eth0`.
        let name = interface.interface_name.split(':').next()?.to_owned();
        Some((name, ipv4.or_else(|| Some(address.as_sockaddr_in6()?.ip().into()))?))
    })
}

/// Sets a sysctl, unless it has the value already.
pub(crate) fn set_sysctl(name: &str, value: u64) -> anyhow::Result<()> {
    let path = format!("/proc/sys/{}", name.replace('.', "/"));
    if !std::fs::read_to_string(&path).is_ok_and(|current| current.trim() == value.to_string()) {
        std::fs::write(&path, value.to_string()).with_context(|| format!("set the sysctl {name}"))?;
        tracing::info!(name, value, "sysctl set");
    }
    Ok(())
}
