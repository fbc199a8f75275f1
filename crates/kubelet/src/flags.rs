//! Flags, parsed once into types. Names are upstream's where upstream has them.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use api::duration::parse_flag as duration;
use clap::Parser;
use container_runtime::cgroups::driver::Driver;
use daemon::shell::CommonFlags;

use crate::node::capacity::Reserved;
use crate::node::eviction::thresholds::{Amounts, Periods};
use crate::resource_managers::topology_manager::memory_manager::Reservation;

/// What swap is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
pub enum SwapBehavior {
    /// For everything but pods.
    NoSwap,
    /// For burstable pods, too: as much of the swap as they request of the memory.
    LimitedSwap,
}

/// The node agent.
#[derive(Clone, Debug, Parser)]
#[command(name = "kubelet", version, about)]
pub struct Flags {
    /// What every daemon has.
    #[command(flatten)]
    pub common: CommonFlags,
    /// How to reach the API server. Without it the node runs its manifests alone.
    #[arg(long, required_unless_present = "pod_manifest_path",
        requires_all = ["tls_cert_file", "tls_private_key_file", "client_ca_file"])]
    pub kubeconfig: Option<PathBuf>,
    /// Directory of manifests of static pods, or one manifest.
    #[arg(long, alias = "static-pod-path")]
    pub pod_manifest_path: Option<PathBuf>,
    /// Pod addresses of a node without an API server.
    #[arg(long, value_delimiter = ',')]
    pub pod_cidr: Vec<ipnet::IpNet>,
    /// The node's name; by default the machine's host name.
    #[arg(long)]
    pub hostname_override: Option<String>,
    /// The node's addresses, the primary one first; by default that of the default route.
    #[arg(long, value_delimiter = ',')]
    pub node_ip: Vec<IpAddr>,
    /// Directory of pods' files.
    #[arg(long, default_value = "/var/lib/kubelet")]
    pub root_dir: PathBuf,
    /// Directory of what does not survive a reboot.
    #[arg(long, default_value = "/run/kubelet")]
    pub state_dir: PathBuf,
    /// Directory of containers' logs.
    #[arg(long, default_value = "/var/log/pods")]
    pub pod_logs_dir: PathBuf,
    /// containerd's socket.
    #[arg(long, default_value = "unix:///run/containerd/containerd.sock")]
    pub container_runtime_endpoint: String,
    /// The namespace in containerd.
    #[arg(long, default_value = "k8s.io")]
    pub containerd_namespace: String,
    /// The cluster's name servers.
    #[arg(long, value_delimiter = ',')]
    pub cluster_dns: Vec<IpAddr>,
    /// The cluster's domain.
    #[arg(long, default_value = "cluster.local")]
    pub cluster_domain: String,
    /// The node's own name resolution, for pods that ask for it.
    #[arg(long, default_value = "/etc/resolv.conf")]
    pub resolv_conf: PathBuf,
    /// The control group under which all of this kubelet lives.
    #[arg(long, default_value = "/")]
    pub cgroup_root: String,
    /// The cgroup driver. A node with running pods keeps their driver until it starts without any.
    #[arg(long, value_enum, default_value = "cgroupfs")]
    pub cgroup_driver: Driver,
    /// Load kernel modules and set host-wide sysctls (conntrack size, overcommit, panic) at start.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub tune_kernel: bool,
    /// How many pods the node takes.
    #[arg(long, default_value_t = 110)]
    pub max_pods: u32,
    /// Labels of the node, NAME=VALUE.
    #[arg(long, value_delimiter = ',')]
    pub node_labels: Vec<String>,
    /// Taints that the node is registered with, NAME=VALUE:EFFECT.
    #[arg(long, value_delimiter = ',')]
    pub register_with_taints: Vec<String>,
    /// Directories of CNI plugins.
    #[arg(long, value_delimiter = ',', default_value = "/opt/cni/bin,/usr/lib/cni")]
    pub cni_bin_dir: Vec<PathBuf>,
    /// Directory of CNI configurations.
    #[arg(long, default_value = "/etc/cni/net.d")]
    pub cni_conf_dir: PathBuf,
    /// Directory of CNI results.
    #[arg(long, default_value = "/var/lib/cni")]
    pub cni_cache_dir: PathBuf,
    /// Name of the pod network's bridge, where we configure it.
    #[arg(long, default_value = "cni0")]
    pub cni_bridge: String,
    /// MTU of the pod network; 0: that of the interface with the node's address.
    #[arg(long, default_value_t = 0)]
    pub network_plugin_mtu: u32,
    /// kube-proxy's transport between nodes, whose overhead is subtracted from the detected MTU.
    #[arg(long, default_value = "host-gw", value_name = "BACKEND")]
    pub pod_network_backend: crate::network::Backend,
    /// Directory shared with kube-proxy. New Pods then wait until it has applied their NetworkPolicies.
    #[arg(long, value_name = "DIR")]
    pub pod_network_dir: Option<PathBuf>,
    /// Address to serve on.
    #[arg(long, default_value = "0.0.0.0")]
    pub address: IpAddr,
    /// Port to serve on.
    #[arg(long, default_value_t = 10250)]
    pub port: u16,
    /// Certificate to serve with.
    #[arg(long, requires = "tls_private_key_file")]
    pub tls_cert_file: Option<PathBuf>,
    /// Its key.
    #[arg(long, requires = "client_ca_file")]
    pub tls_private_key_file: Option<PathBuf>,
    /// The CA that signs the API server's client certificate.
    #[arg(long, requires = "tls_cert_file")]
    pub client_ca_file: Option<PathBuf>,
    /// The name in the only client certificate that is accepted.
    #[arg(long, default_value = "kube-apiserver-kubelet-client")]
    pub client_name: String,
    /// When pods are ended at once for the node's sake, as quantities or percentages:
    /// memory.available, nodefs.available, nodefs.inodesFree, imagefs.available,
    /// imagefs.inodesFree, pid.available. What is not named keeps its default.
    #[arg(long, default_value = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%")]
    pub eviction_hard: Amounts,
    /// When pods are ended with grace, after a while.
    #[arg(long, default_value = "")]
    pub eviction_soft: Amounts,
    /// How long each of --eviction-soft may last: memory.available=1m30s.
    #[arg(long, default_value = "")]
    pub eviction_soft_grace_period: Periods,
    /// How much more than the least must be free again: nodefs.available=1Gi.
    #[arg(long, default_value = "")]
    pub eviction_minimum_reclaim: Amounts,
    /// The most seconds that a pod gets to stop after --eviction-soft.
    #[arg(long, default_value_t = 0)]
    pub eviction_max_pod_grace_period: i64,
    /// How long a condition of the node outlasts its cause.
    #[arg(long, default_value = "5m", value_parser = duration)]
    pub eviction_pressure_transition_period: Duration,
    /// What is kept for Corten's daemons: cpu=100m,memory=200Mi.
    #[arg(long, default_value = "")]
    pub kube_reserved: Reserved,
    /// What is kept for the rest of the machine: cpu=100m,memory=200Mi.
    #[arg(long, default_value = "")]
    pub system_reserved: Reserved,
    /// Processes that a pod may have; 0: as many as the machine.
    #[arg(long, default_value_t = 0)]
    pub pod_max_pids: u64,
    /// Sysctls that pods may set beside the safe ones; a trailing * stands for any end.
    #[arg(long, value_delimiter = ',')]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// What swap is for. Without control groups of the second version it is for everybody who has no
    /// limit of memory.
    #[arg(long, value_enum, default_value = "NoSwap")]
    pub memory_swap_behavior: SwapBehavior,
    /// Who gets whole processors alone: none, or static (guaranteed pods that ask for
    /// whole ones).
    #[arg(long, default_value = "none", value_parser = ["none", "static"])]
    pub cpu_manager_policy: String,
    /// How whole processors are given, as name=true,...: full-pcpus-only (whole cores only),
    /// strict-cpu-reservation (pods never run on reserved ones),
    /// prefer-align-cpus-by-uncorecache.
    #[arg(long, default_value = "")]
    pub cpu_manager_policy_options: String,
    /// Processors that nobody gets alone: 0-1.
    #[arg(long, default_value = "")]
    pub reserved_cpus: String,
    /// Whose memory comes from some memory nodes only: None, or Static (guaranteed pods').
    #[arg(long, default_value = "None", value_parser = ["None", "Static"])]
    pub memory_manager_policy: String,
    /// What --kube-reserved, --system-reserved and --eviction-hard keep of memory, by memory
    /// node: 0:memory=1Gi;1:memory=512Mi.
    #[arg(long, value_delimiter = ';')]
    pub reserved_memory: Vec<Reservation>,
    /// What happens to pods whose devices, processors and memory are not near to each other:
    /// none, best-effort, restricted (refused, if they could be nearer) or single-numa-node.
    #[arg(long, default_value = "none", value_parser = ["none", "best-effort", "restricted", "single-numa-node"])]
    pub topology_manager_policy: String,
    /// What is near to each other: all of a container, or all of a pod.
    #[arg(long, default_value = "container", value_parser = ["container", "pod"])]
    pub topology_manager_scope: String,
    /// How memory nodes are looked at: prefer-closest-numa-nodes=true,
    /// max-allowable-numa-nodes=8 (more take long).
    #[arg(long, default_value = "")]
    pub topology_manager_policy_options: String,
    /// containerd's configuration, for what runtime classes name.
    #[arg(long, default_value = "/etc/containerd/config.toml")]
    pub containerd_config: PathBuf,
    /// The OCI runtime of pods without a runtime class; by default containerd's.
    #[arg(long, default_value = "")]
    pub oci_runtime: String,
    /// How long pods get to stop before the machine goes down; 0s: it does not wait.
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub shutdown_grace_period: Duration,
    /// Of that, how long those get that the node cannot do without.
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub shutdown_grace_period_critical_pods: Duration,
    /// Configuration of programs that know passwords of registries.
    #[arg(long, requires = "image_credential_provider_bin_dir")]
    pub image_credential_provider_config: Option<PathBuf>,
    /// Directory of these programs.
    #[arg(long, requires = "image_credential_provider_config")]
    pub image_credential_provider_bin_dir: Option<PathBuf>,
    /// Per cent of the images' disk in use at which unused images go.
    #[arg(long, default_value_t = 85, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub image_gc_high_threshold: u8,
    /// Per cent of the images' disk in use at which that is enough.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub image_gc_low_threshold: u8,
    /// How long an image stays at least.
    #[arg(long, default_value = "2m", value_parser = duration)]
    pub minimum_image_ttl_duration: Duration,
    /// How long an image stays that nothing uses; 0s: as long as there is room.
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub image_maximum_gc_age: Duration,
    /// Directory of image archives to import at start.
    #[arg(long)]
    pub image_archives: Option<PathBuf>,
    /// Registries that speak plain HTTP.
    #[arg(long, value_delimiter = ',')]
    pub insecure_registry: Vec<String>,
    /// Mirrors, REGISTRY=MIRROR, asked before the registry.
    #[arg(long, value_delimiter = ',')]
    pub registry_mirror: Vec<String>,
    /// Directory of hosts.toml files, one folder a registry, as containerd has them.
    #[arg(long, default_value = "/etc/containerd/certs.d")]
    pub registry_config_dir: PathBuf,
    /// Whether nodes hand images to each other: none; by-digest (layers of images that the
    /// registry has described, and images that pods name by digest); by-name (also what a name
    /// means, if the registry does not answer).
    #[arg(long, default_value = "none", value_parser = ["none", "by-digest", "by-name"])]
    pub share_images: String,
    /// The longest pause before a container that keeps ending is started again: 1s to 5m.
    #[arg(long, default_value = "5m", value_parser = restart_period)]
    pub max_container_restart_period: Duration,
    /// Rotate a container's log at this size, in bytes.
    #[arg(long, default_value_t = 10 << 20)]
    pub container_log_max_size: u64,
    /// Log files to keep for each container.
    #[arg(long, default_value_t = 5)]
    pub container_log_max_files: u32,
    /// Show what the node's services logged to who may read its files of logs:
    /// kubectl get --raw '/api/v1/nodes/NODE/proxy/logs/?query=kubelet&tailLines=50'.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    pub enable_system_log_query: bool,
}

