//! Diagnoses of unhealthy objects.

use api::types::core::v1::Event;
use serde_json::{Value, json};

use super::evidence::Evidence;
use super::finding::{Cause, Finding, Next, merged};
use super::pod;
use crate::related::Query;
use crate::typed::decode;

/// Diagnoses an object. `results` has its Events, then the result of each of its queries.
fn explain(group: &str, kind: &str, object: &Value, results: &[Vec<Value>]) -> Finding {
    let (mut queries, explain) = super::diagnosis(group, kind, object);
    queries.insert(0, Query::of::<Event>(""));
    let mut evidence = Evidence::default();
    queries.iter().zip(results).for_each(|(query, values)| evidence.related.add(query, values));
    explain(&evidence)
}

fn warning(reason: &str, message: &str) -> Value {
    json!({"type": "Warning", "reason": reason, "message": message, "lastTimestamp": "2026-01-01T00:00:00Z"})
}

fn ready_node() -> Value {
    json!({"metadata": {"name": "n"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
}

fn pod_with(status: Value) -> Value {
    json!({"kind": "Pod", "metadata": {"name": "p", "namespace": "ns"}, "spec": {"nodeName": "n"}, "status": status})
}

fn container(state: Value) -> Value {
    let mut container = json!({"name": "c", "image": "web:1", "restartCount": 3});
    container.as_object_mut().expect("a map").extend(state.as_object().cloned().expect("a map"));
    json!({"containerStatuses": [container]})
}

#[test]
fn pods_on_a_node() {
    let waiting = |reason: &str, message: &str| {
        container(json!({"state": {"waiting": {"reason": reason, "message": message}}}))
    };
    let mut crashed = waiting("CrashLoopBackOff", "back-off");
    crashed["containerStatuses"][0]["lastState"] = json!({"terminated": {"exitCode": 2, "reason": "Error"}});
    let mut hungry = crashed.clone();
    hungry["containerStatuses"][0]["lastState"] =
        json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
    for (status, event, expected) in [
        (
            waiting("ImagePullBackOff", "Back-off pulling image"),
            warning("Failed", "Failed to pull image \"web:1\": not found"),
            "is in ImagePullBackOff: cannot pull web:1 for container c: Failed to pull image \"web:1\": not found",
        ),
        (
            waiting("CreateContainerConfigError", "configmap \"x\" not found"),
            json!({}),
            "is in CreateContainerConfigError: cannot start container c: configmap \"x\" not found",
        ),
        (crashed, json!({}), "is in CrashLoopBackOff: container c exited with code 2, 3 restarts"),
        (hungry, json!({}), "is in CrashLoopBackOff: container c was OOMKilled, 3 restarts"),
        (
            waiting("ContainerCreating", ""),
            warning("FailedMount", "secret \"s\" not found"),
            "is in ContainerCreating: cannot mount its volumes: secret \"s\" not found",
        ),
        (
            container(json!({"state": {"running": {}}})),
            warning("Unhealthy", "Readiness probe failed: 500"),
            "is running but not ready: Readiness probe failed: 500",
        ),
        (json!({"conditions": [{"type": "Ready", "status": "True"}]}), json!({}), "is running and ready"),
        (
            json!({"phase": "Failed", "reason": "Evicted", "message": "low on disk"}),
            json!({}),
            "failed: Evicted: low on disk",
        ),
    ] {
        let evidence = [vec![event], vec![ready_node()]];
        assert_eq!(explain("", "Pod", &pod_with(status), &evidence).says, expected);
    }
    let lost = explain("", "Pod", &pod_with(json!({})), &[]);
    assert_eq!(lost.says, "is starting", "a node that may not be read is not called lost");
    let dead = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
    let evidence = [vec![], vec![dead]];
    let lost = explain("", "Pod", &pod_with(json!({})), &evidence);
    assert_eq!(
        (lost.says.as_str(), lost.next),
        ("is on Node n, which is NotReady", vec![Next::named("v1", "Node", "", "n")])
    );
}

#[test]
fn a_pod_without_a_node_tells_what_each_node_said() {
    let refusal = |node: &str, left: i64, can_go: bool| {
        json!({"node": node, "plugin": "NodeResourcesFit", "canBeEvictedAway": can_go, "remedy": format!("free some on {node}"),
            "reasons": [{"text": "Insufficient cpu", "shortage": {"of": "cpu", "asked": 2000, "left": left}}]})
    };
    let verdict = json!({"message": "0/3 nodes are available: 3 Insufficient cpu.",
        "refusals": [refusal("small", 1000, false), refusal("full", 0, true), refusal("near", 1500, true)]});
    let evidence = Evidence { verdict: decode(&verdict), ..Evidence::default() };
    let mut waiting = pod_with(json!({"phase": "Pending"}));
    waiting["spec"] = json!({});
    let found = pod::explain(&crate::typed::fixture(&waiting), &evidence);
    assert_eq!(found.says, "is Pending (Unschedulable): 0/3 nodes are available: 3 Insufficient cpu.");
    assert_eq!(
        found.details,
        [
            "near: Insufficient cpu: requests 2, 1500m left (NodeResourcesFit)",
            "full: Insufficient cpu: requests 2, 0 left (NodeResourcesFit)",
            "small: Insufficient cpu: requests 2, 1 left (NodeResourcesFit)",
        ]
    );
    assert_eq!(found.remedy.as_deref(), Some("free some on near"));

    waiting["spec"] = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
    let condition = json!({"type": "PodScheduled", "status": "False", "message": "pod has unbound immediate PersistentVolumeClaims"});
    waiting["status"]["conditions"] = json!([condition]);
    let found = explain("", "Pod", &waiting, &[]);
    assert_eq!(found.next, [Next::named("v1", "PersistentVolumeClaim", "ns", "data")]);
    waiting["spec"] = json!({"schedulingGates": [{"name": "quota.io/wait"}]});
    assert_eq!(explain("", "Pod", &waiting, &[]).says, "is SchedulingGated: quota.io/wait");
}

#[test]
fn services_without_endpoints() {
    let service = json!({"kind": "Service", "metadata": {"name": "s", "namespace": "ns"},
        "spec": {"selector": {"app": "web"}, "ports": [{"targetPort": "http"}]}});
    let pod = |ready: &str| {
        json!({"metadata": {"name": "p", "namespace": "ns"}, "spec": {"containers": [{"name": "c"}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]}})
    };
    let slice = json!({"endpoints": [{"conditions": {"ready": true}}]});
    for (slices, pods, expected) in [
        (vec![slice], vec![], "has 1 ready endpoints"),
        (vec![], vec![], "has no endpoints: no Pod matches the selector app=web"),
        (vec![], vec![pod("False")], "has no endpoints: none of its 1 pods is ready"),
        (vec![], vec![pod("True")], "has no endpoints: its pods have no port named http"),
    ] {
        let found = explain("", "Service", &service, &[Vec::new(), slices, pods]);
        assert_eq!(found.says, expected);
    }
}

#[test]
fn workloads_that_do_not_get_on() {
    let set = json!({"kind": "ReplicaSet", "metadata": {"uid": "1"}, "spec": {"replicas": 2}, "status": {}});
    let owned = json!({"metadata": {"name": "p", "namespace": "ns", "ownerReferences": [{"uid": "1"}]}});
    let quota = warning("FailedCreate", "pods \"x\" is forbidden: exceeded quota: q");
    let found = explain("apps", "ReplicaSet", &set, &[vec![quota], vec![owned.clone()]]);
    assert_eq!(found.says, "cannot create Pods (FailedCreate): pods \"x\" is forbidden: exceeded quota: q");
    let found = explain("apps", "ReplicaSet", &set, &[Vec::new(), vec![owned.clone(), owned]]);
    assert_eq!((found.says.as_str(), found.next.len()), ("has 0 of 2 pods ready", 2));

    let late = json!({"kind": "Deployment", "metadata": {"uid": "d"}, "spec": {"replicas": 2}, "status": {
        "updatedReplicas": 1, "availableReplicas": 1,
        "conditions": [{"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}]}});
    let set = |name: &str, revision: &str| {
        json!({"metadata": {"name": name, "namespace": "ns", "ownerReferences": [{"uid": "d"}],
        "annotations": {"deployment.kubernetes.io/revision": revision}}})
    };
    let sets = vec![set("old", "9"), set("new", "10")];
    let found = explain("apps", "Deployment", &late, &[Vec::new(), sets]);
    assert_eq!(
        found.says,
        "is stuck (ProgressDeadlineExceeded): 1 of 2 pods are up to date, 1 are available"
    );
    assert_eq!(found.next, [Next::named("apps/v1", "ReplicaSet", "ns", "new")]);
}

#[test]
fn claims_that_are_not_bound() {
    let claim = |spec: Value| json!({"metadata": {"name": "data", "namespace": "ns", "uid": "c"}, "spec": spec, "status": {"phase": "Pending"}});
    let class = |mode: &str| json!({"metadata": {"name": "fast"}, "provisioner": "disk.io", "volumeBindingMode": mode});
    let user = json!({"metadata": {"name": "p", "namespace": "ns"}, "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}});
    let fast = || json!({"storageClassName": "fast"});
    let lazy = || vec![class("WaitForFirstConsumer")];
    for (spec, events, classes, pods, expected) in [
        (
            json!({}),
            vec![],
            vec![],
            vec![],
            "is Pending: it has no StorageClass, and no PersistentVolume matches",
        ),
        (fast(), vec![], vec![], vec![], "is Pending: there is no StorageClass fast"),
        (
            fast(),
            vec![warning("ProvisioningFailed", "disk is full")],
            lazy(),
            vec![],
            "is Pending (ProvisioningFailed): disk is full",
        ),
        (
            fast(),
            vec![],
            lazy(),
            vec![],
            "is Pending until a Pod uses it: StorageClass fast is WaitForFirstConsumer",
        ),
        (fast(), vec![], lazy(), vec![user], "is Pending until a Pod that uses it is scheduled"),
        (fast(), vec![], vec![class("Immediate")], vec![], "is Pending: waiting for provisioner disk.io"),
        (
            json!({"volumeName": "v"}),
            vec![],
            vec![],
            vec![],
            "is Pending: waiting for PersistentVolume v, which does not exist",
        ),
    ] {
        let found = explain("", "PersistentVolumeClaim", &claim(spec), &[events, classes, pods, Vec::new()]);
        assert_eq!(found.says, expected);
    }
}

#[test]
fn a_namespace_leads_to_what_is_left_in_it() {
    let condition = |kind: &str, message: &str| json!({"type": kind, "status": "True", "message": message});
    let message = "Some resources are remaining: widgets.example.com has 1 resource instances, pods. has 2 resource instances";
    let namespace = json!({"metadata": {"name": "ns"}, "status": {"phase": "Terminating", "conditions": [
        condition("NamespaceContentRemaining", message),
        condition("NamespaceFinalizersRemaining", "Some content in the namespace has finalizers remaining: x in 1 resource instances"),
    ]}});
    let found = explain("", "Namespace", &namespace, &[]);
    let all = |resource: &str| Next::AllOf { resource: resource.to_owned(), namespace: "ns".to_owned() };
    assert_eq!(found.next, [all("widgets.example.com"), all("pods")]);
}

#[test]
fn a_chain_is_told_once_for_equal_causes() {
    let cause = |name: &str, says: &str| Cause::new(name.to_owned(), Finding::new(says), Vec::new());
    let because = merged(vec![cause("pod/a", "crashes"), cause("pod/b", "crashes"), cause("pod/c", "waits")]);
    let found = Finding::new("has 0 of 3 pods ready").remedy("do something").details(["a line".to_owned()]);
    let chain = Cause::new("replicaset.apps/web".to_owned(), found, because);
    assert_eq!(
        chain.text(),
        "replicaset.apps/web has 0 of 3 pods ready\n     a line\n   → do something\n\
         ├─ pod/a and 1 more crashes\n└─ pod/c waits\n"
    );
    assert_eq!(
        chain.value()["because"][0],
        json!({"kind": "Cause", "about": ["pod/a", "pod/b"], "says": "crashes"})
    );
}
