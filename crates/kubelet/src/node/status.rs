//! Computes the Node's status.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::openapi::apimachinery::pkg::api::resource::Quantity;
use api::types::core::v1::{Node, NodeCondition};
use container_runtime::images::store::identity;
use container_runtime::pod::resources::Amounts;
use serde_json::{Value, json};

use crate::cluster::{EventMessage, api_time};
use crate::host::thresholds::Condition;

/// How many images a status names (upstream's).
const MOST_IMAGES: usize = 50;
/// How many names of each (upstream's).
const MOST_NAMES: usize = 5;

/// What a status is made of.
#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The node's name.
    pub name: String,
    /// Its addresses, the primary one first.
    pub addresses: Vec<IpAddr>,
    /// The port that it serves on.
    pub port: u16,
    /// What it has.
    pub capacity: Amounts,
    /// What it has for pods.
    pub allocatable: Amounts,
    /// What it is short of.
    pub pressure: Vec<Condition>,
    /// Why it takes no pods now, if it does not.
    pub not_ready: Option<String>,
    /// Images: name, digest, size.
    pub images: Vec<(String, String, u64)>,
    /// Volumes that must not be detached.
    pub volumes: Vec<String>,
    /// Runtime handlers by name, and whether their pods can have users of their own.
    pub handlers: Vec<(String, bool)>,
    /// `status.nodeInfo`.
    pub info: Value,
}

fn amounts(amounts: &Amounts) -> Value {
    amounts.iter().map(|(name, amount)| (name.clone(), json!(amount.to_string()))).collect()
}

/// The status.
#[must_use]
pub fn status(node: &Node, inputs: &Inputs) -> Value {
    let mut addresses: Vec<Value> = inputs
        .addresses
        .iter()
        .map(|address| json!({"type": "InternalIP", "address": address.to_string()}))
        .collect();
    addresses.push(json!({"type": "Hostname", "address": inputs.name}));
    let handler = |(name, has_users): &(String, bool)| json!({"name": name, "features": {"recursiveReadOnlyMounts": true, "userNamespaces": has_users}});
    json!({
        "capacity": without_old_pages(amounts(&inputs.capacity), node.status.as_ref().and_then(|old| old.capacity.as_ref())),
        "allocatable": for_pods(node, inputs),
        "addresses": addresses,
        "conditions": conditions(node, inputs),
        "daemonEndpoints": {"kubeletEndpoint": {"Port": inputs.port}},
        "images": images(&inputs.images),
        "volumesInUse": inputs.volumes,
        "runtimeHandlers": inputs.handlers.iter().map(handler).collect::<Vec<_>>(),
        "features": {"supplementalGroupsPolicy": true},
        "declaredFeatures": [
            // The local-path provisioner makes `local` volumes only for kubelets that create their directories.
            "CortenLocalVolumes",
            component_rules::volume_trash::FEATURE,
            component_rules::volume_trash::MINIMUM_AGE_FEATURE,
            "InPlacePodLevelResourcesVerticalScaling",
            "InPlacePodVerticalScalingInitContainers",
            "RestartAllContainersOnContainerExits",
        ],
        "nodeInfo": inputs.info,
    })
}

/// Amounts, and nothing for huge pages of a size that the machine had before.
fn without_old_pages(mut all: Value, before: Option<&BTreeMap<String, Quantity>>) -> Value {
    for name in before.into_iter().flatten().map(|(name, _)| name) {
        if name.starts_with("hugepages-") && all.get(name).is_none() {
            all[name] = Value::Null;
        }
    }
    all
}

/// What the node has for pods. Others may say that it has something that we do not know: all of
/// that is for pods, until they say no more of it.
fn for_pods(node: &Node, inputs: &Inputs) -> Value {
    let status = node.status.clone().unwrap_or_default();
    let mut all = without_old_pages(amounts(&inputs.allocatable), status.allocatable.as_ref());
    let is_foreign = |name: &String| {
        let domain = name.split_once('/').map(|(domain, _)| domain);
        domain.is_some_and(|domain| !domain.ends_with("kubernetes.io")) && !inputs.capacity.contains_key(name)
    };
    let capacity = status.capacity.unwrap_or_default();
    for name in status.allocatable.unwrap_or_default().into_keys().filter(is_foreign) {
        all[name] = Value::Null;
    }
    for (name, amount) in capacity.into_iter().filter(|(name, _)| is_foreign(name)) {
        all[name] = json!(amount);
    }
    all
}

