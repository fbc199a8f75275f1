//! The OCI runtime specification of a container, as a pure function of the pod,
//! the image and what the kubelet prepared.
//!
//! It is written as JSON, which is what it is at rest, and starts from nothing:
//! the type's default value elsewhere carries odd limits and names.

mod devices;
pub mod host_mount;
pub mod seccomp;
pub mod security_modules;
#[cfg(test)]
mod tests;
pub mod users;

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::types::core::v1::{Capabilities, Container, Pod, SeccompProfile, SecurityContext};
pub use devices::Device;
use serde_json::{Value, json};

use self::host_mount::HostMount;
use self::security_modules::SecurityModules;
use self::users::User;
use crate::cgroups::Version;
use crate::cgroups::limits::{self, CpuLimit};
use crate::containerd::RuntimeError;
use crate::pod;
use crate::pod::expansion::Budget;
pub use crate::pod::expansion::expand;
use crate::runtime::user_namespaces::{LENGTH, UserNamespace};

/// What an image says about the process to run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageConfig {
    /// Environment, `NAME=value`.
    pub environment: Vec<String>,
    /// Entry point.
    pub entrypoint: Vec<String>,
    /// Arguments.
    pub command: Vec<String>,
    /// User, with an optional group after a colon.
    pub user: String,
    /// Working directory.
    pub working_dir: String,
    /// Signal that stops it.
    pub stop_signal: String,
}

/// What a container gets beside its own wishes: from device plugins, resource
/// drivers, block volumes and the placement on processors.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ContainerEdits {
    /// Devices.
    pub devices: Vec<Device>,
    /// Mounts.
    pub mounts: Vec<HostMount>,
    /// Variables that its own stand before.
    pub environment: Vec<(String, String)>,
    /// Hooks in the form of OCI, by stage.
    pub hooks: BTreeMap<String, Vec<Value>>,
    /// Processors, such as `0-1,4`; empty: all that the pods share.
    pub cpus: String,
    /// Whether its limit of CPU time is held.
    pub cpu_limit: CpuLimit,
    /// Memory nodes; empty: all.
    pub memory_nodes: String,
}

/// The namespaces to join; `None` means the host's.
#[derive(Clone, Debug, Default)]
pub struct Namespaces {
    /// Pinned network namespace.
    pub network: Option<PathBuf>,
    /// Pinned IPC namespace.
    pub ipc: Option<PathBuf>,
    /// Pinned UTS namespace.
    pub uts: Option<PathBuf>,
    /// Process namespace.
    pub process: ProcessNamespace,
    /// Users of the pod's own.
    pub users: Option<UserNamespace>,
}

/// The annotation by which containerd groups containers under one shim.
pub(crate) const SHIM_GROUP: &str = "io.containerd.runc.v2.group";

/// Where a container's processes live.
#[derive(Clone, Debug, Default)]
pub enum ProcessNamespace {
    /// By themselves.
    #[default]
    Own,
    /// With the host's.
    Host,
    /// With the pod's other containers.
    Shared(PathBuf),
}

/// Facts about the machine that specifications depend on.
#[derive(Clone, Debug)]
pub struct HostInfo {
    /// Control group interface.
    pub cgroups: Version,
    /// Sizes of huge pages that containers can be held to, in bytes.
    pub page_sizes: Vec<u64>,
    /// Memory, and swap for pods.
    pub memory: limits::Memory,
    /// Capabilities that we have and can give.
    pub capabilities: Vec<&'static str>,
    /// The lowest OOM score adjustment that we may set.
    pub lowest_oom_score_adj: i64,
    /// Directory of seccomp profiles named by pods.
    pub seccomp_profiles: PathBuf,
    /// The machine's own name.
    pub hostname: String,
    /// How the kernel confines processes.
    pub confinement: SecurityModules,
}

/// Everything that a specification is made of.
#[derive(Clone, Debug)]
pub struct SpecInputs<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// The container.
    pub container: &'a Container,
    /// Its image.
    pub image: &'a ImageConfig,
    /// The identity it runs as.
    pub user: &'a User,
    /// The pod's environment for it, expanded, in order.
    pub environment: &'a [(String, String)],
    /// Mounts from the host.
    pub mounts: &'a [HostMount],
    /// Namespaces to join.
    pub namespaces: &'a Namespaces,
    /// The sandbox.
    pub sandbox_id: &'a str,
    /// The group of containers that share a shim.
    pub shim: &'a str,
    /// The container's control group.
    pub cgroup: String,
    /// What it gets beside its own wishes.
    pub extras: &'a ContainerEdits,
    /// The machine.
    pub machine: &'a HostInfo,
}

