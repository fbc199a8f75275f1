//! Keeps a control plane with outdated key files from displacing the backups that have the cluster's keys.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::membership::{self, Answer, Report};
use futures::future::join_all;
use sha2::{Digest as _, Sha256};

use crate::commands::members::survey;
use crate::host::Host;
use crate::pki::bundle;

/// As the `key_digests` of a request, it asks a member for the digests of this file. The response begins with it too.
const FILE: &str = "sa.pub";
const TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if most voters of the store have replaced all keys of this host's `sa.pub`. In every phase of a
/// rotation, any two control planes share one.
pub(super) async fn check(host: &Host) -> anyhow::Result<()> {
    let Some(file) = survey::member_file(&host.data)? else { return Ok(()) };
    let voters = file.cluster.voters().count();
    if voters < 3 {
        return Ok(());
    }
    let path = host.pki.join(FILE);
    let own = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let (id, credentials) = (file.cluster.id, survey::credentials(&host.pki)?);
    let question = Report { key_digests: vec![FILE.to_owned()], ..Report::default() };
    let mut asking = Vec::new();
    for voter in file.cluster.voters() {
        asking.push(membership::exchange(&voter.address, &credentials, &question, TIMEOUT));
    }
    let mut refusing = 0;
    for answer in join_all(asking).await {
        if let Ok(Answer::Report(report)) = answer {
            refusing += usize::from(report.cluster.id == id && accepts_none(&report.key_digests, &own));
        }
    }
    ensure!(
        refusing * 2 <= voters,
        "most control planes accept no key of {}, so a backup from this host would restore a retired key; run \
         kubeadm reset here, and join again",
        path.display()
    );
    Ok(())
}

/// `answer` is a member's [`Report::key_digests`]. A member with an operator's own key files names no key of
/// [`FILE`], and one of an earlier release does not say which of its keys are from there.
fn accepts_none(answer: &[String], pem: &str) -> bool {
    let Some((_, digests)) = answer.split_first().filter(|(first, _)| *first == FILE) else { return false };
    let digest = |block: &str| {
        let body: String = block.split("-----").nth(2).unwrap_or_default().split_whitespace().collect();
        BASE64_STANDARD.encode(Sha256::digest(body))
    };
    !digests.is_empty() && bundle::blocks(pem).into_iter().all(|block| !digests.contains(&digest(block)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_refuses_this_hosts_keys_only_if_it_reports_others() {
        let pem = |body: &str| format!("-----BEGIN PUBLIC KEY-----\n{body}\n-----END PUBLIC KEY-----\n");
        let digests = [FILE.to_owned(), BASE64_STANDARD.encode(Sha256::digest("newkey"))];
        assert!(accepts_none(&digests, &pem("old")));
        assert!(!accepts_none(&digests, &[pem("old"), pem("new\nkey")].concat()));
        assert!(!accepts_none(&[], &pem("old")));
        assert!(!accepts_none(&digests[..1], &pem("old")), "it has an operator's own key files");
        assert!(!accepts_none(&digests[1..], &pem("old")), "it runs an earlier release");
    }
}