fn restart_period(text: &str) -> Result<Duration, String> {
    let range = Duration::from_secs(1)..=Duration::from_secs(300);
    duration(text).and_then(|period| {
        range.contains(&period).then_some(period).ok_or("must be from 1s to 5m".to_owned())
    })
}

impl Flags {
    /// The path of containerd's socket.
    #[must_use]
    pub fn containerd_socket(&self) -> PathBuf {
        PathBuf::from(self.container_runtime_endpoint.trim_start_matches("unix://"))
    }

    /// The settings under the names that upstream's configuration has for them.
    #[must_use]
    pub fn configuration(&self) -> serde_json::Value {
        let text = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        serde_json::json!({
            "kind": "KubeletConfiguration", "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "staticPodPath": text(&self.pod_manifest_path),
            "address": self.address, "port": self.port,
            "tlsCertFile": text(&self.tls_cert_file), "tlsPrivateKeyFile": text(&self.tls_private_key_file),
            "authentication": {
                "x509": {"clientCAFile": text(&self.client_ca_file)},
                "webhook": {"enabled": true}, "anonymous": {"enabled": false},
            },
            "authorization": {"mode": "Webhook"},
            "clusterDomain": self.cluster_domain, "clusterDNS": self.cluster_dns,
            "maxPods": self.max_pods, "podPidsLimit": self.pod_max_pids, "resolvConf": self.resolv_conf,
            "cgroupRoot": self.cgroup_root, "cgroupDriver": format!("{:?}", self.cgroup_driver).to_lowercase(),
            "cpuManagerPolicy": self.cpu_manager_policy, "reservedSystemCPUs": self.reserved_cpus,
            "memoryManagerPolicy": self.memory_manager_policy,
            "memorySwap": {"swapBehavior": format!("{:?}", self.memory_swap_behavior)},
            "topologyManagerPolicy": self.topology_manager_policy,
            "topologyManagerScope": self.topology_manager_scope,
            "containerRuntimeEndpoint": self.container_runtime_endpoint,
            "crashLoopBackOff": {
                "maxContainerRestartPeriod": container_runtime::time::go_duration(self.max_container_restart_period),
            },
            "containerLogMaxSize": self.container_log_max_size, "containerLogMaxFiles": self.container_log_max_files,
            "imageGCHighThresholdPercent": self.image_gc_high_threshold,
            "imageGCLowThresholdPercent": self.image_gc_low_threshold,
            "enableSystemLogQuery": self.enable_system_log_query,
            "allowedUnsafeSysctls": self.allowed_unsafe_sysctls,
            "evictionMaxPodGracePeriod": self.eviction_max_pod_grace_period,
        })
    }

