//! Tells where the values in a symptom come from, and what in the specs overrides or contradicts them.
//! Overrides are often intended, so only a Pod that already has a symptom is examined.

mod case;
mod files;
mod holders;
mod hosts;
mod injected;
mod process;
mod unusual;
mod variables;

use api::types::core::v1::{Container, ContainerStatus, Pod};
use component_rules::typed::{at, items, text};

use self::case::{Case, Clue};
use super::MAX_LINKS;
use super::logs::Log;
use super::parse::containers;
use super::template::{PodContainer, Template};
use crate::command::{Effect, Impact};
use crate::finding::{Finding, Health, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::Snapshot;

/// Limit of the logged errors that are compared with the spec.
const MAX_ERRORS: usize = 20;
/// Characters of an error that are read.
const MAX_ERROR_LENGTH: usize = 1000;

/// Adds the first clue that the symptom confirms as its cause, and the others as details.
pub(super) fn trace(snapshot: &Snapshot, pod: &Pod, template: &Template, mut finding: Finding) -> Finding {
    if pod.metadata.deletion_timestamp.is_some() || !has_symptom(&finding) {
        return finding;
    }
    let own = [pod.reference(), template.object.clone()];
    let mut clues = Vec::new();
    for spec in containers(pod).take(2 * MAX_LINKS) {
        let errors = errors(snapshot, pod, template, spec, &finding);
        let has_run = errors.is_some();
        let errors = errors.unwrap_or_default();
        let case = Case { snapshot, pod, spec, template, symptom: &finding, errors };
        if has_run {
            clues.extend(files::clues(&case));
            clues.extend(hosts::clues(&case));
            clues.extend(variables::clues(&case));
            clues.extend(process::clues(&case));
            clues.extend(unusual::clues(&case));
        }
        clues.extend(holders::clue(&case));
        clues.extend(injected::clues(&case));
    }
    let target = innermost(&mut finding, &own);
    // A fault with a certain remedy needs no other cause.
    let is_settled = target.scripts.iter().any(|(effect, _)| *effect == Effect::Fix);
    let position = clues.iter().position(|clue| clue.is_cause && !is_settled);
    let cause = position.map(|index| clues.remove(index));
    let notes = clues.iter().take(MAX_LINKS).map(|clue| clue.says.replace('\n', " "));
    let Some(Clue { reason, says, remedy, script, .. }) = cause else {
        target.details.extend(notes);
        return finding;
    };
    if reason == Reason::HostAliasOverride {
        // The connection never reaches the Service's Pods.
        target.links.retain(|link| matches!(link, Link::Found(object, _) if own.contains(object)));
    }
    // Any change of the template would deadlock, so the last one is not to blame.
    let blames_change = reason != Reason::RolloutDeadlock;
    let scaling = (reason == Reason::HeldByAnotherPod).then(|| Impact::ScaleDown(template.object.clone()));
    let mut cause = Finding::failing(reason, format!("is misconfigured: {says}"))
        .with_impacts(scaling)
        .quoting(target.evidence.log.last().cloned())
        .details(notes)
        .remedy(remedy)
        .choice(script);
    if blames_change {
        cause = cause.choice(template.rollback(snapshot, pod));
        cause.suspects.clone_from(&target.suspects);
    }
    target.links.push(cause.about(template.object.clone()));
    finding
}

fn has_symptom(finding: &Finding) -> bool {
    finding.health.is_problem()
        || finding.links.iter().any(|link| matches!(link, Link::Found(_, cause) if has_symptom(cause)))
}

/// The deepest failing finding about the Pod or its workload. A list of problems shows only that one.
fn innermost<'a>(finding: &'a mut Finding, own: &[ObjectRef]) -> &'a mut Finding {
    let position = finding.links.iter().position(|link| {
        matches!(link, Link::Found(object, cause) if own.contains(object) && cause.health == Health::Failing)
    });
    let Some(index) = position else { return finding };
    match &mut finding.links[index] {
        Link::Found(_, cause) => innermost(cause, own),
        Link::Object(_) => unreachable!("the position is that of a finding"),
    }
}

/// The errors of a container, one on each line. `None` if it has not been started, or shows no symptom.
fn errors(
    snapshot: &Snapshot,
    pod: &Pod,
    template: &Template,
    spec: &Container,
    symptom: &Finding,
) -> Option<String> {
    let status: &ContainerStatus = items(at!(pod.status.init_container_statuses))
        .chain(items(at!(pod.status.container_statuses)))
        .find(|status| status.name == spec.name)?;
    let exit = at!(status.state.terminated).or(at!(status.last_state.terminated));
    let is_running = at!(status.state.running).is_some();
    let is_named = symptom.evidence.containers.contains(&spec.name);
    if !is_running && exit.is_none() {
        let has_failed =
            matches!(text(at!(status.state.waiting.reason)), "RunContainerError" | "CreateContainerError");
        return has_failed.then(|| text(at!(status.state.waiting.message)).to_owned());
    }
    if !is_running && !is_named && exit.is_some_and(|exit| exit.exit_code == 0) {
        return None;
    }
    let container = PodContainer { pod, spec, status, template };
    let log = match is_named && exit.is_some() && symptom.reason == Reason::CrashLoopBackOff {
        true => Log::of_exit(snapshot, &container),
        false => Log::read(snapshot, &container),
    };
    let logged =
        log.lines.iter().rev().enumerate().filter(|(index, line)| {
            line.is_error() || line.is_network_error() || (*index == 0 && !is_running)
        });
    let mut lines: Vec<&str> = logged.take(MAX_ERRORS).map(|(_, line)| line.text.as_str()).collect();
    if status.ready && !is_named && lines.is_empty() {
        return None;
    }
    lines.extend(at!(exit.message).filter(|_| !is_running).map(String::as_str));
    let lines: Vec<String> = lines.iter().map(|line| line.chars().take(MAX_ERROR_LENGTH).collect()).collect();
    Some(lines.join("\n"))
}
