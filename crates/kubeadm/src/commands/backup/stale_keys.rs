//! Keeps a control plane with outdated key files from displacing the backups that have the cluster's keys.

use std::fs;

use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use sha2::{Digest as _, Sha256};

use crate::commands::members::survey::{self, Survey};
use crate::host::Host;
use crate::pki::bundle;

/// Fails if most voters of the store accept none of this host's ServiceAccount keys. In every phase of a
/// rotation, any two control planes share one.
pub(super) async fn check(host: &Host) -> anyhow::Result<()> {
    let Some(file) = survey::member_file(&host.data)? else { return Ok(()) };
    let voters = file.cluster.voters().count();
    if voters < 3 {
        return Ok(());
    }
    let path = host.pki.join("sa.pub");
    let own = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let (id, credentials) = (file.cluster.id, survey::credentials(&host.pki)?);
    let found = Survey::take(file.cluster, &credentials).await;
    let members = found.reports().filter(|report| report.cluster.id == id);
    let refusing = members.filter(|report| accepts_none(&report.key_digests, &own)).count();
    ensure!(
        refusing * 2 <= voters,
        "most control planes accept no key of {}, so a backup from this host would restore a retired key; run \
         kubeadm reset here, and join again",
        path.display()
    );
    Ok(())
}

/// `digests` are a member's [`client::membership::Report::key_digests`]; an earlier release reports none.
fn accepts_none(digests: &[String], pem: &str) -> bool {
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
        let digests = [BASE64_STANDARD.encode(Sha256::digest("newkey"))];
        assert!(accepts_none(&digests, &pem("old")));
        assert!(!accepts_none(&digests, &[pem("old"), pem("new\nkey")].concat()));
        assert!(!accepts_none(&[], &pem("old")));
    }
}