/// The largest images, with most of their names.
fn images(list: &[(String, String, u64)]) -> Vec<Value> {
    let mut by_digest: std::collections::BTreeMap<&str, (u64, Vec<String>)> = Default::default();
    // containerd's CRI plugin adds each image's ID as a name.
    for (name, digest, size) in list.iter().filter(|(name, ..)| !name.starts_with("sha256:")) {
        let entry = by_digest.entry(digest).or_insert((*size, Vec::new()));
        for name in [identity(name, digest), name.clone()] {
            if !entry.1.contains(&name) {
                entry.1.push(name);
            }
        }
    }
    // Names by digest come first, as upstream has it: people read the last.
    for (_, names) in by_digest.values_mut() {
        names.sort_by_key(|name| !name.contains('@'));
        names.truncate(MOST_NAMES);
    }
    let mut all: Vec<(u64, Vec<String>)> = by_digest.into_values().collect();
    all.sort_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
    all.truncate(MOST_IMAGES);
    all.into_iter().map(|(size, names)| json!({"names": names, "sizeBytes": size})).collect()
}

/// What a new status has to tell people, beside what it says itself: conditions that have
/// changed, and that the machine was started anew.
#[must_use]
pub fn news(node: &Node, status: &Value) -> Vec<EventMessage> {
    const WORDS: [(&str, [&str; 2]); 4] = [
        ("MemoryPressure", ["NodeHasInsufficientMemory", "NodeHasSufficientMemory"]),
        ("DiskPressure", ["NodeHasDiskPressure", "NodeHasNoDiskPressure"]),
        ("PIDPressure", ["NodeHasInsufficientPID", "NodeHasSufficientPID"]),
        ("Ready", ["NodeReady", "NodeNotReady"]),
    ];
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let before = node.status.clone().unwrap_or_default();
    let mut all = Vec::new();
    let boot = status["nodeInfo"]["bootID"].as_str().unwrap_or_default();
    if before.node_info.is_some_and(|info| !info.boot_id.is_empty() && info.boot_id != boot) {
        let message = format!("Node {name} has been rebooted, boot id: {boot}");
        all.push(EventMessage::warning("Rebooted", message));
    }
    for condition in status["conditions"].as_array().into_iter().flatten() {
        let Some((kind, [yes, no])) = WORDS.iter().find(|(kind, _)| condition["type"] == *kind) else {
            continue;
        };
        let old = before.conditions.iter().flatten().find(|old| old.type_ == *kind);
        let is_true = condition["status"] == "True";
        // A node that is new is not ready, and that is no news.
        let is_known = old.map_or(*kind == "Ready" && !is_true, |old| condition["status"] == old.status);
        if !is_known {
            all.push(is_now(name, if is_true { yes } else { no }));
        }
    }
    all
}

/// The state that a node has changed to.
#[must_use]
pub fn is_now(name: &str, state: &str) -> EventMessage {
    let message = format!("Node {name} status is now: {state}");
    EventMessage { is_warning: false, ..EventMessage::warning(state, message) }
}

/// A status without what changes all the time.
#[must_use]
pub fn essence(status: &Value) -> Value {
    let mut status = status.clone();
    for condition in status["conditions"].as_array_mut().into_iter().flatten() {
        condition["lastHeartbeatTime"] = Value::Null;
    }
    status
}