/// Capabilities of an ordinary container.
const DEFAULT_CAPABILITIES: [&str; 14] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_FSETID",
    "CAP_FOWNER",
    "CAP_MKNOD",
    "CAP_NET_RAW",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETFCAP",
    "CAP_SETPCAP",
    "CAP_NET_BIND_SERVICE",
    "CAP_SYS_CHROOT",
    "CAP_KILL",
    "CAP_AUDIT_WRITE",
];

/// All capabilities, in the kernel's order.
pub const ALL_CAPABILITIES: [&str; 41] = [
    "CAP_CHOWN",
    "CAP_DAC_OVERRIDE",
    "CAP_DAC_READ_SEARCH",
    "CAP_FOWNER",
    "CAP_FSETID",
    "CAP_KILL",
    "CAP_SETGID",
    "CAP_SETUID",
    "CAP_SETPCAP",
    "CAP_LINUX_IMMUTABLE",
    "CAP_NET_BIND_SERVICE",
    "CAP_NET_BROADCAST",
    "CAP_NET_ADMIN",
    "CAP_NET_RAW",
    "CAP_IPC_LOCK",
    "CAP_IPC_OWNER",
    "CAP_SYS_MODULE",
    "CAP_SYS_RAWIO",
    "CAP_SYS_CHROOT",
    "CAP_SYS_PTRACE",
    "CAP_SYS_PACCT",
    "CAP_SYS_ADMIN",
    "CAP_SYS_BOOT",
    "CAP_SYS_NICE",
    "CAP_SYS_RESOURCE",
    "CAP_SYS_TIME",
    "CAP_SYS_TTY_CONFIG",
    "CAP_MKNOD",
    "CAP_LEASE",
    "CAP_AUDIT_WRITE",
    "CAP_AUDIT_CONTROL",
    "CAP_SETFCAP",
    "CAP_MAC_OVERRIDE",
    "CAP_MAC_ADMIN",
    "CAP_SYSLOG",
    "CAP_WAKE_ALARM",
    "CAP_BLOCK_SUSPEND",
    "CAP_AUDIT_READ",
    "CAP_PERFMON",
    "CAP_BPF",
    "CAP_CHECKPOINT_RESTORE",
];

const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The OCI specification.
///
/// # Errors
/// When the pod names something that does not exist (a seccomp profile) or
/// there is nothing to run.
pub fn oci_spec(blueprint: &SpecInputs<'_>) -> Result<Value, RuntimeError> {
    let container = blueprint.container;
    let security = container.security_context.clone().unwrap_or_default();
    let is_privileged = security.privileged == Some(true);
    let mut process = process(blueprint, &security)?;
    let seccomp = if is_privileged { None } else { seccomp_of(blueprint, &security)? };
    let mut resources = limits::of_container(
        (blueprint.pod, container),
        blueprint.extras.cpu_limit,
        &blueprint.machine.page_sizes,
    );
    if blueprint.machine.cgroups == Version::V2 {
        resources["unified"] = limits::unified(blueprint.pod, container, blueprint.machine.memory);
    }
    let given = devices::given(&blueprint.extras.devices)?;
    let mut rules = vec![json!({"allow": is_privileged, "access": "rwm"})];
    rules.extend(given.iter().map(|(_, rule)| rule.clone()));
    resources["devices"] = Value::Array(rules);
    for (key, value) in [("cpus", &blueprint.extras.cpus), ("mems", &blueprint.extras.memory_nodes)] {
        if !value.is_empty() {
            resources["cpu"][key] = value.as_str().into();
        }
    }
    let mut linux = json!({
        "resources": resources,
        "cgroupsPath": blueprint.cgroup,
        "namespaces": namespaces(blueprint),
    });
    if let Some(users) = &blueprint.namespaces.users {
        join_users(&mut linux, users);
    }
    let mut nodes: Vec<Value> = given.into_iter().map(|(node, _)| node).collect();
    if is_privileged {
        nodes.extend(devices::of_host());
    }
    if !nodes.is_empty() {
        linux["devices"] = Value::Array(nodes);
    }
    if is_privileged {
        // Nothing is hidden from it.
    } else if security.proc_mount.as_deref() != Some("Unmasked") {
        linux["maskedPaths"] = json!(MASKED);
        linux["readonlyPaths"] = json!(READ_ONLY);
    }
    if let Some(profile) = seccomp {
        linux["seccomp"] = profile;
    }
    if container.tty == Some(true) {
        process["terminal"] = true.into();
    }
    let is_shared = blueprint.mounts.iter().any(|mount| mount.propagation == "rshared");
    let is_slave = blueprint.mounts.iter().any(|mount| mount.propagation == "rslave");
    if is_shared || is_slave {
        linux["rootfsPropagation"] = if is_shared { "rshared" } else { "rslave" }.into();
    }
    let mut spec = json!({
        "ociVersion": "1.0.2",
        "process": process,
        "root": {"path": "rootfs", "readonly": security.read_only_root_filesystem == Some(true)},
        "mounts": mounts(blueprint, is_privileged),
        "linux": linux,
        "annotations": {
            "io.kubernetes.cri.container-type": "container",
            "io.kubernetes.cri.sandbox-id": blueprint.sandbox_id,
            SHIM_GROUP: blueprint.shim,
        },
    });
    if !blueprint.extras.hooks.is_empty() {
        spec["hooks"] = json!(blueprint.extras.hooks);
    }
    security_modules::apply(&mut spec, blueprint.pod, &security, &blueprint.machine.confinement)?;
    Ok(spec)
}

