//! Pod networking through CNI.
//!
//! A configuration that an operator or add-on installs is run by its plugins ([`cni`]). Without
//! one, the kubelet writes its own from the node's pod CIDRs, and runs the bridge in-process.
//! Traffic between nodes and NetworkPolicy belong to kube-proxy, for which new Pods wait.

mod bridge;
mod capabilities;
pub mod cni;
mod coexistence;
mod conf_dir;
pub mod configuration;
mod ipam;
mod multus;
mod named_namespace;
mod netlink;
mod node_status;
mod proxy_health;
mod proxy_sync;
#[cfg(test)]
mod tests;
pub(crate) mod uplink;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::types::core::v1::{Node, Pod};
use client::checkpoint::Checkpoint;
use container_runtime::pod::{self, PodId};
use container_runtime::runtime::network::{NetworkError, PodNetwork, SandboxNetwork};
use futures::future::BoxFuture;
use ipnet::IpNet;
use tokio::sync::Notify;

use self::bridge::Bridge;
use self::conf_dir::{OWN_CONFIGURATION, OWN_NAME};
use self::configuration::{Attachment, CniError, NetworkList};
use self::ipam::PreviousAddresses;
use self::proxy_health::ProxyHealth;
use self::proxy_sync::ProxyDirectory;
use crate::cluster::{Cluster, pod_watch};

/// IPv6 does not run on links with a smaller MTU.
const MIN_IPV6_MTU: u32 = 1280;

/// CNI's directories, and the parameters of the built-in network.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Plugin directories.
    pub bin_dirs: Vec<PathBuf>,
    /// The configuration directory.
    pub conf_dir: PathBuf,
    /// The directory of cached results and IP allocations.
    pub cache_dir: PathBuf,
    /// The bridge of the built-in network.
    pub bridge: String,
    /// The MTU of Pods; 0 for the default.
    pub mtu: u32,
}

/// The transport of pod traffic between nodes, as far as the kubelet must know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Backend {
    /// Leave room for VXLAN's headers.
    Vxlan,
    /// Leave room for WireGuard's headers.
    Wireguard,
    /// Direct routes, without overhead.
    HostGw,
    /// No built-in network: wait for a CNI configuration.
    None,
}

/// The pod network.
#[derive(Clone, Debug)]
pub struct Network {
    settings: Settings,
    backend: Backend,
    proxy: Option<ProxyDirectory>,
    /// The checkpoint, and the name of its list of Pods.
    checkpoint: Option<(Checkpoint, String)>,
    /// Set by [`Network::with_proxy`].
    shared: Option<Arc<SharedState>>,
}

/// The state that all clones of a [`Network`] share.
#[derive(Debug, Default)]
struct SharedState {
    proxy_health: ProxyHealth,
    /// A foreign network gave a Pod an IP, whose range the Node may not list yet.
    new_range: Notify,
}

impl Network {
    /// A network with direct routes, which does not wait for kube-proxy.
    #[must_use]
    pub const fn new(settings: Settings) -> Self {
        Self { settings, backend: Backend::HostGw, proxy: None, checkpoint: None, shared: None }
    }

    /// Sets kube-proxy's backend, and the directory shared with it.
    #[must_use]
    pub fn with_proxy(self, backend: Backend, directory: Option<PathBuf>) -> Self {
        Self { backend, proxy: directory.map(ProxyDirectory), shared: Some(Arc::default()), ..self }
    }

    /// Has the built-in network give each Pod the IPs that the checkpoint has for it. Without a
    /// control plane, EndpointSlices and other nodes know no others.
    pub(crate) fn with_checkpoint(self, checkpoint: Option<Checkpoint>, node: &str) -> Self {
        let list = pod_watch::pods_of(node).list_name();
        Self { checkpoint: checkpoint.map(|checkpoint| (checkpoint, list)), ..self }
    }

