//! What people are told in typical cases, as decisions end in them.

use std::sync::Arc;

use api::ObjectKey;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::cache::cluster::Cluster;
use crate::cache::pod_info::PodInfo;
use crate::explain::explanation::Explanation;
use crate::framework::profile::Profile;
use crate::framework::schedule::{Decision, schedule};
use crate::testing::{cluster, info, labelled, labelled_node, node_json, on_node, search};

/// What is told of a pod that fits nowhere: of the node n, or else in general.
fn told(cluster: &mut Cluster, pod: &PodInfo) -> String {
    let (profile, mut search) = (Profile::default(), search());
    let Decision::Nowhere(diagnosis, _) = schedule(pod, cluster.snapshot(), &profile, &mut search) else {
        panic!("it fits");
    };
    let snapshot = cluster.snapshot();
    let find = |name: &str| snapshot.node(name).map(|node| Arc::clone(&node.node));
    let record = Explanation::new(pod, &diagnosis, None, Timestamp::UNIX_EPOCH, find);
    let of_node = record.refusals.first().and_then(|refusal| refusal.remedy.clone());
    of_node.or_else(|| record.general?.remedy).unwrap_or_default()
}

fn web(name: &str, spec: Value) -> crate::cache::pod::Pod {
    labelled(name, json!({"app": "web"}), spec)
}

fn asking(requests: Value) -> Value {
    json!({"containers": [{"name": "c", "resources": {"requests": requests}}]})
}

fn one_node() -> Cluster {
    let labels = json!({"kubernetes.io/hostname": "n", "topology.kubernetes.io/zone": "z1"});
    cluster(vec![labelled_node("n", labels)])
}

fn near(kind: &str) -> Value {
    let selector = json!({"matchLabels": {"app": "web"}});
    let term = json!({"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"});
    json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
}

#[test]
fn shortages_are_told_whole() {
    let mut cluster = one_node();
    cluster.set_pod(&on_node(web("x", asking(json!({"cpu": "3", "memory": "8Gi"}))), "n"));
    for (asked, expected) in [
        (json!({"cpu": "2"}), "free 1 of cpu on n, or let the pod ask for at most 1 of cpu"),
        (json!({"cpu": "2", "memory": "1Gi"}), "free 1 of cpu and 1Gi of memory on n, or add a node"),
        (json!({"cpu": "9"}), "n is too small for 9 of cpu: let the pod ask for less, or add a larger node"),
    ] {
        assert_eq!(told(&mut cluster, &info(web("p", asking(asked)))), expected);
    }
    let small = node_json("n", json!({"cpu": "4", "pods": "1"}), json!({}), json!({}));
    cluster.set_node(&Arc::new(small));
    let expected = "n has as many pods as it takes: end one there, or add a node";
    assert_eq!(told(&mut cluster, &info(web("p", json!({})))), expected);
}

#[test]
fn labels_and_taints_are_named() {
    let expression = json!({"key": "disk", "operator": "In", "values": ["ssd", "nvme"]});
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [expression]}]});
    let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
    for (spec, expected) in [
        (
            json!({"nodeSelector": {"disk": "ssd"}}),
            "label the node, kubectl label node n disk=ssd, or change the pod's nodeSelector",
        ),
        (
            json!({"affinity": affinity}),
            "the pod's node affinity wants disk In [ssd, nvme], and n is not so: label it, or let the pod ask for \
             less",
        ),
    ] {
        assert_eq!(told(&mut one_node(), &info(web("p", spec))), expected);
    }
    for (taint, expected) in [
        (
            json!({"key": "team", "value": "db", "effect": "NoSchedule"}),
            "let the pod tolerate team=db:NoSchedule of n, or take it away: kubectl taint node n team:NoSchedule-",
        ),
        (
            json!({"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"}),
            "n has the taint node.kubernetes.io/not-ready:NoExecute, which goes away with its cause: kubectl why \
             node/n",
        ),
    ] {
        let node = node_json("n", json!({"cpu": "4", "pods": "9"}), json!({"taints": [taint]}), json!({}));
        assert_eq!(told(&mut cluster(vec![node]), &info(web("p", json!({})))), expected);
    }
}

