//! IP address management: one file per allocated address, compatible with the `host-local` plugin.

use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};

/// The addresses under which the cluster knows this node's Pods.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct PreviousAddresses {
    /// Preferred, if they are free.
    pub(super) own: Vec<IpAddr>,
    /// Allocated only if no other address is free.
    pub(super) others: Vec<IpAddr>,
}

impl PreviousAddresses {
    /// The capability argument that carries them to the built-in bridge.
    pub(super) const CAPABILITY: &str = "corten.dev/previousAddresses";
}

/// A network's allocations, in a directory.
#[derive(Clone, Debug)]
pub(super) struct HostLocalIpam {
    directory: PathBuf,
}

/// The gateway of a range: the address after the range's own.
pub(super) fn gateway(range: IpNet) -> IpAddr {
    address(number(range.network()).saturating_add(1), range.addr())
}

const fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits() as u128,
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn address(number: u128, like: IpAddr) -> IpAddr {
    match like {
        IpAddr::V4(_) => Ipv4Addr::from_bits(u32::try_from(number).unwrap_or(u32::MAX)).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(number).into(),
    }
}

/// The next free address in round-robin order, so that a released one is reused last.
fn next_free(range: IpNet, last: Option<IpAddr>, taken: &HashSet<IpAddr>) -> Option<IpAddr> {
    let first = number(gateway(range)).saturating_add(1);
    // The last address of an IPv4 range is the broadcast address.
    let end = number(range.broadcast()).saturating_add(u128::from(!range.addr().is_ipv4()));
    let begin = last
        .filter(|last| range.contains(last))
        .map_or(first, |last| number(last) + 1)
        .clamp(first, end.max(first));
    let mut free = (begin..end).chain(first..begin).map(|number| address(number, range.addr()));
    free.find(|address| !taken.contains(address))
}

fn is_assignable(range: IpNet, address: IpAddr) -> bool {
    range.contains(&address)
        && address > gateway(range)
        && (address.is_ipv6() || address != range.broadcast())
}

