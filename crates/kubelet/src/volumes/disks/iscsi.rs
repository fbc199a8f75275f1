//! Disks of iSCSI targets, by the host's initiator (`iscsiadm`, which is part of
//! open-iscsi).

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::types::core::v1::{ISCSIPersistentVolumeSource, ISCSIVolumeSource, SecretReference};
use serde::{Deserialize, Serialize};

use super::scsi::Devices;
use crate::volumes::kernel::run;

/// How long a disk may take to appear after the login.
const APPEARS: Duration = Duration::from_secs(30);
/// How long several paths may take to be put together.
const JOINS: Duration = Duration::from_secs(10);
/// How often each portal is tried.
const ROUNDS: usize = 2;

/// Exit codes of `iscsiadm`: no such session, there is one already, no such record.
const NO_SESSION: i32 = 2;
const SESSION_EXISTS: i32 = 15;
const NO_RECORD: i32 = 21;

/// A disk of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Unit {
    /// Addresses with ports.
    portals: Vec<String>,
    pub(super) target: String,
    number: i32,
    /// The initiator's interface: as it is set up on the host, or one of the volume's own
    /// with its own name of the initiator.
    interface: String,
    own: Option<Own>,
    discovery_has_password: bool,
    session_has_password: bool,
}

/// What an interface of a volume's own is made of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Own {
    model: String,
    initiator: String,
}

/// A pod's own source, as persistent volumes have it.
pub(super) fn persistent(source: &ISCSIVolumeSource) -> ISCSIPersistentVolumeSource {
    let secret = |secret: &api::types::core::v1::LocalObjectReference| SecretReference {
        name: Some(secret.name.clone()),
        namespace: None,
    };
    ISCSIPersistentVolumeSource {
        chap_auth_discovery: source.chap_auth_discovery,
        chap_auth_session: source.chap_auth_session,
        fs_type: source.fs_type.clone(),
        initiator_name: source.initiator_name.clone(),
        iqn: source.iqn.clone(),
        iscsi_interface: source.iscsi_interface.clone(),
        lun: source.lun,
        portals: source.portals.clone(),
        read_only: source.read_only,
        secret_ref: source.secret_ref.as_ref().map(secret),
        target_portal: source.target_portal.clone(),
    }
}

/// A portal with its port.
fn with_port(portal: &str) -> String {
    if portal.ends_with(']') || !portal.contains(':') { format!("{portal}:3260") } else { portal.to_owned() }
}

impl Unit {
    pub(super) fn of(source: &ISCSIPersistentVolumeSource, volume: &str) -> Self {
        let mut portals = Vec::new();
        for portal in std::iter::once(&source.target_portal).chain(source.portals.iter().flatten()) {
            let portal = with_port(portal);
            if !portals.contains(&portal) {
                portals.push(portal);
            }
        }
        let model = source.iscsi_interface.clone().unwrap_or_else(|| "default".to_owned());
        let initiator = source.initiator_name.clone().filter(|name| !name.is_empty());
        Self {
            interface: match initiator {
                Some(_) => format!("{}:{volume}", portals[0]),
                None => model.clone(),
            },
            own: initiator.map(|initiator| Own { model, initiator }),
            portals,
            target: source.iqn.clone(),
            number: source.lun,
            discovery_has_password: source.chap_auth_discovery == Some(true),
            session_has_password: source.chap_auth_session == Some(true),
        }
    }

    pub(super) const fn has_passwords(&self) -> bool {
        self.discovery_has_password || self.session_has_password
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        (&self.target, self.number) == (&other.target, other.number)
    }

    /// Whether another disk comes through the same session.
    pub(super) fn shares_session(&self, other: &Self) -> bool {
        self.target == other.target
            && self.interface == other.interface
            && self.portals.iter().any(|portal| other.portals.contains(portal))
    }
}

/// The host's initiator.
#[derive(Clone, Debug)]
pub(super) struct Initiator {
    program: String,
    devices: Devices,
}

impl Initiator {
    pub(super) fn new(program: &Path, devices: Devices) -> Self {
        Self { program: program.display().to_string(), devices }
    }

    /// Runs the initiator's tool on a record; some exit codes are as good as done.
    async fn run(&self, record: &[&str], work: &[&str], fine: &[i32]) -> io::Result<String> {
        match run(&self.program, &[record, work].concat()).await {
            Ok(output) => Ok(output),
            Err((Some(code), _)) if fine.contains(&code) => Ok(String::new()),
            Err((_, why)) => Err(io::Error::other(why)),
        }
    }

