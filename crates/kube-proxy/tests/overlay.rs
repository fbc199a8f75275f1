//! Tunnels between two namespaces whose router has no route to their pod CIDRs.

use std::process::Command;

use kube_proxy::pod_network::backend::Backend;
use kube_proxy::pod_network::peer::Peer;
use kube_proxy::pod_network::routes::Routes;

use crate::namespaces::World;

fn peer(number: u8) -> Peer {
    let cidrs = [format!("10.250.{number}.0/24"), format!("fd00:250:{number}::/64")];
    Peer {
        name: format!("pod{number}"),
        addresses: vec![[10, 244, number, 2].into()],
        pod_cidrs: cidrs.map(|cidr| cidr.parse().expect("a CIDR")).into(),
        ..Peer::default()
    }
}

/// Runs one node's sync, and returns its public key.
fn sync(world: &World, backend: Backend, own: &Peer, peers: &[Peer]) -> Option<String> {
    let (name, own, peers) = (&own.name, own.clone(), peers.to_vec());
    let outcome = world.inside(name, move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async { backend.sync(&Routes::open()?, &own, &peers).await }).expect("synced")
    });
    assert!(outcome.unroutable.is_empty(), "{outcome:?}");
    outcome.public_key
}

fn connects(world: &World, backend: Backend) {
    let (mut first, mut second) = (peer(1), peer(2));
    world.serve("pod2");
    let connect = || world.tcp("pod1", "10.250.2.0:8080");
    first.public_key = sync(world, backend, &first, &[]);
    second.public_key = sync(world, backend, &second, &[first.clone()]);
    assert!(connect().is_err(), "there is no path without the tunnel");
    // The peer's address changes, and then nothing does.
    let moved = Peer { addresses: vec![[10, 244, 2, 9].into()], ..second.clone() };
    for peer in [moved, second.clone(), second] {
        assert_eq!(sync(world, backend, &first, &[peer]), first.public_key, "the key is kept");
    }
    assert_eq!((0..10).find_map(|_| connect().ok()).as_deref(), Some("pod2 10.250.1.0"));
    assert_eq!(
        world.tcp("pod1", "[fd00:250:2::]:1"),
        Err(std::io::ErrorKind::ConnectionRefused),
        "IPv6 arrives"
    );
    sync(world, backend, &first, &[]);
    assert!(connect().is_err(), "a deleted Node is disconnected");
    sync(world, Backend::HostGateway, &first, &[]);
    let links = Command::new("ip").args(["-n", &world.name("pod1"), "link"]).output().expect("run ip");
    assert!(!String::from_utf8_lossy(&links.stdout).contains("corten"));
}

/// `tests/guest/kernel` selects WireGuard, which not every development machine's kernel has.
#[test]
fn the_overlay_connects_nodes_across_a_router() {
    let is_wireguard = std::env::var("CORTEN_OVERLAY").is_ok_and(|name| name == "wireguard");
    connects(&World::new('v'), if is_wireguard { Backend::WireGuard(51_820) } else { Backend::Vxlan(8472) });
}

#[test]
fn the_overlay_leaves_its_port_to_an_external_device_until_that_is_gone() {
    let (world, backend) = (World::new('w'), Backend::Vxlan(8472));
    let ip = |arguments: &str| {
        let output = Command::new("ip").args(["-n", &world.name("pod1")]).args(arguments.split(' ')).output();
        output.expect("run ip").status.success()
    };
    assert!(ip("link add flannel.1 up type vxlan id 1 dstport 8472 nolearning"));
    sync(&world, backend, &peer(1), &[peer(2)]);
    assert!(ip("link delete flannel.1") && ip("link add cilium_vxlan type vxlan external dstport 8472"));
    assert!(!ip("link set cilium_vxlan up"), "the port is taken");
    let outcome = world.inside("pod1", move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async { backend.sync(&Routes::open()?, &peer(1), &[peer(2)]).await })
    });
    assert!(outcome.expect_err("steps aside").to_string().ends_with("ip link delete cilium_vxlan"));
    assert!(ip("link set cilium_vxlan up") && ip("link delete cilium_vxlan"));
    sync(&world, backend, &peer(1), &[peer(2)]);
    assert!(ip("link show corten-vxlan"));
}
