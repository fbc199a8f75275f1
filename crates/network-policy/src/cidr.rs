//! CIDRs from API objects. Only the parsed value is ever given to nft.

use ipnet::IpNet;

/// Parses a CIDR and clears its host bits. Stored objects may have leading zeros, which are
/// decimal to Kubernetes and octal to nft.
pub fn parse(text: &str) -> Option<IpNet> {
    let (address, prefix) = text.trim().split_once('/')?;
    let address = address.parse().ok().or_else(|| {
        let octets: Option<Vec<u8>> = address.split('.').map(|octet| octet.parse().ok()).collect();
        <[u8; 4]>::try_from(octets?).ok().map(std::net::IpAddr::from)
    })?;
    Some(IpNet::new(address, prefix.parse().ok()?).ok()?.trunc())
}

#[cfg(test)]
mod tests {
    #[test]
    fn cidrs_are_canonical_or_rejected() {
        for (text, expected) in [
            ("10.0.0.0/08", Some("10.0.0.0/8")),
            ("010.0.0.0/8", Some("10.0.0.0/8")),
            (" 10.1.2.3/16", Some("10.1.0.0/16")),
            ("FD00:0::1/64", Some("fd00::/64")),
            ("10.0.0.0/33", None),
            ("10.0.0/8", None),
            ("10.0.0.0/8 accept", None),
        ] {
            assert_eq!(super::parse(text).map(|cidr| cidr.to_string()).as_deref(), expected, "{text}");
        }
    }
}
