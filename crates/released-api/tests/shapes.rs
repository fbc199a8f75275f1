//! Structs, traits and functions of release 0.2.0 keep their shapes. This compiles, or the build fails;
//! never change a line. A new flag belongs in the daemon's `CommandLine`.

use daemon::Shell;
use tonic::{Request, Response, Status};
use wire::cri;
use wire::cri::runtime_service_server::{RuntimeService, RuntimeServiceServer};

/// A struct has exactly these fields, so a caller's literal stays complete.
macro_rules! fields {
    ($($path:ident)::+: $($field:ident)+) => {
        const _: fn(&$($path)::+) = |value| {
            let $($path)::+ { $($field: _),+ } = value;
        };
    };
}

fields!(kube_dns::flags::Flags: kubeconfig cluster_domain cache_dir bind_address port extra_listen
    allowed_cidrs forward resolv_conf common);
fields!(kube_proxy::flags::Flags: kubeconfig hostname_override cluster_cidr metrics_bind_address bind_address
    cleanup no_services nodeport_addresses local_dns_port conntrack_tcp_timeout_established
    conntrack_tcp_timeout_close_wait pod_network_backend vxlan_port wireguard_port pod_network_dir no_routes
    no_egress_masquerade no_forward_rules no_network_policies pod_bridge_interface common);
fields!(kubelet::flags::Flags: kubeconfig pod_manifest_path hostname_override node_ip root_dir state_dir
    max_pods node_labels register_with_taints cloud_provider provider_id tune_kernel shutdown_grace_period
    shutdown_grace_period_critical_pods container_runtime_endpoint containerd_namespace containerd_config
    oci_runtime cgroup_root cgroup_driver allowed_unsafe_sysctls seccomp_default max_container_restart_period
    pod_logs_dir container_log_max_size container_log_max_files pod_cidr cluster_dns cluster_domain
    resolv_conf cni_bin_dir cni_conf_dir cni_cache_dir cni_bridge network_plugin_mtu pod_network_backend
    pod_network_dir address port tls_cert_file tls_private_key_file tls client_ca_file client_name
    enable_system_log_query eviction_hard eviction_soft eviction_soft_grace_period eviction_minimum_reclaim
    eviction_max_pod_grace_period eviction_pressure_transition_period kube_reserved system_reserved
    pod_max_pids memory_swap_behavior cpu_manager_policy cpu_manager_policy_options reserved_cpus
    memory_manager_policy reserved_memory topology_manager_policy topology_manager_scope
    topology_manager_policy_options image_credential_provider_config image_credential_provider_bin_dir
    image_gc_high_threshold image_gc_low_threshold minimum_image_ttl_duration image_maximum_gc_age
    image_archives insecure_registry registry_mirror registry_config_dir share_images common);
fields!(cri::ContainerStatus: id metadata state created_at started_at finished_at exit_code image image_ref
    reason message labels annotations mounts log_path image_id);
fields!(cri::Mount: container_path host_path readonly);
fields!(cri::PodSandboxStatus: id metadata state created_at network labels annotations runtime_handler);

const _: fn(&kube_dns::flags::Flags, &Shell) = |flags, shell| drop(kube_dns::app::assemble(flags, shell));
const _: fn(&kube_proxy::flags::Flags, &Shell) = |flags, shell| drop(kube_proxy::app::assemble(flags, shell));
const _: fn(kubelet::flags::Flags, Shell) = |flags, shell| drop(kubelet::app::run(flags, shell));

struct Runtime;

macro_rules! runtime_service {
    ($($call:ident($request:ident) -> $response:ident;)+) => {
        #[tonic::async_trait]
        impl RuntimeService for Runtime {
            $(async fn $call(&self, _: Request<cri::$request>) -> Result<Response<cri::$response>, Status> {
                Ok(Response::new(cri::$response::default()))
            })+
        }
    };
}

runtime_service! {
    version(VersionRequest) -> VersionResponse;
    status(StatusRequest) -> StatusResponse;
    list_pod_sandbox(ListPodSandboxRequest) -> ListPodSandboxResponse;
    pod_sandbox_status(PodSandboxStatusRequest) -> PodSandboxStatusResponse;
    list_containers(ListContainersRequest) -> ListContainersResponse;
    container_status(ContainerStatusRequest) -> ContainerStatusResponse;
    container_stats(ContainerStatsRequest) -> ContainerStatsResponse;
    list_container_stats(ListContainerStatsRequest) -> ListContainerStatsResponse;
}

#[test]
fn a_runtime_service_needs_only_the_released_calls() {
    let _server = RuntimeServiceServer::new(Runtime);
}
