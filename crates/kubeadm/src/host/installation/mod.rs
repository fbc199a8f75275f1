//! The daemons installed on a host, with the options given to `kubeadm init` or `join`.
//!
//! The systemd units, `network.json` and `extra-args.json` record those options. Every later command reads them back from
//! there, so none needs `--cert-dir` or `--cri-socket` again, nor a running API server.

mod read;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::Context as _;

use crate::cluster::daemons::{ControlPlane, Daemon, Node};
use crate::cluster::extra_args::{self, ExtraArgs};
use crate::cluster::features::Features;
use crate::cluster::network::{self, NetworkConfig};
use crate::host::units::{self, Unit};
use crate::host::{CNI_PLUGINS, Host, static_pods, systemd};
use crate::layout::{SHARED_CACHE, STORE_BOOTSTRAP_FILE, WORKER_DNS_KUBECONFIG};
use crate::os::files;

pub use read::installed_host;
pub(crate) use read::manages_encryption;

/// The daemons of a host and their options.
#[derive(Clone, Debug)]
pub struct Installation {
    /// Its files and programs.
    pub host: Host,
    /// The kubelet's and kube-proxy's options.
    pub node: Node,
    /// The control plane's options, if the host runs one.
    pub control_plane: Option<ControlPlane>,
    /// The features of the control plane.
    pub features: Features,
    /// The network settings.
    pub network: NetworkConfig,
    /// The operator's own daemon flags.
    pub extra_args: ExtraArgs,
    /// Whether the host's address is that of its default route, and may change with it.
    pub detects_address: bool,
}

impl Installation {
    /// The daemons, in the order in which they start.
    #[must_use]
    pub fn daemons(&self) -> Vec<Daemon> {
        let mut daemons = Vec::new();
        if let Some(plane) = &self.control_plane {
            daemons.extend(plane.daemons());
            daemons.push(plane.dns(&self.node.domain));
        } else {
            daemons.push(self.node.dns(WORKER_DNS_KUBECONFIG));
        }
        daemons.extend(self.node.daemons());
        daemons.retain(|daemon| self.network.runs(daemon.name));
        for daemon in &mut daemons {
            self.network.configure(daemon, &self.node);
            if daemon.name == "kube-apiserver" {
                daemon.set("store-bootstrap-file", STORE_BOOTSTRAP_FILE);
                daemon.set("store-join-file", format!("{SHARED_CACHE}/api-servers"));
            }
            if daemon.name == "kube-dns" {
                daemon.set("cache-dir", network::DNS_CACHE);
            }
            if daemon.name == "kube-proxy" {
                daemon.set("cache-dir", network::PROXY_CACHE);
            }
            daemon
                .flags
                .extend(self.features.iter().flat_map(|feature| feature.flags(daemon.name, &self.host)));
            if daemon.name == "kubelet" {
                // CNI add-ons install their plugins in /opt/cni/bin, wherever the distribution has its own.
                daemon.set("cni-bin-dir", CNI_PLUGINS.join(","));
                if self.detects_address {
                    daemon.flags.retain(|(flag, _)| flag != "node-ip" && flag != "address");
                }
                let on_hosts = [("cgroup-driver", "auto"), ("tune-kernel", "true")];
                daemon.flags.extend(on_hosts.map(|(flag, value)| (flag.to_owned(), value.to_owned())));
            }
            self.extra_args.configure(daemon);
        }
        share_offline_boot(&mut daemons);
        daemons
    }

    /// Checks that the daemons accept some of the operator's flags.
    ///
    /// # Errors
    /// A flag is unknown, invalid, or names a missing file.
    pub fn check(&self, flags: &ExtraArgs) -> anyhow::Result<()> {
        self.daemons()
            .iter()
            .try_for_each(|daemon| flags.check(daemon, &self.host.programs.join(daemon.name)))
    }

    /// All units. The API server's is the last: it records the address, so an interrupted change of
    /// address is repeated.
    #[must_use]
    pub fn units(&self) -> Vec<Unit> {
        let kubeadm = self.host.programs.join("kubeadm");
        let mut all = units::renewal(&kubeadm, &self.host.pki);
        all.push(units::monitor(&kubeadm));
        for daemon in self.daemons().iter().rev() {
            let render =
                if self.reason_for_root(daemon).is_some() { units::daemon_as_root } else { units::daemon };
            all.push(render(daemon, &self.host.programs.join(daemon.name)));
        }
        all
    }

