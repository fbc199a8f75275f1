//! `kubeadm members recover`: makes this host's member the only one of its cluster's successor.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::membership::{Answer, MemberFile};

use super::UNIT;
use super::question::{Confirm, Question};
use super::survey::{self, Survey};
use crate::host::{Host, systemd};
use crate::os::files;

/// The file that asks the store to recover at its next start. The store deletes it.
const REQUEST: &str = "recover";
/// The file that exists until the command has ended.
const UNFINISHED: &str = "recovering";
/// After this long, a member no longer names a leader that has lost its quorum.
const LEADER_EXPIRY: Duration = Duration::from_secs(3);

/// Like [`super::recover()`], and asks `confirm` first.
///
/// # Errors
/// The store has a quorum, `confirm` refuses, or the API server does not start again.
pub async fn recover_with(host: &Host, confirm: Confirm<'_>, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let before = recoverable(host)?;
    let unfinished = host.data.join(UNFINISHED);
    if host.data.join(REQUEST).exists() {
        say("[members] Resuming an interrupted recovery");
        // A server that is running has not seen the request.
        systemd::systemctl(&["stop", UNIT])?;
    } else {
        say("[members] Checking the other members");
        let credentials = survey::credentials(&host.pki)?;
        let cluster = survey::own_cluster(host).await?;
        let mut found = Survey::take(cluster.clone(), &credentials).await;
        if has_quorum(&found) {
            tokio::time::sleep(LEADER_EXPIRY).await;
            found = Survey::take(cluster, &credentials).await;
        }
        let is_recovered = found.own_report().is_some_and(|own| {
            own.leader != 0
                && (unfinished.exists() || own.cluster.members.len() == 1 && found.others.is_empty())
        });
        if is_recovered {
            say("[members] The store has a quorum; there is nothing left to recover");
        } else {
            confirm(&question(&found)?)?;
            request(host, before, found, say)?;
        }
    }
    systemd::start(UNIT, systemd::START_TIMEOUT).await?;
    // It is missing if there was nothing to recover.
    let _ = std::fs::remove_file(unfinished);
    say("[members] Done. Delete the Nodes of hosts that are lost for good, and join new control planes");
    Ok(())
}

/// The cluster ID of this host's data, if its file has one.
fn recoverable(host: &Host) -> anyhow::Result<Option<u64>> {
    let (file, data) = (survey::member_file(&host.data)?, host.data.display());
    ensure!(
        file.as_ref().is_none_or(|file| file.successor.is_none()),
        "a restore or a recovery on another host has replaced this member's cluster. To go back to this member's \
         data: stop kube-apiserver, replace {data} by the newest {data}.before-TIME, and recover again"
    );
    ensure!(host.data.join("state").exists(), "there is no store in {data}");
    Ok(file.map(|file| file.cluster.id))
}

/// Stops the API server, and tells its next start to recover.
fn request(host: &Host, before: Option<u64>, found: Survey, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    say("[members] Stopping the API server");
    systemd::systemctl(&["stop", UNIT])?;
    if !recoverable(host).is_ok_and(|now| now == before) {
        systemd::systemctl(&["start", "--no-block", UNIT])?;
        anyhow::bail!("this member's cluster was replaced meanwhile; nothing was changed");
    }
    files::write(&host.data.join(UNFINISHED), "", 0o600)?;
    files::write(&host.data.join(REQUEST), "", 0o600)?;
    let file = MemberFile { cluster: found.cluster, is_founding: true, ..MemberFile::default() };
    file.write(&host.data).context("cannot record the other members")?;
    say("[members] Starting it as the only member of a new cluster");
    Ok(())
}

fn has_quorum(found: &Survey) -> bool {
    // Release 0.2 does not tell its leader to a member; a majority that answers will have one.
    let answers: Vec<&Answer> = found.own.iter().chain(found.others.values()).collect();
    let is_majority = answers.len() > 1 && answers.len() > found.cluster.voters().count() / 2;
    answers.iter().any(|answer| match answer {
        Answer::Report(report) => report.leader != 0,
        Answer::EarlierRelease => is_majority,
    })
}

/// The question to ask, or why there must be no recovery.
fn question(found: &Survey) -> anyhow::Result<Question> {
    let answering = found.answering(|_| true).join(", ");
    ensure!(
        !has_quorum(found),
        "the store has a quorum, so it needs no recovery; nothing was changed. Other members that answer: {}. To \
         remove a lost one: kubeadm members remove NAME",
        if answering.is_empty() { "none" } else { answering.as_str() }
    );
    let applied = found.own_report().filter(|own| own.member != 0).map(|own| own.applied);
    ensure!(applied != Some(0), "this member was still joining, and has no data; recover on another host");
    let mut lines = vec![
        "This host becomes the only member of the store. Writes that only others have are lost.".to_owned(),
    ];
    if !answering.is_empty() {
        lines.push(format!("Still running, and will move their data aside and join this host: {answering}."));
    }
    let ahead = found.answering(
        |answer| matches!(answer, Answer::Report(other) if applied.is_some_and(|own| other.applied > own)),
    );
    if !ahead.is_empty() {
        lines.push(format!("Newer writes are on {}; recover there instead.", ahead.join(", ")));
    }
    let earlier = found.answering(|answer| *answer == Answer::EarlierRelease);
    if !earlier.is_empty() {
        lines.push(format!(
            "An earlier release cannot join by itself; reset {} afterwards.",
            earlier.join(", ")
        ));
    }
    lines.extend(found.silence_warning());
    Ok(Question { text: lines.join("\n"), is_required: !answering.is_empty() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::members::survey::fixtures::survey;

    #[test]
    fn recovery_is_refused_with_a_quorum_and_confirmed_while_others_answer() {
        for (case, size, answers, is_required) in [
            ("the last member", 3, vec![(1, Some(0))], Some(false)),
            ("its API server is down", 3, vec![], Some(false)),
            ("the last member of release 0.2", 3, vec![(1, None)], Some(false)),
            ("two of five", 5, vec![(1, Some(0)), (2, Some(0))], Some(true)),
            ("a healthy store", 3, vec![(1, Some(2)), (2, Some(2))], None),
            ("the others go on without this host", 3, vec![(2, Some(2)), (3, Some(2))], None),
            ("a majority of release 0.2", 3, vec![(2, None), (3, None)], None),
        ] {
            let asked = question(&survey(size, &answers));
            assert_eq!(asked.ok().map(|question| question.is_required), is_required, "{case}");
        }
        let text = question(&survey(5, &[(1, Some(0)), (2, Some(0))])).unwrap().text;
        assert!(text.contains("Newer writes are on cp2") && text.contains("No answer from cp3"), "{text}");
        assert!(text.contains("if one of them was recovered or restored too"), "{text}");
    }
}
