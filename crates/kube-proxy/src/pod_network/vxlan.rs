//! The VXLAN overlay. A node's MAC address is derived from its name, so nodes exchange nothing
//! but their Node objects, and neither flooding nor learning is used.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Context as _;
use futures::TryStreamExt as _;
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::link::{InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkInfo, LinkMessage};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use rtnetlink::{Handle, LinkVxlan};
use sha2::{Digest as _, Sha256};

use super::device::{self, Tunnel};
use super::peer::Peer;
use super::routes::NextHop;

pub(super) const DEVICE: &str = "corten-vxlan";
/// Differs from flannel's, which can then share the port.
pub(super) const VNI: u32 = 199;
/// UDP, VXLAN and the inner Ethernet header.
const OVERHEAD: u32 = 30;

/// A forwarding entry (MAC to node IP) or a neighbour entry (gateway to MAC).
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    is_forwarding: bool,
    mac: Vec<u8>,
    address: IpAddr,
}

/// Configures the device for the peers, and returns the routes through it.
pub(super) async fn sync(
    netlink: &Handle,
    port: u16,
    underlay: IpAddr,
    own: &Peer,
    peers: &[Peer],
) -> anyhow::Result<BTreeMap<IpNet, NextHop>> {
    if let Some(other) = external_device(netlink, port).await {
        device::remove(netlink, DEVICE).await?;
        anyhow::bail!(
            "run the VXLAN overlay, because the device {other} needs UDP port {port} for itself; \
             if its add-on was uninstalled, run on the node: ip link delete {other}"
        );
    }
    let link = LinkVxlan::new(DEVICE, VNI).port(port).learning(false).address(mac(&own.name));
    let link = match underlay {
        IpAddr::V4(address) => link.local(address),
        IpAddr::V6(address) => link.local6(address),
    };
    let alias = format!("{underlay} port {port} {:02x?}", mac(&own.name));
    let tunnel = Tunnel {
        name: DEVICE,
        link: link.build(),
        alias,
        underlay,
        overhead: OVERHEAD,
        pod_cidrs: &own.pod_cidrs,
    };
    let index = device::ensure(netlink, tunnel).await?;
    let (mut entries, mut routes) = (BTreeSet::new(), BTreeMap::new());
    for peer in peers {
        let Some(address) = peer.address_like(underlay) else { continue };
        entries.insert(Entry { is_forwarding: true, mac: mac(&peer.name), address });
        for cidr in &peer.pod_cidrs {
            entries.insert(Entry { is_forwarding: false, mac: mac(&peer.name), address: cidr.network() });
            routes.insert(
                *cidr,
                NextHop::Tunnel { device: index, gateway: Some(cidr.network()), mtu: peer.route_mtu(own) },
            );
        }
    }
    sync_entries(netlink, index, entries).await.context("update the VXLAN neighbour tables")?;
    Ok(routes)
}

/// A VXLAN device in external mode on our port, such as Cilium's. The kernel lets it share the port
/// with no other device, and it stays down until ours is gone.
async fn external_device(netlink: &Handle, port: u16) -> Option<String> {
    let mut request = netlink.link().get();
    request.message_mut().attributes.push(LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Vxlan)]));
    let links: Vec<LinkMessage> = request.execute().try_collect().await.ok()?;
    let claims_port = |info: &LinkInfo| {
        matches!(info, LinkInfo::Data(InfoData::Vxlan(settings))
            if settings.contains(&InfoVxlan::CollectMetadata(true)) && settings.contains(&InfoVxlan::Port(port)))
    };
    let link = links.into_iter().find(|link| {
        link.attributes
            .iter()
            .any(|attribute| matches!(attribute, LinkAttribute::LinkInfo(all) if all.iter().any(claims_port)))
    })?;
    link.attributes
        .into_iter()
        .find_map(|attribute| if let LinkAttribute::IfName(name) = attribute { Some(name) } else { None })
}

/// A locally administered unicast address.
fn mac(node: &str) -> Vec<u8> {
    let mut mac = Sha256::digest(node.as_bytes())[..6].to_vec();
    mac[0] = mac[0] & 0xfc | 0x02;
    mac
}

async fn sync_entries(
    netlink: &Handle,
    index: u32,
    mut missing: BTreeSet<Entry>,
) -> Result<(), rtnetlink::Error> {
    let neighbours = netlink.neighbours();
    for family in [AddressFamily::Bridge, AddressFamily::Inet, AddressFamily::Inet6] {
        let present: Vec<_> = neighbours.get().set_address_family(family).execute().try_collect().await?;
        for mut message in present.into_iter().filter(|message| message.header.ifindex == index) {
            if parse(&message).is_some_and(|entry| !missing.remove(&entry)) {
                message.attributes.retain(|attribute| {
                    matches!(
                        attribute,
                        NeighbourAttribute::Destination(_) | NeighbourAttribute::LinkLayerAddress(_)
                    )
                });
                neighbours.del(message).execute().await?;
            }
        }
    }
    for Entry { is_forwarding, mac, address } in missing {
        let request = if is_forwarding {
            neighbours.add_bridge(index, &mac).destination(address).flags(NeighbourFlags::Own)
        } else {
            neighbours.add(index, address).link_layer_address(&mac)
        };
        // One Node with an unusable address must not keep the others out.
        if let Err(error) = request.replace().execute().await {
            tracing::warn!(%address, %error, "cannot add a VXLAN neighbour");
        }
    }
    Ok(())
}

fn parse(message: &NeighbourMessage) -> Option<Entry> {
    let (mut mac, mut address) = (None, None);
    for attribute in &message.attributes {
        match attribute {
            NeighbourAttribute::LinkLayerAddress(bytes) => mac = Some(bytes.clone()),
            NeighbourAttribute::Destination(NeighbourAddress::Inet(ip)) => address = Some(IpAddr::V4(*ip)),
            NeighbourAttribute::Destination(NeighbourAddress::Inet6(ip)) => address = Some(IpAddr::V6(*ip)),
            NeighbourAttribute::Destination(NeighbourAddress::Other(bytes)) => {
                let ipv4 = <[u8; 4]>::try_from(bytes.as_slice()).map(IpAddr::from);
                address = ipv4.or_else(|_| <[u8; 16]>::try_from(bytes.as_slice()).map(IpAddr::from)).ok();
            }
            _ => {}
        }
    }
    let entry =
        Entry { is_forwarding: message.header.family == AddressFamily::Bridge, mac: mac?, address: address? };
    (message.header.state == NeighbourState::Permanent).then_some(entry)
}
