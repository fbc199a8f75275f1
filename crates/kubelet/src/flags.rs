//! Flags, parsed once into types. Names are upstream's where upstream has them.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use api::duration::parse_flag as duration;
use clap::Parser;
use container_runtime::cgroups::driver::Driver;
use daemon::shell::CommonFlags;

use crate::host::capacity::Reserved;
use crate::host::thresholds::{Amounts, Periods};
use crate::resource_managers::topology_manager::memory_manager::Reservation;

/// Swap behaviour of Pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
pub enum SwapBehavior {
    /// Pods use no swap.
    NoSwap,
    /// Burstable Pods may swap in proportion to their memory requests.
    LimitedSwap,
}

/// The default of `--containerd-config`.
pub const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";

const EXAMPLES: &str = "Examples:
  # Read flags from a YAML file
  kubelet --config /etc/kubernetes/kubelet.yaml

  # Run static Pods without an API server
  kubelet --pod-manifest-path /etc/kubernetes/manifests --pod-cidr 10.244.0.0/24

  # Import an image archive into containerd, and exit
  kubelet import-images /run/containerd/containerd.sock images.tar.gz";

/// The node agent: runs the Pods that are assigned to this node, through containerd.
#[derive(Clone, Debug, Parser)]
#[command(name = "kubelet", version, after_help = EXAMPLES)]
pub struct Flags {
    /// Kubeconfig for the API server. Without it the kubelet runs only static Pods.
    #[arg(long, required_unless_present = "pod_manifest_path",
        requires_all = ["tls_cert_file", "tls_private_key_file", "client_ca_file"])]
    #[arg(value_name = "FILE", help_heading = "Node")]
    pub kubeconfig: Option<PathBuf>,
    /// Directory of static Pod manifests, or a single manifest.
    #[arg(long, alias = "static-pod-path", value_name = "PATH", help_heading = "Node")]
    pub pod_manifest_path: Option<PathBuf>,
    /// Name of the Node. Defaults to the host name.
    #[arg(long, value_name = "NAME", help_heading = "Node")]
    pub hostname_override: Option<String>,
    /// IP addresses of the node, the primary first. Defaults to the address of the default route; 0.0.0.0 or :: prefers that family.
    #[arg(long, value_delimiter = ',', value_name = "IP", help_heading = "Node")]
    pub node_ip: Vec<IpAddr>,
    /// Directory for Pod volumes and plugin sockets.
    #[arg(long, default_value = "/var/lib/kubelet", value_name = "DIR", help_heading = "Node")]
    pub root_dir: PathBuf,
    /// Directory for state that does not survive a reboot, and for the read-only CRI socket cri.sock.
    #[arg(long, default_value = "/run/kubelet", value_name = "DIR", help_heading = "Node")]
    pub state_dir: PathBuf,
    /// Maximum number of Pods on the node.
    #[arg(long, default_value_t = 110, value_name = "COUNT", help_heading = "Node")]
    pub max_pods: u32,
    /// Labels to register the Node with.
    #[arg(long, value_delimiter = ',', value_name = "KEY=VALUE", help_heading = "Node")]
    pub node_labels: Vec<String>,
    /// Taints to register the Node with.
    #[arg(long, value_delimiter = ',', value_name = "KEY=VALUE:EFFECT", help_heading = "Node")]
    pub register_with_taints: Vec<String>,
    /// Set to external if a cloud controller manager initializes the Node and reports its addresses.
    #[arg(long, value_parser = ["external", ""], hide_possible_values = true, value_name = "MODE", help_heading = "Node")]
    pub cloud_provider: Option<String>,
    /// The machine's ID at its cloud provider, set as spec.providerID when the Node is created.
    #[arg(long, value_name = "ID", help_heading = "Node")]
    pub provider_id: Option<String>,
    /// Load kernel modules and set host-wide sysctls (conntrack size, overcommit, panic) at start.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", help_heading = "Node")]
    pub tune_kernel: bool,
    /// Time by which a host shutdown is delayed to terminate Pods. 0s disables graceful node shutdown.
    #[arg(long, default_value = "0s", value_parser = duration)]
    #[arg(value_name = "DURATION", help_heading = "Node")]
    pub shutdown_grace_period: Duration,
    /// Part of --shutdown-grace-period that is reserved for critical Pods.
    #[arg(long, default_value = "0s", value_parser = duration)]
    #[arg(value_name = "DURATION", help_heading = "Node")]
    pub shutdown_grace_period_critical_pods: Duration,
    /// containerd's socket.
    #[arg(long, default_value = "unix:///run/containerd/containerd.sock")]
    #[arg(value_name = "SOCKET", help_heading = "Container runtime")]
    pub container_runtime_endpoint: String,
    /// containerd namespace for images and containers.
    #[arg(long, default_value = "k8s.io", value_name = "NAME", help_heading = "Container runtime")]
    pub containerd_namespace: String,
    /// containerd's configuration, read for runtime handlers, the snapshotter and other CRI settings.
    #[arg(long, default_value = CONTAINERD_CONFIG)]
    #[arg(value_name = "FILE", help_heading = "Container runtime")]
    pub containerd_config: PathBuf,
    /// OCI runtime for Pods without a RuntimeClass, such as crun. Defaults to containerd's default runtime.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "PROGRAM", help_heading = "Container runtime")]
    pub oci_runtime: String,
    /// Parent cgroup of all Pods.
    #[arg(long, default_value = "/", value_name = "CGROUP", help_heading = "Container runtime")]
    pub cgroup_root: String,
    /// The cgroup driver. A node with running pods keeps their driver until it starts without any.
    #[arg(long, value_enum, default_value = "cgroupfs")]
    #[arg(value_name = "DRIVER", help_heading = "Container runtime")]
    pub cgroup_driver: Driver,
    /// Unsafe sysctls that Pods may set. A trailing * matches any suffix.
    #[arg(long, value_delimiter = ',', value_name = "SYSCTL", help_heading = "Container runtime")]
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Use the RuntimeDefault seccomp profile for containers that name none.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", help_heading = "Container runtime")]
    pub seccomp_default: bool,
    /// Maximum CrashLoopBackOff delay, from 1s to 5m.
    #[arg(long, default_value = "5m", value_parser = restart_period)]
    #[arg(value_name = "DURATION", help_heading = "Container runtime")]
    pub max_container_restart_period: Duration,
    /// Directory for container logs.
    #[arg(long, default_value = "/var/log/pods", value_name = "DIR", help_heading = "Container logs")]
    pub pod_logs_dir: PathBuf,
    /// Size at which a container's log is rotated.
    #[arg(long, default_value = "10Mi", value_parser = size, value_name = "SIZE", help_heading = "Container logs")]
    pub container_log_max_size: u64,
    /// Log files to keep per container.
    #[arg(long, default_value_t = 5, value_name = "COUNT", help_heading = "Container logs")]
    pub container_log_max_files: u32,
    /// Pod CIDRs of a kubelet without an API server.
    #[arg(long, value_delimiter = ',', value_name = "CIDR", help_heading = "Networking")]
    pub pod_cidr: Vec<ipnet::IpNet>,
    /// DNS servers for Pods with the ClusterFirst policy.
    #[arg(long, value_delimiter = ',', value_name = "IP", help_heading = "Networking")]
    pub cluster_dns: Vec<IpAddr>,
    /// DNS domain of the cluster.
    #[arg(long, default_value = "cluster.local", value_name = "DOMAIN", help_heading = "Networking")]
    pub cluster_domain: String,
    /// Resolver file on which the DNS configuration of Pods is based.
    #[arg(long, default_value = "/etc/resolv.conf", value_name = "FILE", help_heading = "Networking")]
    // An empty path, which clap would refuse, means that Pods inherit nothing from the node.
    #[arg(value_parser = str::parse::<PathBuf>)]
    pub resolv_conf: PathBuf,
    /// Directories of CNI plugins.
    #[arg(long, value_delimiter = ',', default_value = "/opt/cni/bin,/usr/lib/cni")]
    #[arg(value_name = "DIR", help_heading = "Networking")]
    pub cni_bin_dir: Vec<PathBuf>,
    /// Directory of CNI configurations.
    #[arg(long, default_value = "/etc/cni/net.d", value_name = "DIR", help_heading = "Networking")]
    pub cni_conf_dir: PathBuf,
    /// Directory for cached CNI results and IP allocations.
    #[arg(long, default_value = "/var/lib/cni", value_name = "DIR", help_heading = "Networking")]
    pub cni_cache_dir: PathBuf,
    /// Bridge of the built-in Pod network.
    #[arg(long, default_value = "cni0", value_name = "NAME", help_heading = "Networking")]
    pub cni_bridge: String,
    /// MTU of the Pod network. 0 derives it from the interface with the node's IP address.
    #[arg(long, default_value_t = 0, value_name = "BYTES", help_heading = "Networking")]
    pub network_plugin_mtu: u32,
    /// kube-proxy's transport between nodes, whose overhead is subtracted from the detected MTU.
    #[arg(long, default_value = "host-gw", value_name = "BACKEND", help_heading = "Networking")]
    pub pod_network_backend: crate::network::Backend,
    /// Directory shared with kube-proxy. New Pods then wait until it has applied their NetworkPolicies.
    #[arg(long, value_name = "DIR", help_heading = "Networking")]
    pub pod_network_dir: Option<PathBuf>,
    /// IP address to listen on.
    #[arg(long, default_value = "0.0.0.0", value_name = "IP", help_heading = "Kubelet API")]
    pub address: IpAddr,
    /// Port to listen on.
    #[arg(long, default_value_t = 10250, value_name = "PORT", help_heading = "Kubelet API")]
    pub port: u16,
    /// Serving certificate.
    #[arg(long, requires = "tls_private_key_file", value_name = "FILE", help_heading = "Kubelet API")]
    pub tls_cert_file: Option<PathBuf>,
    /// Private key of the serving certificate.
    #[arg(long, requires = "client_ca_file", value_name = "FILE", help_heading = "Kubelet API")]
    pub tls_private_key_file: Option<PathBuf>,
    /// TLS versions and cipher suites.
    #[command(flatten)]
    pub tls: daemon::tls::TlsPolicy,
    /// CA bundle that verifies client certificates.
    #[arg(long, requires = "tls_cert_file", value_name = "FILE", help_heading = "Kubelet API")]
    pub client_ca_file: Option<PathBuf>,
    /// Common name of the API server's client certificate. No other client may exec, attach or forward
    /// ports.
    #[arg(long, default_value = "kube-apiserver-kubelet-client")]
    #[arg(value_name = "NAME", help_heading = "Kubelet API")]
    pub client_name: String,
    /// Serve the logs of system services at /logs/?query=SERVICE.
    #[arg(long, default_value_t = false, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(value_name = "BOOL", help_heading = "Kubelet API")]
    pub enable_system_log_query: bool,
    /// Thresholds for immediate eviction, as quantities or percentages. Signals: memory.available,
    /// nodefs.available, nodefs.inodesFree, imagefs.available, imagefs.inodesFree, pid.available. Omitted
    /// signals keep their defaults.
    #[arg(long, default_value = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%")]
    #[arg(value_name = "THRESHOLDS", help_heading = "Reservations and eviction")]
    pub eviction_hard: Amounts,
    /// Thresholds for eviction after a grace period, such as memory.available<500Mi.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "THRESHOLDS", help_heading = "Reservations and eviction")]
    pub eviction_soft: Amounts,
    /// Grace period of each soft threshold, such as memory.available=1m30s.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "PERIODS", help_heading = "Reservations and eviction")]
    pub eviction_soft_grace_period: Periods,
    /// Amount to reclaim beyond a threshold, such as nodefs.available=1Gi.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "AMOUNTS", help_heading = "Reservations and eviction")]
    pub eviction_minimum_reclaim: Amounts,
    /// Maximum termination grace period in a soft eviction.
    #[arg(long, default_value_t = 0)]
    #[arg(value_name = "SECONDS", help_heading = "Reservations and eviction")]
    pub eviction_max_pod_grace_period: i64,
    /// Time for which a pressure condition stays set after the pressure ends.
    #[arg(long, default_value = "5m", value_parser = duration)]
    #[arg(value_name = "DURATION", help_heading = "Reservations and eviction")]
    pub eviction_pressure_transition_period: Duration,
    /// Resources reserved for Kubernetes daemons, such as cpu=100m,memory=200Mi.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "RESOURCES", help_heading = "Reservations and eviction")]
    pub kube_reserved: Reserved,
    /// Resources reserved for the operating system, such as cpu=100m,memory=200Mi.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "RESOURCES", help_heading = "Reservations and eviction")]
    pub system_reserved: Reserved,
    /// Maximum number of PIDs per Pod. 0 or -1 means no limit.
    #[arg(value_parser = pid_limit, allow_negative_numbers = true)]
    #[arg(long, default_value_t = 0, value_name = "COUNT", help_heading = "Reservations and eviction")]
    pub pod_max_pids: u64,
    /// Swap for Pods on cgroup v2. On cgroup v1, only containers without a memory limit can use extra swap.
    #[arg(long, value_enum, default_value = "NoSwap")]
    #[arg(value_name = "BEHAVIOR", help_heading = "Reservations and eviction")]
    pub memory_swap_behavior: SwapBehavior,
    /// CPU manager policy. static gives exclusive CPUs to Guaranteed Pods with integer CPU requests.
    #[arg(long, default_value = "none", value_parser = ["none", "static"])]
    #[arg(value_name = "POLICY", help_heading = "CPU, memory and topology managers")]
    pub cpu_manager_policy: String,
    /// Options of the static policy, as NAME=true,...: full-pcpus-only, strict-cpu-reservation,
    /// prefer-align-cpus-by-uncorecache.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "OPTIONS", help_heading = "CPU, memory and topology managers")]
    pub cpu_manager_policy_options: String,
    /// CPUs reserved for the system and never assigned exclusively, such as 0-1.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "CPUSET", help_heading = "CPU, memory and topology managers")]
    pub reserved_cpus: String,
    /// Memory manager policy. Static pins the memory of Guaranteed Pods to NUMA nodes.
    #[arg(long, default_value = "None", value_parser = ["None", "Static"])]
    #[arg(value_name = "POLICY", help_heading = "CPU, memory and topology managers")]
    pub memory_manager_policy: String,
    /// Reserved memory per NUMA node, such as 0:memory=1Gi;1:memory=512Mi. The total must equal that of
    /// --kube-reserved, --system-reserved and --eviction-hard.
    #[arg(long, value_delimiter = ';')]
    #[arg(value_name = "RESERVATIONS", help_heading = "CPU, memory and topology managers")]
    pub reserved_memory: Vec<Reservation>,
    /// NUMA alignment of CPUs, memory and devices. restricted and single-numa-node reject Pods that cannot
    /// be aligned.
    #[arg(long, default_value = "none", value_parser = ["none", "best-effort", "restricted", "single-numa-node"])]
    #[arg(value_name = "POLICY", help_heading = "CPU, memory and topology managers")]
    pub topology_manager_policy: String,
    /// Align resources per container or per Pod.
    #[arg(long, default_value = "container", value_parser = ["container", "pod"])]
    #[arg(value_name = "SCOPE", help_heading = "CPU, memory and topology managers")]
    pub topology_manager_scope: String,
    /// Topology manager options: prefer-closest-numa-nodes=true, max-allowable-numa-nodes=COUNT.
    #[arg(long, default_value = "", hide_default_value = true)]
    #[arg(value_name = "OPTIONS", help_heading = "CPU, memory and topology managers")]
    pub topology_manager_policy_options: String,
    /// CredentialProviderConfig for registry credential plugins.
    #[arg(long, requires = "image_credential_provider_bin_dir")]
    #[arg(value_name = "FILE", help_heading = "Images")]
    pub image_credential_provider_config: Option<PathBuf>,
    /// Directory of the credential provider plugins.
    #[arg(long, requires = "image_credential_provider_config")]
    #[arg(value_name = "DIR", help_heading = "Images")]
    pub image_credential_provider_bin_dir: Option<PathBuf>,
    /// Disk usage at which image garbage collection starts.
    #[arg(long, default_value_t = 85, value_parser = clap::value_parser!(u8).range(0..=100))]
    #[arg(value_name = "PERCENT", help_heading = "Images")]
    pub image_gc_high_threshold: u8,
    /// Disk usage at which image garbage collection stops.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u8).range(0..=100))]
    #[arg(value_name = "PERCENT", help_heading = "Images")]
    pub image_gc_low_threshold: u8,
    /// Minimum age of an image before it can be garbage collected.
    #[arg(long, default_value = "2m", value_parser = duration)]
    #[arg(value_name = "DURATION", help_heading = "Images")]
    pub minimum_image_ttl_duration: Duration,
    /// Time after which an unused image is removed regardless of disk usage. 0s disables this.
    #[arg(long, default_value = "0s", value_parser = duration)]
    #[arg(value_name = "DURATION", help_heading = "Images")]
    pub image_maximum_gc_age: Duration,
    /// Directory of image archives (.tar, .tar.gz, .tgz) to import at start.
    #[arg(long, value_name = "DIR", help_heading = "Images")]
    pub image_archives: Option<PathBuf>,
    /// Registries to reach over plain HTTP.
    #[arg(long, value_delimiter = ',', value_name = "HOST", help_heading = "Images")]
    pub insecure_registry: Vec<String>,
    /// Mirrors to try before their registry.
    #[arg(long, value_delimiter = ',', value_name = "REGISTRY=MIRROR", help_heading = "Images")]
    pub registry_mirror: Vec<String>,
    /// Directory with a folder per registry that holds its hosts.toml or certificates.
    #[arg(long, default_value = "/etc/containerd/certs.d")]
    #[arg(value_name = "DIR", help_heading = "Images")]
    pub registry_config_dir: PathBuf,
    /// Pull from other nodes. by-digest fetches layers and images pinned by digest; by-name also resolves
    /// tags while the registry is unreachable.
    #[arg(long, default_value = "none", value_parser = ["none", "by-digest", "by-name"])]
    #[arg(value_name = "MODE", help_heading = "Images")]
    pub share_images: String,
    /// Flags common to all daemons.
    #[command(flatten)]
    pub common: CommonFlags,
}

