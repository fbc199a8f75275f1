//! Lets swapped claims and their Secrets return together or not at all, and finds the Pods that hold stale
//! credentials. A former password beside a newer database, or the reverse, breaks logins that work now.

use std::collections::BTreeSet;

use api::json::Fields as _;
use change_history::SecretRetention;
use component_rules::undo_keys::RENEW_TOKENS;
use serde_json::Value;

use crate::cluster::{Cluster, Error};
use crate::history::History;
use crate::kinds;
use crate::step::{Action, Replacement, Step};
use crate::usage::{self, Users};

pub(crate) async fn check<C: Cluster>(
    history: &mut History<'_, C>,
    steps: &mut [Step],
    force: bool,
) -> Result<(), Error> {
    let concerned = steps.iter().filter(|step| {
        step.object.is_claim() && step.replacement.is_some() || changes_secret(step) || is_account(step)
    });
    for namespace in concerned.map(|step| step.object.namespace.clone()).collect::<BTreeSet<_>>() {
        let users = history.users(&namespace).await?;
        couple(steps, &namespace, &users, force);
        let stopped = steps.iter().filter(|step| step.replaces()).flat_map(|step| &step.pods);
        let stopped: BTreeSet<String> = stopped.map(|pod| kinds::uid(pod).to_owned()).collect();
        for step in steps.iter_mut().filter(|step| step.object.namespace == namespace) {
            let running = users.running().filter(|pod| !stopped.contains(kinds::uid(pod)));
            if replaces_secret(step) && step.writes() {
                restart_readers(step, running, force);
                if !step.peers.is_empty() && history.secrets != SecretRetention::Encrypted {
                    step.add_note("the history keeps its newer values only briefly, so save them if the newer volume needs them");
                }
            } else if changes_secret(step) {
                history.warnings.extend(stale_readers(step, running));
            } else if is_account(step) {
                renew_tokens(step, running);
            }
        }
    }
    // The Pods of a swap that is not made keep running.
    let stopped = steps.iter().filter(|step| step.replaces()).flat_map(|step| &step.pods);
    let stopped: BTreeSet<_> = stopped.map(crate::request::ObjectName::of_state).collect();
    for step in steps.iter_mut().filter(|step| step.is_stopped && !stopped.contains(&step.object)) {
        *step = Step { object: step.object.clone(), ..Step::default() };
    }
    Ok(())
}

fn is_swap(step: &Step) -> bool {
    step.replacement == Some(Replacement::Swap)
}

fn changes_secret(step: &Step) -> bool {
    step.object.is_core("Secret")
        && step.action == Action::Update
        && step.live.as_ref().is_some_and(|live| live["data"] != step.desired["data"])
}

/// Whether the step puts former values in the place of those that were generated since.
fn replaces_secret(step: &Step) -> bool {
    changes_secret(step) && (step.replaced_in.is_some() || step.is_paired)
}

fn is_account(step: &Step) -> bool {
    step.object.is_core("ServiceAccount")
        && step.undoes_deletion()
        && !step.desired.is_null()
        && step.action != Action::Lost
}

/// Groups the swaps and Secrets that one Pod uses, and withholds a group of which one cannot return.
pub(crate) fn couple(steps: &mut [Step], namespace: &str, users: &Users, force: bool) {
    let is_member = |step: &Step| {
        step.replacement.is_some()
            || replaces_secret(step)
            || step.object.is_core("Secret") && step.action == Action::Lost
    };
    let members: Vec<usize> = (0..steps.len())
        .filter(|index| steps[*index].object.namespace == namespace && is_member(&steps[*index]))
        .collect();
    let formers =
        steps.iter().filter(|step| step.object.namespace == namespace && kinds::is_workload(&step.object));
    let mut groups: Vec<BTreeSet<usize>> = Vec::new();
    for state in formers.map(|step| &step.former).chain(users.all()) {
        let mut group: BTreeSet<usize> =
            members.iter().copied().filter(|index| usage::uses(state, &steps[*index].object)).collect();
        let joined: Vec<_> = groups.extract_if(.., |other| !other.is_disjoint(&group)).collect();
        group.extend(joined.into_iter().flatten());
        groups.extend((!group.is_empty()).then_some(group));
    }
    groups.retain(|group| group.iter().any(|index| steps[*index].replacement.is_some()));
    // A Secret that no Pod of a claim names may still be that of any, as a client's copy or for an operator.
    let is_loose =
        |index: &usize| replaces_secret(&steps[*index]) && !groups.iter().any(|group| group.contains(index));
    let loose: Vec<usize> = members.iter().copied().filter(is_loose).collect();
    for group in groups {
        tie(steps, &group, &group, force);
    }
    let swaps: BTreeSet<usize> = members.iter().copied().filter(|index| is_swap(&steps[*index])).collect();
    for secret in loose {
        tie(steps, &[secret].into(), &swaps, force);
        swaps.iter().for_each(|swap| steps[*swap].peers.push(secret));
    }
}

