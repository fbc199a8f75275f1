//! Resolves a port of a Service to its endpoints.

use std::sync::Arc;

use api::Object;
use api::json::Fields as _;
use rand::seq::SliceRandom as _;
use serde_json::Value;

use crate::storage::stored::Stored;
use crate::storage::watch_cache::{Selected, WatchCache};

/// A server's address. Two Pods that had the same IP are different endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) pod: Option<PodReference>,
}

/// The `targetRef` of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodReference {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Empty if the EndpointSlice has none.
    pub(crate) uid: String,
}

/// The endpoints of one port.
#[derive(Debug, Default)]
pub(crate) struct Endpoints {
    /// In the order in which they are tried: at random, but the Service's primary IP family first.
    pub(crate) ready: Vec<Endpoint>,
    unready: Vec<Endpoint>,
}

impl Endpoints {
    pub(super) fn of_host(host: &str, port: u16) -> Self {
        Self { ready: vec![Endpoint { host: host.to_owned(), port, pod: None }], unready: Vec::new() }
    }

    /// The endpoints of a Service's port, which has this name.
    pub(crate) fn of_service(cache: &WatchCache, service: &Object, port_name: &str) -> Self {
        let mut endpoints = Self::default();
        for stored in slices(cache, service.namespace(), service.name()) {
            if let Ok(slice) = stored.object() {
                endpoints.add(&slice, port_name);
            }
        }
        endpoints.ready.shuffle(&mut rand::rng());
        let is_ipv6 = service.field("spec").list("ipFamilies").first().is_some_and(|family| family == "IPv6");
        endpoints.ready.sort_by_key(|endpoint| endpoint.host.contains(':') != is_ipv6);
        endpoints
    }

    /// Whether an open connection may be used again. One to an unready endpoint is the last resort: the
    /// Pods of a Node whose kubelet is down become unready, and go on serving.
    pub(super) fn allows_reuse(&self, endpoint: &Endpoint) -> bool {
        let usable = if self.ready.is_empty() { &self.unready } else { &self.ready };
        usable.contains(endpoint)
    }

    fn add(&mut self, slice: &Object, port_name: &str) {
        let port = slice.list("ports").iter().find(|port| port.text("name") == port_name);
        let Some(port) = port.and_then(|port| u16::try_from(port.int("port")?).ok()) else { return };
        for endpoint in slice.list("endpoints") {
            let Some(host) = endpoint.list("addresses").first().and_then(Value::as_str) else { continue };
            let pod = pod_reference(endpoint.field("targetRef"), slice.namespace());
            let is_ready = endpoint["conditions"]["ready"].as_bool().unwrap_or(true);
            let list = if is_ready { &mut self.ready } else { &mut self.unready };
            list.push(Endpoint { host: host.to_owned(), port, pod });
        }
    }
}

/// A reference to another namespace does not count: its author may have no rights there.
fn pod_reference(target: &Value, namespace: &str) -> Option<PodReference> {
    let is_own = target.text("kind") == "Pod" && ["", namespace].contains(&target.text("namespace"));
    is_own.then(|| PodReference {
        namespace: namespace.to_owned(),
        name: target.text("name").to_owned(),
        uid: target.text("uid").to_owned(),
    })
}

/// The name of a Service's port, by its number.
pub(crate) fn port_name(service: &Object, number: u16) -> Option<&str> {
    let ports = service.field("spec").list("ports").iter();
    let numbered = ports.filter(|port| port.int("port") == Some(number.into()));
    numbered.min_by_key(|port| port.text("protocol") != "TCP").map(|port| port.text("name"))
}

/// The EndpointSlices of a Service.
pub(super) fn slices(cache: &WatchCache, namespace: &str, name: &str) -> Vec<Arc<Stored>> {
    let selected = Selected {
        namespace: namespace.to_owned(),
        labels: api::LabelSelector::from_requirements(vec![api::selector::Requirement {
            key: "kubernetes.io/service-name".to_owned(),
            test: api::selector::Test::In(vec![name.to_owned()]),
        }]),
        ..Selected::default()
    };
    cache.resource("discovery.k8s.io", "endpointslices").list(&selected, 0, None).0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(endpoints: Value, port_name: &str) -> Endpoints {
        let ports = json!([{"name": "https", "port": 8443}, {"name": "http", "port": 80}]);
        let slice = json!({"metadata": {"namespace": "n"}, "ports": ports, "endpoints": endpoints});
        let mut found = Endpoints::default();
        found.add(&Object::from_value(slice).expect("an object"), port_name);
        found
    }

    fn pod(ip: &str, uid: &str, is_ready: bool) -> Value {
        let target = json!({"kind": "Pod", "namespace": "n", "name": "p", "uid": uid});
        json!({"addresses": [ip], "conditions": {"ready": is_ready}, "targetRef": target})
    }

    #[test]
    fn ready_endpoints_are_found() {
        let foreign = json!({"kind": "Pod", "namespace": "other", "name": "p"});
        let endpoints = json!([
            pod("10.0.0.1", "a", true),
            pod("10.0.0.2", "b", false),
            {"addresses": ["10.0.0.3"], "conditions": {}, "targetRef": foreign},
        ]);
        let ready = read(endpoints.clone(), "https").ready;
        let shown: Vec<_> =
            ready.iter().map(|one| (one.host.as_str(), one.port, one.pod.is_some())).collect();
        assert_eq!(shown, [("10.0.0.1", 8443, true), ("10.0.0.3", 8443, false)]);
        assert!(read(endpoints, "none").ready.is_empty());
    }

    #[test]
    fn a_connection_is_reused_only_while_its_pod_is_an_endpoint() {
        let connected = read(json!([pod("10.0.0.1", "a", true)]), "https").ready.remove(0);
        for (endpoints, expected) in [
            (json!([pod("10.0.0.1", "a", true), pod("10.0.0.2", "b", true)]), true),
            (json!([pod("10.0.0.1", "a", false), pod("10.0.0.2", "b", true)]), false),
            (json!([pod("10.0.0.1", "a", false)]), true),
            (json!([pod("10.0.0.1", "successor", true)]), false),
            (json!([]), false),
        ] {
            assert_eq!(read(endpoints.clone(), "https").allows_reuse(&connected), expected, "{endpoints}");
        }
    }
}
