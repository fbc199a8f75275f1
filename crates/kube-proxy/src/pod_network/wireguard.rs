//! The WireGuard overlay, configured with the `wg` command. The private key exists only in the
//! device: it outlives a restart of kube-proxy, and each boot has a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use anyhow::Context as _;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use ipnet::IpNet;
use rtnetlink::{Handle, LinkWireguard};

use super::device::{self, Tunnel};
use super::peer::Peer;
use super::routes::NextHop;
use crate::subprocess;

pub(super) const DEVICE: &str = "corten-wg";
/// UDP and WireGuard.
const OVERHEAD: u32 = 40;

/// Creates the device, and returns the routes through it. Peers without a key get a route too, so
/// their traffic is dropped instead of leaving unencrypted.
pub(super) async fn ensure_device(
    netlink: &Handle,
    underlay: IpAddr,
    own: &Peer,
    peers: &[Peer],
) -> anyhow::Result<BTreeMap<IpNet, NextHop>> {
    let (link, alias) = (LinkWireguard::new(DEVICE).build(), "pod network".to_owned());
    let tunnel =
        Tunnel { name: DEVICE, link, alias, underlay, overhead: OVERHEAD, pod_cidrs: &own.pod_cidrs };
    let index = device::ensure(netlink, tunnel).await?;
    let hop = |peer: &Peer| NextHop::Tunnel { device: index, gateway: None, mtu: peer.route_mtu(own) };
    Ok(peers.iter().flat_map(|peer| peer.pod_cidrs.iter().map(|cidr| (*cidr, hop(peer)))).collect())
}

/// Sets the keys and peers without disturbing sessions, and returns this node's public key.
pub(super) async fn configure(port: u16, underlay: IpAddr, peers: &[Peer]) -> anyhow::Result<String> {
    let mut key = wg(&["show", DEVICE, "private-key"], "").await?;
    if !is_key(&key) {
        key = wg(&["genkey"], "").await?;
    }
    wg(&["syncconf", DEVICE, "/dev/stdin"], &configuration(&key, port, underlay, peers)).await?;
    wg(&["pubkey"], &key).await
}

async fn wg(arguments: &[&str], input: &str) -> anyhow::Result<String> {
    let output = subprocess::run("wg", arguments, input).await;
    Ok(output.context("configure WireGuard (is wireguard-tools installed?)")?.trim().to_owned())
}

fn is_key(text: &str) -> bool {
    BASE64_STANDARD.decode(text).is_ok_and(|key| key.len() == 32)
}

fn configuration(private_key: &str, port: u16, underlay: IpAddr, peers: &[Peer]) -> String {
    let mut seen = BTreeSet::new();
    let sections = peers.iter().filter(|peer| !peer.pod_cidrs.is_empty()).filter_map(|peer| {
        let key = peer.public_key.as_deref().filter(|key| is_key(key) && seen.insert(*key))?;
        let endpoint = SocketAddr::new(peer.address_like(underlay)?, port);
        let cidrs = Vec::from_iter(peer.pod_cidrs.iter().map(IpNet::to_string)).join(",");
        Some(format!(
            "[Peer]\nPublicKey={key}\nEndpoint={endpoint}\nAllowedIPs={cidrs}\nPersistentKeepalive=25\n"
        ))
    });
    format!("[Interface]\nPrivateKey={private_key}\nListenPort={port}\n{}", String::from_iter(sections))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_that_is_not_a_key_stays_out_of_the_configuration() {
        let (key, address) = (BASE64_STANDARD.encode([7; 32]), IpAddr::from([192, 0, 2, 2]));
        let peers =
            [format!("{key}\nAllowedIPs=0.0.0.0/0"), String::new(), key.clone(), key].map(|key| Peer {
                addresses: vec![address],
                pod_cidrs: vec!["10.244.1.0/24".parse().expect("a CIDR")],
                public_key: Some(key),
                ..Peer::default()
            });
        let text = configuration("private", 51_820, address, &peers);
        assert_eq!(
            Vec::from_iter(text.lines().filter(|line| line.starts_with("Allowed"))),
            ["AllowedIPs=10.244.1.0/24"]
        );
    }
}
