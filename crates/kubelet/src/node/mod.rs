//! Node registration, the heartbeat Lease and [`status`] reporting. Node-wide managers are below it:
//! [`eviction`] and [`shutdown`].

mod cloud_provider;
pub(crate) mod duplicate;
pub mod eviction;
mod heartbeat;
pub mod oom;
pub mod shutdown;
pub mod status;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::host::capacity::{Devices, Machine, Reserved, allocatable};
use anyhow::Context as _;
use api::metav1::{MicroTime, OwnerReference};
use api::types::coordination::v1::{Lease, LeaseSpec};
use api::types::core::v1::{Node, Taint};
use client::verbs::{Patch, target};
use container_runtime::pod::resources::Amounts;
use parking_lot::Mutex;
use serde_json::{Value, json};
use status::{Inputs, essence};
use tokio::sync::{Notify, watch};
use wire::objects::Target;

use crate::cluster::{Cluster, ClusterError, EventMessage, node_as_owner};
use crate::command_line::Tuning;
use crate::flags::Flags;
use crate::host::disk::file_system;
use crate::host::thresholds::{Condition, Threshold};
use crate::network::{Network, uplink};
use crate::pods::worker::manager::PodManager;

const LEASES: &str = "kube-node-lease";
/// The annotation by which a controller attaches the node's volumes.
const ATTACHED_FOR: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// A runtime that does not answer for this long is down (upstream's).
const SILENCE: Duration = Duration::from_secs(30);
const NO_POD_CIDR: &str = "no CNI configuration, and the node has no pod CIDR yet";
/// Labels that a kubelet keeps as they are to be; all others it gives to a new node only, for
/// they may have been changed (upstream's).
const OWN_LABELS: [&str; 12] = [
    "kubernetes.io/hostname",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "node.kubernetes.io/windows-build",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
];

/// What a node is, as far as it does not change.
#[derive(Clone, Debug)]
pub struct Identity {
    name: String,
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
    /// The addresses given with `--node-ip`; without them the address is detected.
    fixed_addresses: Option<Vec<IpAddr>>,
    prefers_ipv6: bool,
    port: u16,
    max_pods: u32,
    cloud: cloud_provider::CloudProvider,
    containerd: String,
    reserved: [Reserved; 2],
    thresholds: Vec<Threshold>,
    heartbeat: heartbeat::Heartbeat,
}

impl Identity {
    /// From the flags.
    ///
    /// # Errors
    /// When labels or taints are malformed.
    pub fn of(
        flags: &Flags,
        name: &str,
        addresses: &[IpAddr],
        containerd: String,
        thresholds: Vec<Threshold>,
    ) -> anyhow::Result<Self> {
        let architecture = container_runtime::images::store::architecture();
        let mut labels: BTreeMap<String, String> = [
            ("kubernetes.io/hostname", name),
            ("kubernetes.io/os", "linux"),
            ("kubernetes.io/arch", architecture),
            ("beta.kubernetes.io/os", "linux"),
            ("beta.kubernetes.io/arch", architecture),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into();
        for label in flags.node_labels.iter().filter(|label| !label.is_empty()) {
            labels.extend([parse_label(label)?]);
        }
        let taints =
            flags.register_with_taints.iter().map(|taint| parse_taint(taint)).collect::<Result<_, _>>()?;
        Ok(Self {
            name: name.to_owned(),
            labels,
            taints,
            fixed_addresses: (!flags.fixed_node_ips().is_empty()).then(|| addresses.to_vec()),
            prefers_ipv6: flags.prefers_ipv6(),
            port: flags.port,
            max_pods: flags.max_pods,
            cloud: cloud_provider::CloudProvider::of(flags),
            containerd,
            reserved: [flags.kube_reserved.clone(), flags.system_reserved.clone()],
            thresholds,
            heartbeat: heartbeat::Heartbeat::of(&Tuning::default()),
        })
    }

    pub(crate) fn with_tuning(self, tuning: &Tuning) -> Self {
        Self { heartbeat: heartbeat::Heartbeat::of(tuning), ..self }
    }

    /// The node's labels and taints, as it registers itself.
    #[must_use]
    pub fn marks(&self) -> (BTreeMap<String, String>, Vec<Taint>) {
        (self.labels.clone(), self.taints.clone())
    }

    /// What the machine has.
    #[must_use]
    pub fn machine(&self, root: &std::path::Path, devices: Vec<(String, Devices)>) -> Machine {
        Machine {
            cores: daemon::cpus::online(),
            memory: crate::stats::machine_info::memory(),
            disk: file_system(root).capacity,
            huge_pages: crate::stats::machine_info::huge_pages(),
            pods: self.max_pods,
            devices,
        }
    }

    /// What of it is for pods.
    #[must_use]
    pub fn allocatable(&self, machine: &Machine) -> Amounts {
        allocatable(machine, &self.reserved.each_ref(), &self.thresholds)
    }

    /// What pods can use at most: when they come near to it, some are ended.
    #[must_use]
    pub fn unreserved(&self, machine: &Machine) -> Amounts {
        allocatable(machine, &self.reserved.each_ref(), &[])
    }
}

/// Several reasons as one, as upstream writes them.
fn together<'a>(reasons: impl Iterator<Item = &'a str>) -> Option<String> {
    let all: Vec<&str> = reasons.collect();
    match all.as_slice() {
        [] => None,
        [one] => Some((*one).to_owned()),
        several => Some(format!("[{}]", several.join(", "))),
    }
}

