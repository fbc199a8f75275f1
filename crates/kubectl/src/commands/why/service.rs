//! Services without endpoints, or without an address from outside.

use super::evidence::Evidence;
use super::finding::{Finding, Next, command, is_ready, terminating};
use crate::related::Query;
use crate::typed::{at, is_empty, items, labels_text, text};

use api::types::core::v1::{Pod, Service};
use api::types::discovery::v1::EndpointSlice;

pub(super) fn related(service: &Service) -> Vec<Query> {
    let metadata = &service.metadata;
    let namespace = text(at!(metadata.namespace));
    let own = format!("kubernetes.io/service-name={}", text(at!(metadata.name)));
    vec![
        Query::of::<EndpointSlice>(namespace).labels(own),
        Query::of::<Pod>(namespace).labels(labels_text(at!(service.spec.selector))),
    ]
}

pub(super) fn explain(service: &Service, evidence: &Evidence) -> Finding {
    if let Some(found) = terminating(&service.metadata) {
        return found;
    }
    let spec = at!(service.spec);
    if text(at!(spec.type_)) == "ExternalName" {
        return Finding::new(format!("is an ExternalName for {}", text(at!(spec.external_name))));
    }
    if let Some(error) = evidence.related.error::<EndpointSlice>().or(evidence.related.error::<Pod>()) {
        return Finding::new(format!("cannot be diagnosed: {error}"));
    }
    let endpoints = evidence.related.endpoint_slices.iter().flat_map(|slice| items(at!(slice.endpoints)));
    let ready = endpoints.filter(|endpoint| at!(endpoint.conditions.ready) != Some(&false)).count();
    if ready > 0 {
        let balancer = at!(service.status.load_balancer.ingress);
        if text(at!(spec.type_)) == "LoadBalancer" && is_empty(balancer) {
            let found = Finding::new(format!("has {ready} endpoints, but its external IP is pending"));
            return found.details(evidence.warning(&[]).map(str::to_owned)).remedy(
                "install a load balancer, or run kube-controller-manager with --service-load-balancer=nodes",
            );
        }
        return Finding::new(format!("has {ready} ready endpoints"));
    }
    let labels = labels_text(at!(spec.selector));
    if labels.is_empty() {
        let found = Finding::new("has no selector and no ready endpoints");
        return found.remedy("set spec.selector, or create EndpointSlices for it");
    }
    let pods = &evidence.related.pods;
    if pods.is_empty() {
        let found = Finding::new(format!("has no endpoints: no Pod matches the selector {labels}"));
        return found.remedy(format!(
            "compare the selector with: {}",
            command(&service.metadata, "get pods --show-labels")
        ));
    }
    let is_bad = |pod: &&Pod| !is_ready(pod);
    let bad: Vec<Next> = pods.iter().filter(is_bad).map(Next::of).take(super::MAX_OBJECTS).collect();
    if bad.is_empty() {
        let missing = items(at!(spec.ports))
            .filter_map(|port| match &port.target_port {
                Some(api::IntOrString::String(name)) => Some(name),
                _ => None,
            })
            .find(|name| !name.is_empty() && !pods.iter().any(|pod| has_port(pod, name)));
        return match missing {
            Some(name) => Finding::new(format!("has no endpoints: its pods have no port named {name}"))
                .remedy("correct targetPort of the service, or name the port in the pods' containers"),
            None => Finding::new("has no endpoints yet, though its pods are ready")
                .remedy("check that kube-controller-manager is running"),
        };
    }
    Finding::new(format!("has no endpoints: none of its {} pods is ready", pods.len())).because(bad)
}

fn has_port(pod: &Pod, name: &str) -> bool {
    let spec = at!(pod.spec);
    let containers = items(at!(spec.containers)).chain(items(at!(spec.init_containers)));
    containers.flat_map(|container| items(at!(container.ports))).any(|port| text(at!(port.name)) == name)
}
