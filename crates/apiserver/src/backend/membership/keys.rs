//! The keys that all members must share. A member that was away during a rotation lacks the new ones: it
//! could not read Secrets, and would accept retired tokens.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::membership::{self, Answer, Report};
use futures::future::join_all;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::{Membership, PROBE_TIMEOUT};
use crate::flags::Flags;

/// The files with the keys.
pub(in crate::backend) struct KeyFiles {
    encryption: Option<PathBuf>,
    service_account: Vec<PathBuf>,
}

impl KeyFiles {
    pub(in crate::backend) fn of(flags: &Flags) -> Self {
        Self {
            encryption: flags.encryption_provider_config.clone(),
            service_account: flags.service_account_key_file.clone(),
        }
    }

    /// A digest of each key, however its file is laid out.
    pub(super) fn digests(&self) -> Vec<String> {
        let mut keys = Vec::new();
        if let Some(Ok(configuration)) = self.encryption.as_deref().map(|path| api::yaml::parse(&read(path)))
        {
            collect_secrets(&configuration, &mut keys);
        }
        keys.iter().map(String::as_str).map(digest).chain(self.service_account_digests()).collect()
    }

    /// The part of [`Self::digests`] that verifies tokens.
    pub(super) fn service_account_digests(&self) -> Vec<String> {
        let mut digests = Vec::new();
        for pem in self.service_account.iter().map(PathBuf::as_path).map(read) {
            // The pieces of a block are a gap, its BEGIN line, its body and its END line.
            for body in pem.split("-----").skip(2).step_by(4) {
                digests.push(digest(&body.split_whitespace().collect::<String>()));
            }
        }
        digests
    }
}

impl Membership {
    /// Fails if most voters accept none of this server's ServiceAccount keys, as after a revert of its disk. In
    /// every phase of a rotation, any two members share a key.
    pub(super) async fn check_service_account_keys(&self) -> anyhow::Result<()> {
        let (own, question) = (self.report(), Report::default());
        let mut asking = Vec::new();
        for voter in own.cluster.voters().filter(|voter| voter.id != own.member) {
            asking.push(membership::exchange(&voter.address, &self.files, &question, PROBE_TIMEOUT));
        }
        let mut others = Vec::new();
        for answer in join_all(asking).await {
            if let Ok(Answer::Report(other)) = answer
                && other.cluster.id == own.cluster.id
            {
                others.push(other.key_digests);
            }
        }
        ensure!(
            !is_retired(&self.keys.service_account_digests(), &others, own.cluster.voters().count()),
            "most control planes accept none of this host's ServiceAccount keys, as after a rotation that its disk \
             has missed; run kubeadm reset here, and join again"
        );
        Ok(())
    }
}

fn is_retired(own: &[String], others: &[Vec<String>], voters: usize) -> bool {
    let refusing = others.iter().filter(|keys| !keys.is_empty() && own.iter().all(|key| !keys.contains(key)));
    !own.is_empty() && refusing.count() * 2 > voters
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn digest(key: &str) -> String {
    BASE64_STANDARD.encode(Sha256::digest(key))
}

fn collect_secrets(value: &Value, keys: &mut Vec<String>) {
    keys.extend(value["secret"].as_str().map(str::to_owned));
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    for child in fields.chain(value.as_array().into_iter().flatten()) {
        collect_secrets(child, keys);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_without_a_common_key_retires_this_servers() {
        let keys = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (own, others, expected) in [
            ("old", ["new", "new"], true),
            ("old", ["old new", "old new"], false),
            ("new old", ["new", "new"], false),
            ("new", ["old", "new"], false),
            ("new", ["old", ""], false),
            ("", ["new", "new"], false),
        ] {
            assert_eq!(is_retired(&keys(own), &others.map(keys), 3), expected, "{own} among {others:?}");
        }
    }
}
