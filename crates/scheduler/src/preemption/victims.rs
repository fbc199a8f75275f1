//! Which pods of a node would have to go.

use std::sync::Arc;

use crate::cache::pod_info::PodInfo;
use crate::cache::resources::Amounts;
use crate::cache::snapshot::{Load, NodeInfo, Snapshot};
use crate::framework::filters::FilterRun;
use crate::framework::rejection::{Reason, Refusal, Rejection};
use crate::plugins::Shift;
use crate::preemption::candidate::{Candidate, NAME};

/// The fewest pods that must go from a node for a pod to fit, sparing those
/// first whose end would break a budget, then the most important.
///
/// # Errors
/// Why the pod does not fit even when all less important pods are gone.
pub(super) fn victims(
    pod: &PodInfo,
    snapshot: &Snapshot,
    checks: &FilterRun,
    node: &NodeInfo,
) -> Result<Candidate, Refusal> {
    let weights = node.weights();
    let is_lesser = |place: &usize| weights[*place].priority < pod.priority;
    let mut lesser: Vec<usize> = (0..weights.len()).filter(is_lesser).collect();
    if lesser.is_empty() {
        let objection = Rejection::lasting("No preemption victims found for incoming pod");
        return Err(Refusal { plugin: NAME, objection });
    }
    lesser.sort_by_key(|place| weights[*place].rank());
    let breaking = || snapshot.budgets.are_broken_by(lesser.iter().map(|place| &*node.pods[*place]));
    let is_matter_of_weight = checks.only_weigh_pods()
        && pod.requests.asked.others.is_empty()
        && snapshot.nominated(&node.name).is_empty();
    if is_matter_of_weight {
        let scales = Scales::without(&lesser, checks, node)?;
        return choose(scales, node, &lesser, &breaking());
    }
    let rehearsal = Rehearsal::without(&lesser, (pod, snapshot), checks, node)?;
    choose(rehearsal, node, &lesser, &breaking())
}

/// A node in thought, without the pods that may have to go; they come back one by one.
trait Trial {
    /// Lets the pod in a place come back, if there is room for both.
    fn spares(&mut self, place: usize) -> bool;
}

/// Says who cannot come back. The places are in the order of importance.
///
/// # Errors
/// Everybody can: what is against the node is nothing that goes away with pods.
fn choose(
    mut trial: impl Trial,
    node: &NodeInfo,
    places: &[usize],
    breaking: &[bool],
) -> Result<Candidate, Refusal> {
    let (mut gone, mut violations) = (Vec::new(), 0);
    for breaks in [true, false] {
        for rank in (0..places.len()).filter(|rank| breaking[*rank] == breaks) {
            if !trial.spares(places[rank]) {
                gone.push(rank);
                violations += usize::from(breaks);
            }
        }
    }
    if gone.is_empty() {
        let text = format!("expected at least one victim pod on node {:?}", node.name).into();
        let objection = Rejection::lasting(Reason { text, shortage: None });
        return Err(Refusal { plugin: NAME, objection });
    }
    gone.sort_unstable();
    let victims = gone.into_iter().map(|rank| Arc::clone(&node.pods[places[rank]])).collect();
    Ok(Candidate { node: Arc::clone(&node.name), victims, violations })
}

/// A trial in numbers, for pods to which others matter only by what they ask for. Nothing is
/// copied, and the pods themselves are not looked at.
struct Scales<'a> {
    checks: &'a FilterRun,
    node: &'a NodeInfo,
    pods: i64,
    requested: Amounts,
}

impl<'a> Scales<'a> {
    fn without(places: &[usize], checks: &'a FilterRun, node: &'a NodeInfo) -> Result<Self, Refusal> {
        let Amounts { cpu, memory, ephemeral_storage, .. } = node.requested;
        let requested = Amounts { cpu, memory, ephemeral_storage, ..Amounts::default() };
        let mut scales = Self { checks, node, pods: node.pod_count(), requested };
        for place in places {
            scales.shift(*place, -1);
        }
        checks.weigh(node, &scales.load())?;
        Ok(scales)
    }

    const fn load(&self) -> Load<'_> {
        Load { pods: self.pods, requested: &self.requested }
    }

    fn shift(&mut self, place: usize, by: i64) {
        let weight = &self.node.weights()[place];
        self.pods += by;
        self.requested.cpu = self.requested.cpu.saturating_add(by.saturating_mul(weight.cpu));
        self.requested.memory = self.requested.memory.saturating_add(by.saturating_mul(weight.memory));
        self.requested.ephemeral_storage =
            self.requested.ephemeral_storage.saturating_add(by.saturating_mul(weight.ephemeral_storage));
    }
}

impl Trial for Scales<'_> {
    fn spares(&mut self, place: usize) -> bool {
        self.shift(place, 1);
        let bears = self.checks.bear(self.node, &self.load());
        if !bears {
            self.shift(place, -1);
        }
        bears
    }
}

/// A trial with a copy of the node and of what the filters know.
struct Rehearsal<'a> {
    pod: &'a PodInfo,
    snapshot: &'a Snapshot,
    checks: FilterRun,
    original: &'a NodeInfo,
    node: NodeInfo,
}

impl<'a> Rehearsal<'a> {
    fn without(
        places: &[usize],
        (pod, snapshot): (&'a PodInfo, &'a Snapshot),
        checks: &FilterRun,
        original: &'a NodeInfo,
    ) -> Result<Self, Refusal> {
        let mut rehearsal = Self { pod, snapshot, checks: checks.copy(), original, node: original.clone() };
        let mut places = places.to_vec();
        places.sort_unstable();
        for place in places.into_iter().rev() {
            rehearsal.remove(place);
        }
        rehearsal.fits()?;
        rehearsal.checks.keep_those_that_look_at_pods();
        Ok(rehearsal)
    }

    fn fits(&self) -> Result<(), Refusal> {
        self.checks.ask(self.pod, self.snapshot, &self.node)
    }

    fn remove(&mut self, place: usize) {
        let pod = self.node.remove_at(place);
        self.checks.shift(&Shift { pod: &pod, node: &self.node, by: -1 });
    }
}

impl Trial for Rehearsal<'_> {
    fn spares(&mut self, place: usize) -> bool {
        let pod = &self.original.pods[place];
        self.node.add(Arc::clone(pod));
        self.checks.shift(&Shift { pod, node: &self.node, by: 1 });
        let fits = self.fits().is_ok();
        if !fits {
            self.remove(self.node.pods.len() - 1);
        }
        fits
    }
}
