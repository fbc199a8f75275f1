//! The parts of a container's CRI status that come from its stored OCI spec.

use api::types::core::v1::Pod;
use container_runtime::cgroups::limits;
use container_runtime::pod;
use container_runtime::pod::resources::ContainerResources;
use container_runtime::runtime::record::{ContainerRecord, State};
use oci_spec::runtime::{LinuxResources, Mount, User};
use serde::Deserialize as _;
use serde_json::{Value, json};
use wire::cri_full as pb;

pub(super) fn mounts(spec: &Value) -> Vec<pb::Mount> {
    Vec::<Mount>::deserialize(&spec["mounts"]).iter().flatten().filter_map(bind_mount).collect()
}

fn bind_mount(mount: &Mount) -> Option<pb::Mount> {
    let has = |wanted: &str| mount.options().iter().flatten().any(|option| option == wanted);
    let propagation = if has("rshared") {
        pb::MountPropagation::PropagationBidirectional
    } else if has("rslave") {
        pb::MountPropagation::PropagationHostToContainer
    } else {
        pb::MountPropagation::PropagationPrivate
    };
    Some(pb::Mount {
        container_path: mount.destination().display().to_string(),
        host_path: mount.source().as_ref().filter(|source| source.is_absolute())?.display().to_string(),
        readonly: has("ro") || has("rro"),
        propagation: propagation.into(),
        recursive_read_only: has("rro"),
    })
}

pub(super) fn user(spec: &Value) -> Option<pb::ContainerUser> {
    let user = User::deserialize(&spec["process"]["user"]).ok()?;
    let supplemental_groups = user.additional_gids().iter().flatten().map(|gid| i64::from(*gid)).collect();
    let linux =
        pb::LinuxContainerUser { uid: user.uid().into(), gid: user.gid().into(), supplemental_groups };
    Some(pb::ContainerUser { linux: Some(linux) })
}

/// A resize does not rewrite the spec, so `current` takes precedence.
pub(super) fn resources(
    spec: &Value,
    current: Option<&ContainerResources>,
) -> Option<pb::ContainerResources> {
    let stored = LinuxResources::deserialize(&spec["linux"]["resources"]).ok()?;
    let (cpu, memory) = (stored.cpu().clone().unwrap_or_default(), stored.memory().as_ref());
    let huge_pages = stored.hugepage_limits().iter().flatten().map(|one| pb::HugepageLimit {
        page_size: one.page_size().clone(),
        limit: one.limit().unsigned_abs(),
    });
    let mut linux = pb::LinuxContainerResources {
        cpu_period: cpu.period().unwrap_or_default().cast_signed(),
        cpu_quota: cpu.quota().unwrap_or_default(),
        cpu_shares: cpu.shares().unwrap_or_default().cast_signed(),
        memory_limit_in_bytes: memory.and_then(|memory| memory.limit()).unwrap_or_default(),
        memory_swap_limit_in_bytes: memory.and_then(|memory| memory.swap()).unwrap_or_default(),
        oom_score_adj: spec["process"]["oomScoreAdj"].as_i64().unwrap_or_default(),
        cpuset_cpus: cpu.cpus().clone().unwrap_or_default(),
        cpuset_mems: cpu.mems().clone().unwrap_or_default(),
        hugepage_limits: huge_pages.collect(),
        unified: stored.unified().clone().unwrap_or_default(),
    };
    if let Some(current) = current {
        let request = current.cpu_request.or(current.cpu_limit);
        linux.cpu_shares = limits::shares(request.map_or(0, |request| request.millis()));
        linux.memory_limit_in_bytes = current.memory_limit.map_or(0, |limit| limit.units());
        if let Some(limit) = current.cpu_limit.filter(|_| linux.cpu_quota > 0) {
            linux.cpu_quota = (limit.millis().saturating_mul(linux.cpu_period) / 1000).max(1000);
        }
    }
    Some(pb::ContainerResources { linux: Some(linux) })
}

/// The verbose status in containerd's layout. Falco reads `config` for the image, the variables and
/// `container.privileged`.
pub(super) fn info(pod: &Pod, record: &ContainerRecord, spec: &Value) -> Value {
    let security =
        pod::container(pod, &record.name).and_then(|(_, container)| container.security_context.clone());
    let security = security.unwrap_or_default();
    let entries = spec["process"]["env"].as_array().into_iter().flatten();
    let variables = entries.filter_map(|entry| entry.as_str()?.split_once('='));
    let envs: Vec<Value> = variables.map(|(key, value)| json!({"key": key, "value": value})).collect();
    let pid = if let State::Running { pid } = record.state { pid } else { 0 };
    let image_id = record.image_id.rsplit('@').next();
    let config = json!({
        "metadata": {"name": record.name, "attempt": record.attempt},
        "image": {"image": image_id, "user_specified_image": record.image},
        "envs": envs,
        "linux": {"security_context": {
            "privileged": security.privileged.unwrap_or_default(),
            "readonly_rootfs": security.read_only_root_filesystem.unwrap_or_default(),
        }},
    });
    json!({"sandboxID": record.sandbox_id, "pid": pid, "config": config, "runtimeSpec": spec})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_follow_a_resize() {
        let spec = json!({"linux": {"resources": {
            "cpu": {"shares": 102, "period": 10_000, "quota": 2000, "cpus": "0-1"}, "memory": {"limit": 100},
        }}});
        let shown = |current: Option<&ContainerResources>| {
            let linux = resources(&spec, current).unwrap().linux.unwrap();
            (linux.cpu_shares, linux.cpu_quota, linux.memory_limit_in_bytes, linux.cpuset_cpus)
        };
        assert_eq!(shown(None), (102, 2000, 100, "0-1".to_owned()));
        assert_eq!(shown(Some(&"1,2,100,200".parse().unwrap())), (1024, 20_000, 200, "0-1".to_owned()));
    }

    #[test]
    fn only_bind_mounts_are_listed_with_their_propagation() {
        let listed = mounts(&json!({"mounts": [
            {"destination": "/proc", "source": "proc"},
            {"destination": "/host", "source": "/", "options": ["rbind", "rslave", "ro"]},
        ]}));
        let listed: Vec<_> =
            listed.iter().map(|one| (one.host_path.as_str(), one.readonly, one.propagation())).collect();
        assert_eq!(listed, [("/", true, pb::MountPropagation::PropagationHostToContainer)]);
    }
}
