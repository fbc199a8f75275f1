//! The messages of a rotation: a ConfigMap from the command to the hosts, and a Node annotation back.

use anyhow::Context as _;
use api::types::core::v1::{ConfigMap, Node};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::cluster::configuration::ROTATION_CONFIG_MAP;
use crate::commands::credentials::decode_versioned;

/// The ConfigMap's key that holds the [`Announcement`].
pub(super) const KEY: &str = "rotation";
/// The Node annotation that holds the [`Progress`].
pub(super) const ANNOTATION: &str = "corten.dev/rotation";

/// A credential that all hosts depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Credential {
    /// The cluster's CA and the front proxy's, with all certificates of the hosts.
    Ca,
    /// The key that signs ServiceAccount tokens, with the tokens in Pods and Secrets.
    ServiceAccountKey,
    /// The key that encrypts Secrets at rest.
    SecretsKey,
}

impl std::fmt::Display for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

impl Credential {
    pub(super) const fn phases(self) -> &'static [Phase] {
        match self {
            Self::Ca => &[Phase::Check, Phase::Trust, Phase::Switch, Phase::Retire],
            Self::ServiceAccountKey => {
                &[Phase::Check, Phase::Trust, Phase::Switch, Phase::Refresh, Phase::Retire]
            }
            // Old keys keep decrypting: the change history and earlier backups need them.
            Self::SecretsKey => &[Phase::Check, Phase::Trust, Phase::Switch],
        }
    }

    pub(super) const fn involves_workers(self, phase: Phase) -> bool {
        matches!((self, phase), (Self::Ca, _) | (Self::ServiceAccountKey, Phase::Check | Phase::Refresh))
    }
}

/// Every host finishes a phase before any starts the next. A phase includes the file changes of earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Phase {
    /// Hosts answer, and change nothing.
    #[default]
    Check,
    /// They accept the new credential beside the old one.
    Trust,
    /// They use the new one.
    Switch,
    /// They replace their Pods' tokens.
    Refresh,
    /// They stop accepting the old one.
    Retire,
}

impl Phase {
    /// Whether it restarts API servers, so that control planes take turns.
    pub(super) const fn restarts(self) -> bool {
        matches!(self, Self::Trust | Self::Switch | Self::Retire)
    }
}

/// One phase of one rotation. It holds nothing secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Step {
    /// Random; the same in all phases.
    pub(super) id: String,
    pub(super) credential: Credential,
    pub(super) phase: Phase,
    /// The new CA's certificate, then its cross certificate; or the new ServiceAccount key's ID.
    pub(super) public: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Announcement {
    pub(super) step: Step,
    pub(super) turn: Turn,
    /// Whether an earlier rotation of this credential had changed hosts, and was not finished.
    pub(super) replaces_unfinished: bool,
}

/// The hosts that may carry out the step now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Turn {
    Nobody,
    /// One control plane, with the new keys sealed for it.
    ControlPlane {
        name: String,
        sealed: String,
    },
    /// All hosts that restart no API server in this phase.
    Others,
}

impl Announcement {
    pub(super) fn of(map: &ConfigMap) -> anyhow::Result<Self> {
        let name = format!("the ConfigMap {ROTATION_CONFIG_MAP}");
        let text = map.data.as_ref().and_then(|data| data.get(KEY));
        decode_versioned(text.with_context(|| format!("{name} has no key {KEY}"))?, &name)
    }
}

/// A host's answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Progress {
    pub(super) id: String,
    /// The last phase that it finished.
    pub(super) done: Option<Phase>,
    /// The key to which a control plane's copy of the new keys is sealed.
    pub(super) public_key: String,
    /// Why it has not finished the next phase.
    pub(super) error: Option<String>,
    /// Whether it has left this rotation, and will take no further step of it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_ended: bool,
}

impl Progress {
    pub(super) fn of(node: &Node, id: &str) -> Option<Self> {
        let progress: Self =
            serde_json::from_str(node.metadata.annotations.as_ref()?.get(ANNOTATION)?).ok()?;
        (progress.id == id).then_some(progress)
    }
}
