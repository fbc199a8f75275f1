//! The check for dead members before a control plane joins. A new voter beside a dead one raises the
//! quorum without adding fault tolerance.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::types::core::v1::Node;
use client::kubeconfig::Impersonation;
use client::membership::{MemberHealth, StoreCluster, StoreMember};
use client::{Client, Route, Session};

use super::survey::{self, Survey, label};

/// The name for `--ignore-preflight-errors`.
const CHECK: &str = "StoreMembers";
/// The pause before silent members are asked again: long enough for the others to have noticed.
const SECOND_SURVEY: Duration = Duration::from_secs(6);

/// A control plane that is about to join.
pub(crate) struct Joining<'a> {
    /// `HOST:PORT` of the API server that it joins through.
    pub(crate) endpoint: &'a str,
    pub(crate) node_name: &'a str,
    /// A directory with the cluster's CA.
    pub(crate) pki: &'a Path,
    /// Preflight checks that are only warnings.
    pub(crate) ignored: &'a [String],
}

/// Removes the dead members that have no Node or the name of the joining host, and fails for any other.
pub(crate) async fn replace_dead_members(
    joining: &Joining<'_>,
    nodes: &Client,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    say("[check-members] Checking that the members of the store are healthy");
    let files = survey::credentials(joining.pki)?;
    let session = Session {
        server: format!("https://{}", joining.endpoint),
        servers_file: None,
        route: Route::Straight,
        trust: files.trust.clone(),
        server_name: None,
        identity: files.identity.clone(),
        token: None,
        impersonation: Impersonation::default(),
        namespace: "default".to_owned(),
    };
    let client = Client::new(&session, "kubeadm")?;
    let members = client.members().await.context("cannot list the members of the store")?;
    let members = members.into_iter().map(StoreMember::from).collect();
    let cluster = StoreCluster { members, ..StoreCluster::default() };
    if Survey::take(cluster.clone(), &files).await.silent().all(|member| member.is_learner) {
        return Ok(());
    }
    tokio::time::sleep(SECOND_SURVEY).await;
    let found = Survey::take(cluster, &files).await;
    let mut replaced = Vec::new();
    for member in dead(&found) {
        if member.name == joining.node_name || nodes.find::<Node>("", &member.name).await?.is_none() {
            replaced.push(member);
            continue;
        }
        let (name, host) = (&member.name, label(&member.name, &member.address));
        let problem = format!(
            "the store member {host} is unreachable, so another would add no fault tolerance. Start that host, or if \
             it is lost, run on a control plane: kubeadm members remove {name}; kubectl delete node {name}"
        );
        let is_ignored = joining.ignored.iter().any(|one| one == "all" || one.eq_ignore_ascii_case(CHECK));
        ensure!(is_ignored, "[ERROR {CHECK}]: {problem}");
        say(&format!("\t[WARNING {CHECK}]: {problem}"));
    }
    for member in replaced {
        let host = label(&member.name, &member.address);
        client.remove_member(member.id).await.with_context(|| format!("cannot remove the member {host}"))?;
        say(&format!("[check-members] Removed the unreachable member {host}, which this host replaces"));
    }
    Ok(())
}

/// The voters that neither this host nor any other member reaches.
fn dead(found: &Survey) -> Vec<&StoreMember> {
    let is_reached = |id: u64| {
        found
            .reports()
            .any(|report| matches!(report.health_of(id), MemberHealth::Healthy | MemberHealth::NoLeader))
    };
    found.silent().filter(|member| !member.is_learner && !is_reached(member.id)).collect()
}

#[cfg(test)]
mod tests {
    use client::membership::Answer;

    use super::*;
    use crate::commands::members::survey::fixtures::{member, survey};

    #[test]
    fn a_member_is_dead_only_if_nobody_reaches_it() {
        let mut found = survey(5, &[(2, Some(2))]);
        found.cluster.members[4].is_learner = true;
        let Some(Answer::Report(report)) = found.others.get_mut(&member(2).address) else {
            panic!("no report")
        };
        report.health.extend([(3, MemberHealth::Healthy), (4, MemberHealth::Unreachable)]);
        // The member at this host's own address is removed when its API server joins.
        assert_eq!(dead(&found), [&member(4)]);
    }
}
