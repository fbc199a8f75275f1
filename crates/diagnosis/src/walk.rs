//! Follows the links between findings, and builds the tree of causes.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use crate::command::{Command, Effect, Impact, Script};
use crate::finding::{Finding, Health, Link};
use crate::object_ref::ObjectRef;
use crate::reason::Reason;
use crate::report::Cause;
use crate::snapshot::Snapshot;
use crate::{removals, rules};

const MAX_DEPTH: usize = 10;

#[derive(Default)]
pub(crate) struct Walk {
    /// The results of rules that had all their evidence.
    findings: HashMap<ObjectRef, Option<Finding>>,
    /// The objects between the subject and the current one.
    path: Vec<ObjectRef>,
}

impl Walk {
    /// `None` if the object is gone, closes a cycle, or awaits evidence.
    pub(crate) fn follow(&mut self, snapshot: &Snapshot, link: &Link) -> Option<Cause> {
        let (object, finding) = match link {
            Link::Found(object, finding) => (object, Finding::clone(finding)),
            Link::Object(object) if self.path.contains(object) || self.path.len() > MAX_DEPTH => return None,
            Link::Object(object) => (object, self.diagnose(snapshot, object)?),
        };
        Some(self.expand(snapshot, object, finding))
    }

    pub(crate) fn expand(&mut self, snapshot: &Snapshot, object: &ObjectRef, mut finding: Finding) -> Cause {
        self.path.push(object.clone());
        let mut because: Vec<Cause> = Vec::new();
        let causes = finding.links.iter().filter_map(|link| self.follow(snapshot, link));
        // A healthy object with a reason is worth a notice.
        let is_shown = |cause: &Cause| {
            cause.health != Health::Healthy || !cause.reason.is_empty() || !cause.because.is_empty()
        };
        for cause in causes.filter(|cause| is_shown(cause) && cause.typed_reason != Reason::Unreadable) {
            match because.iter_mut().find(|known| known.key() == cause.key()) {
                Some(known) if known.objects.contains(&cause.objects[0]) => {}
                Some(known) => known.add_object(&cause.objects[0]),
                None => because.push(cause),
            }
        }
        self.path.pop();
        because.sort_by_key(|cause| Reverse(cause.health));
        let health = because.first().map_or(finding.health, |worst| worst.health.max(finding.health));
        if health == Health::Unknown
            && finding.health == Health::Unknown
            && finding.reason != Reason::Unreadable
        {
            finding.says += "; the cause is unknown";
        }
        if because.iter().any(|cause| cause.health == Health::Failing) {
            // The remedy belongs to the root cause.
            (finding.remedy, finding.scripts, finding.evidence.is_unexplained) = (None, Vec::new(), false);
        }
        let origin = finding.workload.take().unwrap_or_else(|| object.clone());
        name_removals(snapshot, &mut finding, &origin);
        let mut seen = HashSet::new();
        finding.details.retain(|line| seen.insert(line.clone()));
        finding.scripts.sort_by_key(|(effect, _)| *effect);
        let command = |(effect, script): &(Effect, Script)| Command {
            line: script.line(&snapshot.kubectl_flags),
            effect: *effect,
        };
        Cause {
            about: vec![object.to_string()],
            objects: vec![object.clone()],
            health,
            reason: finding.reason.name().replace('\n', " "),
            says: finding.says.trim().replace('\n', " "),
            details: finding.details,
            remedy: finding.remedy,
            commands: finding.scripts.iter().map(command).collect(),
            rollbacks: finding.scripts.iter().filter(|(_, script)| script.is_rollback).map(command).collect(),
            change: None,
            because,
            suspects: finding.suspects,
            typed_reason: finding.reason,
            evidence: finding.evidence,
            origin,
        }
    }

    fn diagnose(&mut self, snapshot: &Snapshot, object: &ObjectRef) -> Option<Finding> {
        if let Some(known) = self.findings.get(object) {
            return known.clone();
        }
        let misses = snapshot.misses.borrow().len();
        let result = rules::diagnose(snapshot, object);
        if snapshot.misses.borrow().len() > misses {
            return None;
        }
        let finding = result.unwrap_or_else(|status| {
            snapshot.gaps.borrow_mut().insert(status.message.clone());
            Some(
                Finding::unknown(Reason::Unreadable, format!("cannot be diagnosed: {}", status.message))
                    .with_message(&status.message),
            )
        });
        self.findings.insert(object.clone(), finding.clone());
        finding
    }
}

/// Names the claims, volumes and Secrets that a finding's advice would remove. Such advice is no `Fix`.
fn name_removals(snapshot: &Snapshot, finding: &mut Finding, origin: &ObjectRef) {
    let mut impacts: BTreeSet<Impact> =
        finding.scripts.iter().flat_map(|(_, script)| script.impacts.clone()).collect();
    if finding.remedy.is_some() {
        impacts.extend(finding.impacts.drain(..));
        // Whatever changes or restarts a workload replaces its Pods.
        let is_workload =
            matches!(origin.group(), "apps" | "batch") || origin.kind == "ReplicationController";
        impacts.extend(
            (is_workload && finding.health.is_problem()).then(|| Impact::ReplacePods(origin.clone())),
        );
    }
    let cautions: Vec<String> =
        impacts.iter().flat_map(|impact| removals::cautions(snapshot, impact)).collect();
    if !cautions.is_empty() {
        finding.scripts.iter_mut().for_each(|(effect, _)| *effect = Effect::Choice.max(*effect));
    }
    finding.details.extend(cautions);
}