    /// The node's name.
    #[must_use]
    pub fn node_name(&self) -> String {
        let host = || nix::unistd::gethostname().ok()?.into_string().ok();
        self.hostname_override.clone().or_else(host).unwrap_or_default().to_lowercase()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags() {
        let base = [
            "kubelet",
            "--kubeconfig=k",
            "--tls-cert-file=c",
            "--tls-private-key-file=p",
            "--client-ca-file=a",
        ];
        let flags = Flags::try_parse_from(
            base.iter().chain(&["--hostname-override=Node-1", "--node-ip=10.0.0.1,fd00::1"]),
        )
        .expect("parses");
        assert_eq!(flags.node_name(), "node-1");
        assert_eq!(flags.node_ip.len(), 2);
        assert_eq!(flags.containerd_socket(), PathBuf::from("/run/containerd/containerd.sock"));
        assert!(Flags::try_parse_from(["kubelet"]).is_err(), "nothing secret has a default");
        assert!(Flags::try_parse_from(&base[..4]).is_err(), "all three files of the server, or none");
        let alone = ["kubelet", "--pod-manifest-path=/m", "--pod-cidr=10.1.0.0/24"];
        assert!(Flags::try_parse_from(alone).expect("a node by itself").kubeconfig.is_none());
    }
}
