//! Reachability probes: ICMP echo requests to the bridges of other nodes, through the pod network.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use tokio::net::UdpSocket;

use super::peer::Peer;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Consecutive failures after which a peer counts as unreachable.
const FAILURE_THRESHOLD: u8 = 3;
/// Large clusters are probed in turns of this many peers, plus as many that failed last time.
const PEERS_PER_ROUND: usize = 16;
/// Type, code, checksum, identifier 199 and sequence number. The kernel fills in ICMPv6 checksums.
const ECHO_V4: [u8; 8] = [8, 0, 0xf7, 0x38, 0, 199, 0, 0];
const ECHO_V6: [u8; 8] = [128, 0, 0, 0, 0, 199, 0, 0];

#[derive(Default)]
pub(super) struct Prober {
    failures: BTreeMap<String, u8>,
    cursor: usize,
}

impl Prober {
    /// Probes the next peers in turn.
    pub(super) async fn round(&mut self, peers: &[Peer]) {
        let peers: BTreeMap<&String, &Peer> =
            peers.iter().filter(|peer| peer.answers_probes).map(|peer| (&peer.name, peer)).collect();
        self.failures.retain(|name, _| peers.contains_key(name));
        self.cursor = (self.cursor + PEERS_PER_ROUND) % peers.len().max(1);
        let due = peers.values().cycle().skip(self.cursor).take(PEERS_PER_ROUND);
        let failing = self.failures.keys().filter_map(|name| peers.get(name)).take(PEERS_PER_ROUND);
        let targets: BTreeSet<&Peer> = due.chain(failing).copied().collect();
        let results = futures::future::join_all(targets.iter().copied().map(is_reachable)).await;
        for (peer, is_reachable) in targets.into_iter().zip(results) {
            let failures = self.failures.remove(&peer.name).unwrap_or(0);
            if !is_reachable {
                self.failures.insert(peer.name.clone(), failures.saturating_add(1));
            }
        }
    }

    pub(super) fn unreachable(&self) -> impl Iterator<Item = &String> {
        self.failures.iter().filter(|(_, count)| **count >= FAILURE_THRESHOLD).map(|(name, _)| name)
    }
}

async fn is_reachable(peer: &Peer) -> bool {
    let pings = futures::future::try_join_all(peer.gateways().map(ping));
    matches!(tokio::time::timeout(TIMEOUT, pings).await, Ok(Ok(_)))
}

async fn ping(address: IpAddr) -> io::Result<()> {
    let (family, protocol, request, reply_type) = match address {
        IpAddr::V4(_) => (AddressFamily::Inet, SockProtocol::Icmp, ECHO_V4, 0),
        IpAddr::V6(_) => (AddressFamily::Inet6, SockProtocol::IcmpV6, ECHO_V6, 129),
    };
    let raw = socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, protocol)?;
    // A raw socket takes the same system calls as a datagram socket.
    let socket = UdpSocket::from_std(raw.into())?;
    socket.connect((address, 0)).await?;
    socket.send(&request).await?;
    let mut reply = [0; 128];
    loop {
        let (length, sender) = socket.recv_from(&mut reply).await?;
        // Only IPv4 packets come with their IP header.
        let start = if address.is_ipv4() { usize::from(reply[0] & 0xf) * 4 } else { 0 };
        if sender.ip() == address && reply[..length].get(start) == Some(&reply_type) {
            return Ok(());
        }
    }
}
