//! `KubeSchedulerConfiguration`, merged with the flags.

pub mod file;
mod profiles;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Parser;
use client::leader_election::LeaderElection;

pub use self::file::Configuration;
pub use self::profiles::profiles;
pub use crate::flags::Flags;

/// The scheduler of pods that name none.
pub const DEFAULT_SCHEDULER: &str = "default-scheduler";

/// Flags and file together.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The flags.
    pub flags: Flags,
    /// The file; the default where there is none.
    pub file: Configuration,
}

impl Settings {
    /// Reads the process's arguments. The file is a `KubeSchedulerConfiguration`,
    /// or, as for every daemon, one of flags.
    ///
    /// # Errors
    /// A file that cannot be read, or says what cannot be done.
    pub fn parse() -> anyhow::Result<Self> {
        let arguments: Vec<String> = std::env::args().collect();
        let path = config_path(&arguments);
        let file = path.map(|path| Configuration::read(Path::new(path))).transpose()?.flatten();
        let translated = upstream_config::arguments::<Flags>()?;
        let flags = match file {
            Some(_) => Flags::parse_from(translated),
            None => daemon::config::parse_from(translated)?,
        };
        Ok(Self { flags, file: file.unwrap_or_default() })
    }

    /// How to reach the API server.
    ///
    /// # Errors
    /// Nothing says it.
    pub fn kubeconfig(&self) -> anyhow::Result<&Path> {
        let path = self.flags.kubeconfig.as_ref().or(self.file.client_connection.kubeconfig.as_ref());
        path.map(PathBuf::as_path).context(
            "no kubeconfig: give --kubeconfig, or clientConnection.kubeconfig in the configuration file",
        )
    }

    /// The election to win before work; `None`: there is none.
    #[must_use]
    pub fn election(&self) -> Option<LeaderElection> {
        let file = &self.file.leader_election;
        if !self.flags.leader_elect.or(file.leader_elect).unwrap_or(true) {
            return None;
        }
        let name = file.resource_name.as_deref().unwrap_or("kube-scheduler");
        let usual = LeaderElection::new(name, &self.flags.identity());
        Some(LeaderElection {
            namespace: file.resource_namespace.clone().unwrap_or(usual.namespace),
            lease: file.lease_duration.unwrap_or(usual.lease),
            renew_deadline: file.renew_deadline.unwrap_or(usual.renew_deadline),
            retry: file.retry_period.unwrap_or(usual.retry),
            ..usual
        })
    }
}

/// What `--config` says last.
fn config_path(arguments: &[String]) -> Option<&str> {
    let pairs = arguments.windows(2).filter(|pair| pair[0] == "--config").map(|pair| pair[1].as_str());
    let joined = arguments.iter().filter_map(|argument| argument.strip_prefix("--config="));
    joined.chain(pairs).last()
}