#[test]
fn other_pods_are_to_blame_in_their_own_way() {
    let port = json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]}]});
    let spread = |key: &str| {
        json!({"topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": key, "minDomains": 2,
            "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "web"}}}]})
    };
    let zone = "topology.kubernetes.io/zone";
    for (there, spec, expected) in [
        (
            port.clone(),
            port,
            "another pod on n has the host port (80/TCP): use another port, or end that pod",
        ),
        (
            json!({}),
            near("podAntiAffinity"),
            "a pod near n is one that this pod's podAntiAffinity forbids: end it, or add a node",
        ),
        (
            near("podAntiAffinity"),
            json!({}),
            "a pod near n keeps pods with these labels away (its podAntiAffinity): end it, or add a node",
        ),
        (
            json!({}),
            spread(zone),
            "n would have too many pods like this one: make room where there are fewest, or allow a larger maxSkew \
             than 1 for topology.kubernetes.io/zone",
        ),
        (json!({}), spread("rack"), "the pod is spread by labels that n does not have: give it rack"),
    ] {
        let mut cluster = one_node();
        cluster.set_pod(&on_node(web("x", there), "n"));
        assert_eq!(told(&mut cluster, &info(web("p", spec))), expected);
    }
    let mut lonely = web("p", near("podAffinity"));
    lonely.metadata.labels = None;
    let expected = "no pod that this one's podAffinity wants is near n: start one there, or only prefer it";
    assert_eq!(told(&mut one_node(), &info(lonely)), expected);
}

#[test]
fn volumes_and_devices_point_to_their_claims() {
    let uses = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]});
    let pod = info(web("p", uses));
    let mut cluster = one_node();
    assert_eq!(told(&mut cluster, &pod), "make the claim, or correct its name in the pod");
    let mut set = |claim: Value, labels: Value| {
        let volumes = Arc::make_mut(&mut cluster.surroundings().volumes);
        let claim = serde_json::from_value(claim).expect("a claim");
        volumes.set_claim(&ObjectKey::new("ns", "c"), Some(Arc::new(claim)));
        let volume = json!({"metadata": {"name": "v", "labels": labels}, "spec": {}});
        volumes.set_volume("v", Some(Arc::new(serde_json::from_value(volume).expect("a volume"))));
        told(&mut cluster, &pod)
    };
    let metadata =
        json!({"namespace": "ns", "name": "c", "annotations": {"pv.kubernetes.io/bind-completed": "yes"}});
    assert_eq!(
        set(
            json!({"metadata": metadata, "spec": {"volumeName": "v"}}),
            json!({"topology.kubernetes.io/zone": "z2"})
        ),
        "the pod's volume is in another zone than n: make room on a node of the volume's zone, or add one"
    );
    assert_eq!(
        set(json!({"metadata": {"namespace": "ns", "name": "c"}, "spec": {}}), json!({})),
        "the pod waits for its claims: kubectl why pvc/c -n ns"
    );
    let device = json!({"resourceClaims": [{"name": "gpu", "resourceClaimName": "gpu"}]});
    assert_eq!(
        told(&mut one_node(), &info(web("p", device))),
        "make what is missing, or correct its name: kubectl get resourceclaims,deviceclasses"
    );
}

#[test]
fn every_filter_has_a_remedy() {
    let objection = crate::framework::rejection::Rejection::passing("odd");
    let pod = info(web("p", json!({})));
    let case = super::Case { pod: &pod, node: "n", known: None };
    for filter in &Profile::default().filters {
        let is_there = super::remedy(filter.name, &objection, case).is_some();
        // What is short is always told.
        assert_eq!(is_there, filter.name != "NodeResourcesFit", "{}", filter.name);
    }
}