/// Writes a node's status. Addresses are written by themselves, when they change: to a strategic
/// merge, which leaves others' conditions alone, two addresses of one type are one.
async fn write(cluster: &dyn Cluster, node: &Node, status: &Value) -> Result<(), ClusterError> {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let mut rest = status.clone();
    // `Csi::report_in_use` orders these writes with the mounts.
    if let Some(rest) = rest.as_object_mut() {
        rest.remove("volumesInUse");
    }
    let addresses = rest.as_object_mut().and_then(|rest| rest.remove("addresses"));
    let before = node.status.as_ref().and_then(|status| status.addresses.as_ref());
    if let Some(addresses) = addresses.filter(|addresses| json!(before) != *addresses) {
        let target = Target { subresource: "status".to_owned(), ..target::<Node>("", name) };
        cluster.change(target, Patch::Merge(json!({"status": {"addresses": addresses}}))).await?;
    }
    cluster.patch_node_status(name, &json!({"status": rest})).await
}

/// The Node to register. It has `volumesInUse` from the start: if it replaces a deleted Node, a volume
/// that is still mounted would otherwise be detached before the first status update.
fn initial_node(
    name: &str,
    labels: &BTreeMap<String, String>,
    taints: &[Taint],
    in_use: &[String],
) -> serde_json::Result<Node> {
    api::json::from_value(&json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": labels, "annotations": {ATTACHED_FOR: "true"}},
        "spec": {"taints": if taints.is_empty() { Value::Null } else { json!(taints) }},
        "status": if in_use.is_empty() { Value::Null } else { json!({"volumesInUse": in_use}) },
    }))
}

/// Brings an existing Node up to date with the one that the kubelet would have created.
fn registration_patch(node: &Node) -> Value {
    let labels = node.metadata.labels.iter().flatten();
    let own: BTreeMap<_, _> = labels.filter(|(name, _)| OWN_LABELS.contains(&name.as_str())).collect();
    // The cloud controller would keep to a `--node-ip` that is no longer given.
    let mut annotations = BTreeMap::from([(cloud_provider::PROVIDED_NODE_IP, None)]);
    let current = node.metadata.annotations.iter().flatten();
    annotations.extend(current.map(|(name, value)| (name.as_str(), Some(value))));
    json!({"metadata": {"labels": own, "annotations": annotations}})
}

