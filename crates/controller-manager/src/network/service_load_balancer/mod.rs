//! The built-in load balancer (`--service-load-balancer=nodes`): publishes Node IPs for LoadBalancer
//! Services, which kube-proxy forwards.

mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{Node, Service};
use api::types::discovery::v1::EndpointSlice;
use client::Informer;
use reconcile::{ActionGraph, Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::flags::ServiceLoadBalancer;
use crate::informers::service_indexes;
use crate::informers::shared::TIED_TO;
use crate::network::endpointslice::SERVICE_NAME;

/// The controller's informers.
pub struct NodeLoadBalancer {
    services: Arc<Informer<Service>>,
    nodes: Arc<Informer<Node>>,
    slices: Arc<Informer<EndpointSlice>>,
    is_wanted: bool,
}

/// The input of a plan.
pub struct Observed {
    service: Arc<Service>,
    /// All services.
    others: Vec<Arc<Service>>,
    nodes: Vec<Arc<Node>>,
    /// The nodes on which the service has pods that are ready.
    serving: BTreeSet<String>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let caches = &context.caches;
    let (services, nodes, slices) = (caches.services(), caches.nodes(), caches.slices());
    let reconciler = NodeLoadBalancer {
        services: Arc::clone(&services),
        nodes: Arc::clone(&nodes),
        slices: Arc::clone(&slices),
        is_wanted: context.flags.service_load_balancer == ServiceLoadBalancer::Nodes,
    };
    let balanced = |services: &Informer<Service>| {
        let all = service_indexes::load_balancers(services);
        let ours = all.iter().filter(|service| is_balanced(service));
        ours.map(|service| ObjectKey::of(&**service)).collect::<Vec<_>>()
    };
    let (by_service, by_node) = (Arc::clone(&services), Arc::clone(&services));
    Controller::new(reconciler, 1)
        .mapped(&services, move |change| {
            // A port that one lets go may be what another waits for.
            let concerns = [change.old, change.new]
                .into_iter()
                .flatten()
                .any(|service| plan::has_default_class(service));
            if concerns { balanced(&by_service) } else { Vec::new() }
        })
        .mapped(&nodes, move |change| {
            let facts = |node: &Arc<Node>| (plan::concern(node), plan::is_control_plane(node));
            let matters = change.old.map(facts) != change.new.map(facts);
            if matters { balanced(&by_node) } else { Vec::new() }
        })
        .mapped(&slices, |change| {
            let slice = change.new.or(change.old);
            let name = slice.and_then(|slice| slice.metadata.labels.as_ref()?.get(SERVICE_NAME));
            name.map(|name| ObjectKey::new(change.key.namespace.clone(), name.clone())).into_iter().collect()
        })
}

/// Whether a Service needs addresses, or has some that may have to be removed.
fn is_balanced(service: &Service) -> bool {
    plan::is_ours(service) || plan::has_addresses(service)
}

impl Reconciler for NodeLoadBalancer {
    const NAME: &'static str = "service-load-balancer";
    const SOURCE: &'static str = "service-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let service = self.services.get_key(key).filter(|service| self.is_wanted && is_balanced(service))?;
        let slices = self.slices.indexed(TIED_TO, &key.to_string());
        let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let ready = endpoints.filter(|one| one.conditions.as_ref().is_some_and(|is| is.ready == Some(true)));
        let serving = ready.filter_map(|one| one.node_name.clone()).collect();
        Some(Observed { service, others: self.services.list(), nodes: self.nodes.list(), serving })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        self.graph(observed, sync_context).into()
    }

    fn graph(&self, observed: &Observed, _: &SyncContext) -> ActionGraph {
        plan::plan(observed)
    }
}