    /// Derives the MTU from the node's interface and the backend, unless one is configured.
    #[must_use]
    pub fn with_uplink(&self, node_addresses: &[IpAddr]) -> Self {
        let mut network = self.clone();
        if network.settings.mtu == 0 {
            let ip_header = if node_addresses.first().is_some_and(IpAddr::is_ipv6) { 40 } else { 20 };
            let overhead = match self.backend {
                Backend::Vxlan => ip_header + 30,
                Backend::Wireguard => ip_header + 40,
                Backend::HostGw | Backend::None => 0,
            };
            let uplink =
                node_addresses.iter().filter_map(|address| uplink::mtu(*address)).min().unwrap_or(1500);
            let minimum = if node_addresses.iter().any(IpAddr::is_ipv6) { MIN_IPV6_MTU } else { 0 };
            network.settings.mtu = uplink.saturating_sub(overhead).max(minimum);
        }
        network
    }

    /// Checks that Pods can be attached, and restores the bridge and sysctls of the built-in network.
    ///
    /// # Errors
    /// The fault, with its remedy.
    pub fn ensure_usable(&self) -> Result<(), String> {
        let network = self.configuration().map_err(|error| format!("{error}; correct or remove the file"))?;
        let Some(main) = network.plugins.first() else { return Ok(()) };
        if let Some(bridge) = Bridge::of(&network, main) {
            let index = bridge.ensure().map_err(|error| error.to_string())?;
            if let Err(error) = bridge.remove_former_gateways(index) {
                tracing::warn!(%error, "cannot remove the gateway of an earlier pod CIDR");
            }
            return Ok(());
        }
        let (name, directories) = (main["type"].as_str().unwrap_or_default(), &self.settings.bin_dirs);
        if directories.iter().any(|directory| directory.join(name).is_file()) {
            return Ok(());
        }
        let way_back = self.way_back();
        Err(format!(
            "CNI plugin {name} is not in {directories:?}; install it, or set --cni-bin-dir{way_back}"
        ))
    }

    /// Checks that kube-proxy programs its rules, on a node whose Pods wait for that.
    pub(crate) fn check_proxy(&self, node: &Node) -> Result<(), String> {
        let Some((proxy, shared)) = self.proxy.as_ref().zip(self.shared.as_ref()) else { return Ok(()) };
        let fault = shared.proxy_health.observe(proxy.fault(), node, container_runtime::time::monotonic());
        fault.map_or(Ok(()), |fault| Err(fault.to_string()))
    }

    /// Restarts kube-proxy's grace period, for it cannot recover while the API server is out of reach.
    pub(crate) fn reset_proxy_grace(&self) {
        if let Some(shared) = &self.shared {
            shared.proxy_health.reset();
        }
    }

    /// Whether [`Network::check_proxy`] is worth repeating at once, as it is while the node starts.
    pub(crate) fn awaits_proxy(&self) -> bool {
        let now = container_runtime::time::monotonic();
        self.shared.as_ref().is_some_and(|shared| shared.proxy_health.has_recent_fault(now))
    }

    /// The configuration in force.
    ///
    /// # Errors
    /// There is none, or it is malformed.
    pub fn configuration(&self) -> Result<NetworkList, CniError> {
        let directory = &self.settings.conf_dir;
        let own = || Some(directory.join(OWN_CONFIGURATION)).filter(|path| path.exists());
        let path = conf_dir::foreign(directory).or_else(own);
        NetworkList::read(&path.ok_or_else(|| CniError::NoConfiguration(directory.clone()))?)
    }