fn size(text: &str) -> Result<u64, &'static str> {
    let bytes = text.parse::<api::Quantity>().ok().and_then(|size| size.units().try_into().ok());
    bytes.ok_or("expected a size such as 10Mi")
}

fn pid_limit(text: &str) -> Result<u64, std::num::ParseIntError> {
    if text == "-1" { Ok(0) } else { text.parse() }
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
            "allowedUnsafeSysctls": self.allowed_unsafe_sysctls, "seccompDefault": self.seccomp_default,
            "evictionMaxPodGracePeriod": self.eviction_max_pod_grace_period,
        })
    }

    /// The node's name.
    #[must_use]
    pub fn node_name(&self) -> String {
        let host = || nix::unistd::gethostname().ok()?.into_string().ok();
        self.hostname_override.clone().or_else(host).unwrap_or_default().to_lowercase()
    }

    /// The addresses of `--node-ip`; none if it only names a family, as `0.0.0.0` and `::` do.
    pub(crate) fn fixed_node_ips(&self) -> Vec<IpAddr> {
        self.node_ip.iter().copied().filter(|address| !address.is_unspecified()).collect()
    }

    /// Whether address detection tries IPv6 first.
    pub(crate) fn prefers_ipv6(&self) -> bool {
        self.node_ip.first().is_some_and(IpAddr::is_ipv6)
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
        let limits =
            Flags::parse_from(base.iter().chain(&["--pod-max-pids", "-1", "--container-log-max-size=2Ki"]));
        assert_eq!((limits.pod_max_pids, limits.container_log_max_size), (0, 2048));
        assert_eq!(flags.containerd_socket(), PathBuf::from("/run/containerd/containerd.sock"));
        assert!(Flags::try_parse_from(["kubelet"]).is_err(), "nothing secret has a default");
        assert!(Flags::try_parse_from(&base[..4]).is_err(), "all three files of the server, or none");
        let alone = ["kubelet", "--pod-manifest-path=/m", "--pod-cidr=10.1.0.0/24"];
        assert!(Flags::try_parse_from(alone).expect("a node by itself").kubeconfig.is_none());
    }

    #[test]
    fn resolv_conf_may_be_empty() {
        let flags = Flags::try_parse_from(["kubelet", "--pod-manifest-path=/m", "--resolv-conf="]);
        assert_eq!(flags.expect("parses").resolv_conf, PathBuf::new());
    }

    #[test]
    fn an_unspecified_node_ip_only_prefers_a_family() {
        for (value, fixed, prefers_ipv6) in
            [("0.0.0.0", 0, false), ("::", 0, true), ("10.0.0.1,fd00::1", 2, false)]
        {
            let flags = Flags::parse_from(["kubelet", "--pod-manifest-path=/m", "--node-ip", value]);
            assert_eq!(
                (flags.fixed_node_ips().len(), flags.prefers_ipv6()),
                (fixed, prefers_ipv6),
                "{value}"
            );
        }
    }
}
