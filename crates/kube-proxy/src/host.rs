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

/// The desired value of a sysctl.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sysctl {
    Exactly(&'static str, u64),
    AtLeast(&'static str, u64),
}

impl Sysctl {
    /// Writes the value, unless the present one will do.
    pub(crate) fn apply(self) -> anyhow::Result<()> {
        let (Self::Exactly(name, value) | Self::AtLeast(name, value)) = self;
        let path = format!("/proc/sys/{}", name.replace('.', "/"));
        let current = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse::<u64>().ok());
        let suffices = match self {
            Self::Exactly(..) => current == Some(value),
            Self::AtLeast(..) => current >= Some(value),
        };
        if !suffices {
            std::fs::write(&path, value.to_string()).with_context(|| format!("set the sysctl {name}"))?;
            tracing::info!(name, value, "sysctl set");
        }
        Ok(())
    }
}
