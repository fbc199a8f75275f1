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

/// The file that `kubeadm certs rotate` replaces. As the first of the `key_digests` of a request, it asks for the
/// digests of that file alone, and the response repeats it. Earlier releases send all their digests, without it.
const ROTATED_FILE: &str = "sa.pub";

/// The files with the keys.
pub(in crate::backend) struct KeyFiles {
    encryption: Option<PathBuf>,
    service_account: Vec<PathBuf>,
    /// kubeadm's file among `service_account`. An operator's own files may differ from host to host on purpose.
    rotated: Option<PathBuf>,
}

impl KeyFiles {
    pub(in crate::backend) fn of(flags: &Flags) -> Self {
        let rotated = flags.client_ca_file.with_file_name(ROTATED_FILE);
        Self {
            rotated: flags.service_account_key_file.contains(&rotated).then_some(rotated),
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
        let public = self.service_account.iter().map(PathBuf::as_path).flat_map(pem_digests);
        keys.iter().map(String::as_str).map(digest).chain(public).collect()
    }

    /// The part of [`Self::digests`] that a rotation of the ServiceAccount key replaces.
    pub(super) fn rotated_digests(&self) -> Vec<String> {
        self.rotated.as_deref().map(pem_digests).unwrap_or_default()
    }

    /// The `key_digests` of the response to a request with the `key_digests` `asked`.
    pub(super) fn answer(&self, asked: &[String]) -> Vec<String> {
        match rotated_part(asked) {
            Some(_) => [vec![ROTATED_FILE.to_owned()], self.rotated_digests()].concat(),
            None => self.digests(),
        }
    }
}

impl Membership {
    /// Fails if most voters have replaced all keys of this server's `sa.pub`, as after a revert of its disk. In
    /// every phase of a rotation, any two members share a key.
    pub(super) async fn check_service_account_keys(&self) -> anyhow::Result<()> {
        let own = self.report();
        let question = Report { key_digests: vec![ROTATED_FILE.to_owned()], ..Report::default() };
        let mut asking = Vec::new();
        for voter in own.cluster.voters().filter(|voter| voter.id != own.member) {
            asking.push(membership::exchange(&voter.address, &self.files, &question, PROBE_TIMEOUT));
        }
        let mut others = Vec::new();
        for answer in join_all(asking).await {
            if let Ok(Answer::Report(other)) = answer
                && other.cluster.id == own.cluster.id
            {
                others.extend(rotated_part(&other.key_digests).map(<[String]>::to_vec));
            }
        }
        ensure!(
            !is_retired(&self.keys.rotated_digests(), &others, own.cluster.voters().count()),
            "most control planes accept none of this host's ServiceAccount keys, as after a rotation that its disk \
             has missed; run kubeadm reset here, and join again. If you are replacing sa.pub by hand, first add the \
             new key to that file on every control plane"
        );
        Ok(())
    }
}

/// The digests after [`ROTATED_FILE`]; `None` if the list does not begin with it.
fn rotated_part(digests: &[String]) -> Option<&[String]> {
    let (first, rest) = digests.split_first()?;
    (first == ROTATED_FILE).then_some(rest)
}

/// The majority must agree on a key, or members that each have their own would all refuse to start.
fn is_retired(own: &[String], others: &[Vec<String>], voters: usize) -> bool {
    let refusing = || others.iter().filter(|keys| own.iter().all(|key| !keys.contains(key)));
    let has_majority = |key: &String| refusing().filter(|keys| keys.contains(key)).count() * 2 > voters;
    !own.is_empty() && refusing().flatten().any(has_majority)
}

fn pem_digests(path: &Path) -> Vec<String> {
    let pem = read(path);
    // The pieces of a block are a gap, its BEGIN line, its body and its END line.
    let bodies = pem.split("-----").skip(2).step_by(4);
    bodies.map(|body| digest(&body.split_whitespace().collect::<String>())).collect()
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
            ("one", ["two", "three"], false),
        ] {
            assert_eq!(is_retired(&keys(own), &others.map(keys), 3), expected, "{own} among {others:?}");
        }
    }

    #[test]
    fn an_operators_own_key_file_is_not_compared() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("key");
        fs::write(&file, "-----BEGIN PUBLIC KEY-----\nbody\n-----END PUBLIC KEY-----\n").unwrap();
        let (asked, digests) = ([ROTATED_FILE.to_owned()], [digest("body")]);
        let own = KeyFiles { encryption: None, service_account: vec![file.clone()], rotated: None };
        assert_eq!(own.answer(&asked), asked);
        assert_eq!(own.answer(&[]), digests);
        assert_eq!(rotated_part(&digests), None, "the response of an earlier release");
        let kubeadms = KeyFiles { rotated: Some(file), ..own };
        assert_eq!(rotated_part(&kubeadms.answer(&asked)), Some(digests.as_slice()));
    }
}
