//! The scheduler, the kubelets and a CSI attacher of a simulated cluster.

use std::collections::BTreeSet;

use api::Object;
use client::DeleteOptions;
use reconcile::simulation::{Rng, World};
use serde_json::{Value, json};

use super::{Scenario, create, delete, items, list, patch, pick};

pub(super) const NODES: [&str; 3] = ["n0", "n1", "n2"];

pub(super) fn register(world: &mut World) {
    NODES.iter().for_each(|name| add_node(world, name));
}

fn add_node(world: &mut World, name: &str) {
    let annotations = json!({"volumes.kubernetes.io/controller-managed-attach-detach": "true"});
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    create(world, "v1/Node", name, json!({"metadata": {"annotations": annotations}, "status": status}));
}

/// Makes one of the changes that are due, and returns whether there was one.
pub(super) fn step(world: &mut World, rng: &mut Rng) -> bool {
    let pods = world.of_resource("", "pods").filter_map(|pod| Some((pod, pod_change(world, pod, rng)?)));
    let nodes = world.of_resource("", "nodes").filter_map(|node| Some((node, node_change(world, node)?)));
    let attachments = world.of_resource("storage.k8s.io", "volumeattachments");
    let mut due: Vec<(&Object, Value)> =
        pods.chain(nodes).chain(attachments.filter_map(|one| Some((one, attachment_change(one)?)))).collect();
    if due.is_empty() {
        return false;
    }
    let (object, change) = due.swap_remove(rng.below(due.len()));
    let object = object.clone();
    if change.is_null() {
        delete(world, &object, DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() });
    } else {
        patch(world, &object, change);
    }
    true
}

/// A patch, or null for the kubelet's final delete. The image `broken` never becomes Ready, and the
/// Pod of a Job succeeds once it has run.
fn pod_change(world: &World, pod: &Object, rng: &mut Rng) -> Option<Value> {
    let status = |phase: &str, is_ready: bool| {
        let (ready, now) = (if is_ready { "True" } else { "False" }, api::time::format(world.now));
        let conditions = json!([{"type": "Ready", "status": ready, "lastTransitionTime": now}]);
        Some(json!({"status": {"phase": phase, "conditions": conditions}}))
    };
    let (node, phase) = (pod.text(&["spec", "nodeName"]), pod.text(&["status", "phase"]));
    let is_finished = matches!(phase, "Succeeded" | "Failed");
    if pod.is_terminating() && !is_finished {
        status("Failed", false)
    } else if pod.is_terminating() {
        (pod.integer(&["metadata", "deletionGracePeriodSeconds"]) != Some(0)).then_some(Value::Null)
    } else if node.is_empty() {
        Some(json!({"spec": {"nodeName": NODES[rng.below(NODES.len())]}}))
    } else if phase == "Running" && pod.text(&["spec", "restartPolicy"]) == "Never" {
        status("Succeeded", false)
    } else if is_finished
        || phase == "Running"
        || !volumes_of(world, pod).all(|name| can_mount(world, node, &name))
    {
        None
    } else {
        status("Running", items(pod, &["spec", "containers"])[0]["image"] != "broken")
    }
}

/// The names that a Pod's CSI volumes have in a Node's status.
fn volumes_of<'a>(world: &'a World, pod: &'a Object) -> impl Iterator<Item = String> + 'a {
    let claims =
        items(pod, &["spec", "volumes"]).iter().map(|one| &one["persistentVolumeClaim"]["claimName"]);
    claims.filter_map(|claim| {
        let claim = world.of_resource("", "persistentvolumeclaims").find(|one| claim == one.name())?;
        let mut volumes = world.of_resource("", "persistentvolumes");
        let volume = volumes.find(|one| one.name() == claim.text(&["spec", "volumeName"]))?;
        Some(format!("kubernetes.io/csi/d^{}", volume.text(&["spec", "csi", "volumeHandle"])))
    })
}

fn can_mount(world: &World, node: &str, volume: &str) -> bool {
    world.of_resource("", "nodes").filter(|one| one.name() == node).any(|node| {
        items(node, &["status", "volumesInUse"]).iter().any(|name| name == volume)
            && items(node, &["status", "volumesAttached"]).iter().any(|one| one["name"] == volume)
    })
}

fn node_change(world: &World, node: &Object) -> Option<Value> {
    let pods = world.of_resource("", "pods").filter(|pod| pod.text(&["spec", "nodeName"]) == node.name());
    let in_use: BTreeSet<String> = pods.flat_map(|pod| volumes_of(world, pod)).collect();
    let is_reported = items(node, &["status", "volumesInUse"]).iter().eq(&in_use);
    (!is_reported).then(|| json!({"status": {"volumesInUse": in_use}}))
}

fn attachment_change(attachment: &Object) -> Option<Value> {
    if attachment.is_terminating() {
        Some(json!({"metadata": {"finalizers": null}}))
    } else if attachment.finalizers().next().is_none() {
        Some(json!({"metadata": {"finalizers": ["external-attacher/d"]}}))
    } else {
        attachment.get("status").is_none().then(|| json!({"status": {"attached": true}}))
    }
}

#[test]
fn pod_cidrs() {
    Scenario {
        controllers: &["node-ipam-controller"],
        kinds: Vec::new(),
        set_up: |_, _| {},
        edit: |world, rng| {
            if let Some(node) = pick(world, rng, "nodes").filter(|_| rng.chance(50)) {
                delete(world, &node, DeleteOptions::default());
            }
            (0..3).for_each(|_| add_node(world, &format!("n{}", rng.below(12))));
        },
        settled: |world| {
            list(world, "nodes")
                .iter()
                .for_each(|node| assert_eq!(items(node, &["spec", "podCIDRs"]).len(), 1));
        },
    }
    .run();
}
