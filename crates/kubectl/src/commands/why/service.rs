//! Services without endpoints, or without an address from outside.

use serde_json::Value;

use super::finding::{Ask, Evidence, Finding, Next, items, leaving, text};
use crate::pods::{is_ready, labels_text};

const SLICES: usize = 0;
const PODS: usize = 1;
const EVENTS: usize = 2;

pub(super) fn asks(service: &Value) -> Vec<Ask> {
    let metadata = &service["metadata"];
    let namespace = text(&metadata["namespace"]);
    let own = format!("kubernetes.io/service-name={}", text(&metadata["name"]));
    vec![
        Ask::list("discovery.k8s.io/v1", "EndpointSlice", namespace).labelled(own),
        Ask::list("v1", "Pod", namespace).labelled(labels_text(&service["spec"]["selector"])),
        Ask::Events,
    ]
}

pub(super) fn explain(service: &Value, evidence: &Evidence) -> Finding {
    if let Some(found) = leaving(service) {
        return found;
    }
    let spec = &service["spec"];
    if spec["type"] == "ExternalName" {
        return Finding::new(format!("is another name for {}", text(&spec["externalName"])));
    }
    let endpoints = evidence.answer(SLICES).iter().flat_map(|slice| items(&slice["endpoints"]));
    let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false).count();
    if ready > 0 {
        let balancer = &service["status"]["loadBalancer"]["ingress"];
        if spec["type"] == "LoadBalancer" && items(balancer).next().is_none() {
            let found = Finding::new(format!("has {ready} endpoints, but no address from outside yet"));
            return found.details(evidence.warning(EVENTS, &[]).map(str::to_owned)).remedy(
                "something has to give it one: kube-controller-manager does with --service-load-balancer=nodes",
            );
        }
        return Finding::new(format!("has {ready} ready endpoints"));
    }
    let labels = labels_text(&spec["selector"]);
    if labels.is_empty() {
        let found = Finding::new("has no selector, and nobody made endpoints for it");
        return found.remedy("give it a selector, or make EndpointSlices for it");
    }
    let pods = evidence.answer(PODS);
    if pods.is_empty() {
        let found = Finding::new(format!("has no endpoints: no pod has the labels {labels}"));
        return found.remedy("correct the selector, or the labels of the pods");
    }
    let is_bad = |pod: &&Value| !api::Object::from_value((*pod).clone()).is_ok_and(|pod| is_ready(&pod));
    let bad: Vec<Next> =
        pods.iter().filter(is_bad).map(|pod| Next::of("v1", "Pod", pod)).take(super::MOST).collect();
    if bad.is_empty() {
        let missing = items(&spec["ports"])
            .map(|port| text(&port["targetPort"]))
            .find(|name| !name.is_empty() && !pods.iter().any(|pod| has_port(pod, name)));
        return match missing {
            Some(name) => Finding::new(format!("has no endpoints: its pods have no port named {name}"))
                .remedy("correct targetPort of the service, or name the port in the pods' containers"),
            None => Finding::new("has no endpoints yet, though its pods are ready")
                .remedy("see whether kube-controller-manager is running"),
        };
    }
    Finding::new(format!("has no endpoints: none of its {} pods is ready", pods.len())).because(bad)
}

fn has_port(pod: &Value, name: &str) -> bool {
    let spec = &pod["spec"];
    let containers = items(&spec["containers"]).chain(items(&spec["initContainers"]));
    containers.flat_map(|container| items(&container["ports"])).any(|port| port["name"] == name)
}
