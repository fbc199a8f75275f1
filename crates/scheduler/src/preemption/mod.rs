//! Preemption: selects lower-priority victims so that an unschedulable Pod fits.
//!
//! [`Preemption::attempt`] is pure: it says which pods would have to go from
//! which node. The rules are upstream's `DefaultPreemption`.

pub mod candidate;
mod choice;
pub(crate) mod evict;
#[cfg(test)]
mod tests;
mod victims;

use std::sync::Arc;

use rand::RngExt as _;

pub use self::choice::best;
use self::victims::victims;
use crate::binding::writes::condition;
use crate::cache::pod_info::PodInfo;
use crate::cache::snapshot::Snapshot;
use crate::framework::diagnosis::{Diagnosis, General};
use crate::framework::equivalence_cache::Claimant;
use crate::framework::filters::FilterRun;
use crate::framework::rejection::{Refusal, Rejection};
use crate::framework::search::Search;
use crate::preemption::candidate::{Candidate, NAME, Preemption};

/// What came of an attempt.
#[derive(Clone, Debug)]
pub enum Attempt {
    /// It was not made, for this reason; empty: it was not needed.
    NotMade(&'static str),
    /// No node can be made to fit; why, in upstream's words.
    InVain(String),
    /// These would do, the best first.
    Found(Vec<Candidate>),
}

impl Attempt {
    /// What people are told of it, in upstream's words.
    #[must_use]
    pub fn message(&self) -> Option<String> {
        match self {
            Self::NotMade("") | Self::Found(_) => None,
            Self::NotMade(reason) => Some(format!("preemption: {reason}")),
            Self::InVain(message) => Some(format!("preemption: {message}")),
        }
    }
}

impl Preemption {
    /// Looks for a node on which room can be made for a pod that was refused.
    pub fn attempt(
        &self,
        pod: &PodInfo,
        snapshot: &Snapshot,
        checks: Option<&FilterRun>,
        diagnosis: &Diagnosis,
        search: &mut Search,
    ) -> Attempt {
        if let Some(reason) = is_not_eligible(pod, snapshot, diagnosis) {
            return Attempt::NotMade(reason);
        }
        let promising: Vec<&str> = match checks {
            Some(_) => promising(diagnosis).collect(),
            None => Vec::new(),
        };
        let Some(checks) = checks.filter(|_| !promising.is_empty()) else {
            return Attempt::InVain(in_vain(snapshot.len(), Vec::new()));
        };
        let start = search.chance.random_range(0..promising.len());
        let answers = search.memory.of(&pod.shape, &checks.profile);
        let claimant = Claimant { priority: pod.priority, budgets: snapshot.budgets.generation };
        let around = promising[start..].iter().chain(&promising[..start]);
        let (mut keeping, mut breaking, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
        let (wanted, awaiting) = (self.wanted(promising.len()), snapshot.awaiting_in(&pod.uid));
        for node in around.filter_map(|name| snapshot.node(name)) {
            let look = || victims(pod, snapshot, checks, node);
            // Other pods of the shape find the same there, but where this one is awaited.
            let room = if checks.are_local() && awaiting != Some(node.slot) {
                answers.room(claimant, (node.slot, snapshot.generation(node.slot)), look)
            } else {
                look().map(Arc::new).map_err(Arc::new)
            };
            match room {
                Ok(candidate) if candidate.violations == 0 => keeping.push(candidate),
                Ok(candidate) => breaking.push(candidate),
                Err(refusal) => refusals.push((Arc::clone(&node.name), refusal)),
            }
            if !keeping.is_empty() && keeping.len() + breaking.len() >= wanted {
                break;
            }
        }
        keeping.append(&mut breaking);
        if keeping.is_empty() {
            return Attempt::InVain(in_vain(snapshot.len(), refusals));
        }
        Attempt::Found(best(keeping.iter().map(|candidate| Candidate::clone(candidate)).collect()))
    }

    fn wanted(&self, nodes: usize) -> usize {
        (nodes * self.min_percentage / 100).max(self.min_absolute).min(nodes)
    }
}

fn is_not_eligible(pod: &PodInfo, snapshot: &Snapshot, diagnosis: &Diagnosis) -> Option<&'static str> {
    let policy = pod.pod.spec.as_ref().and_then(|spec| spec.preemption_policy.as_deref());
    if policy == Some("Never") {
        return Some("not eligible due to preemptionPolicy=Never.");
    }
    let node = snapshot.node(pod.nominated()?)?;
    // A node that will never do is not worth waiting for.
    if diagnosis.of(&node.name).is_none_or(|objection| !objection.can_be_evicted_away) {
        return None;
    }
    let is_going = |other: &&Arc<PodInfo>| other.priority < pod.priority && is_being_preempted(other);
    node.pods.iter().find(is_going).map(|_| "not eligible due to a terminating pod on the nominated node.")
}

/// Whether a pod is on its way out because a scheduler wanted so.
fn is_being_preempted(pod: &PodInfo) -> bool {
    let target = condition(&pod.pod, "DisruptionTarget");
    pod.is_leaving
        && target
            .is_some_and(|one| one.status == "True" && one.reason.as_deref() == Some("PreemptionByScheduler"))
}

/// The nodes whose objection may go away with pods.
fn promising(diagnosis: &Diagnosis) -> impl Iterator<Item = &str> {
    let refusals = diagnosis.refusals.iter();
    refusals.filter(|(_, refusal)| refusal.objection.can_be_evicted_away).map(|(name, _)| &**name)
}

fn in_vain(nodes: usize, refusals: Vec<(Arc<str>, Arc<Refusal>)>) -> String {
    let objection = Rejection::lasting("Preemption is not helpful for scheduling");
    let general = General { plugins: vec![NAME], objection, is_against_all: false };
    Diagnosis { nodes, refusals, general: Some(general), eviction: None }.message()
}
