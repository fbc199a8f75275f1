//! The daemons installed on a host, with the options given to `kubeadm init` or `join`.
//!
//! `host.json` records those options, so no later command needs `--cert-dir` or `--cri-socket` again, nor a
//! running API server. The units, `network.json` and `extra-args.json` are output; release 0.2 reads them.

mod released_units;
mod spec;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::cluster::daemons::{ControlPlane, Daemon, Node};
use crate::cluster::extra_args::{self, ExtraArgs};
use crate::cluster::features::{Feature, Features};
use crate::cluster::network::{self, NetworkConfig};
use crate::host::units::{self, Unit};
use crate::host::{CNI_PLUGINS, Host, static_pods, systemd};
use crate::layout::{SHARED_CACHE, STORE_BOOTSTRAP_FILE, WORKER_DNS_KUBECONFIG};
use crate::os::files;

pub(crate) use spec::{FILE as SPEC_FILE, HostSpec};

/// The settings of a host, in `/etc/kubernetes`.
pub(crate) const FILES: [&str; 3] = [network::FILE, extra_args::FILE, SPEC_FILE];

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
    /// The installation on a host; `None` if it belongs to no cluster.
    ///
    /// # Errors
    /// Its spec cannot be read, nor the units of an earlier release.
    pub fn read(host: &Host) -> anyhow::Result<Option<Self>> {
        match read_spec(host)? {
            Some(spec) => Ok(Some(spec.installation(host))),
            None => released_units::installation(host),
        }
    }

    /// Like [`Self::read`], for commands that need a cluster.
    ///
    /// # Errors
    /// Also if the host belongs to none.
    pub fn require(host: &Host) -> anyhow::Result<Self> {
        Self::read(host)?.context("this host belongs to no cluster: there is no kubelet.service")
    }

    /// Whether the units are those of release 0.1.
    #[must_use]
    pub fn predates_monitor(&self) -> bool {
        !self.host.units.join(units::MONITOR).exists()
    }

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

    /// All units, the API server's last.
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

    /// Writes the features' configuration files, the units and the spec, and reloads systemd.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_units(&self) -> anyhow::Result<()> {
        self.write_files()?;
        systemd::systemctl(&["daemon-reload"]).map(drop)
    }

    /// The spec is the last: it records the address, so an interrupted change of address is repeated.
    pub(crate) fn write_files(&self) -> anyhow::Result<()> {
        // A new key could not decrypt what a lost one has encrypted.
        let has_key = manages_encryption(&self.host);
        for feature in
            self.features.iter().filter(|feature| !has_key || **feature != Feature::SecretsEncryption)
        {
            feature.ensure_file(&self.host)?;
        }
        if read_spec(&self.host)?.is_none() {
            files::remove(&self.host.configuration.join(SPEC_FILE))?;
        }
        self.write_json(network::FILE, &self.network)?;
        self.write_json(extra_args::FILE, &self.extra_args)?;
        if self.daemons().iter().any(|daemon| static_pods::is_read_by(&self.host, daemon)) {
            let directory = static_pods::directory(&self.host);
            fs::create_dir_all(&directory)
                .with_context(|| format!("cannot create {}", directory.display()))?;
        }
        for unit in self.units() {
            files::write(&self.host.units.join(&unit.name), &unit.text, 0o644)?;
        }
        self.write_json(SPEC_FILE, &HostSpec::of(self))
    }

    /// The units and settings that [`Self::write_files`] replaces.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        let units = self.units().into_iter().map(|unit| self.host.units.join(unit.name));
        units.chain(FILES.map(|name| self.host.configuration.join(name))).collect()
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

/// The spec, unless the units are of a release without one: after a downgrade, that has changed only them.
pub(super) fn read_spec(host: &Host) -> anyhow::Result<Option<HostSpec>> {
    let unit = files::read(&host.units.join("kubelet.service"))?;
    if unit.is_some_and(|text| text.contains(units::HEAD)) {
        files::read_versioned(&host.configuration.join(SPEC_FILE), spec::VERSION)
    } else {
        Ok(None)
    }
}

/// Whether the API server has kubeadm's EncryptionConfiguration. Otherwise a file of that name is the
/// operator's own, or a leftover.
pub(crate) fn manages_encryption(host: &Host) -> bool {
    let features =
        read_spec(host).ok().flatten().map_or_else(|| released_units::features(host), |spec| spec.features);
    features.contains(&Feature::SecretsEncryption)
}

/// `host` with the PKI directory and the containerd socket of its installation, as far as they can be read.
#[must_use]
pub fn installed_host(host: Host) -> Host {
    match read_spec(&host) {
        Ok(Some(HostSpec { pki, containerd, .. })) => Host { pki, containerd, ..host },
        // `kubeadm reset` must work with a damaged spec too.
        _ => released_units::paths(host),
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
