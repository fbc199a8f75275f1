//! Converts the runtime's records to CRI messages.

use std::collections::HashMap;
use std::path::Path;

use api::types::core::v1::Pod;
use container_runtime::runtime::record::{ContainerRecord, DiskUsage, Sandbox, State};
use container_runtime::{logs, pod, time};
use wire::cri_full as pb;

use crate::stats::ContainerStats;

pub(super) fn sandbox(pod: &Pod, sandbox: &Sandbox) -> pb::PodSandbox {
    let pod::PodId { uid, namespace, name } = pod::id(pod);
    let state = if sandbox.is_ready {
        pb::PodSandboxState::SandboxReady
    } else {
        pb::PodSandboxState::SandboxNotready
    };
    pb::PodSandbox {
        id: sandbox.id.clone(),
        metadata: Some(pb::PodSandboxMetadata { name, uid, namespace, attempt: sandbox.attempt }),
        state: state.into(),
        created_at: nanoseconds(sandbox.created_at),
        labels: pod.metadata.labels.clone().into_iter().flatten().chain(pod_labels(pod)).collect(),
        annotations: pod.metadata.annotations.clone().into_iter().flatten().collect(),
        runtime_handler: sandbox.handler.clone(),
    }
}

pub(super) fn sandbox_status(pod: &Pod, record: &Sandbox) -> pb::PodSandboxStatus {
    let pb::PodSandbox { id, metadata, state, created_at, labels, annotations, runtime_handler } =
        sandbox(pod, record);
    let mut ips = record.addresses.iter().map(ToString::to_string);
    let network = Some(pb::PodSandboxNetworkStatus {
        ip: ips.next().unwrap_or_default(),
        additional_ips: ips.map(|ip| pb::PodIp { ip }).collect(),
    });
    let namespaces = Some(pb::Namespace { options: Some(namespace_options(pod)) });
    let linux = Some(pb::LinuxPodSandboxStatus { namespaces });
    pb::PodSandboxStatus {
        id,
        metadata,
        state,
        created_at,
        network,
        linux,
        labels,
        annotations,
        runtime_handler,
    }
}

pub(super) fn container(pod: &Pod, record: &ContainerRecord) -> pb::Container {
    let state = match record.state {
        State::Created => pb::ContainerState::ContainerCreated,
        State::Running { .. } => pb::ContainerState::ContainerRunning,
        State::Exited(_) => pb::ContainerState::ContainerExited,
    };
    let mut labels = pod_labels(pod);
    labels.insert("io.kubernetes.container.name".to_owned(), record.name.clone());
    pb::Container {
        id: record.id.clone(),
        pod_sandbox_id: record.sandbox_id.clone(),
        metadata: Some(pb::ContainerMetadata { name: record.name.clone(), attempt: record.attempt }),
        image: Some(pb::ImageSpec {
            image: record.image.clone(),
            user_specified_image: record.image.clone(),
        }),
        image_ref: record.image_id.clone(),
        image_id: record.image_id.rsplit('@').next().unwrap_or_default().to_owned(),
        state: state.into(),
        created_at: nanoseconds(record.created_at),
        labels,
        annotations: [("io.kubernetes.container.restartCount".to_owned(), record.attempt.to_string())].into(),
    }
}

pub(super) fn container_status(
    pod: &Pod,
    record: &ContainerRecord,
    spec: &serde_json::Value,
    log_root: &Path,
) -> pb::ContainerStatus {
    let pb::Container {
        id,
        metadata,
        image,
        image_ref,
        image_id,
        state,
        created_at,
        labels,
        annotations,
        ..
    } = container(pod, record);
    let exit = record.exit();
    pb::ContainerStatus {
        id,
        metadata,
        image,
        image_ref,
        image_id,
        state,
        created_at,
        labels,
        annotations,
        started_at: if record.state == State::Created { 0 } else { created_at },
        finished_at: exit.map_or(0, |exit| nanoseconds(exit.finished_at)),
        exit_code: exit.map_or(0, |exit| exit.code),
        reason: exit.map(|exit| exit.reason.clone()).unwrap_or_default(),
        message: exit.and_then(|exit| exit.message.clone()).unwrap_or_default(),
        mounts: super::spec::mounts(spec),
        resources: super::spec::resources(spec, record.share.as_ref()),
        user: super::spec::user(spec),
        log_path: logs::path(log_root, &pod::id(pod), &record.name, record.attempt).display().to_string(),
    }
}

pub(super) fn stats(
    container: pb::Container,
    stats: &ContainerStats,
    writable_layer: Option<pb::FilesystemUsage>,
) -> pb::ContainerStats {
    let pb::Container { id, metadata, labels, annotations, .. } = container;
    let (timestamp, usage) = (nanoseconds(time::now()), &stats.usage);
    pb::ContainerStats {
        attributes: Some(pb::ContainerAttributes { id, metadata, labels, annotations }),
        cpu: Some(pb::CpuUsage {
            timestamp,
            usage_core_nano_seconds: number(usage.cpu_nanoseconds),
            usage_nano_cores: stats.nanocores.and_then(number),
        }),
        memory: Some(pb::MemoryUsage {
            timestamp,
            working_set_bytes: number(usage.working_set),
            usage_bytes: number(usage.memory),
            rss_bytes: number(usage.resident),
        }),
        writable_layer,
    }
}

pub(super) fn file_system(directory: &Path, usage: DiskUsage) -> pb::FilesystemUsage {
    pb::FilesystemUsage {
        timestamp: nanoseconds(time::now()),
        fs_id: Some(pb::FilesystemIdentifier { mountpoint: directory.display().to_string() }),
        used_bytes: number(usage.bytes),
        inodes_used: number(usage.inodes),
    }
}

fn namespace_options(pod: &Pod) -> pb::NamespaceOption {
    use pb::NamespaceMode as Mode;
    let spec = pod::spec(pod);
    let mode =
        |is_host: Option<bool>, own: Mode| i32::from(if is_host == Some(true) { Mode::Node } else { own });
    let processes = if spec.share_process_namespace == Some(true) { Mode::Pod } else { Mode::Container };
    pb::NamespaceOption {
        network: mode(spec.host_network, Mode::Pod),
        pid: mode(spec.host_pid, processes),
        ipc: mode(spec.host_ipc, Mode::Pod),
    }
}

fn pod_labels(pod: &Pod) -> HashMap<String, String> {
    let id = pod::id(pod);
    [("name", id.name), ("namespace", id.namespace), ("uid", id.uid)]
        .map(|(key, value)| (format!("io.kubernetes.pod.{key}"), value))
        .into()
}

pub(super) fn nanoseconds(time: jiff::Timestamp) -> i64 {
    time.as_nanosecond().try_into().unwrap_or_default()
}

const fn number(value: u64) -> Option<pb::UInt64Value> {
    Some(pb::UInt64Value { value })
}