/// An invalid label would make the API server refuse the Node at every attempt to register it.
fn parse_label(text: &str) -> anyhow::Result<(String, String)> {
    let (key, value) =
        text.split_once('=').with_context(|| format!("node label {text:?} is not NAME=VALUE"))?;
    let (key, value) = (key.trim(), value.trim());
    let errors = [api::names::qualified(key), api::names::label_value(value)].concat();
    anyhow::ensure!(errors.is_empty(), "invalid node label {text:?}: {}", errors.join("; "));
    Ok((key.to_owned(), value.to_owned()))
}

fn parse_taint(text: &str) -> anyhow::Result<Taint> {
    let (pair, effect) =
        text.rsplit_once(':').with_context(|| format!("taint {text:?} is not KEY[=VALUE]:EFFECT"))?;
    let is_known = matches!(effect, "NoSchedule" | "PreferNoSchedule" | "NoExecute");
    anyhow::ensure!(is_known, "invalid taint effect: {effect}, unsupported taint effect");
    let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
    Ok(Taint {
        key: key.to_owned(),
        value: Some(value.to_owned()),
        effect: effect.to_owned(),
        ..Taint::default()
    })
}

/// What others know about the node that its status tells.
pub struct NodeSignals {
    /// What it is short of.
    pub pressure: watch::Receiver<Vec<Condition>>,
    /// Devices that plugins have, by resource.
    pub devices: watch::Receiver<Vec<(String, Devices)>>,
    /// The node is going down.
    pub shutdown: watch::Receiver<bool>,
}

/// Reports a node.
pub struct Reporter {
    identity: Identity,
    cluster: Arc<dyn Cluster>,
    network: Network,
    pods: Arc<PodManager>,
    signs: NodeSignals,
    changed: Notify,
    /// When the runtime last answered.
    answered: Mutex<Instant>,
}

impl Reporter {
    /// A reporter that has not begun.
    #[must_use]
    pub fn new(identity: Identity, network: Network, pods: Arc<PodManager>, signs: NodeSignals) -> Arc<Self> {
        let cluster = Arc::clone(&pods.tools().cluster);
        let answered = Mutex::new(container_runtime::time::monotonic());
        Arc::new(Self { identity, cluster, network, pods, signs, changed: Notify::new(), answered })
    }

    /// Registers the node, then reports it and renews its lease for ever.
    pub async fn run(self: Arc<Self>) {
        self.register().await;
        tokio::join!(
            Arc::clone(&self).report(),
            Arc::clone(&self).renew_lease(),
            self.pods.tools().volumes.csi().drivers().introduce(),
            self.follow_signs(),
        );
    }

    /// Has the status written as soon as one of the signs changes.
    async fn follow_signs(&self) {
        let (mut pressure, mut devices, mut shutdown) =
            (self.signs.pressure.clone(), self.signs.devices.clone(), self.signs.shutdown.clone());
        loop {
            let changed = tokio::select! {
                changed = pressure.changed() => changed,
                changed = devices.changed() => changed,
                changed = shutdown.changed() => changed,
                () = self.pods.tools().volumes.csi().released() => Ok(()),
                () = self.network.changed() => Ok(()),
            };
            if changed.is_err() {
                return;
            }
            self.changed.notify_one();
        }
    }

    /// Registers the node, or brings its labels up to date; tries until it works.
    pub async fn register(&self) {
        let mut pause = Duration::from_millis(100);
        while let Err(error) = self.try_to_register().await {
            tracing::warn!(node = self.identity.name, error = %error, "cannot register the Node; retrying");
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(Duration::from_secs(7));
        }
        let message = "Starting kubelet.".to_owned();
        self.cluster.tell_node(
            &self.identity.name,
            EventMessage { is_warning: false, reason: "Starting".into(), message, field_path: None },
        );
    }

    async fn try_to_register(&self) -> Result<(), ClusterError> {
        let identity = &self.identity;
        let in_use = self.pods.tools().volumes.csi().in_use();
        let mut node = initial_node(&identity.name, &identity.labels, &identity.taints, &in_use)
            .map_err(|error| ClusterError::Other(error.to_string()))?;
        identity.cloud.prepare(&mut node);
        match self.cluster.create_node(&node).await {
            Err(ClusterError::AlreadyExists { .. }) => {
                self.cluster.patch_node(&identity.name, &registration_patch(&node)).await
            }
            other => other,
        }
    }

