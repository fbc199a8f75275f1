//! Routes to the pod CIDRs of other nodes. They carry our protocol number, and a route without it
//! is never replaced or deleted: another CNI's routes win.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use api::text::chain;
use api::types::core::v1::Node;
use daemon::tasks;
use futures::TryStreamExt as _;
use ipnet::IpNet;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteMetric, RouteProtocol,
};
use rtnetlink::{Handle, RouteMessageBuilder};

use super::peer::Peer;

/// Marks our routes; unassigned in iproute2's table.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(199);
/// Above the defaults, so that another program can add its own route to the same CIDR.
const METRIC: u32 = 2048;
/// The bit of `RTAX_MTU` in `RTAX_LOCK`.
const LOCK_MTU: u32 = 1 << 2;

/// Direct routes: gateways by destination.
pub type RouteTable = BTreeMap<IpNet, IpAddr>;

/// A failed netlink operation.
#[derive(Debug, thiserror::Error)]
pub enum RouteError {
    /// The socket cannot be opened.
    #[error("open a netlink socket")]
    Open(#[source] std::io::Error),
    /// The kernel rejected a request.
    #[error("{what}")]
    Kernel {
        /// The request.
        what: String,
        /// The kernel's error.
        #[source]
        source: rtnetlink::Error,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextHop {
    /// A node on the same link.
    Direct(IpAddr),
    /// A tunnel device, and the gateway behind it if the tunnel carries Ethernet.
    Tunnel { device: u32, gateway: Option<IpAddr>, mtu: Option<u32> },
}

/// The direct routes that the node `own` needs.
#[must_use]
pub fn wanted<'a>(nodes: impl IntoIterator<Item = &'a Node>, own: &str) -> RouteTable {
    let peers: Vec<Peer> = nodes.into_iter().map(Peer::of).filter(|peer| peer.name != own).collect();
    peers.iter().flat_map(Peer::direct_routes).collect()
}

/// The routes to delete, and those to add.
#[must_use]
pub fn plan(present: &RouteTable, wanted: &RouteTable) -> (Vec<(IpNet, IpAddr)>, Vec<(IpNet, IpAddr)>) {
    (without(present, wanted), without(wanted, present))
}

fn without<Hop: Copy + PartialEq>(
    all: &BTreeMap<IpNet, Hop>,
    others: &BTreeMap<IpNet, Hop>,
) -> Vec<(IpNet, Hop)> {
    all.iter().filter(|(cidr, hop)| others.get(cidr) != Some(hop)).map(|(cidr, hop)| (*cidr, *hop)).collect()
}

/// The kernel's main routing table.
#[derive(Clone, Debug)]
pub struct Routes(pub(super) Handle);

impl Routes {
    /// Opens a netlink connection.
    ///
    /// # Errors
    /// The socket cannot be opened.
    pub fn open() -> Result<Self, RouteError> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(RouteError::Open)?;
        tasks::spawn("netlink", connection);
        Ok(Self(handle))
    }

    /// Replaces our routes with direct ones.
    ///
    /// # Errors
    /// The routes cannot be listed. A rejected route is logged, and the others are set.
    pub async fn apply(&self, wanted: &RouteTable) -> Result<(), RouteError> {
        let wanted = wanted.iter().map(|(cidr, gateway)| (*cidr, NextHop::Direct(*gateway))).collect();
        for (cidr, error) in self.sync(wanted).await? {
            tracing::warn!(%cidr, error, "cannot add a route");
        }
        Ok(())
    }

    /// Replaces our routes, and returns the errors of those that the kernel rejected.
    pub(super) async fn sync(
        &self,
        mut wanted: BTreeMap<IpNet, NextHop>,
    ) -> Result<BTreeMap<IpNet, String>, RouteError> {
        let (present, foreign) = self.list().await?;
        wanted.retain(|cidr, _| !foreign.contains(cidr));
        for (cidr, hop) in without(&present, &wanted) {
            if let Err(error) = self.0.route().del(message(cidr, hop)).execute().await {
                tracing::warn!(%cidr, %error, "cannot delete a route");
            }
        }
        let mut rejected = BTreeMap::new();
        for (cidr, hop) in without(&wanted, &present) {
            let mut route = message(cidr, hop);
            route.attributes.push(RouteAttribute::Priority(METRIC));
            match self.0.route().add(route).execute().await {
                Ok(()) => {}
                Err(rtnetlink::Error::NetlinkError(error)) => {
                    _ = rejected.insert(cidr, error.to_io().to_string())
                }
                Err(error) => _ = rejected.insert(cidr, chain(&error)),
            }
        }
        Ok(rejected)
    }

    /// Our routes, and the destinations of all others.
    async fn list(&self) -> Result<(BTreeMap<IpNet, NextHop>, BTreeSet<IpNet>), RouteError> {
        let (mut ours, mut foreign) = (BTreeMap::new(), BTreeSet::new());
        for family in
            [RouteMessageBuilder::<Ipv4Addr>::new().build(), RouteMessageBuilder::<Ipv6Addr>::new().build()]
        {
            let mut routes = self.0.route().get(family).execute();
            let failed = |source| RouteError::Kernel { what: "list routes".to_owned(), source };
            while let Some(route) = routes.try_next().await.map_err(failed)? {
                match parse(&route).filter(|_| route.header.table == RouteHeader::RT_TABLE_MAIN) {
                    Some((cidr, hop)) if route.header.protocol == PROTOCOL => _ = ours.insert(cidr, hop),
                    other => foreign.extend(other.map(|(cidr, _)| cidr)),
                }
            }
        }
        Ok((ours, foreign))
    }
}

fn message(cidr: IpNet, hop: NextHop) -> RouteMessage {
    let mut route = match cidr.network() {
        IpAddr::V4(network) => {
            RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(network, cidr.prefix_len()).build()
        }
        IpAddr::V6(network) => {
            RouteMessageBuilder::<Ipv6Addr>::new().destination_prefix(network, cidr.prefix_len()).build()
        }
    };
    route.header.protocol = PROTOCOL;
    let gateway = match hop {
        NextHop::Direct(gateway) => Some(gateway),
        NextHop::Tunnel { device, gateway, mtu } => {
            // IPv6 forwards by a route's MTU only if it is locked.
            let lock = cidr.addr().is_ipv6().then_some(RouteMetric::Lock(LOCK_MTU));
            route.attributes.extend(mtu.map(|mtu| {
                RouteAttribute::Metrics(lock.into_iter().chain([RouteMetric::Mtu(mtu)]).collect())
            }));
            route.attributes.push(RouteAttribute::Oif(device));
            route.header.flags.set(RouteFlags::Onlink, gateway.is_some());
            gateway
        }
    };
    route.attributes.extend(gateway.map(|gateway| RouteAttribute::Gateway(gateway.into())));
    route
}

fn parse(route: &RouteMessage) -> Option<(IpNet, NextHop)> {
    let ip = |address: &RouteAddress| match address {
        RouteAddress::Inet(address) => Some(IpAddr::V4(*address)),
        RouteAddress::Inet6(address) => Some(IpAddr::V6(*address)),
        _ => None,
    };
    let (mut destination, mut gateway, mut device, mut mtu) = (None, None, 0, None);
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = ip(address),
            RouteAttribute::Gateway(address) => gateway = ip(address),
            RouteAttribute::Metrics(metrics) => {
                mtu = metrics
                    .iter()
                    .find_map(|metric| if let RouteMetric::Mtu(mtu) = metric { Some(*mtu) } else { None });
            }
            RouteAttribute::Oif(index) => device = *index,
            _ => {}
        }
    }
    let direct = gateway.filter(|_| !route.header.flags.contains(RouteFlags::Onlink));
    let cidr = IpNet::new(destination?, route.header.destination_prefix_length).ok()?;
    Some((cidr, direct.map_or(NextHop::Tunnel { device, gateway, mtu }, NextHop::Direct)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(name: &str, range: &str, address: &str) -> Node {
        serde_json::from_value(json!({
            "metadata": {"name": name},
            "spec": {"podCIDR": range, "podCIDRs": [range]},
            "status": {"addresses": [{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": address}]},
        }))
        .expect("a node")
    }

    fn table(entries: &[(&str, &str)]) -> RouteTable {
        entries.iter().map(|(a, b)| (a.parse().expect("a range"), b.parse().expect("an address"))).collect()
    }

    #[test]
    fn other_nodes_by_their_addresses() {
        let nodes = [
            node("a", "10.244.0.0/24", "192.168.0.1"),
            node("b", "10.244.1.0/24", "192.168.0.2"),
            node("c", "fd00:1::/64", "192.168.0.3"),
            node("d", "", "192.168.0.4"),
        ];
        assert_eq!(wanted(&nodes, "a"), table(&[("10.244.1.0/24", "192.168.0.2")]));
    }

    #[test]
    fn only_the_difference() {
        let present =
            table(&[("10.0.0.0/24", "1.1.1.1"), ("10.0.1.0/24", "1.1.1.2"), ("10.0.2.0/24", "1.1.1.3")]);
        let wanted = table(&[("10.0.0.0/24", "1.1.1.1"), ("10.0.1.0/24", "1.1.1.9")]);
        let (gone, new) = plan(&present, &wanted);
        assert_eq!(
            gone.into_iter().collect::<RouteTable>(),
            table(&[("10.0.1.0/24", "1.1.1.2"), ("10.0.2.0/24", "1.1.1.3")])
        );
        assert_eq!(new.into_iter().collect::<RouteTable>(), table(&[("10.0.1.0/24", "1.1.1.9")]));
    }
}
