//! `journal.json`: the unfinished commands of a host.
//!
//! Every step of a command can be repeated, so the journal holds no position. It says that the host's files
//! are an installation's own, or to which state a change returns if it fails.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::Features;
use crate::cluster::network::NetworkConfig;
use crate::host::Host;
use crate::host::installation::{HostSpec, Installation};
use crate::os::files;

const FILE: &str = "journal.json";
const VERSION: u64 = 1;
/// The records in which release 0.2 kept an unfinished `init` or `join`, `reconfigure`, and `restore`.
const INSTALLING: &str = "installing.json";
const RECONFIGURING: &str = "reconfiguring.json";
const REBUILDING: &str = "rebuilding";
/// The names of the journal's files in `/etc/kubernetes`.
pub(crate) const FILES: [&str; 4] = [INSTALLING, RECONFIGURING, REBUILDING, FILE];
/// The option of an installation that names its command.
pub(crate) const COMMAND: &str = "command";
pub(crate) const RESTORE: &str = "restore";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Journal {
    version: u64,
    /// The options of an unfinished `init`, `join` or `restore` that its repetition must have too.
    pub(crate) installing: Option<BTreeMap<String, String>>,
    pub(crate) change: Option<PendingChange>,
}

/// An unfinished `reconfigure` or `upgrade`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PendingChange {
    /// The last spec with which the daemons ran.
    pub(crate) previous: HostSpec,
    /// The specs that files and daemons may have instead. Empty once the daemons are ready with the change.
    pub(crate) attempted: Vec<HostSpec>,
    /// The daemons that were not ready with `previous` either.
    pub(crate) unready: Vec<String>,
    pub(crate) upgrade: Option<PendingUpgrade>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PendingUpgrade {
    /// The directory of the new programs.
    pub(crate) release: PathBuf,
    /// The settings and units as the previous release wrote them; `None` for a file that it lacked.
    pub(crate) files: BTreeMap<PathBuf, Option<String>>,
    pub(crate) rollback: Option<Rollback>,
}

/// A rollback that has begun. It must end before anything else: the programs may be of two releases.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rollback {
    pub(crate) reason: String,
    pub(crate) has_programs: bool,
}

#[derive(Deserialize)]
struct ReleasedInstalling {
    #[serde(default)]
    options: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReleasedReconfiguring {
    extra_args: ExtraArgs,
    network: NetworkConfig,
    features: Features,
    address: IpAddr,
    detects_address: bool,
    unready: Vec<String>,
}

impl Journal {
    pub(crate) fn read(host: &Host) -> anyhow::Result<Self> {
        let path = |name: &str| host.configuration.join(name);
        if let Some(journal) = files::read_versioned(&path(FILE), VERSION)? {
            return Ok(journal);
        }
        let installing = if files::read(&path(REBUILDING))?.is_some() {
            Some([(COMMAND.to_owned(), RESTORE.to_owned())].into())
        } else {
            files::read_versioned::<ReleasedInstalling>(&path(INSTALLING), 1)?.map(|record| record.options)
        };
        let change = files::read_versioned::<ReleasedReconfiguring>(&path(RECONFIGURING), 1)?;
        let change = change.map(|record| record.migrate(host)).transpose()?;
        Ok(Self { version: VERSION, installing, change })
    }

    /// Replaces the journal. An empty one has no file.
    pub(crate) fn write(&self, host: &Host) -> anyhow::Result<()> {
        let is_empty = self.installing.is_none() && self.change.is_none();
        if !is_empty {
            let text = serde_json::to_string_pretty(&Self { version: VERSION, ..self.clone() })?;
            files::write(&host.configuration.join(FILE), text, 0o600)?;
        }
        let mut obsolete = FILES.iter().filter(|name| is_empty || **name != FILE);
        obsolete.try_for_each(|name| files::remove(&host.configuration.join(name)))
    }

