//! The backends that carry pod traffic between nodes.

use std::collections::BTreeMap;

use super::peer::Peer;
use super::routes::{NextHop, Routes};
use super::{device, vxlan, wireguard};

/// The transport of pod traffic between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backend {
    /// Direct routes via nodes on the same link.
    #[default]
    HostGateway,
    /// VXLAN on a UDP port.
    Vxlan(u16),
    /// WireGuard on a UDP port.
    WireGuard(u16),
}

/// The result of [`Backend::sync`].
#[derive(Debug, Default)]
pub struct SyncOutcome {
    /// The peers that got no route, with the reason.
    pub unroutable: BTreeMap<String, String>,
    /// This node's WireGuard public key.
    pub public_key: Option<String>,
}

impl Backend {
    /// Connects this node to its peers, and removes the devices of other backends.
    ///
    /// # Errors
    /// The tunnel cannot be configured, or routes cannot be listed.
    pub async fn sync(self, routes: &Routes, own: &Peer, peers: &[Peer]) -> anyhow::Result<SyncOutcome> {
        let (netlink, mut outcome) = (&routes.0, SyncOutcome::default());
        if !matches!(self, Self::Vxlan(_)) {
            device::remove(netlink, vxlan::DEVICE).await?;
        }
        if !matches!(self, Self::WireGuard(_)) {
            device::remove(netlink, wireguard::DEVICE).await?;
        }
        let underlay = own.addresses.first().copied().filter(|_| !own.pod_cidrs.is_empty());
        let wanted: BTreeMap<_, _> = match (self, underlay) {
            (Self::HostGateway, _) => peers
                .iter()
                .flat_map(Peer::direct_routes)
                .map(|(cidr, node)| (cidr, NextHop::Direct(node)))
                .collect(),
            // The Node is not registered yet.
            (_, None) => return Ok(outcome),
            (Self::Vxlan(port), Some(underlay)) => vxlan::sync(netlink, port, underlay, own, peers).await?,
            (Self::WireGuard(_), Some(underlay)) => {
                wireguard::ensure_device(netlink, underlay, own, peers).await?
            }
        };
        let rejected = routes.sync(wanted).await?;
        for peer in peers {
            let reason = peer
                .pod_cidrs
                .iter()
                .find_map(|cidr| Some(format!("route to {cidr}: {}", rejected.get(cidr)?)));
            outcome.unroutable.extend(reason.map(|reason| (peer.name.clone(), reason)));
        }
        if let (Self::WireGuard(port), Some(underlay)) = (self, underlay) {
            outcome.public_key = Some(wireguard::configure(port, underlay, peers).await?);
        }
        Ok(outcome)
    }

    /// Advice for an operator whose nodes do not reach each other's Pods.
    pub(super) fn remedy(self) -> String {
        match self {
            Self::HostGateway => {
                "direct routes need one link that passes pod addresses, otherwise use the vxlan backend"
                    .to_owned()
            }
            Self::Vxlan(port) => format!("check that UDP port {port} (VXLAN) is open between the nodes"),
            Self::WireGuard(port) => {
                format!("check that UDP port {port} (WireGuard) is open between the nodes")
            }
        }
    }
}

/// Removes the devices and routes of every backend.
pub(crate) async fn remove() -> anyhow::Result<()> {
    Backend::HostGateway.sync(&Routes::open()?, &Peer::default(), &[]).await.map(drop)
}
