//! Tunnel devices.

use std::net::IpAddr;

use anyhow::Context as _;
use futures::TryStreamExt as _;
use ipnet::IpNet;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags};
use rtnetlink::packet_route::link::{LinkAttribute, LinkMessage};
use rtnetlink::{Handle, LinkUnspec};

use crate::host;

/// The desired state of a tunnel device.
pub(super) struct Tunnel<'a> {
    pub(super) name: &'a str,
    /// The request that creates it.
    pub(super) link: LinkMessage,
    /// Describes the settings that cannot be changed. A device with another alias is recreated.
    pub(super) alias: String,
    /// The node's IP, whose interface carries the tunnel.
    pub(super) underlay: IpAddr,
    /// Bytes of encapsulation after the outer IP header.
    pub(super) overhead: u32,
    /// The device gets the first address of each, as the source of the host's own traffic to Pods.
    pub(super) pod_cidrs: &'a [IpNet],
}

/// Creates or corrects a device, and returns its index.
pub(super) async fn ensure(netlink: &Handle, tunnel: Tunnel<'_>) -> anyhow::Result<u32> {
    let Tunnel { name, underlay, .. } = tunnel;
    let alias = format!("{} {:?}", tunnel.alias, tunnel.pod_cidrs);
    let is_outdated =
        |attribute: &LinkAttribute| matches!(attribute, LinkAttribute::IfAlias(other) if *other != alias);
    if find(netlink, name).await.is_none_or(|link| link.attributes.iter().any(is_outdated)) {
        remove(netlink, name).await?;
        let created = netlink.link().add(tunnel.link).execute().await;
        created.with_context(|| format!("create the device {name} (is its kernel module installed?)"))?;
        tracing::info!(device = name, "created the tunnel device");
    }
    let index = find(netlink, name).await.with_context(|| format!("find the device {name}"))?.header.index;
    let overhead = tunnel.overhead + if underlay.is_ipv4() { 20 } else { 40 };
    let has_ipv6 = tunnel.pod_cidrs.iter().any(|cidr| cidr.addr().is_ipv6());
    // IPv6 does not run below 1280; the outer packets are fragmented instead.
    let mtu = mtu_of(netlink, underlay).await.unwrap_or(1500).saturating_sub(overhead).max(if has_ipv6 {
        1280
    } else {
        576
    });
    let settings = LinkUnspec::new_with_index(index).alias(alias).mtu(mtu).up().build();
    netlink.link().set(settings).execute().await.with_context(|| format!("bring up the device {name}"))?;
    let assigned: Vec<_> = host::addresses().collect();
    for address in tunnel
        .pod_cidrs
        .iter()
        .map(IpNet::network)
        .filter(|address| !assigned.contains(&(name.to_owned(), *address)))
    {
        let mut request = netlink.address().add(index, address, IpNet::from(address).prefix_len());
        let attributes = &mut request.message_mut().attributes;
        attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Broadcast(_)));
        attributes.push(AddressAttribute::Flags(AddressFlags::Nodad));
        request.execute().await.with_context(|| format!("add {address} to the device {name}"))?;
    }
    Ok(index)
}

/// Deletes a device with its routes, if it exists.
pub(super) async fn remove(netlink: &Handle, name: &str) -> anyhow::Result<()> {
    let Some(link) = find(netlink, name).await else { return Ok(()) };
    netlink.link().del(link.header.index).execute().await.with_context(|| format!("delete the device {name}"))
}

async fn find(netlink: &Handle, name: &str) -> Option<LinkMessage> {
    netlink.link().get().match_name(name).execute().try_next().await.ok()?
}

async fn mtu_of(netlink: &Handle, address: IpAddr) -> Option<u32> {
    let (name, _) = host::addresses().find(|(name, assigned)| *assigned == address && name != "lo")?;
    let attributes = find(netlink, &name).await?.attributes;
    attributes
        .into_iter()
        .find_map(|attribute| if let LinkAttribute::Mtu(mtu) = attribute { Some(mtu) } else { None })
}
