//! The systemd cgroup driver: unit names, and limits as unit properties.
//!
//! systemd rewrites the cgroup files of its units on every reload, so limits must go through it.
//! Units are named as by upstream's kubelet and containerd, which monitoring agents rely on.
//! `systemctl` waits for its job and works on hosts without a D-Bus daemon.

use std::io;
use std::path::Path;
use std::process::Command;

use tokio::runtime::{Handle, RuntimeFlavor};

use super::limits::Setting;

/// runc names a container's scope `PREFIX-ID.scope`.
pub(super) const SCOPE_PREFIX: &str = "cri-containerd";
/// Where `set-property --runtime` keeps its drop-ins.
const DROP_INS: &str = "/run/systemd/system.control";
/// systemd parses `CPUQuota=` into 32 bits.
const MAX_QUOTA_PERCENT: u64 = 10_000_000;

/// The cgroup of the slice for a cgroupfs path: `/a/b-c` becomes `/a.slice/a-b_c.slice`.
pub(super) fn slice_path(path: &str) -> String {
    let parts: Vec<String> = path
        .split('/')
        .filter(|part| !part.is_empty())
        .map(|part| part.trim_end_matches(".slice").replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
        .collect();
    (1..=parts.len()).map(|depth| format!("/{}.slice", parts[..depth].join("-"))).collect()
}

/// The unit that owns a cgroup.
pub(super) fn unit(group: &str) -> &str {
    group.rsplit('/').next().unwrap_or(group)
}

/// The cgroups of the slice and the scope for an OCI `cgroupsPath` of the form `SLICE:PREFIX:ID`.
pub(crate) fn parse_oci_path(path: &str) -> Option<(String, String)> {
    let (slice, name) = path.split_once(".slice:")?;
    let slice = slice_path(&slice.replace('-', "/"));
    let scope = format!("{slice}/{}.scope", name.replace(':', "-"));
    Some((slice, scope))
}

/// The pod UID in the name of a slice.
pub(super) fn pod_uid(slice: &str) -> Option<String> {
    Some(slice.strip_suffix(".slice")?.rsplit_once('-')?.1.strip_prefix("pod")?.replace('_', "-"))
}

/// Starts a slice and its parents. Slices need no unit file.
pub(super) fn start(group: &str) -> io::Result<()> {
    systemctl(&["start", unit(group)])
}

/// Stops a slice and removes its drop-ins.
pub(super) fn stop(group: &str) -> io::Result<()> {
    systemctl(&["stop", unit(group)])?;
    match std::fs::remove_dir_all(Path::new(DROP_INS).join(format!("{}.d", unit(group)))) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Applies cgroup v2 settings to a slice or scope until the next boot.
pub(super) fn set<'a>(group: &str, settings: impl Iterator<Item = &'a Setting>) -> io::Result<()> {
    let properties = settings.map(property).collect::<io::Result<Vec<_>>>()?;
    if properties.is_empty() {
        return Ok(());
    }
    let mut arguments = vec!["set-property", "--runtime", unit(group)];
    arguments.extend(properties.iter().flat_map(|some| some.split(' ')));
    systemctl(&arguments)
}

/// One setting's properties, separated by spaces.
fn property(setting: &Setting) -> io::Result<String> {
    let value = if setting.value == "max" { "infinity" } else { &setting.value };
    Ok(match setting.file {
        "cpu.weight" => format!("CPUWeight={value}"),
        "cpu.max" => {
            match value.split_once(' ').map(|(quota, period)| (quota.parse::<u64>(), period.parse::<u64>())) {
                // Rounded up, as runc does: systemd keeps only whole percents across a reload.
                Some((Ok(quota), Ok(period))) => {
                    let percent = quota.saturating_mul(100).div_ceil(period.max(1)).min(MAX_QUOTA_PERCENT);
                    format!("CPUQuota={percent}% CPUQuotaPeriodSec={period}us")
                }
                _ => "CPUQuota=".to_owned(),
            }
        }
        "cpuset.cpus" => format!("AllowedCPUs={value}"),
        "memory.max" => format!("MemoryMax={value}"),
        "pids.max" => format!("TasksMax={value}"),
        other => return Err(io::Error::other(format!("no systemd property for {other}"))),
    })
}

fn systemctl(arguments: &[&str]) -> io::Result<()> {
    // With NOTIFY_SOCKET, systemctl would report its exit status as the kubelet's.
    let run = || Command::new("systemctl").args(arguments).env_remove("NOTIFY_SOCKET").output();
    let output = match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(run),
        _ => run(),
    };
    let why = match output {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("systemctl {}: {why}", arguments.join(" "))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cgroups::Cgroups;
    use crate::pod::QosClass;

    #[test]
    fn names_are_those_of_upstream() {
        let cgroups = Cgroups { uses_systemd: true, ..Cgroups::detect(Path::new("/absent"), "/") };
        let pod = cgroups.of_pod("a-1", QosClass::Burstable);
        assert_eq!(pod, "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-poda_1.slice");
        assert_eq!(pod_uid(unit(&pod)).as_deref(), Some("a-1"));
        assert_eq!(pod_uid("kubepods-burstable.slice"), None);
        let (oci, scope) = (cgroups.oci_path(&pod, "c0"), cgroups.of_container(&pod, "c0"));
        assert_eq!(oci, "kubepods-burstable-poda_1.slice:cri-containerd:c0");
        assert_eq!(scope, format!("{pod}/cri-containerd-c0.scope"));
        assert_eq!(parse_oci_path(&oci), Some((pod, scope)));
        assert_eq!(parse_oci_path("/kubepods/poda-1/c0"), None);
    }

    #[test]
    fn limits_become_properties() {
        for (file, value, expected) in [
            ("cpu.max", "25500 100000", "CPUQuota=26% CPUQuotaPeriodSec=100000us"),
            ("cpu.max", "5000 10000", "CPUQuota=50% CPUQuotaPeriodSec=10000us"),
            ("cpu.max", "max 100000", "CPUQuota="),
            ("memory.max", "max", "MemoryMax=infinity"),
            ("memory.max", "4096", "MemoryMax=4096"),
            ("cpuset.cpus", "0-1,3", "AllowedCPUs=0-1,3"),
        ] {
            let setting = Setting { controller: "", file, value: value.to_owned() };
            assert_eq!(property(&setting).expect("a property"), expected);
        }
    }
}
