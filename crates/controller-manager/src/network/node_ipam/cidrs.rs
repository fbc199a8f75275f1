//! Cluster CIDRs and node mask sizes, validated from the flags.

use ipnet::IpNet;

use crate::flags::Flags;

/// The prefix length of a node's part where nothing else is said, by family.
const USUAL: (u8, u8) = (24, 64);
/// A range of IPv6 addresses has at most two to the power of this many parts.
const MOST_BITS: u8 = 16;

/// A range of the cluster and the prefix length of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// The range.
    pub range: IpNet,
    /// The prefix length.
    pub size: u8,
}

const fn is_v4(range: &IpNet) -> bool {
    matches!(range, IpNet::V4(_))
}

/// The ranges, in their order; none without `--allocate-node-cidrs`.
///
/// # Errors
/// Flags that contradict each other.
pub fn ranges(flags: &Flags) -> Result<Vec<Range>, String> {
    if !flags.allocate_node_cidrs {
        return Ok(Vec::new());
    }
    let is_dual = match &flags.cluster_cidr[..] {
        [] => return Err("--allocate-node-cidrs needs --cluster-cidr".to_owned()),
        [_] => false,
        [one, two] if is_v4(one) != is_v4(two) => true,
        _ => return Err("--cluster-cidr takes one CIDR, or one per IP family".to_owned()),
    };
    let by_family = (flags.node_cidr_mask_size_ipv4, flags.node_cidr_mask_size_ipv6);
    let of_any = flags.node_cidr_mask_size;
    if of_any.is_some() && (is_dual || by_family != (None, None)) {
        let text =
            "--node-cidr-mask-size is for one family: with two, use --node-cidr-mask-size-ipv4 and -ipv6";
        return Err(text.to_owned());
    }
    let cut = |range: &IpNet| {
        let (own, other, usual) = match range {
            IpNet::V4(_) => (by_family.0, by_family.1, USUAL.0),
            IpNet::V6(_) => (by_family.1, by_family.0, USUAL.1),
        };
        if other.is_some() && !is_dual {
            return Err(format!("a node CIDR mask size is set for another IP family than that of {range}"));
        }
        let size = own.or(of_any).unwrap_or(usual);
        if size < range.prefix_len() || size > range.max_prefix_len() {
            return Err(format!("--cluster-cidr: {range} cannot be split into node CIDRs of size /{size}"));
        }
        if !is_v4(range) && size - range.prefix_len() > MOST_BITS {
            return Err(format!("--cluster-cidr: {range} holds too many node CIDRs of size /{size}"));
        }
        Ok(Range { range: *range, size })
    };
    flags.cluster_cidr.iter().map(cut).collect()
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn sizes_are_by_family() {
        let sizes = |flags: &str| {
            let all = ["x", "--kubeconfig=k", "--allocate-node-cidrs"].into_iter().chain(flags.split(' '));
            let flags = Flags::try_parse_from(all).expect("valid flags");
            ranges(&flags).map(|ranges| ranges.iter().map(|range| range.size).collect::<Vec<_>>()).ok()
        };
        let (four, six) = ("--cluster-cidr=10.0.0.0/16", "--cluster-cidr=fd00::/56");
        let dual = "--cluster-cidr=fd00::/56,10.0.0.0/16";
        let table = [
            (four.to_owned(), Some(vec![24])),
            (six.to_owned(), Some(vec![64])),
            (dual.to_owned(), Some(vec![64, 24])),
            (format!("{four} --node-cidr-mask-size=26"), Some(vec![26])),
            (format!("{six} --node-cidr-mask-size=72"), Some(vec![72])),
            (format!("{six} --node-cidr-mask-size-ipv6=72"), Some(vec![72])),
            (format!("{dual} --node-cidr-mask-size-ipv4=25"), Some(vec![64, 25])),
            (format!("{dual} --node-cidr-mask-size=25"), None),
            (format!("{four} --node-cidr-mask-size=25 --node-cidr-mask-size-ipv4=25"), None),
            (format!("{four} --node-cidr-mask-size-ipv6=72"), None),
            (format!("{four} --node-cidr-mask-size=15"), None),
            (format!("{four} --node-cidr-mask-size=33"), None),
            (format!("{six} --node-cidr-mask-size=73"), None),
            (format!("{four},10.1.0.0/16"), None),
            (format!("{dual},10.1.0.0/16"), None),
            ("--controllers=*".to_owned(), None),
        ];
        for (flags, expected) in table {
            assert_eq!(sizes(&flags), expected, "{flags}");
        }
    }
}