    /// Writes our own configuration for the node's pod CIDRs, unless there is a foreign one.
    /// Returns whether there is a configuration now.
    ///
    /// # Errors
    /// The file cannot be written, or the built-in network is off and there is no other.
    pub fn ensure_configuration(&self, ranges: &[IpNet]) -> Result<bool, CniError> {
        let directory = &self.settings.conf_dir;
        let (own, foreign) = (directory.join(OWN_CONFIGURATION), conf_dir::foreign(directory));
        // Chaining plugins take the first file by name. One that sorts before ours may delegate to it.
        if own.exists() && (self.backend == Backend::None || foreign.as_ref().is_some_and(|path| *path > own))
        {
            std::fs::remove_file(&own).map_err(|source| CniError::Io { path: own.clone(), source })?;
            tracing::info!(?foreign, "removed the CNI configuration of the built-in network");
        }
        match foreign {
            Some(_) => Ok(true),
            None if self.backend == Backend::None => Err(CniError::NoConfiguration(directory.clone())),
            None if ranges.is_empty() => Ok(own.exists()),
            None => conf_dir::write_own(&self.settings, ranges).map(|()| true),
        }
    }

    /// Connects a sandbox that has no cgroup or resolver, and returns its IPs.
    ///
    /// # Errors
    /// A plugin fails. [`Network::detach`] undoes what was done.
    pub async fn attach(&self, sandbox: &str, namespace: &Path, pod: &Pod) -> Result<Vec<IpAddr>, CniError> {
        let connected =
            self.connect(SandboxNetwork { sandbox, namespace, pod, cgroup: "", resolv_conf: "" }).await;
        connected.map_err(|error| {
            error.downcast().map_or_else(|other| CniError::Result(other.to_string()), |error| *error)
        })
    }

    /// Disconnects a sandbox; harmless if it was not connected.
    ///
    /// # Errors
    /// A plugin fails.
    pub async fn detach(&self, sandbox: &str, namespace: &Path, id: &PodId) -> Result<(), CniError> {
        let attachment = self.attachment(sandbox, namespace, id);
        match cni::delete(&attachment).await {
            // Its agent will never answer. The interface goes with the namespace.
            Err(error) if self.is_uninstalled(&attachment) => {
                tracing::warn!(sandbox, %error, "ignoring the failure of a CNI network that was removed");
                cni::forget(&attachment)?;
            }
            deleted => deleted?,
        }
        if let Some(proxy) = &self.proxy {
            proxy
                .unregister(sandbox)
                .await
                .map_err(|source| CniError::Io { path: proxy.0.clone(), source })?;
        }
        named_namespace::remove(sandbox)
            .map_err(|source| CniError::Io { path: named_namespace::path(sandbox), source })
    }

    /// Runs CNI's CHECK on a sandbox.
    ///
    /// # Errors
    /// A plugin reports a fault.
    pub async fn check(&self, sandbox: &str, namespace: &Path, id: &PodId) -> Result<(), CniError> {
        cni::check(&self.attachment(sandbox, namespace, id)).await
    }

    /// Sandboxes that have a cached result.
    #[must_use]
    pub fn attached(&self) -> Vec<String> {
        cni::cached(&self.settings.cache_dir)
    }

    /// Brings the Node's network condition and annotations up to date.
    pub(crate) async fn publish_status(&self, cluster: &dyn Cluster, node: &Node) {
        let observed = node_status::Observed {
            configuration: self.configuration().ok(),
            connections: cni::connections(&self.settings.cache_dir),
            proxy: self.proxy.as_ref().and_then(ProxyDirectory::status),
            bridge_name: &self.settings.bridge,
        };
        if let Err(error) = node_status::publish(cluster, node, &observed).await {
            tracing::warn!(%error, "cannot publish the state of the pod network");
        }
    }

    /// Waits until [`Network::publish_status`] is urgent: kube-dns refuses a Pod of an unlisted range.
    pub(crate) async fn changed(&self) {
        match &self.shared {
            Some(shared) => shared.new_range.notified().await,
            None => std::future::pending().await,
        }
    }

    /// The end of an error message about a foreign network. Add-ons leave their configuration behind.
    fn way_back(&self) -> String {
        let foreign = conf_dir::foreign(&self.settings.conf_dir).filter(|_| self.backend != Backend::None);
        let advice = |path: PathBuf| {
            format!("; if its add-on was uninstalled, run on the node: rm {}", path.display())
        };
        foreign.map(advice).unwrap_or_default()
    }

