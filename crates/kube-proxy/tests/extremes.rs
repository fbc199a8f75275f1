//! Extreme values in Services, EndpointSlices and NetworkPolicies, validated or not, give rules that
//! the kernel accepts. They are only checked, in an empty network namespace. Needs root and `nft`.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::ObjectKey;
use api::patch::merge_patch;
use kube_proxy::network_policy::evaluation::{ClusterState, PolicyPod};
use kube_proxy::network_policy::rules as policy;
use kube_proxy::nftables::command::Nft;
use kube_proxy::nftables::ruleset::Rules;
use kube_proxy::services::rules::{self, NodeContext};
use serde_json::{Value, from_value, json};

use crate::follows::Namespace;

const SEED: u64 = 1;

#[tokio::test]
async fn the_kernel_accepts_the_rules_of_every_extreme_value() {
    let namespace = Namespace::new('x');
    let nft = Nft::in_namespace(&namespace.0);
    let mut distinct = Vec::new();
    for case in testkit::extremes::cases(SEED) {
        let rules = match &*case.kind.kind {
            "Service" => service_rules(case.object("x"), json!({})),
            "EndpointSlice" => service_rules(json!({}), case.object("x")),
            "NetworkPolicy" => policy_rules(case.object("x")),
            _ => None,
        };
        if let Some(rules) = rules.filter(|rules| !distinct.contains(rules)) {
            assert!(nft.accepts(&rules).await.expect("nft runs"), "{}={}: {rules:?}", case.field, case.value);
            distinct.push(rules);
        }
    }
    assert!(distinct.len() > 40, "only {} rule sets", distinct.len());
}

fn service_rules(service_changes: Value, slice_changes: Value) -> Option<Rules> {
    let mut service = json!({
        "spec": {"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5", "fd00::5"], "ports": [{"port": 80}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.5"}]}},
    });
    let mut slice =
        json!({"addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.244.0.2"]}]});
    merge_patch(&mut service, service_changes);
    merge_patch(&mut slice, slice_changes);
    let (service, slice) = (from_value(service).ok()?, from_value(slice).ok()?);
    Some(rules::compute(&ObjectKey::new("ns", "x"), &service, &[&slice], &NodeContext::default()))
}

fn policy_rules(policy: Value) -> Option<Rules> {
    let pod = json!({
        "metadata": {"namespace": policy["metadata"]["namespace"]}, "spec": {"nodeName": "node", "containers": []},
        "status": {"podIPs": [{"ip": "10.244.0.2"}, {"ip": "fd00:1::2"}]},
    });
    let pods = [PolicyPod::of(&from_value(pod).expect("a pod")).expect("it has addresses")];
    let policies = [Arc::new(from_value(policy).ok()?)];
    Some(policy::compute(
        ClusterState { policies: &policies, pods: &pods, namespaces: &BTreeMap::new() },
        "node",
    ))
}