/// Lets a container have the pod's users instead of the node's.
pub(crate) fn join_users(linux: &mut Value, users: &UserNamespace) {
    let map = json!([{"containerID": 0, "hostID": users.first, "size": LENGTH}]);
    linux["uidMappings"] = map.clone();
    linux["gidMappings"] = map;
    if let Some(namespaces) = linux["namespaces"].as_array_mut() {
        namespaces.push(json!({"type": "user", "path": users.namespace}));
    }
}

fn process(blueprint: &SpecInputs<'_>, security: &SecurityContext) -> Result<Value, RuntimeError> {
    let image = blueprint.image;
    let args = arguments(blueprint).map_err(RuntimeError::Unfit)?;
    if args.is_empty() {
        return Err(RuntimeError::Unfit(format!(
            "no command specified for container {} and its image has none",
            blueprint.container.name
        )));
    }
    let working_dir = blueprint.container.working_dir.as_deref().filter(|dir| !dir.is_empty());
    let cwd = working_dir.unwrap_or(if image.working_dir.is_empty() { "/" } else { &image.working_dir });
    let is_privileged = security.privileged == Some(true);
    let capabilities =
        capabilities(security.capabilities.as_ref(), is_privileged, &blueprint.machine.capabilities);
    let adj = limits::oom_score_adj(blueprint.pod, blueprint.container, blueprint.machine.memory.whole);
    Ok(json!({
        "user": {
            "uid": blueprint.user.uid,
            "gid": blueprint.user.gid,
            "additionalGids": blueprint.user.groups,
        },
        "args": args,
        "env": environment(blueprint),
        "cwd": cwd,
        "capabilities": {
            "bounding": capabilities, "effective": capabilities, "permitted": capabilities,
        },
        "noNewPrivileges": security.allow_privilege_escalation == Some(false) && !is_privileged,
        "oomScoreAdj": adj.max(blueprint.machine.lowest_oom_score_adj),
    }))
}

/// The image's environment, then the pod's over it.
fn environment(blueprint: &SpecInputs<'_>) -> Vec<String> {
    let mut order: Vec<String> = Vec::new();
    let mut values: BTreeMap<String, String> = BTreeMap::new();
    let mut set = |name: &str, value: &str| {
        if values.insert(name.to_owned(), value.to_owned()).is_none() {
            order.push(name.to_owned());
        }
    };
    set("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    if pod::uses_host_network(blueprint.pod) {
        set("HOSTNAME", &blueprint.machine.hostname);
    } else {
        set("HOSTNAME", &pod::hostname(blueprint.pod));
    }
    if blueprint.container.tty == Some(true) {
        set("TERM", "xterm");
    }
    for entry in &blueprint.image.environment {
        let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
        set(name, value);
    }
    for (name, value) in blueprint.extras.environment.iter().chain(blueprint.environment) {
        set(name, value);
    }
    order.into_iter().map(|name| format!("{name}={}", values[&name])).collect()
}

/// Command and arguments: a pod's command discards the image's arguments.
fn arguments(blueprint: &SpecInputs<'_>) -> Result<Vec<String>, String> {
    let lookup: BTreeMap<&str, &str> =
        blueprint.environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let mut budget = Budget::default();
    let mut given = |list: &Option<Vec<String>>| {
        let value = |name: &str| lookup.get(name).map(|value| (*value).to_owned());
        let words = list.iter().flatten().map(|text| budget.expand(text, value));
        words.collect::<Result<Vec<_>, _>>().map(|words| Some(words).filter(|words| !words.is_empty()))
    };
    let command = given(&blueprint.container.command)?;
    let args = given(&blueprint.container.args)?;
    Ok(match (command, args) {
        (Some(command), args) => command.into_iter().chain(args.unwrap_or_default()).collect(),
        (None, Some(args)) => blueprint.image.entrypoint.iter().cloned().chain(args).collect(),
        (None, None) => blueprint.image.entrypoint.iter().chain(&blueprint.image.command).cloned().collect(),
    })
}