    /// The command of an unfinished installation.
    pub(crate) fn installing_command(&self) -> Option<&str> {
        self.installing.as_ref().map(|options| options.get(COMMAND).map_or("", String::as_str))
    }

    /// Whether `kubeadm restore` has yet to finish rebuilding this control plane.
    pub(crate) fn is_rebuilding(&self) -> bool {
        self.installing_command() == Some(RESTORE)
    }

    /// Whether an installation is unfinished. It is an error if that had other values for these options.
    pub(crate) fn resumes(&self, options: &[(&str, String)]) -> anyhow::Result<bool> {
        let Some(recorded) = &self.installing else { return Ok(false) };
        for (name, value) in options {
            let recorded = recorded.get(*name).map_or("", String::as_str);
            ensure!(
                recorded == value,
                "an unfinished installation on this host has the {name} {recorded:?}, not {value:?}; repeat its \
                 command to resume it, or start over with: kubeadm reset"
            );
        }
        Ok(true)
    }

    /// The change whose daemons have not become ready, if there is one.
    pub(crate) fn interrupted(&self) -> Option<&PendingChange> {
        self.change.as_ref().filter(|change| !change.attempted.is_empty())
    }
}

impl ReleasedReconfiguring {
    fn migrate(self, host: &Host) -> anyhow::Result<PendingChange> {
        let attempted = HostSpec::of(&Installation::require(host)?);
        let mut previous = attempted.clone();
        (previous.extra_args, previous.network, previous.features) =
            (self.extra_args, self.network, self.features);
        previous.node_ip = (!self.detects_address).then_some(self.address);
        previous.control_plane.iter_mut().for_each(|plane| plane.address = self.address);
        Ok(PendingChange { previous, attempted: vec![attempted], unready: self.unready, upgrade: None })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::cluster::features::Feature;
    use crate::fixtures;

    #[test]
    fn only_the_same_command_resumes_an_installation_of_any_release() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let options = [(COMMAND, "init".to_owned()), ("node name", "one".to_owned())];
        assert!(!Journal::read(&host).unwrap().resumes(&options).unwrap());
        let released = r#"{"version": 1, "options": {"command": "init", "node name": "one"}}"#;
        files::write(&host.configuration.join(INSTALLING), released, 0o644).unwrap();
        for _ in 0..2 {
            let journal = Journal::read(&host).unwrap();
            assert!(journal.resumes(&options).unwrap() && !journal.is_rebuilding());
            let error = journal.resumes(&[("node name", "two".to_owned())]).unwrap_err().to_string();
            assert!(error.contains(r#"the node name "one", not "two""#), "{error}");
            journal.write(&host).unwrap();
        }
        Journal::default().write(&host).unwrap();
        assert_eq!(fs::read_dir(&host.configuration).unwrap().count(), 0);

        fs::write(host.configuration.join(REBUILDING), "").unwrap();
        assert!(Journal::read(&host).unwrap().is_rebuilding());
        fs::write(host.configuration.join(FILE), r#"{"version": 2}"#).unwrap();
        assert!(
            format!("{:#}", Journal::read(&host).unwrap_err()).contains("version 2 needs a newer kubeadm")
        );
    }

    #[test]
    fn an_interrupted_reconfigure_of_release_0_2_keeps_its_previous_settings() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let before = fixtures::installation(&host);
        let mut attempted = before.clone();
        attempted.extra_args = ExtraArgs::default().with("kubelet", &["max-pods=5".parse().unwrap()]);
        attempted.features.remove(&Feature::AuditLog);
        attempted.write_files().unwrap();
        let record = serde_json::json!({
            "version": 1, "extraArgs": before.extra_args, "network": before.network, "features": before.features,
            "address": "10.0.0.1", "detectsAddress": false, "unready": [],
        });
        fs::write(host.configuration.join(RECONFIGURING), record.to_string()).unwrap();
        let journal = Journal::read(&host).unwrap();
        assert_eq!(journal.interrupted().unwrap().previous, HostSpec::of(&before));
    }
}
