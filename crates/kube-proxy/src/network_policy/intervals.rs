//! Addresses and ports as sorted, disjoint intervals. nft rejects a set whose elements overlap.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::ip_family::IpFamily;

/// The first and the last value.
pub(super) type Interval = (u128, u128);

/// Sorts intervals, and joins the ones that overlap or touch.
pub(super) fn merge(mut intervals: Vec<Interval>) -> Vec<Interval> {
    intervals.sort_unstable();
    let mut merged: Vec<Interval> = Vec::new();
    for (first, last) in intervals {
        match merged.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => merged.push((first, last)),
        }
    }
    merged
}

/// The addresses of a CIDR that are in none of the holes.
pub(super) fn subtract(cidr: IpNet, holes: &[IpNet]) -> Vec<Interval> {
    let ((mut next, last), mut remaining) = (of_cidr(cidr), Vec::new());
    for (start, end) in merge(holes.iter().copied().map(of_cidr).collect()) {
        if end < next || start > last {
            continue;
        }
        if start > next {
            remaining.push((next, start - 1));
        }
        if end >= last {
            return remaining;
        }
        next = end + 1;
    }
    remaining.push((next, last));
    remaining
}

/// An interval of addresses in nft's syntax.
pub(super) fn format_addresses((first, last): Interval, family: IpFamily) -> String {
    let address = |number: u128| match number.to_be_bytes() {
        [.., a, b, c, d] if family == IpFamily::V4 => IpAddr::from([a, b, c, d]),
        bytes => IpAddr::from(bytes),
    };
    if first == last { address(first).to_string() } else { format!("{}-{}", address(first), address(last)) }
}

/// An interval of ports in nft's syntax.
pub(super) fn format_ports((first, last): Interval) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

fn of_cidr(cidr: IpNet) -> Interval {
    let number = |address: IpAddr| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    (number(cidr.network()), number(cidr.broadcast()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_cut_out_at_any_position() {
        for (cidr, holes, expected) in [
            ("10.0.0.0/24", "", "10.0.0.0-10.0.0.255"),
            ("10.0.0.0/24", "10.0.0.0/25 10.0.0.128/25", ""),
            ("10.0.0.0/24", "10.0.0.0/8", ""),
            ("10.0.0.0/24", "9.0.0.0/8 11.0.0.0/8", "10.0.0.0-10.0.0.255"),
            ("10.0.0.0/30", "10.0.0.1/32 10.0.0.3/32", "10.0.0.0 10.0.0.2"),
            (
                "0.0.0.0/0",
                "10.1.0.0/16 10.0.0.0/8 0.0.0.0/8",
                "1.0.0.0-9.255.255.255 11.0.0.0-255.255.255.255",
            ),
            ("::/0", "8000::/1", "::-7fff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"),
        ] {
            let cidr: IpNet = cidr.parse().unwrap();
            let holes: Vec<IpNet> = holes.split_whitespace().map(|hole| hole.parse().unwrap()).collect();
            let format = |interval| format_addresses(interval, IpFamily::of(cidr.addr()));
            assert_eq!(Vec::from_iter(subtract(cidr, &holes).into_iter().map(format)).join(" "), expected);
        }
    }

    #[test]
    fn intervals_that_overlap_or_touch_are_joined() {
        assert_eq!(merge(vec![(8, u128::MAX), (1, 4), (2, 3), (5, 6), (9, 9)]), [(1, 6), (8, u128::MAX)]);
    }
}