    async fn set(&self, record: &[&str], key: &str, value: &str) -> io::Result<()> {
        self.run(record, &["-o", "update", "-n", key, "-v", value], &[]).await.map(drop)
    }

    /// Changes what is only good to have.
    async fn prefer(&self, record: &[&str], key: &str, value: &str) {
        if let Err(error) = self.set(record, key, value).await {
            tracing::warn!(key, value, %error, "cannot update an iSCSI setting");
        }
    }

    /// The kernel's names of a disk, by the portals that it is seen through.
    fn links(&self, unit: &Unit, portals: &[String]) -> Vec<String> {
        let end = |portal: &String| {
            let address = portal.replace(['[', ']'], "");
            format!("ip-{address}-iscsi-{}-lun-{}", unit.target, unit.number)
        };
        let ends: Vec<String> = portals.iter().map(end).collect();
        self.devices.linked("dev/disk/by-path", |link| {
            // An adapter that speaks iSCSI itself comes first.
            let mut starts = ends.iter().filter_map(|end| link.strip_suffix(end.as_str()));
            starts.any(|start| start.is_empty() || start.ends_with('-'))
        })
    }

    /// Logs in where need be; gives the disk's device. One portal of several is enough.
    pub(super) async fn attach(&self, unit: &Unit, secret: &HashMap<String, String>) -> io::Result<PathBuf> {
        let found = self.links(unit, &unit.portals);
        let is_whole = found.len() >= unit.portals.len();
        if let Some((device, is_above)) = self.devices.best(&found)
            && (is_above || is_whole)
        {
            return Ok(device);
        }
        if let Some(own) = &unit.own {
            self.make_interface(&unit.interface, own).await?;
        }
        let mut last = None;
        for _round in 0..ROUNDS {
            for portal in &unit.portals {
                if self.links(unit, std::slice::from_ref(portal)).is_empty()
                    && let Err(error) = self.reach(unit, portal, secret).await
                {
                    last = Some(io::Error::other(format!("portal {portal}: {error}")));
                }
            }
        }
        let best = || self.devices.best(&self.links(unit, &unit.portals));
        if unit.portals.len() > 1 {
            until(JOINS, || best().filter(|(_, is_above)| *is_above)).await;
        }
        let nothing = || io::Error::other("the target has no such LUN");
        best().map(|(device, _)| device).ok_or_else(|| last.unwrap_or_else(nothing))
    }

    /// Makes a disk appear through one portal.
    async fn reach(&self, unit: &Unit, portal: &str, secret: &HashMap<String, String>) -> io::Result<()> {
        let host = match self.host(unit, portal) {
            Some(host) => host,
            None => {
                self.log_in(unit, portal, secret).await?;
                self.host(unit, portal)
                    .ok_or_else(|| io::Error::other("logged in, but there is no session"))?
            }
        };
        self.devices.scan(&host, &format!("0 0 {}", unit.number))?;
        let portal = [portal.to_owned()];
        let appeared = until(APPEARS, || self.links(unit, &portal).pop()).await;
        appeared.map(drop).ok_or_else(|| {
            io::Error::other(format!("disk {} did not appear within {APPEARS:?}", unit.number))
        })
    }

    async fn log_in(&self, unit: &Unit, portal: &str, secret: &HashMap<String, String>) -> io::Result<()> {
        let discovery =
            ["-m", "discoverydb", "-t", "sendtargets", "-p", portal, "-I", unit.interface.as_str()];
        if let Err(error) = self.run(&discovery, &["-o", "new"], &[]).await {
            // What matters is whether the discovery works.
            tracing::debug!(portal, %error, "cannot create an iSCSI discovery record");
        }
        if unit.discovery_has_password {
            self.authenticate(&discovery, "discovery.sendtargets.auth", secret).await?;
        }
        if let Err(error) = self.run(&discovery, &["--discover"], &[]).await {
            self.forget(&discovery).await;
            return Err(error);
        }
        let node = ["-m", "node", "-p", portal, "-T", unit.target.as_str(), "-I", unit.interface.as_str()];
        // Only disks that pods ask for are to appear.
        self.prefer(&node, "node.session.scan", "manual").await;
        if unit.session_has_password {
            self.authenticate(&node, "node.session.auth", secret).await?;
        }
        if let Err(error) = self.run(&node, &["--login"], &[SESSION_EXISTS]).await {
            self.forget(&node).await;
            return Err(error);
        }
        // A machine that starts does not wait for the target: the next pod does.
        self.prefer(&node, "node.startup", "manual").await;
        Ok(())
    }