    /// Renews the node's lease for ever.
    pub async fn renew_lease(self: Arc<Self>) {
        let mut held: Option<Lease> = None;
        let mut ticks = tokio::time::interval(self.identity.heartbeat.lease_renewal());
        loop {
            ticks.tick().await;
            if held.is_none() {
                held = self.cluster.lease(LEASES, &self.identity.name).await.ok();
            }
            let mut lease = held.take().unwrap_or_default();
            lease.metadata.name = Some(self.identity.name.clone());
            lease.metadata.namespace = Some(LEASES.to_owned());
            if lease.metadata.owner_references.is_none() {
                // It goes with the node.
                lease.metadata.owner_references = self.as_owner().await.map(|owner| vec![owner]);
            }
            lease.spec = Some(LeaseSpec {
                holder_identity: Some(self.identity.name.clone()),
                lease_duration_seconds: Some(self.identity.heartbeat.lease_seconds),
                renew_time: Some(MicroTime(container_runtime::time::now())),
                ..lease.spec.unwrap_or_default()
            });
            match self.cluster.put_lease(&lease).await {
                Ok(renewed) => held = Some(renewed),
                Err(error) => {
                    tracing::warn!(node = self.identity.name, error = %error, "cannot renew the node Lease");
                    ticks.reset_after(Duration::from_secs(1));
                }
            }
        }
    }

    /// This node as the owner of what is about it alone; nothing while it is not registered.
    async fn as_owner(&self) -> Option<OwnerReference> {
        let node = self.cluster.node(&self.identity.name).await.ok()?;
        Some(node_as_owner(&self.identity.name, node.metadata.uid?))
    }

    /// Reports the status for ever: when it changed, and now and then.
    pub async fn report(self: Arc<Self>) {
        let mut last: Option<(Value, Instant)> = None;
        let mut was_closed = false;
        let mut known_uid = None;
        let mut ticks = tokio::time::interval(self.identity.heartbeat.update);
        loop {
            tokio::select! {
                _tick = ticks.tick() => {}
                () = self.changed.notified() => {}
            }
            let node = match self.cluster.node(&self.identity.name).await {
                Ok(node) => node,
                Err(ClusterError::NotFound { .. }) => {
                    self.register().await;
                    ticks.reset_immediately();
                    continue;
                }
                Err(error) => {
                    tracing::warn!(node = self.identity.name, error = %error, "cannot get the Node");
                    self.network.reset_proxy_grace();
                    ticks.reset_after(Duration::from_secs(1));
                    continue;
                }
            };
            let is_closed = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
            if is_closed != was_closed {
                let state = if is_closed { "NodeNotSchedulable" } else { "NodeSchedulable" };
                self.cluster.tell_node(&self.identity.name, status::is_now(&self.identity.name, state));
                was_closed = is_closed;
            }
            let addresses = self.current_addresses();
            let network = self.configure_network(&node, &addresses);
            let awaits_network =
                network.as_ref().is_err_and(|why| why == NO_POD_CIDR || self.network.awaits_proxy());
            let mut status = status::status(&node, &self.look(&node, addresses, network).await);
            self.identity.cloud.keep_addresses(&node, &mut status);
            if let Err(error) = self.report_volumes_in_use(&node, &status).await {
                tracing::warn!(node = self.identity.name, error = %error, "cannot update the Node's volumesInUse");
                ticks.reset_after(Duration::from_secs(1));
            }
            // The node controller overwrites the conditions of a node that it did not hear from.
            let is_overwritten = !status::news(&node, &status).is_empty();
            let is_due = is_overwritten
                || last.as_ref().is_none_or(|(old, at)| {
                    essence(old) != essence(&status) || self.identity.heartbeat.is_report_due(at.elapsed())
                });
            if is_due {
                match write(self.cluster.as_ref(), &node, &status).await {
                    Ok(()) => {
                        for happening in status::news(&node, &status) {
                            self.cluster.tell_node(&self.identity.name, happening);
                        }
                        last = Some((status, container_runtime::time::monotonic()));
                    }
                    Err(error) => {
                        tracing::warn!(node = self.identity.name, error = %error, "cannot update the Node's status");
                        ticks.reset_after(Duration::from_secs(1));
                    }
                }
            }
            self.network.publish_status(self.cluster.as_ref(), &node).await;
            self.republish_csi_drivers(&node, &mut known_uid).await;
            if awaits_network {
                // The pod CIDR and the first sync of kube-proxy come soon.
                ticks.reset_after(Duration::from_millis(500));
            }
        }
    }

