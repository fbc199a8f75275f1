//! The choice of the cgroup driver.

use std::io;
use std::path::Path;

use super::{Cgroups, Version};

/// Who creates the cgroups of pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Driver {
    /// The kubelet and runc write to the cgroup file system.
    Cgroupfs,
    /// systemd: a slice for each pod, a scope for each container. Needs cgroup v2.
    Systemd,
    /// systemd where it runs on cgroup v2 and --cgroup-root is /, otherwise cgroupfs.
    Auto,
}

/// Whether systemd is the init system, by the test of `sd_booted(3)`.
#[must_use]
pub fn is_systemd_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

impl Cgroups {
    /// Selects the driver. Running containers cannot change theirs, so while there are any, their
    /// driver wins over the wanted one.
    ///
    /// # Errors
    /// The systemd driver is demanded on a host that cannot provide it.
    pub fn with_driver(self, wanted: Driver, has_systemd: bool) -> io::Result<Self> {
        let is_possible = has_systemd && self.version == Version::V2;
        let uses_systemd = match wanted {
            Driver::Systemd if !is_possible => {
                return Err(io::Error::other(
                    "--cgroup-driver=systemd needs systemd and cgroup v2; use auto or cgroupfs",
                ));
            }
            Driver::Systemd => true,
            Driver::Auto => is_possible && self.root.is_empty(),
            Driver::Cgroupfs => false,
        };
        let other = Self { uses_systemd: !uses_systemd, ..self.clone() };
        if is_possible && other.is_populated(&other.all_pods()) {
            tracing::warn!(
                driver = other.driver_name(),
                "keeping the cgroup driver of running pods until a reboot"
            );
            return Ok(other);
        }
        Ok(Self { uses_systemd, ..self })
    }

    /// The driver in use, as `KubeletConfiguration` spells it.
    #[must_use]
    pub const fn driver_name(&self) -> &'static str {
        if self.uses_systemd { "systemd" } else { "cgroupfs" }
    }

    /// Whether the systemd driver is in use.
    #[must_use]
    pub const fn uses_systemd(&self) -> bool {
        self.uses_systemd
    }

    /// Whether a cgroup v2 group or one of its descendants has a process.
    pub(super) fn is_populated(&self, group: &str) -> bool {
        let events = self.mount.join(group.trim_start_matches('/')).join("cgroup.events");
        std::fs::read_to_string(events).is_ok_and(|text| text.lines().any(|line| line == "populated 1"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn running_pods_keep_their_driver() {
        let mount = tempfile::tempdir().expect("temp dir");
        let write = |path: &str, text: &str| {
            let path = mount.path().join(path);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("mkdir");
            std::fs::write(path, text).expect("write");
        };
        let chosen = |wanted, has_systemd| {
            let cgroups = Cgroups::detect(mount.path(), "/").with_driver(wanted, has_systemd);
            cgroups.map_or("error", |cgroups| cgroups.driver_name())
        };
        assert_eq!((chosen(Driver::Auto, true), chosen(Driver::Systemd, true)), ("cgroupfs", "error"), "v1");
        write("cgroup.controllers", "cpu memory");
        assert_eq!((chosen(Driver::Auto, true), chosen(Driver::Auto, false)), ("systemd", "cgroupfs"));
        assert_eq!(chosen(Driver::Cgroupfs, true), "cgroupfs");
        write("kubepods/cgroup.events", "populated 1\nfrozen 0\n");
        assert_eq!(chosen(Driver::Auto, true), "cgroupfs");
        write("kubepods/cgroup.events", "populated 0\nfrozen 0\n");
        assert_eq!(chosen(Driver::Auto, true), "systemd");
        write("kubepods.slice/cgroup.events", "populated 1\nfrozen 0\n");
        assert_eq!(chosen(Driver::Cgroupfs, true), "systemd");
    }
}
