//! Approves the CertificateSigningRequests of nodes. For serving certificates, see decision 6 (upstream:
//! `pkg/controller/certificates/approver`).

mod plan;
mod server_names;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use api::ObjectKey;
use api::types::certificates::v1::CertificateSigningRequest;
use api::types::core::v1::{ConfigMap, Endpoints, Node, Service};
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::auth::csr as requests;
use crate::auth::csr::ParsedCsr;
use crate::context::Context;
use crate::informers::shared::KUBEADM_CONFIG;

/// The loop's caches; its keys are requests.
pub struct Approval {
    requests: Arc<Informer<CertificateSigningRequest>>,
    nodes: Arc<Informer<Node>>,
    services: Arc<Informer<Service>>,
    endpoints: Arc<Informer<Endpoints>>,
    kubeadm_config: Arc<Informer<ConfigMap>>,
}

/// The input of a plan.
pub struct Observed {
    request: Arc<CertificateSigningRequest>,
    asked: ParsedCsr,
    neighbours: Neighbours,
}

/// Who has which address, as far as it matters for a serving certificate.
#[derive(Debug, Default)]
pub struct Neighbours {
    /// The addresses of the requesting node, if it is known already.
    own: Option<HashSet<IpAddr>>,
    /// The addresses of other nodes, of services, and of the API server.
    taken: HashSet<IpAddr>,
    /// The names and addresses by which clients reach the API servers.
    servers: server_names::ServerNames,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let caches = &context.caches;
    let reconciler = Approval {
        requests: caches.signing_requests(),
        nodes: caches.nodes(),
        services: caches.services(),
        endpoints: caches.endpoints(),
        kubeadm_config: caches.kubeadm_config(),
    };
    let (requests, nodes) = (Arc::clone(&reconciler.requests), Arc::clone(&reconciler.nodes));
    let (services, endpoints) = (Arc::clone(&reconciler.services), Arc::clone(&reconciler.endpoints));
    let config = Arc::clone(&reconciler.kubeadm_config);
    let controller = Controller::new(reconciler, 5).own(&requests);
    controller.reads(&nodes).reads(&services).reads(&endpoints).reads(&config)
}

fn addresses(node: &Node) -> impl Iterator<Item = IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter_map(|one| one.address.parse().ok())
}

impl Approval {
    fn neighbours(&self, node: &str) -> Neighbours {
        let config = self.kubeadm_config.get(KUBEADM_CONFIG.0, KUBEADM_CONFIG.1);
        let servers = config.as_deref().map(server_names::ServerNames::of).unwrap_or_default();
        let mut neighbours = Neighbours { servers, ..Neighbours::default() };
        for other in self.nodes.list() {
            if other.metadata.name.as_deref() == Some(node) {
                neighbours.own = Some(addresses(&other).collect());
            } else {
                neighbours.taken.extend(addresses(&other));
            }
        }
        for service in self.services.list() {
            let Some(spec) = &service.spec else { continue };
            let all = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
            neighbours.taken.extend(all.filter_map(|one| one.parse::<IpAddr>().ok()));
        }
        if let Some(server) = self.endpoints.get("default", "kubernetes") {
            let subsets = server.subsets.iter().flatten();
            let all = subsets.flat_map(|subset| subset.addresses.iter().flatten());
            neighbours.taken.extend(all.filter_map(|one| one.ip.parse::<IpAddr>().ok()));
        }
        neighbours
    }
}

impl Reconciler for Approval {
    const NAME: &'static str = "certificatesigningrequest-approving";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let request = self.requests.get_key(key).filter(|request| plan::is_open(request))?;
        // What cannot be read is nobody's to approve without a look.
        let asked = requests::read(&request.spec.request.0).ok()?;
        let is_serving = request.spec.signer_name == requests::KUBELET_SERVING;
        let node = requests::node(&asked).filter(|_| is_serving);
        let neighbours = node.map(|node| self.neighbours(node)).unwrap_or_default();
        Some(Observed { request, asked, neighbours })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        plan::plan(&observed.request, &observed.asked, &observed.neighbours, sync_context.now)
    }
}