/// The capabilities that a container gets of those that we can give.
#[must_use]
pub fn capabilities(
    asked: Option<&Capabilities>,
    is_privileged: bool,
    available: &[&'static str],
) -> Vec<&'static str> {
    let full = |name: &String| {
        let upper = name.to_uppercase();
        if upper == "ALL" || upper.starts_with("CAP_") { upper } else { format!("CAP_{upper}") }
    };
    let list = |names: Option<&Vec<String>>| names.into_iter().flatten().map(full).collect::<Vec<_>>();
    let add = list(asked.and_then(|asked| asked.add.as_ref()));
    let drop = list(asked.and_then(|asked| asked.drop.as_ref()));
    let has = |list: &[String], name: &str| list.iter().any(|entry| entry == name);
    available
        .iter()
        .copied()
        .filter(|name| {
            let by_default = DEFAULT_CAPABILITIES.contains(name) && !has(&drop, "ALL");
            let named = has(&add, name);
            is_privileged || named || ((by_default || has(&add, "ALL")) && !has(&drop, name))
        })
        .collect()
}

fn seccomp_of(blueprint: &SpecInputs<'_>, security: &SecurityContext) -> Result<Option<Value>, RuntimeError> {
    let pod_profile =
        pod::spec(blueprint.pod).security_context.as_ref().and_then(|c| c.seccomp_profile.as_ref());
    let Some(SeccompProfile { type_, localhost_profile }) = security.seccomp_profile.as_ref().or(pod_profile)
    else {
        return Ok(None);
    };
    match type_.as_str() {
        "RuntimeDefault" => Ok(Some(seccomp::runtime_default(&capabilities(
            security.capabilities.as_ref(),
            false,
            &blueprint.machine.capabilities,
        )))),
        "Localhost" => {
            let path =
                blueprint.machine.seccomp_profiles.join(localhost_profile.as_deref().unwrap_or_default());
            let text = std::fs::read(&path)
                .map_err(RuntimeError::io(format!("read seccomp profile {}", path.display())))?;
            let profile = serde_json::from_slice(&text).map_err(|error| {
                RuntimeError::Unfit(format!("seccomp profile {}: {error}", path.display()))
            })?;
            Ok(Some(profile))
        }
        _ => Ok(None),
    }
}

fn namespaces(blueprint: &SpecInputs<'_>) -> Value {
    let mut list = vec![json!({"type": "mount"})];
    let mut join = |kind: &str, path: Option<&PathBuf>| {
        if let Some(path) = path {
            list.push(json!({"type": kind, "path": path}));
        }
    };
    join("network", blueprint.namespaces.network.as_ref());
    join("ipc", blueprint.namespaces.ipc.as_ref());
    join("uts", blueprint.namespaces.uts.as_ref());
    match &blueprint.namespaces.process {
        ProcessNamespace::Own => list.push(json!({"type": "pid"})),
        ProcessNamespace::Host => {}
        ProcessNamespace::Shared(path) => list.push(json!({"type": "pid", "path": path})),
    }
    if blueprint.machine.cgroups == Version::V2 {
        list.push(json!({"type": "cgroup"}));
    }
    Value::Array(list)
}

fn mounts(blueprint: &SpecInputs<'_>, is_privileged: bool) -> Value {
    let system = if is_privileged { "rw" } else { "ro" };
    let standard = [
        ("/proc", "proc", "proc", vec!["nosuid", "noexec", "nodev"]),
        ("/dev", "tmpfs", "tmpfs", vec!["nosuid", "strictatime", "mode=755", "size=65536k"]),
        (
            "/dev/pts",
            "devpts",
            "devpts",
            vec!["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", "gid=5"],
        ),
        ("/dev/mqueue", "mqueue", "mqueue", vec!["nosuid", "noexec", "nodev"]),
        ("/sys", "sysfs", "sysfs", vec!["nosuid", "noexec", "nodev", system]),
        ("/sys/fs/cgroup", "cgroup", "cgroup", vec!["nosuid", "noexec", "nodev", "relatime", system]),
    ];
    let all = || blueprint.mounts.iter().chain(&blueprint.extras.mounts);
    let is_replaced = |target: &str| all().any(|mount| mount.target == target);
    let mut list: Vec<Value> = standard
        .into_iter()
        .filter(|(target, ..)| !is_replaced(target))
        .map(|(target, kind, source, options)| {
            json!({"destination": target, "type": kind, "source": source, "options": options})
        })
        .collect();
    let mut ours: Vec<&HostMount> = all().collect();
    // A mount below another must come after it.
    ours.sort_by_key(|mount| mount.target.split('/').filter(|part| !part.is_empty()).count());
    list.extend(ours.into_iter().map(|mount| {
        let access = mount.access.option();
        json!({
            "destination": mount.target, "type": "bind", "source": mount.source,
            "options": ["rbind", mount.propagation, access],
        })
    }));
    Value::Array(list)
}
