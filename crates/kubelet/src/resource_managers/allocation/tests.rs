//! Tests of admission, preemption and resize.

use std::sync::Arc;

use api::Quantity;
use api::types::core::v1::Pod;
use container_runtime::pod;
use container_runtime::pod::resources::Amounts;
use serde_json::{Value, json};

use super::admission::{Answer, NodeFacts, admit};
use super::{Admission, Allocations, preemption};

fn a_pod(uid: &str, spec: Value) -> Arc<Pod> {
    let mut whole = json!({"containers": [{"name": "c"}]});
    whole.as_object_mut().expect("an object").extend(spec.as_object().expect("an object").clone());
    let pod = json!({"metadata": {"name": uid, "namespace": "n", "uid": uid}, "spec": whole});
    Arc::new(serde_json::from_value(pod).expect("a pod"))
}

fn asking(uid: &str, cpu: &str) -> Arc<Pod> {
    a_pod(uid, json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}))
}

fn node() -> NodeFacts {
    let amounts = [("cpu", "2"), ("memory", "1Gi"), ("pods", "3")];
    NodeFacts {
        name: "here".to_owned(),
        labels: [("disk".to_owned(), "ssd".to_owned())].into(),
        taints: serde_json::from_value(json!([{"key": "out", "effect": "NoExecute"}])).expect("taints"),
        allocatable: amounts.map(|(name, amount)| (name.to_owned(), amount.parse().expect(amount))).into(),
        ..NodeFacts::default()
    }
}

const TOLERANT: &str = r#"[{"operator": "Exists"}]"#;

#[test]
fn a_resource_that_a_claim_provides_needs_no_allocatable_amount() {
    let node =
        NodeFacts { allocatable: [("a.com/card".to_owned(), Quantity::ZERO)].into(), ..NodeFacts::default() };
    let spec = json!({"containers": [{"name": "c", "resources": {"requests": {"a.com/card": "1"}}}]});
    let mut pod = Arc::unwrap_or_clone(a_pod("p", spec));
    assert!(matches!(admit(&pod, &[], &node), Answer::Short(..)));
    let mapping = json!({"containerName": "c", "resourceName": "a.com/card", "requestName": "r"});
    let claim = json!({"resourceClaimName": "made", "requestMappings": [mapping]});
    pod.status = serde_json::from_value(json!({"extendedResourceClaimStatus": claim})).expect("a status");
    assert_eq!(admit(&pod, &[], &node), Answer::Admitted);
}

#[test]
fn who_is_taken_on() {
    let tolerations: Value = serde_json::from_str(TOLERANT).expect("json");
    let with = |mut spec: Value| {
        spec["tolerations"] = tolerations.clone();
        spec
    };
    let port = |port: i32, ip: &str, protocol: &str| json!({"containers": [{"name": "c", "ports": [{"containerPort": 1, "hostPort": port, "hostIP": ip, "protocol": protocol}]}]});
    let other = a_pod("other", port(80, "", "TCP"));
    let affinity = |values: Value| {
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
            {"matchExpressions": [{"key": "disk", "operator": "In", "values": values}]}]}}}})
    };
    let resources = |list: Value| json!({"containers": [{"name": "c", "resources": {"requests": list}}]});
    let cases = [
        (with(json!({})), ""),
        (json!({}), "TaintToleration"),
        (with(json!({"nodeSelector": {"disk": "ssd"}})), ""),
        (with(json!({"nodeSelector": {"disk": "tape"}})), "NodeAffinity"),
        (with(affinity(json!(["ssd"]))), ""),
        (with(affinity(json!(["tape"]))), "NodeAffinity"),
        (with(port(80, "", "TCP")), "NodePorts"),
        (with(port(80, "10.0.0.1", "TCP")), "NodePorts"),
        (with(port(80, "", "UDP")), ""),
        (with(port(81, "", "TCP")), ""),
        (with(resources(json!({"cpu": "3"}))), "OutOfcpu"),
        (with(resources(json!({"memory": "2Gi"}))), "OutOfmemory"),
        (with(resources(json!({"example.com/of-the-cluster": "9"}))), ""),
        (with(resources(json!({"hugepages-2Mi": "2Mi"}))), "OutOfhugepages-2Mi"),
        (with(json!({"os": {"name": "windows"}})), "PodOSNotSupported"),
        (
            with(json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}})),
            "SysctlForbidden",
        ),
        (
            with(json!({"securityContext": {"sysctls": [{"name": "kernel.shm_rmid_forced", "value": "1"}]}})),
            "",
        ),
        (
            with(
                json!({"hostNetwork": true, "securityContext": {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]}}),
            ),
            "SysctlForbidden",
        ),
    ];
    for (spec, expected) in cases {
        let reason = match admit(&a_pod("new", spec.clone()), &[&other], &node()) {
            Answer::Admitted => String::new(),
            Answer::Refused(verdict) | Answer::Short(_, verdict) => verdict.reason,
        };
        assert_eq!(reason, expected, "{spec}");
    }
    let full = [&*asking("a", "1"), &*asking("b", "1"), &*asking("c", "0")].map(Pod::clone);
    let full: Vec<&Pod> = full.iter().collect();
    let Answer::Short(missing, verdict) = admit(&asking("d", "500m"), &full, &node()) else { panic!("full") };
    assert_eq!(verdict.reason, "OutOfpods");
    assert_eq!(missing["cpu"], Quantity::from_millis(500));
}

