//! Facts about the machine, read from the kernel.

use std::path::Path;

use container_runtime::cgroups::Cgroups;
use container_runtime::cgroups::limits::Memory;
use container_runtime::oci::security_modules::SecurityModules;
use container_runtime::oci::{ALL_CAPABILITIES, HostInfo};

/// Memory of the machine, in bytes.
#[must_use]
pub fn memory() -> u64 {
    meminfo("MemTotal")
}

/// Memory that could be given to a new process, in bytes.
#[must_use]
pub fn memory_available() -> u64 {
    meminfo("MemAvailable")
}

fn meminfo(name: &str) -> u64 {
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
        .and_then(|value| value.split_whitespace().next()?.parse::<u64>().ok())
        .unwrap_or_default()
        * 1024
}

/// The machine, as container specifications depend on it.
#[must_use]
pub fn machine(cgroups: &Cgroups, root: &Path) -> HostInfo {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("CapBnd:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .unwrap_or(u64::MAX);
    let capabilities: Vec<&'static str> = ALL_CAPABILITIES
        .iter()
        .enumerate()
        .filter(|(bit, _)| mask & (1 << bit) != 0)
        .map(|(_, name)| *name)
        .collect();
    let own =
        std::fs::read_to_string("/proc/self/oom_score_adj").ok().and_then(|text| text.trim().parse().ok());
    // A kernel without user namespaces has no such file.
    let uid_map = std::fs::read_to_string("/proc/self/uid_map").ok();
    let lowest = lowest_oom_score_adj(&capabilities, uid_map.as_deref(), own.unwrap_or(0));
    let pages = huge_pages();
    let sizes = pages.iter().map(|(size, _)| *size);
    HostInfo {
        cgroups: cgroups.version(),
        page_sizes: if cgroups.limits_huge_pages() { sizes.collect() } else { Vec::new() },
        // Swap is not for pods, unless somebody says so.
        memory: Memory { whole: memory(), swap: cgroups.limits_swap().then_some(0) },
        capabilities,
        lowest_oom_score_adj: lowest,
        seccomp_profiles: root.join("seccomp"),
        hostname: nix::unistd::gethostname()
            .ok()
            .and_then(|name| name.into_string().ok())
            .unwrap_or_default(),
        confinement: SecurityModules::detect(),
    }
}

/// Lowering an OOM score needs `CAP_SYS_RESOURCE` in the initial user namespace. Root in a system
/// container has the capability only in its own namespace.
fn lowest_oom_score_adj(capabilities: &[&str], uid_map: Option<&str>, own: i64) -> i64 {
    let is_initial = uid_map.is_none_or(|map| map.split_whitespace().eq(["0", "0", "4294967295"]));
    if is_initial && capabilities.contains(&"CAP_SYS_RESOURCE") { -1000 } else { own }
}

/// Whether containers get AppArmor profiles, given the result of loading the default one. They run
/// unconfined only if that failed and the operator set `disable_apparmor`, so that neither a failure
/// nor a setting that earlier releases ignored removes the protection by itself.
pub(crate) fn keeps_apparmor(loaded: std::io::Result<()>, is_disabled: bool) -> bool {
    match loaded {
        Ok(()) if is_disabled => {
            tracing::warn!("ignoring disable_apparmor, because AppArmor works on this host")
        }
        Ok(()) => {}
        Err(error) if is_disabled => {
            tracing::warn!(%error, "AppArmor does not confine containers: profiles cannot be loaded, and disable_apparmor is set");
            return false;
        }
        Err(error) => {
            tracing::warn!(%error, "cannot load the default AppArmor profile; to run containers unconfined, set containerd's disable_apparmor");
        }
    }
    true
}

/// The machine's own addresses: that of the default route.
#[must_use]
pub fn addresses() -> Vec<std::net::IpAddr> {
    crate::network::uplink::detect(None, false).into_iter().collect()
}

/// How many processes the machine may have.
#[must_use]
pub fn most_processes() -> u64 {
    let number =
        |path: &str| std::fs::read_to_string(path).ok().and_then(|text| text.trim().parse::<u64>().ok());
    let limits = [number("/proc/sys/kernel/pid_max"), number("/proc/sys/kernel/threads-max")];
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}

/// How many processes and threads the machine has.
#[must_use]
pub fn processes() -> u64 {
    let loadavg = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    loadavg.split(['/', ' ']).nth(4).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The machine's huge pages: size and number.
#[must_use]
pub fn huge_pages() -> Vec<(u64, u64)> {
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let entries = std::fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten();
    let mut pages: Vec<(u64, u64)> = entries
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let size = number(name.strip_prefix("hugepages-")?.strip_suffix("kB")?)? * 1024;
            Some((size, number(&std::fs::read_to_string(entry.path().join("nr_hugepages")).ok()?)?))
        })
        .collect();
    pages.sort_unstable();
    pages
}

/// The machine's swap, in bytes.
#[must_use]
pub fn swap() -> u64 {
    meminfo("SwapTotal")
}

/// `status.nodeInfo`.
#[must_use]
pub fn node_info(containerd: &str) -> serde_json::Value {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let os = read("/etc/os-release");
    let image = os
        .lines()
        .find_map(|line| line.strip_prefix("PRETTY_NAME="))
        .unwrap_or_default()
        .trim_matches('"')
        .to_owned();
    let swap = swap();
    let machine = read("/etc/machine-id");
    let uuid = read("/sys/class/dmi/id/product_uuid");
    serde_json::json!({
        "architecture": container_runtime::images::store::architecture(),
        "bootID": read("/proc/sys/kernel/random/boot_id"),
        "containerRuntimeVersion": format!("containerd://{containerd}"),
        "kernelVersion": read("/proc/sys/kernel/osrelease"),
        "kubeProxyVersion": "",
        "kubeletVersion": format!("v1.36.0-corten.{}", env!("CARGO_PKG_VERSION")),
        "machineID": machine.clone(),
        "operatingSystem": "linux",
        "osImage": image,
        "swap": (swap > 0).then(|| serde_json::json!({"capacity": swap})),
        "systemUUID": if uuid.is_empty() { machine } else { uuid },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn apparmor_is_dropped_only_if_it_fails_and_is_disabled() {
        for (loads, is_disabled, expected) in
            [(true, false, true), (true, true, true), (false, false, true), (false, true, false)]
        {
            let loaded = if loads { Ok(()) } else { Err(std::io::Error::other("denied")) };
            assert_eq!(keeps_apparmor(loaded, is_disabled), expected, "{loads} {is_disabled}");
        }
    }

    #[test]
    fn oom_scores_are_lowered_only_in_the_initial_user_namespace() {
        let initial = Some("         0          0 4294967295\n");
        for (capability, uid_map, expected) in [
            ("CAP_SYS_RESOURCE", initial, -1000),
            ("CAP_SYS_RESOURCE", None, -1000),
            ("CAP_SYS_RESOURCE", Some("         0     100000      65536\n"), 100),
            ("CAP_CHOWN", initial, 100),
        ] {
            assert_eq!(lowest_oom_score_adj(&[capability], uid_map, 100), expected, "{uid_map:?}");
        }
    }
}