/// The conditions, with the times of those that did not change.
fn conditions(node: &Node, inputs: &Inputs) -> Vec<NodeCondition> {
    let now = api_time(container_runtime::time::now());
    let old = node.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let has = |condition| inputs.pressure.contains(&condition);
    let choose =
        |is_true: bool, yes: [&str; 2], no: [&str; 2]| if is_true { yes } else { no }.map(str::to_owned);
    let is_ready = inputs.not_ready.is_none();
    let why = inputs.not_ready.clone().unwrap_or_default();
    let list = [
        (
            "MemoryPressure",
            has(Condition::Memory),
            choose(
                has(Condition::Memory),
                ["KubeletHasInsufficientMemory", "kubelet has insufficient memory available"],
                ["KubeletHasSufficientMemory", "kubelet has sufficient memory available"],
            ),
        ),
        (
            "DiskPressure",
            has(Condition::Disk),
            choose(
                has(Condition::Disk),
                ["KubeletHasDiskPressure", "kubelet has disk pressure"],
                ["KubeletHasNoDiskPressure", "kubelet has no disk pressure"],
            ),
        ),
        (
            "PIDPressure",
            has(Condition::Pids),
            choose(
                has(Condition::Pids),
                ["KubeletHasInsufficientPID", "kubelet has insufficient PID available"],
                ["KubeletHasSufficientPID", "kubelet has sufficient PID available"],
            ),
        ),
        (
            "Ready",
            is_ready,
            choose(is_ready, ["KubeletReady", "kubelet is posting ready status"], ["KubeletNotReady", &why]),
        ),
    ];
    list.into_iter()
        .map(|(kind, is_true, [reason, message])| {
            let status = if is_true { "True" } else { "False" };
            let before = old.iter().find(|condition| condition.type_ == kind && condition.status == status);
            NodeCondition {
                type_: kind.to_owned(),
                status: status.to_owned(),
                reason: Some(reason),
                message: Some(message),
                last_heartbeat_time: Some(now.clone()),
                last_transition_time: before
                    .and_then(|condition| condition.last_transition_time.clone())
                    .or_else(|| Some(now.clone())),
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_keep_their_times() {
        let away = Inputs { not_ready: Some("no network".to_owned()), ..Inputs::default() };
        let first = conditions(&Node::default(), &away);
        let ready = first.iter().find(|condition| condition.type_ == "Ready").expect("ready");
        assert_eq!((ready.status.as_str(), ready.reason.as_deref()), ("False", Some("KubeletNotReady")));
        let mut node = Node::default();
        let mut old = first.clone();
        let long_ago = api_time(jiff::Timestamp::from_second(1000).expect("a time"));
        old.iter_mut().for_each(|condition| condition.last_transition_time = Some(long_ago.clone()));
        node.status = Some(api::types::core::v1::NodeStatus { conditions: Some(old), ..Default::default() });
        let second = conditions(&node, &Inputs { pressure: vec![Condition::Memory], ..Inputs::default() });
        for condition in second {
            let is_kept = condition.last_transition_time == Some(long_ago.clone());
            let changed = matches!(condition.type_.as_str(), "Ready" | "MemoryPressure");
            assert_eq!(is_kept, !changed, "{}", condition.type_);
        }
    }

    #[test]
    fn images_with_all_their_names() {
        let list = [("a:1", "x", 5), ("b:1", "y", 9), ("a:2", "x", 5), ("sha256:1", "x", 5)]
            .map(|(name, digest, size)| (name.to_owned(), digest.to_owned(), size));
        let told = images(&list);
        assert_eq!(told[0]["names"], json!(["b@y", "b:1"]));
        assert_eq!(told[1], json!({"names": ["a@x", "a:1", "a:2"], "sizeBytes": 5}));
        let many: Vec<_> = (0..60).map(|n| (n.to_string(), n.to_string(), n)).collect();
        assert_eq!(images(&many).len(), MOST_IMAGES);
        let named: Vec<_> = (0..9).map(|n| (format!("a:{n}"), "x".to_owned(), 5)).collect();
        assert_eq!(images(&named)[0]["names"], json!(["a@x", "a:0", "a:1", "a:2", "a:3"]));
    }

    #[test]
    fn what_others_say_that_the_node_has() {
        let own: Amounts = [("cpu", "4"), ("example.com/gpu", "2")]
            .map(|(name, amount)| (name.to_owned(), amount.parse().expect("an amount")))
            .into();
        let node: Node = serde_json::from_value(json!({"status": {
            "capacity": {"cpu": "8", "example.com/dongle": "4", "example.com/gpu": "7", "x.kubernetes.io/y": "1"},
            "allocatable": {"example.com/gone": "1", "example.com/dongle": "1", "hugepages-1Gi": "0", "cpu": "1"},
        }}))
        .expect("a node");
        let inputs = Inputs { capacity: own.clone(), allocatable: own, ..Inputs::default() };
        let expected = json!({"cpu": "4", "example.com/gpu": "2", "example.com/dongle": "4",
            "example.com/gone": null, "hugepages-1Gi": null});
        assert_eq!(for_pods(&node, &inputs), expected);
    }

    #[test]
    fn what_is_told() {
        let node = |conditions: &[(&str, &str)], boot: &str| -> Node {
            let all: Vec<Value> =
                conditions.iter().map(|(kind, status)| json!({"type": kind, "status": status})).collect();
            let info = json!({"bootID": boot, "architecture": "", "containerRuntimeVersion": "",
                "kernelVersion": "", "kubeProxyVersion": "", "kubeletVersion": "", "machineID": "",
                "operatingSystem": "", "osImage": "", "systemUUID": ""});
            let status = json!({"conditions": all, "nodeInfo": info});
            serde_json::from_value(json!({"metadata": {"name": "a"}, "status": status})).expect("a node")
        };
        let told = |before: &Node, conditions: &[(&str, &str)]| -> Vec<String> {
            let after = serde_json::to_value(node(conditions, "2")).expect("json");
            news(before, &after["status"]).into_iter().map(|one| one.reason.into_owned()).collect()
        };
        let first = [("MemoryPressure", "False"), ("Ready", "False")];
        assert_eq!(told(&node(&[], ""), &first), ["NodeHasSufficientMemory"]);
        assert_eq!(told(&node(&first, "2"), &first), [""; 0]);
        let later = [("MemoryPressure", "True"), ("Ready", "True"), ("Foreign", "True")];
        let expected = ["Rebooted", "NodeHasInsufficientMemory", "NodeReady"];
        assert_eq!(told(&node(&first, "1"), &later), expected);
        assert_eq!(told(&node(&[("Ready", "Unknown")], "2"), &first[1..]), ["NodeNotReady"]);
        assert_eq!(is_now("a", "NodeReady").message, "Node a status is now: NodeReady");
    }
}