#[test]
fn a_short_node_takes_no_more_of_whom_it_ends_first() {
    let mut short = NodeFacts { taints: Vec::new(), is_memory_short: true, ..node() };
    let is_admitted = |pod: &Pod, node: &NodeFacts| admit(pod, &[], node) == Answer::Admitted;
    assert!(!is_admitted(&a_pod("a", json!({})), &short));
    assert!(is_admitted(&asking("b", "1"), &short));
    assert!(is_admitted(&a_pod("c", json!({"priority": 2_000_000_000})), &short));
    short.is_disk_or_pids_short = true;
    assert!(!is_admitted(&asking("b", "1"), &short));
    short.is_shutting_down = true;
    assert!(!is_admitted(&a_pod("c", json!({"priority": 2_000_000_000})), &short));
}

#[test]
fn the_fewest_of_the_lowest_class_make_room() {
    let critical = a_pod("critical", json!({"priority": 2_000_000_000}));
    let guaranteed = a_pod(
        "guaranteed",
        json!({"containers": [{"name": "c", "resources": {"limits": {"cpu": "2", "memory": "1"}}}]}),
    );
    let (small, large, idle) = (asking("small", "1"), asking("large", "2"), a_pod("idle", json!({})));
    let others: Vec<&Pod> = [&guaranteed, &small, &large, &idle].map(|pod| &**pod).into();
    let names = |missing: &[(&str, &str)]| -> Option<Vec<String>> {
        let missing =
            missing.iter().map(|(name, amount)| ((*name).to_owned(), amount.parse().expect("amount")));
        let victims = preemption::victims(&critical, &others, &missing.collect()).ok()?;
        Some(victims.iter().map(|pod| pod::id(pod).uid).collect())
    };
    let list = |names: &[&str]| Some(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
    assert_eq!(names(&[("pods", "1")]), list(&["idle"]));
    assert_eq!(names(&[("cpu", "500m")]), list(&["small"]));
    assert_eq!(names(&[("cpu", "1500m")]), list(&["large"]));
    assert_eq!(names(&[("cpu", "4")]), list(&["large", "guaranteed"]));
    assert_eq!(names(&[("cpu", "6")]), None);
    let one: Amounts = [("pods".to_owned(), Quantity::from_units(1))].into();
    assert_eq!(preemption::victims(&idle, &others, &one), Err(one.clone()));
}

#[test]
fn a_critical_pod_is_let_in() {
    let all = Allocations::default();
    all.set_node(NodeFacts { taints: Vec::new(), ..node() });
    for (uid, cpu) in [("a", "1"), ("b", "1")] {
        assert_eq!(all.admit(&asking(uid, cpu)), Admission::Admitted);
    }
    assert!(matches!(all.admit(&asking("c", "1")), Admission::Refused(_)));
    let spec = json!({"priority": 2_000_001_000, "containers": [{"name": "c", "resources": {"requests": {"cpu": "500m"}}}]});
    let Admission::Preempting(victims) = all.admit(&a_pod("critical", spec)) else {
        panic!("there is no room")
    };
    assert_eq!(victims.len(), 1);
    assert_eq!(all.burstable_millis(), 1500);
    let greedy = json!({"priority": 2_000_001_000, "containers": [{"name": "c", "resources": {"requests": {"cpu": "3"}}}]});
    let Admission::Refused(verdict) = all.admit(&a_pod("greedy", greedy)) else { panic!("there is no room") };
    assert_eq!(verdict.reason, "UnexpectedAdmissionError");
    assert!(
        verdict.message.ends_with("to reclaim resources: [(res: cpu, q: 1500), ]"),
        "{}",
        verdict.message
    );
}

#[test]
fn resources_change_when_they_fit() {
    let all = Allocations::default();
    all.set_node(NodeFacts { taints: Vec::new(), ..node() });
    for uid in ["a", "b"] {
        assert_eq!(all.admit(&asking(uid, "1")), Admission::Admitted);
    }
    assert_eq!(all.settle(&asking("a", "1")).1, None);
    let (pod, pending) = all.settle(&asking("a", "3"));
    assert_eq!((&pod, pending.expect("too much").reason), (&asking("a", "1"), "Deferred"));
    let (pod, pending) = all.settle(&asking("a", "1500m"));
    assert_eq!((&pod, pending.expect("no room yet").reason), (&asking("a", "1"), "Deferred"));
    let (pod, pending) = all.settle(&asking("b", "500m"));
    assert_eq!((&pod, pending), (&asking("b", "500m"), None), "less always fits");
    let (pod, pending) = all.settle(&asking("a", "1500m"));
    assert_eq!((&pod, pending), (&asking("a", "1500m"), None), "it was granted as soon as there was room");
    // What a pod has alone stays as it is.
    let guaranteed = |cpu: &str| {
        a_pod(
            "g",
            json!({"containers": [{"name": "c", "resources": {"limits": {"cpu": cpu, "memory": "1Mi"}}}]}),
        )
    };
    let pinned = Allocations::default();
    let policy = "CPU Manager policy \"static\"".to_owned();
    pinned.set_node(NodeFacts { taints: Vec::new(), pinned: vec![("cpu".to_owned(), policy)], ..node() });
    assert_eq!(pinned.admit(&guaranteed("2")), Admission::Admitted);
    let pending = pinned.settle(&guaranteed("1")).1.expect("it has two alone");
    assert_eq!(
        (pending.reason, pending.message.as_str()),
        ("Infeasible", "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"")
    );
    // An earlier kubelet's promise stands, whatever the pod asks for now.
    let next = Allocations::default();
    next.set_node(NodeFacts { taints: Vec::new(), ..node() });
    next.adopt(asking("a", "1500m"));
    assert_eq!(next.admit(&asking("a", "2500m")), Admission::Admitted);
    assert_eq!(next.settle(&asking("a", "2500m")).1.expect("too much").reason, "Deferred");
    next.release("a");
    assert_eq!(next.admit(&asking("c", "2")), Admission::Admitted);
}

#[test]
fn a_rejection_names_pid_pressure() {
    let allocations = Allocations::default();
    allocations.set_pressure(vec!["PIDPressure"]);
    let Admission::Refused(verdict) = allocations.admit(&asking("a", "1")) else { panic!("admitted") };
    assert_eq!(verdict.message, "The node had condition: [PIDPressure]. ");
}

#[test]
fn the_longest_deferred_resize_is_granted_first() {
    let all = Allocations::default();
    all.set_node(NodeFacts { taints: Vec::new(), ..node() });
    for (uid, cpu) in [("big", "1500m"), ("a", "100m"), ("b", "100m")] {
        assert_eq!(all.admit(&asking(uid, cpu)), Admission::Admitted);
    }
    let is_deferred = |uid: &str| all.settle(&asking(uid, "1500m")).1.is_some();
    assert_eq!(["a", "b", "a"].map(is_deferred), [true; 3]);
    all.release("big");
    assert_eq!(["b", "a"].map(is_deferred), [true, false]);
}