/// Makes `members` depend on `peers`.
fn tie(steps: &mut [Step], members: &BTreeSet<usize>, peers: &BTreeSet<usize>, force: bool) {
    let lost =
        peers.iter().map(|index| &steps[*index]).find(|step| step.action == Action::Lost || step.is_doubtful);
    let lost = lost.map(|step| step.object.clone()).filter(|_| !force);
    for index in members {
        let others: Vec<usize> =
            peers.iter().copied().filter(|peer| peer != index && steps[*peer].writes()).collect();
        let step = &mut steps[*index];
        match &lost {
            Some(lost) if step.writes() && step.object == *lost => step.lose(step.note.clone()),
            Some(lost) if step.writes() => {
                step.pods.clear();
                step.lose(format!("it returns only together with {lost}; to restore it alone, pass --force"));
            }
            _ => step.peers.extend(others),
        }
    }
}

fn created(object: &Value) -> &str {
    object["metadata"].text("creationTimestamp")
}

/// A container keeps the variables with which it started.
fn has_read_since(pod: &Value, secret: &str, since: &str) -> bool {
    let statuses = pod["status"].list("containerStatuses").iter();
    let mut starts = statuses.map(|one| one["state"]["running"].text("startedAt")).chain([created(pod)]);
    usage::reads_at_start(pod, secret) && starts.any(|time| time >= since)
}

/// The revert of an update restarts nothing, since the newer values may work too.
fn stale_readers<'a>(step: &Step, running: impl Iterator<Item = &'a Value>) -> Option<String> {
    let since = api::time::format(crate::timeline::time_of(&step.change)?);
    let names = usage::abridged(
        running.filter(|pod| has_read_since(pod, &step.object.name, &since)).map(kinds::name),
    );
    (!names.is_empty()).then(|| {
        format!("these Pods keep the newer values of {} until you restart them: {names}", step.object)
    })
}

fn restart_readers<'a>(step: &mut Step, running: impl Iterator<Item = &'a Value>, force: bool) {
    let since = step.live.as_ref().map_or("", created).to_owned();
    let has_newer_values = |pod: &&Value| has_read_since(pod, &step.object.name, &since);
    let may_restart = |pod: &&Value| {
        kinds::controller(pod).is_some_and(|owner| owner["kind"] != "Job")
            && (force || !step.peers.is_empty() || !usage::has_scratch_space(pod))
    };
    let (restarted, stale): (Vec<&Value>, Vec<&Value>) =
        running.filter(has_newer_values).partition(may_restart);
    let names = |pods: &[&Value]| usage::abridged(pods.iter().map(|pod| kinds::name(pod)));
    if !restarted.is_empty() {
        step.add_note(&format!("these Pods have the newer values, and are deleted: {}", names(&restarted)));
        step.pods = restarted.into_iter().cloned().collect();
    }
    if !stale.is_empty() {
        step.incomplete = true;
        step.add_note(&format!("these Pods keep the newer values until you restart them: {}", names(&stale)));
    }
}

/// A token names the UID of its ServiceAccount.
fn renew_tokens<'a>(step: &mut Step, running: impl Iterator<Item = &'a Value>) {
    let is_stale = |pod: &&Value| {
        pod["spec"]["serviceAccountName"] == step.object.name
            && step.live.as_ref().is_none_or(|live| {
                kinds::uid(live) != kinds::uid(&step.former)
                    && created(pod) <= created(live)
                    && kinds::annotation(pod, RENEW_TOKENS) != Some(kinds::uid(live))
            })
    };
    let pods: Vec<Value> = running.filter(is_stale).cloned().collect();
    if !pods.is_empty() {
        step.action = if step.writes() { step.action } else { Action::Update };
        step.add_note(&format!(
            "these Pods get new tokens: {}",
            usage::abridged(pods.iter().map(kinds::name))
        ));
        step.pods = pods;
    }
}