    /// Publishes the CSI drivers again if the Node was replaced; a failure is retried at the next call.
    async fn republish_csi_drivers(&self, node: &Node, known_uid: &mut Option<String>) {
        if *known_uid == node.metadata.uid {
            return;
        }
        match self.pods.tools().volumes.csi().drivers().republish().await {
            Ok(()) => known_uid.clone_from(&node.metadata.uid),
            Err(error) => tracing::warn!(node = self.identity.name, %error, "cannot update the CSINode"),
        }
    }

    /// Updates `volumesInUse` if it differs from that of a new status.
    async fn report_volumes_in_use(&self, node: &Node, status: &Value) -> Result<(), ClusterError> {
        let listed = node.status.as_ref().and_then(|status| status.volumes_in_use.as_deref());
        if json!(listed.unwrap_or_default()) == status["volumesInUse"] {
            return Ok(());
        }
        self.pods.tools().volumes.csi().report_in_use().await.map(drop)
    }

    /// The node's addresses. A detected one is detected again, as DHCP may have changed it.
    fn current_addresses(&self) -> Vec<IpAddr> {
        if let Some(fixed) = &self.identity.fixed_addresses {
            return fixed.clone();
        }
        let known = self.pods.tools().node_addresses().first().copied();
        let detected = uplink::detect(known, self.identity.prefers_ipv6);
        if let Some(address) = detected.filter(|address| Some(*address) != known) {
            tracing::info!(node = self.identity.name, %address, "node address changed");
            self.pods.change_node_address(address);
        }
        self.pods.tools().node_addresses()
    }

    /// Configures the pod network as soon as the node has a range.
    fn configure_network(&self, node: &Node, addresses: &[IpAddr]) -> Result<(), String> {
        let spec = node.spec.clone().unwrap_or_default();
        let ranges =
            spec.pod_cidrs.filter(|ranges| !ranges.is_empty()).or_else(|| Some(vec![spec.pod_cidr?]));
        let ranges: Vec<ipnet::IpNet> =
            ranges.into_iter().flatten().filter_map(|range| range.parse().ok()).collect();
        match self.network.with_uplink(addresses).ensure_configuration(&ranges) {
            Ok(true) => self.network.ensure_usable().and_then(|()| self.network.check_proxy(node)),
            Ok(false) => Err(NO_POD_CIDR.to_owned()),
            Err(error) => Err(api::text::chain(&error)),
        }
    }

    /// Looks at the machine, and tells those who admit pods what it found.
    async fn look(&self, node: &Node, addresses: Vec<IpAddr>, network: Result<(), String>) -> Inputs {
        let identity = &self.identity;
        let tools = self.pods.tools();
        let settings = tools.runtime.settings();
        let machine = identity.machine(&settings.root, self.signs.devices.borrow().clone());
        let (all, free) = (crate::host::capacity::capacity(&machine), identity.allocatable(&machine));
        tools.allocations.change_node(|facts| {
            facts.labels = node.metadata.labels.clone().unwrap_or_default();
            facts.taints = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
            facts.allocatable.clone_from(&free);
        });
        let images =
            tokio::time::timeout(SILENCE, tools.images.store().list()).await.ok().and_then(Result::ok);
        if images.is_some() {
            *self.answered.lock() = container_runtime::time::monotonic();
        }
        let is_down = self.answered.lock().elapsed() >= SILENCE;
        let network = network.err().map(|why| format!("container runtime network not ready: {why}"));
        let troubles = [
            (is_down, "container runtime is down"),
            (network.is_some(), network.as_deref().unwrap_or_default()),
            (addresses.is_empty(), "the node has no IP address; add a default route, or set --node-ip"),
            (*self.signs.shutdown.borrow(), "node is shutting down"),
        ];
        let pressure = self.signs.pressure.borrow().clone();
        Inputs {
            name: identity.name.clone(),
            addresses,
            port: identity.port,
            capacity: all,
            allocatable: free,
            pressure,
            not_ready: together(troubles.into_iter().filter(|(is_so, _)| *is_so).map(|(_, why)| why)),
            images: images.unwrap_or_default(),
            volumes: tools.volumes.csi().in_use(),
            handlers: settings.handlers.all().map(|(name, one)| (name.to_owned(), one.has_users())).collect(),
            info: crate::stats::machine_info::node_info(&identity.containerd),
        }
    }
}