    /// Writes the features' configuration files and the units, and reloads systemd.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_units(&self) -> anyhow::Result<()> {
        self.features.iter().try_for_each(|feature| feature.ensure_file(&self.host))?;
        self.write_json(network::FILE, &self.network)?;
        self.write_json(extra_args::FILE, &self.extra_args)?;
        if self.daemons().iter().any(|daemon| static_pods::is_read_by(&self.host, daemon)) {
            let directory = static_pods::directory(&self.host);
            fs::create_dir_all(&directory)
                .with_context(|| format!("cannot create {}", directory.display()))?;
        }
        systemd::write(&self.host.units, &self.units())
    }

    /// Stops the services whose units [`Self::write_units`] would change, so that starting them applies it.
    pub(crate) fn stop_outdated(&self) -> anyhow::Result<()> {
        for unit in self.units() {
            if fs::read_to_string(self.host.units.join(&unit.name)).is_ok_and(|text| text != unit.text) {
                systemd::systemctl(&["stop", &unit.name])?;
            }
        }
        Ok(())
    }

    fn write_json(&self, name: &str, value: &impl serde::Serialize) -> anyhow::Result<()> {
        files::write(&self.host.configuration.join(name), serde_json::to_string_pretty(value)? + "\n", 0o644)
    }

    /// Warns about daemons that cannot have the user that their unit file gives them.
    pub fn warn_about_root(&self, say: &dyn Fn(&str)) {
        for daemon in self.daemons() {
            if let Some(reason) = self.reason_for_root(&daemon) {
                say(&format!("\t[WARNING ServiceUser]: {} runs as root, because {reason}", daemon.name));
            }
        }
    }

    fn reason_for_root(&self, daemon: &Daemon) -> Option<String> {
        let program = self.host.programs.join(daemon.name);
        if !units::daemon(daemon, &program).has_own_user() {
            return None;
        }
        let is_private =
            |path: &&Path| fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 1 == 0);
        if let Some(private) = program.ancestors().find(is_private) {
            return Some(format!("other users have no access to {}", private.display()));
        }
        // Only a unit that runs as root today can depend on it.
        let text = fs::read_to_string(self.host.units.join(daemon.unit())).ok()?;
        if (Unit { name: daemon.unit(), text }).has_own_user() {
            return None;
        }
        let overrides =
            [Path::new("/etc/default").join(daemon.name), self.host.units.join(daemon.unit() + ".d")];
        let found = overrides.into_iter().find(|path| path.exists())?;
        Some(format!("{} may name files that only root can read", found.display()))
    }
}

/// Makes the kubelet's `--offline-boot` the node's one switch: its Pods need kube-proxy and kube-dns.
fn share_offline_boot(daemons: &mut [Daemon]) {
    const FLAG: &str = "offline-boot";
    if daemons.iter().any(|daemon| daemon.name == "kubelet" && daemon.flag(FLAG) == Some("true")) {
        for daemon in daemons.iter_mut().filter(|daemon| matches!(daemon.name, "kube-proxy" | "kube-dns")) {
            daemon.set(FLAG, true);
        }
    }
}

/// Starts, now and at each boot, the units that maintain a host's certificates and address.
///
/// # Errors
/// systemd refuses.
pub fn start_maintenance() -> anyhow::Result<()> {
    let timer = format!("{}.timer", units::RENEWAL);
    systemd::systemctl(&["enable", "--quiet", "--no-reload", &timer, units::MONITOR])?;
    systemd::systemctl(&["restart", &timer, units::MONITOR]).map(drop)
}

/// Keeps other kubeadm processes from changing certificates and units until the result is dropped.
///
/// # Errors
/// The host belongs to no cluster.
pub fn lock(host: &Host) -> anyhow::Result<File> {
    let locked = File::open(&host.configuration).and_then(|file| file.lock().map(|()| file));
    locked.with_context(|| format!("cannot lock {}", host.configuration.display()))
}

/// Like [`lock`], but `None` instead of waiting.
pub(crate) fn try_lock(host: &Host) -> Option<File> {
    File::open(&host.configuration).ok().filter(|file| file.try_lock().is_ok())
}