impl HostLocalIpam {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned() }
    }

    /// Takes the lock that the plugin uses too.
    fn lock(&self) -> io::Result<Flock<std::fs::File>> {
        std::fs::create_dir_all(&self.directory)?;
        let file = std::fs::File::create(self.directory.join("lock"))?;
        Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, errno)| errno.into())
    }

    /// Every allocated address, with the file that names its owner.
    pub(super) fn allocated(&self) -> io::Result<Vec<(IpAddr, PathBuf)>> {
        let mut allocated = Vec::new();
        for entry in std::fs::read_dir(&self.directory)? {
            let entry = entry?;
            allocated.extend(
                entry.file_name().to_str().and_then(|name| name.parse().ok()).map(|ip| (ip, entry.path())),
            );
        }
        Ok(allocated)
    }

    /// Allocates one address from each CIDR.
    ///
    /// # Errors
    /// When a range is used up, or files cannot be written. What was allocated by then is
    /// given back by [`HostLocalIpam::release`].
    pub(super) fn allocate(
        &self,
        owner: &str,
        ranges: &[IpNet],
        previous: &PreviousAddresses,
    ) -> io::Result<Vec<IpNet>> {
        let _locked = self.lock()?;
        let allocated = self.allocated()?;
        let taken: HashSet<IpAddr> = allocated.iter().map(|(address, _)| *address).collect();
        let avoided: HashSet<IpAddr> = taken.iter().chain(&previous.others).copied().collect();
        let mut own = Vec::new();
        for (number, range) in ranges.iter().enumerate() {
            let last = self.directory.join(format!("last_reserved_ip.{number}"));
            let before = std::fs::read_to_string(&last).ok().and_then(|text| text.trim().parse().ok());
            let kept =
                previous.own.iter().copied().find(|old| is_assignable(*range, *old) && !taken.contains(old));
            let free = kept
                .or_else(|| next_free(*range, before, &avoided))
                .or_else(|| next_free(*range, before, &taken))
                .ok_or_else(|| io::Error::other(format!("no IP addresses available in range {range}")))?;
            std::fs::write(self.directory.join(free.to_string()), owner)?;
            if kept.is_none() {
                std::fs::write(last, free.to_string())?;
            }
            own.extend(IpNet::new(free, range.prefix_len()));
        }
        Ok(own)
    }

    /// Makes `addresses` the allocations of `owner`, except those that have another owner.
    pub(super) fn reserve(&self, owner: &str, addresses: &HashSet<IpAddr>) -> io::Result<()> {
        if addresses.is_empty() && !self.directory.exists() {
            return Ok(());
        }
        let _locked = self.lock()?;
        let mut missing = addresses.clone();
        for (address, path) in self.allocated()? {
            if !missing.remove(&address) && std::fs::read(&path)? == owner.as_bytes() {
                std::fs::remove_file(path)?;
            }
        }
        missing.iter().try_for_each(|address| std::fs::write(self.directory.join(address.to_string()), owner))
    }

    /// Releases an owner's addresses.
    ///
    /// # Errors
    /// When files cannot be read or removed.
    pub(super) fn release(&self, owner: &str) -> io::Result<()> {
        self.retain(|holder| holder != owner)
    }

    /// Releases every address whose owner is not to be kept. After a power cut the owner may be garbage.
    pub(super) fn retain(&self, keep: impl Fn(&str) -> bool) -> io::Result<()> {
        let _locked = self.lock()?;
        for (_, path) in self.allocated()? {
            if !keep(String::from_utf8_lossy(&std::fs::read(&path)?).trim()) {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn range(text: &str) -> IpNet {
        text.parse().expect("a range")
    }

    #[test]
    fn addresses_go_round() {
        for (in_range, last, taken, expected) in [
            ("10.1.0.0/29", None, &[][..], Some("10.1.0.2")),
            ("10.1.0.0/29", Some("10.1.0.3"), &[], Some("10.1.0.4")),
            ("10.1.0.0/29", Some("10.1.0.3"), &["10.1.0.4"], Some("10.1.0.5")),
            ("10.1.0.0/29", Some("10.1.0.6"), &["10.1.0.2"], Some("10.1.0.3")),
            ("10.1.0.0/29", Some("10.9.0.9"), &[], Some("10.1.0.2")),
            ("10.1.0.0/30", Some("10.1.0.2"), &["10.1.0.2"], None),
            ("fd00::/64", None, &["fd00::2"], Some("fd00::3")),
            ("fd00::/126", Some("fd00::2"), &["fd00::2"], Some("fd00::3")),
        ] {
            let taken = taken.iter().copied().map(ip).collect();
            assert_eq!(
                next_free(range(in_range), last.map(ip), &taken),
                expected.map(ip),
                "{in_range} {last:?}"
            );
        }
    }

    #[test]
    fn a_pod_gets_its_previous_address_and_others_avoid_it() {
        let dir = tempfile::tempdir().expect("temp dir");
        let ipam = HostLocalIpam::new(dir.path());
        for (own, expected) in [
            (None, "10.1.0.4"),
            (Some("10.1.0.2"), "10.1.0.2"),
            (Some("10.1.0.2"), "10.1.0.5"),
            (Some("10.1.0.1"), "10.1.0.6"),
            (Some("10.9.0.3"), "10.1.0.3"),
        ] {
            let previous = PreviousAddresses {
                own: own.into_iter().map(ip).collect(),
                others: vec![ip("10.1.0.2"), ip("10.1.0.3")],
            };
            let allocated = ipam.allocate("owner", &[range("10.1.0.0/29")], &previous).expect("an address");
            assert_eq!(allocated[0].addr(), ip(expected), "{own:?}");
        }
    }

    #[test]
    fn an_owner_has_one_of_each_range() {
        let dir = tempfile::tempdir().expect("temp dir");
        let ipam = HostLocalIpam::new(&dir.path().join("corten"));
        let ranges = [range("10.1.0.0/29"), range("fd00::/64")];
        let first = ipam.allocate("a\r\neth0", &ranges, &PreviousAddresses::default()).expect("first");
        assert_eq!(first, [range("10.1.0.2/29"), range("fd00::2/64")]);
        let second = ipam.allocate("b\r\neth0", &ranges, &PreviousAddresses::default()).expect("second");
        assert_eq!(second, [range("10.1.0.3/29"), range("fd00::3/64")]);
        ipam.release("a\r\neth0").expect("release");
        ipam.release("a\r\neth0").expect("release again");
        let left: Vec<IpAddr> =
            ipam.allocated().expect("list").into_iter().map(|(address, _)| address).collect();
        assert_eq!(left.len(), 2, "{left:?}");
        assert!(left.contains(&ip("10.1.0.3")));
    }
}