#[doc(hidden)]
pub use crate::released::in_node::*;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn addresses_of_one_type_stay_apart() {
        let cluster = crate::cluster::fake::Objects::default();
        let address = |address: &str| json!({"type": "InternalIP", "address": address});
        cluster
            .put("nodes", json!({"metadata": {"name": "a"}, "status": {"addresses": [address("10.0.0.1")]}}));
        let node = cluster.node("a").await.expect("the node");
        let wanted = json!({"addresses": [address("10.0.0.1"), address("fd00::1")], "images": []});
        let mut status = wanted.clone();
        status["volumesInUse"] = json!(["not written with the rest"]);
        write(&cluster, &node, &status).await.expect("written");
        assert_eq!(cluster.find("nodes", "", "a").expect("the node")["status"], wanted);
    }

    #[test]
    fn a_node_registers_with_its_volumes_in_use() {
        let status =
            |in_use: &[String]| initial_node("a", &BTreeMap::new(), &[], in_use).expect("a Node").status;
        assert_eq!(json!(status(&["disk".to_owned()])), json!({"volumesInUse": ["disk"]}));
        assert!(status(&[]).is_none());
    }

    #[test]
    fn reasons() {
        let of = |all: &[&str]| together(all.iter().copied());
        assert_eq!(of(&[]), None);
        assert_eq!(of(&["a"]).as_deref(), Some("a"));
        assert_eq!(of(&["a", "b"]).as_deref(), Some("[a, b]"));
    }

    #[test]
    fn taints() {
        let taint = parse_taint("a=b:NoSchedule").expect("parses");
        assert_eq!(
            (taint.key.as_str(), taint.value.as_deref(), taint.effect.as_str()),
            ("a", Some("b"), "NoSchedule")
        );
        let taint = parse_taint("a:NoExecute").expect("parses");
        assert_eq!(
            (taint.key.as_str(), taint.value.as_deref(), taint.effect.as_str()),
            ("a", Some(""), "NoExecute")
        );
        assert!(parse_taint("a").is_err() && parse_taint("a=b:Never").is_err());
    }

    #[test]
    fn node_labels_are_validated() {
        assert_eq!(parse_label(" example.com/rack = a").ok(), Some(("example.com/rack".into(), "a".into())));
        assert!(parse_label("rack=").is_ok());
        for invalid in ["rack", "=a", "a/b/c=d", "rack=a b", "rack=-a"] {
            assert!(parse_label(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn registering_again_removes_a_node_ip_that_is_no_longer_given() {
        let labels = [("kubernetes.io/os", "linux"), ("rack", "a")]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let mut node = initial_node("a", &labels.into(), &[], &[]).expect("a Node");
        let key = cloud_provider::PROVIDED_NODE_IP;
        let expected = json!({"labels": {"kubernetes.io/os": "linux"}, "annotations": {ATTACHED_FOR: "true", key: null}});
        assert_eq!(registration_patch(&node)["metadata"], expected);
        node.metadata.annotations.get_or_insert_default().insert(key.to_owned(), "10.0.0.1".to_owned());
        assert_eq!(registration_patch(&node)["metadata"]["annotations"][key], "10.0.0.1");
    }
}
