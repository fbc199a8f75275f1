//! IP families, and their spellings in nftables.

use std::net::IpAddr;

/// IPv4 or IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    pub(crate) const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub(crate) const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    pub(crate) fn contains(self, address: IpAddr) -> bool {
        self == Self::of(address)
    }

    /// The keyword of the family's header in a rule.
    pub(crate) const fn ip(self) -> &'static str {
        match self {
            Self::V4 => "ip",
            Self::V6 => "ip6",
        }
    }

    /// `stem` followed by 4 or 6, as maps and sets are named.
    pub(crate) fn name(self, stem: &str) -> String {
        [stem, if self == Self::V4 { "4" } else { "6" }].concat()
    }
}