    /// Whether the built-in network has taken over from the one that a sandbox was connected to.
    fn is_uninstalled(&self, attachment: &Attachment) -> bool {
        let Some(previous) = cni::cached_network(attachment) else { return false };
        self.configuration().is_ok_and(|current| current.name == OWN_NAME)
            && conf_dir::all(&self.settings.conf_dir).iter().all(|network| network.name != previous.name)
    }

    /// Releases the addresses of all sandboxes but the live ones. After a power cut the files that
    /// tie an address to its sandbox may be empty.
    fn release_stale_addresses(&self, live: &[&str]) -> std::io::Result<()> {
        let ipam = ipam::HostLocalIpam::new(&self.settings.cache_dir.join("networks").join(OWN_NAME));
        ipam.retain(|owner| owner.lines().next().is_some_and(|sandbox| live.contains(&sandbox)))
    }

    async fn connect(&self, request: SandboxNetwork<'_>) -> Result<Vec<IpAddr>, NetworkError> {
        let SandboxNetwork { sandbox, namespace, pod, .. } = request;
        let (id, mut capabilities, mut network) =
            (pod::id(pod), capabilities::of(request)?, self.configuration()?);
        let bridge = network.plugins.first().and_then(|main| Bridge::of(&network, main));
        let has_host_ports = capabilities.contains_key("portMappings");
        // kube-proxy restores its rules after a flush; portmap does not.
        let proxy_maps_ports = has_host_ports && bridge.is_some() && self.proxy.is_some();
        network.plugins.retain(|plugin| match plugin["type"].as_str() {
            Some("portmap") => has_host_ports && !proxy_maps_ports,
            Some("bandwidth") => bridge.is_none() || capabilities.contains_key("bandwidth"),
            _ => true,
        });
        if bridge.is_none() || !network.plugins.iter().all(conf_dir::is_own_plugin) {
            let named = named_namespace::create(sandbox, namespace);
            named.map_err(|source| CniError::Io { path: named_namespace::path(sandbox), source })?;
        }
        if let Some((checkpoint, list)) = self.checkpoint.as_ref().filter(|_| bridge.is_some()) {
            let previous = previous_addresses(checkpoint, list, &id);
            capabilities.insert(PreviousAddresses::CAPABILITY.to_owned(), serde_json::json!(previous));
        }
        if multus::is_multus(&network) {
            let directories = self.settings.bin_dirs.clone();
            if let Err(error) =
                tokio::task::spawn_blocking(move || multus::gather_plugins(&directories)).await?
            {
                tracing::warn!(%error, "cannot copy the CNI plugins for Multus");
            }
        }
        let attachment = Attachment { capabilities, ..self.attachment(sandbox, namespace, &id) };
        let addresses = self.add(&network, &attachment).await?;
        if let Some(proxy) = &self.proxy {
            let port = bridge
                .is_some()
                .then(|| bridge::port_annotations(sandbox, &addresses, &cni::cached_result(&attachment)));
            let registered = proxy.register(sandbox, pod, &addresses, proxy_maps_ports, port);
            registered.map_err(|source| CniError::Io { path: proxy.0.clone(), source })?;
            match proxy.sync(&id.namespace).await {
                // Static Pods must run without the control plane, which kube-proxy needs to start.
                Err(error) if pod::is_static(pod) => tracing::warn!(%error, "starting a static Pod anyway"),
                synced => synced?,
            }
        }
        bridge.iter().filter(|_| proxy_maps_ports).try_for_each(Bridge::route_loopback)?;
        Ok(addresses)
    }

