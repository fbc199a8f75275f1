//! `kubeadm members`: Raft membership, and recovery from lost quorum.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::{Client, Member, MemberStatus, Session};

use crate::commands::token;
use crate::host::Host;
use crate::host::systemd;

/// How long the API server may take to start again.
const PATIENCE: Duration = Duration::from_mins(2);
/// How long the other members may take to let this one go.
const FAREWELL: Duration = Duration::from_secs(15);
/// The file by which the store is told to go on alone.
const RECOVERY: &str = "recover";
const UNIT: &str = "kube-apiserver.service";

/// The members as a table.
///
/// # Errors
/// The server's refusal.
pub async fn list(client: &Client) -> anyhow::Result<String> {
    let members = client.members().await.context("cannot list the members of the store")?;
    let status = client.member_status().await.context("cannot get the member's status")?;
    Ok(token::table(&rows(&members, &status)))
}

fn rows(members: &[Member], status: &MemberStatus) -> Vec<[String; 4]> {
    let mut rows = vec![["ID", "NAME", "ADDRESS", "ROLE"].map(str::to_owned)];
    for member in members {
        let role = match member {
            Member { is_learner: true, .. } => "learner (catching up)",
            Member { id, .. } if *id == status.leader => "leader",
            Member { .. } => "follower",
        };
        let name = if member.name.is_empty() { "<none>" } else { &member.name };
        rows.push([format!("{:x}", member.id), name.to_owned(), member.address.clone(), role.to_owned()]);
    }
    rows
}

/// The member that somebody means by its id or name.
fn find<'a>(members: &'a [Member], named: &str) -> anyhow::Result<&'a Member> {
    let id = u64::from_str_radix(named, 16).ok();
    let mut found = members.iter().filter(|member| Some(member.id) == id || member.name == named);
    let Some(first) = found.next() else {
        bail!("the store has no member {named:?}; see: kubeadm members list")
    };
    ensure!(found.next().is_none(), "several members are called {named:?}; name one by its id");
    Ok(first)
}

/// Removes a member for good, named by its id or name.
///
/// # Errors
/// There is no such member, or it is the last.
pub async fn remove(client: &Client, named: &str) -> anyhow::Result<String> {
    let members = client.members().await.context("cannot list the members of the store")?;
    let member = find(&members, named)?;
    client.remove_member(member.id).await.with_context(|| format!("cannot remove the member {named:?}"))?;
    Ok(format!("member {:x} ({}) removed; on its host: kubeadm reset", member.id, member.address))
}

/// Takes this host's member out of the store, if it is not the only one: the others must not wait
/// for one that never comes back. Says whether there was something to do.
///
/// # Errors
/// None of the other members could be told.
pub async fn leave(host: &Host) -> anyhow::Result<bool> {
    if !host.units.join(UNIT).exists() {
        return Ok(false);
    }
    let leaving = async {
        let session = Session::from_file(&host.kubeconfig("super-admin.conf"))?;
        let client = Client::new(&session, "kubeadm")?;
        let members = client.members().await.context("cannot list the members of the store")?;
        let own = client.member_status().await.context("cannot get this member's ID")?.member;
        let mut outcome = Ok(false);
        for other in members.iter().filter(|member| member.id != own) {
            // One that is removed may not hear of it: so another is asked.
            let session = Session { server: format!("https://{}", other.address), ..session.clone() };
            let told = Client::new(&session, "kubeadm")?.remove_member(own).await;
            match told.with_context(|| format!("cannot remove this host's member through {}", other.address))
            {
                Ok(_) => return Ok(true),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    };
    match tokio::time::timeout(FAREWELL, leaving).await {
        Ok(outcome) => outcome,
        Err(_) => bail!("the store timed out after {} seconds", FAREWELL.as_secs()),
    }
}

/// Lets this host's API server go on alone, with every write that is on its disk. For when most
/// members are lost for good: the others must never come back with what they have.
///
/// # Errors
/// This host has no store, or its API server does not start again.
pub async fn recover(host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    ensure!(host.data.join("state").exists(), "there is no store in {}", host.data.display());
    say("[members] Stopping the API server");
    systemd::systemctl(&["stop", UNIT])?;
    mark(&host.data)?;
    say("[members] Starting it as the only member of a new cluster");
    systemd::start(UNIT, PATIENCE).await?;
    say("[members] Done. On the hosts of all other members: kubeadm reset, then join again");
    Ok(())
}

fn mark(data: &Path) -> anyhow::Result<()> {
    let path = data.join(RECOVERY);
    std::fs::write(&path, "").with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, is_learner: bool) -> Member {
        Member { id, name: name.to_owned(), address: format!("10.0.0.{id}:6443"), is_learner }
    }

    #[test]
    fn a_table_tells_who_leads() {
        let members = [member(1, "one", false), member(2, "two", false), member(171, "", true)];
        let status = MemberStatus { leader: 2, ..MemberStatus::default() };
        let table = token::table(&rows(&members, &status));
        let expected = "ID   NAME     ADDRESS           ROLE\n\
                        1    one      10.0.0.1:6443     follower\n\
                        2    two      10.0.0.2:6443     leader\n\
                        ab   <none>   10.0.0.171:6443   learner (catching up)";
        assert_eq!(table, expected);
    }

    #[test]
    fn members_are_found_by_id_and_name() {
        let members = [member(1, "one", false), member(171, "two", false), member(3, "two", false)];
        assert_eq!(find(&members, "ab").expect("by id").id, 171);
        assert_eq!(find(&members, "one").expect("by name").id, 1);
        assert!(find(&members, "two").is_err() && find(&members, "three").is_err());
    }
}