    async fn forget(&self, record: &[&str]) {
        if let Err(error) = self.run(record, &["-o", "delete"], &[NO_SESSION, NO_RECORD]).await {
            tracing::warn!(%error, "cannot remove an iSCSI record");
        }
    }

    /// Has a record use the passwords (CHAP) of a secret, whose keys are the settings.
    async fn authenticate(
        &self,
        record: &[&str],
        settings: &str,
        secret: &HashMap<String, String>,
    ) -> io::Result<()> {
        self.set(record, &format!("{settings}.authmethod"), "CHAP").await?;
        for name in ["username", "password", "username_in", "password_in"] {
            let key = format!("{settings}.{name}");
            let Some(value) = secret.get(&key).filter(|value| !value.is_empty()) else { continue };
            // What the tool says might have the password in it.
            let refused = |_| io::Error::other(format!("iscsiadm rejected {key} of the Secret"));
            self.set(record, &key, value).await.map_err(refused)?;
        }
        Ok(())
    }

    /// Makes an interface like another, but with an initiator's name of its own.
    async fn make_interface(&self, name: &str, own: &Own) -> io::Result<()> {
        let model = self.run(&["-m", "iface", "-I", &own.model], &["-o", "show"], &[]).await?;
        let record = ["-m", "iface", "-I", name];
        self.run(&record, &["-o", "new"], &[SESSION_EXISTS]).await?;
        for (key, value) in settings_of(&model) {
            self.set(&record, key, value).await?;
        }
        self.set(&record, "iface.initiatorname", &own.initiator).await
    }

    /// The host adapter of a session with a target through a portal.
    fn host(&self, unit: &Unit, portal: &str) -> Option<String> {
        let devices = &self.devices;
        let below = |directory: &str, kind: &str| {
            let names = devices.names(directory).into_iter().filter(|name| name.starts_with(kind));
            names.map(|name| (format!("{directory}/{name}"), name)).collect::<Vec<_>>()
        };
        let is_at = |connection: &str, address: &str, port: &str| {
            let read = |file: &str| devices.read(&format!("{connection}/{file}"));
            let (Some(address), Some(port)) = (read(address), read(port)) else { return false };
            let address = if address.contains(':') { format!("[{address}]") } else { address };
            format!("{address}:{port}") == portal
        };
        for (host_path, host) in below("sys/class/iscsi_host", "host") {
            for (session_path, session) in below(&format!("{host_path}/device"), "session") {
                let target = devices.read(&format!("{session_path}/iscsi_session/{session}/targetname"));
                if target.as_ref() != Some(&unit.target) {
                    continue;
                }
                let has_portal = below(&session_path, "connection").iter().any(|(path, name)| {
                    let connection = format!("{path}/iscsi_connection/{name}");
                    is_at(&connection, "persistent_address", "persistent_port")
                        || is_at(&connection, "address", "port")
                });
                if has_portal {
                    return Some(host);
                }
            }
        }
        None
    }

    /// Makes a disk disappear, and logs out unless others use the session.
    pub(super) async fn detach(&self, unit: &Unit, is_busy: bool) -> io::Result<()> {
        self.devices.remove(&self.links(unit, &unit.portals)).await?;
        if is_busy {
            return Ok(());
        }
        let gone = [NO_SESSION, NO_RECORD];
        for portal in &unit.portals {
            let node = ["-m", "node", "-p", portal, "-T", &unit.target, "-I", &unit.interface];
            self.run(&node, &["--logout"], &gone).await?;
            self.run(&node, &["-o", "delete"], &gone).await?;
        }
        if unit.own.is_some() {
            self.run(&["-m", "iface", "-I", &unit.interface], &["-o", "delete"], &gone).await?;
        }
        Ok(())
    }
}

/// The settings of an interface that another can have, too, as the tool shows them.
fn settings_of(shown: &str) -> impl Iterator<Item = (&str, &str)> {
    let settings = shown.lines().filter_map(|line| line.split_once(" = "));
    settings.map(|(key, value)| (key.trim(), value.trim())).filter(|(key, value)| {
        key.starts_with("iface.")
            && !matches!(*key, "iface.iscsi_ifacename" | "iface.initiatorname")
            && !matches!(*value, "" | "<empty>")
    })
}

/// Waits until there is something, but not for ever.
async fn until<T>(limit: Duration, find: impl Fn() -> Option<T>) -> Option<T> {
    let begun = container_runtime::time::monotonic();
    loop {
        if let Some(found) = find() {
            return Some(found);
        }
        if begun.elapsed() >= limit {
            return None;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