    /// Runs ADD, and returns the Pod's IPs if no other Pod has them.
    async fn add(&self, network: &NetworkList, attachment: &Attachment) -> Result<Vec<IpAddr>, NetworkError> {
        let settings = self.settings.clone();
        let reserved = tokio::task::spawn_blocking(move || {
            let (networks, connections) =
                (conf_dir::all(&settings.conf_dir), cni::connections(&settings.cache_dir));
            coexistence::reserve_addresses(&networks, &connections, &settings.cache_dir)
        });
        if let Err(error) = reserved.await? {
            tracing::warn!(%error, "cannot reserve the IPs of Pods on other CNI networks");
        }
        let result = cni::add(network, attachment).await.map_err(|error| match error {
            CniError::Plugin { plugin, operation, why } => {
                CniError::Plugin { plugin, operation, why: format!("{why}{}", self.way_back()) }
            }
            other => other,
        })?;
        let addresses = cni::addresses(&result);
        if addresses.is_empty() {
            return Err(CniError::Result(format!("no IP address for {}", cni::POD_INTERFACE)).into());
        }
        // Read after this result was cached, so that of two concurrent Pods at least one sees the other.
        let cache_dir = self.settings.cache_dir.clone();
        let mut others = tokio::task::spawn_blocking(move || cni::connections(&cache_dir)).await?;
        others.retain(|other| other.sandbox != attachment.container_id);
        let status = self.proxy.as_ref().and_then(ProxyDirectory::status).unwrap_or_default();
        coexistence::check_addresses(network, &addresses, &others, &status)?;
        let known = Vec::from_iter(
            others.iter().flat_map(|other| &other.addresses).copied().map(coexistence::range_of),
        );
        let is_new = addresses.iter().any(|address| !known.contains(&coexistence::range_of(*address)));
        if let Some(shared) = self.shared.as_ref().filter(|_| is_new && !coexistence::is_built_in(network)) {
            shared.new_range.notify_one();
        }
        Ok(addresses)
    }

    fn attachment(&self, sandbox: &str, namespace: &Path, id: &PodId) -> Attachment {
        let named = Some(named_namespace::path(sandbox)).filter(|path| path.exists());
        Attachment {
            container_id: sandbox.to_owned(),
            namespace: named.unwrap_or_else(|| namespace.to_owned()),
            interface: cni::POD_INTERFACE.to_owned(),
            arguments: [
                ("IgnoreUnknown", "1"),
                ("K8S_POD_NAMESPACE", &id.namespace),
                ("K8S_POD_NAME", &id.name),
                ("K8S_POD_INFRA_CONTAINER_ID", sandbox),
                ("K8S_POD_UID", &id.uid),
            ]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
            capabilities: BTreeMap::new(),
            bin_dirs: self.settings.bin_dirs.clone(),
            cache_dir: self.settings.cache_dir.clone(),
        }
    }
}

fn previous_addresses(checkpoint: &Checkpoint, list: &str, id: &PodId) -> PreviousAddresses {
    let mut previous = PreviousAddresses::default();
    let pods = checkpoint
        .entries(list)
        .into_iter()
        .filter_map(|(_, json)| client::decode::decode::<Pod>(&json).ok());
    for saved in pods.filter(|saved| !pod::is_over(saved)) {
        let ips = saved.status.iter().flat_map(|status| status.pod_ips.iter().flatten());
        // By name, because a static Pod's IPs are in its mirror Pod.
        let other = pod::id(&saved);
        let is_own = other.namespace == id.namespace && other.name == id.name;
        let addresses = if is_own { &mut previous.own } else { &mut previous.others };
        addresses.extend(ips.filter_map(|one| one.ip.parse::<IpAddr>().ok()));
    }
    previous
}

impl PodNetwork for Network {
    fn set_up<'a>(&'a self, request: SandboxNetwork<'a>) -> BoxFuture<'a, Result<Vec<IpAddr>, NetworkError>> {
        Box::pin(self.connect(request))
    }

    fn tear_down<'a>(
        &'a self,
        sandbox: &'a str,
        namespace: &'a Path,
        pod: &'a PodId,
    ) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move { Ok(self.detach(sandbox, namespace, pod).await?) })
    }

    fn collect_garbage(&self, live: &[&str]) -> std::io::Result<()> {
        self.proxy.iter().try_for_each(|proxy| proxy.retain(live))?;
        self.release_stale_addresses(live)
    }
}
