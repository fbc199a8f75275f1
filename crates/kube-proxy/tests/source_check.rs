//! A Pod on a bridge that takes addresses which are not its own. Needs root, `ip` and `nft`.

use std::net::UdpSocket;
use std::process::Command;
use std::time::Duration;

use api::types::core::v1::Pod;
use kube_proxy::nftables::command::Nft;
use kube_proxy::pod_network::source_check::SourceCheck;
use serde_json::json;

use crate::namespaces::{World, ip};

const MAC: &str = "0a:58:0a:f4:01:02";
const BRIDGE_MAC: &str = "0a:58:0a:f4:01:01";
const OWN: [&str; 2] = ["10.244.1.2", "fd00:1::2"];
const OTHER: [&str; 2] = ["10.244.1.9", "fd00:1::9"];

/// Puts `pod1` on a bridge, with the addresses [`OWN`] and [`OTHER`].
fn bridged() -> World {
    let world = World::new('s');
    for (part, command) in [
        ("node", format!("link add cni0 address {BRIDGE_MAC} up type bridge")),
        ("node", "address flush dev up1".to_owned()),
        ("node", "link set up1 master cni0".to_owned()),
        ("node", "address add 10.244.1.1/24 dev cni0".to_owned()),
        ("node", "address add fd00:1::1/64 dev cni0 nodad".to_owned()),
        ("pod1", format!("link set eth0 address {MAC}")),
        ("pod1", "address add 10.244.1.9/24 dev eth0".to_owned()),
        ("pod1", "address add fd00:1::2/64 dev eth0 nodad".to_owned()),
        ("pod1", "address add fd00:1::9/64 dev eth0 nodad".to_owned()),
    ] {
        ip(&format!("-n {} {command}", world.name(part)));
    }
    world
}

/// Whether a datagram from this address of the Pod reaches the node. It needs no ARP, and no reply.
fn arrives(world: &World, source: &'static str) -> bool {
    let gateway = if source.contains(':') { "fd00:1::1" } else { "10.244.1.1" };
    ip(&format!("-n {} neigh replace {gateway} lladdr {BRIDGE_MAC} dev eth0", world.name("pod1")));
    let receiver = world.inside("node", move || UdpSocket::bind((gateway, 0))).expect("bound");
    let sender = world.inside("pod1", move || UdpSocket::bind((source, 0))).expect("bound");
    receiver.set_read_timeout(Some(Duration::from_millis(100))).expect("a timeout");
    (0..3).any(|_| {
        sender.send_to(b"?", receiver.local_addr().expect("an address")).expect("sent");
        receiver.recv(&mut [0; 1]).is_ok()
    })
}

/// Whether the node believes the Pod's answer to ARP for an address.
fn is_resolved(world: &World, address: &'static str) -> bool {
    let receiver = world.inside("pod1", move || UdpSocket::bind((address, 0))).expect("bound");
    let sender = world.inside("node", || UdpSocket::bind("10.244.1.1:0")).expect("bound");
    ip(&format!("-n {} neigh flush dev cni0", world.name("node")));
    sender.send_to(b"?", receiver.local_addr().expect("an address")).expect("sent");
    receiver.set_read_timeout(Some(Duration::from_millis(500))).expect("a timeout");
    receiver.recv(&mut [0; 1]).is_ok()
}

#[tokio::test]
async fn a_pod_sends_only_from_its_own_addresses() {
    let world = bridged();
    let record = json!({
        "metadata": {"annotations": {"corten.dev/bridge-port": "up1", "corten.dev/mac-address": MAC}},
        "status": {"podIPs": OWN.map(|address| json!({"ip": address}))},
    });
    let sandboxes: [Pod; 1] = [api::json::from_value(&record).expect("a Pod")];
    let delivered = |sources: [&'static str; 2]| sources.map(|source| arrives(&world, source));
    let nft = Nft::in_namespace(&world.name("node"));
    let mut check = SourceCheck::new(nft.clone());
    check.set_sandboxes(&[]);
    check.sync().await.expect("programmed");
    assert_eq!(delivered(OTHER), [true; 2], "an unknown port is not checked");
    assert!(is_resolved(&world, OTHER[0]));

    check.set_sandboxes(&sandboxes);
    check.sync().await.expect("programmed");
    assert_eq!((delivered(OWN), delivered(OTHER)), ([true; 2], [false; 2]));
    assert!(is_resolved(&world, OWN[0]) && !is_resolved(&world, OTHER[0]));

    SourceCheck::new(nft.clone()).sync().await.expect("nothing to do");
    assert!(!arrives(&world, OTHER[0]), "the rules stay until a new process knows the sandboxes");
    nft.send("flush ruleset").await.expect("flushed");
    check.invalidate();
    check.sync().await.expect("restored");
    assert!(!arrives(&world, OTHER[0]));

    ip(&format!("-n {} link set eth0 address 0a:58:0a:f4:01:09", world.name("pod1")));
    assert!(!arrives(&world, OWN[0]), "another MAC address");
    check.set_sandboxes(&[]);
    check.sync().await.expect("programmed");
    assert!(arrives(&world, OWN[0]), "the rules of a removed sandbox are gone");

    let node = world.name("node");
    let cleanup = ["netns", "exec", node.as_str(), env!("CARGO_BIN_EXE_kube-proxy"), "--cleanup"];
    assert!(Command::new("ip").args(cleanup).status().expect("run ip").success());
    assert!(nft.send("list table bridge corten").await.is_err());
}
