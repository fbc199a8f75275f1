//! Preflight checks of the kernel: version, cgroup controllers, modules and AppArmor.

use std::path::Path;

use super::{Findings, is_installed};

/// The oldest kernel of a distribution with the required systemd.
const OLDEST_KERNEL: [u32; 2] = [5, 10];
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
const MODULES: [&str; 6] = ["overlay", "bridge", "br_netfilter", "veth", "nf_tables", "nf_conntrack"];

/// Checks the kernel whose `/proc`, `/sys` and modules are below `root`.
pub(super) fn check(root: &Path, findings: &mut Findings) {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).ok();
    let release = read("proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned();
    let version: Vec<u32> = release.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    if version.as_slice() < OLDEST_KERNEL.as_slice() {
        let [major, minor] = OLDEST_KERNEL;
        findings.warning(
            "KernelVersion",
            format!("Linux {release} is not supported; use {major}.{minor} or later"),
        );
    }

    let unified = read("sys/fs/cgroup/cgroup.controllers");
    for controller in CONTROLLERS {
        let is_enabled = match &unified {
            Some(enabled) => enabled.split_whitespace().any(|name| name == controller),
            None => root.join("sys/fs/cgroup").join(controller).exists(),
        };
        if !is_enabled {
            findings.error("Cgroups", format!(
                "the {controller} cgroup controller is off, so pods' limits cannot be enforced; add \
                 cgroup_enable={controller} to the kernel command line (on a Raspberry Pi: /boot/firmware/cmdline.txt) and reboot"
            ));
        }
    }

    // In a container there is no index of the host's modules; then the kubelet reports what is missing.
    if let Some(loadable) = read(&format!("lib/modules/{release}/modules.dep")) {
        let index = loadable + &read(&format!("lib/modules/{release}/modules.builtin")).unwrap_or_default();
        for module in MODULES.iter().filter(|module| !index.contains(&format!("/{module}.ko"))) {
            findings.error("KernelModules", format!(
                "Linux {release} has no module {module}; install your distribution's generic kernel or its extra modules"
            ));
        }
        // A warning, because the backend of a joining host is not known yet.
        if !index.contains("/vxlan.ko") {
            findings.warning("KernelModules", format!(
                "Linux {release} has no module vxlan, which the default pod network needs; install your distribution's \
                 extra modules (Ubuntu on a Raspberry Pi: linux-modules-extra-raspi), or create the cluster with \
                 --pod-network-backend=host-gw"
            ));
        }
    }

    let has_apparmor =
        read("sys/module/apparmor/parameters/enabled").is_some_and(|text| text.starts_with('Y'));
    if has_apparmor && !is_installed("apparmor_parser") {
        findings.warning(
            "AppArmor",
            "apparmor_parser is missing, so containers run unconfined; on Debian: apt-get install apparmor",
        );
    } else if has_apparmor && !root.join("sys/kernel/security/apparmor").exists() {
        findings.warning(
            "AppArmor",
            "AppArmor is on, but this host cannot load profiles, so containers will not start; to run them \
             unconfined, set disable_apparmor = true in the CRI section of /etc/containerd/config.toml",
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_controller_and_module_are_named_with_the_remedy() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("proc/sys/kernel/osrelease", "5.4.0-rpi\n"),
            ("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io pids\n"),
            ("lib/modules/5.4.0-rpi/modules.dep", "a/overlay.ko.xz:\na/bridge.ko.xz:\na/veth.ko.xz:\n"),
            ("lib/modules/5.4.0-rpi/modules.builtin", "a/nf_tables.ko\na/nf_conntrack.ko\n"),
        ] {
            crate::os::files::write(&root.path().join(path), text, 0o644).unwrap();
        }
        let mut findings = Findings::default();
        check(root.path(), &mut findings);
        let [controller, module] = &findings.errors[..] else { panic!("{findings:?}") };
        assert!(
            controller.contains("cgroup_enable=memory") && module.contains("br_netfilter"),
            "{findings:?}"
        );
        assert!(findings.warnings[0].contains("5.10 or later"), "{findings:?}");
        assert!(findings.warnings[1].contains("no module vxlan"), "{findings:?}");
    }
}
