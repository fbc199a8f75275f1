//! The scheduling cycle: filter, score, select a Node. Pure.

use std::sync::Arc;

use rand::RngExt as _;

use crate::cache::pod_info::PodInfo;
use crate::cache::snapshot::{NodeInfo, Snapshot};
use crate::framework::diagnosis::{Diagnosis, General};
use crate::framework::equivalence_cache::{Answers, Verdict};
use crate::framework::filters::FilterRun;
use crate::framework::profile::Profile;
use crate::framework::search::Search;
use crate::preemption::Attempt;

/// Below this many nodes all are looked at.
const ALWAYS_LOOK_AT: usize = 100;
/// At least this share of nodes is looked at, percent.
const SMALLEST_SHARE: usize = 5;

/// Where to send a pod.
#[derive(Clone, Debug)]
pub enum Decision {
    /// To this node.
    Node(Arc<str>),
    /// Nowhere, for now: why, and what came of looking for room to make.
    Nowhere(Diagnosis, Attempt),
}

impl Decision {
    /// The node; `None`: there is none.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Node(node) => Some(node),
            Self::Nowhere(..) => None,
        }
    }
}

/// The nodes that may take a pod, and what is against the others.
pub struct Fitting<'a> {
    /// The nodes; perhaps not all of them, if there are many.
    pub nodes: Vec<&'a NodeInfo>,
    /// What is against the others; not told where a node fits.
    pub diagnosis: Diagnosis,
    /// The filters with their facts; `None`: they need not be asked.
    pub checks: Option<FilterRun>,
    /// Scores of the nodes from elsewhere; those that are missing are zero.
    pub extra: Vec<i64>,
    /// Whether the one node was looked at alone, as room was made for the pod there.
    pub is_awaited: bool,
}

impl<'a> Fitting<'a> {
    const fn new(nodes: Vec<&'a NodeInfo>, diagnosis: Diagnosis, checks: Option<FilterRun>) -> Self {
        Self { nodes, diagnosis, checks, extra: Vec::new(), is_awaited: false }
    }
}

/// Decides where a pod goes.
pub fn schedule(pod: &PodInfo, snapshot: &Snapshot, profile: &Profile, search: &mut Search) -> Decision {
    let found = fitting(pod, snapshot, profile, search);
    conclude(pod, snapshot, profile, found, search)
}

/// Decides between the nodes that were found, or, if there are none, whether
/// room can be made somewhere.
pub fn conclude(
    pod: &PodInfo,
    snapshot: &Snapshot,
    profile: &Profile,
    found: Fitting<'_>,
    search: &mut Search,
) -> Decision {
    let Fitting { nodes, mut diagnosis, checks, extra, .. } = found;
    if let Some(node) = choose(pod, snapshot, profile, &nodes, &extra, search) {
        return Decision::Node(Arc::clone(&node.name));
    }
    let attempt = match &profile.preemption {
        Some(preemption) => preemption.attempt(pod, snapshot, checks.as_ref(), &diagnosis, search),
        None => Attempt::NotMade(""),
    };
    diagnosis.eviction = attempt.message();
    Decision::Nowhere(diagnosis, attempt)
}

/// Finds the nodes that may take a pod: the one on which room was made for it, if that may.
pub fn fitting<'a>(
    pod: &PodInfo,
    snapshot: &'a Snapshot,
    profile: &Profile,
    search: &mut Search,
) -> Fitting<'a> {
    fitting_but(pod, snapshot, profile, search, false)
}

/// The same, without a look at the node on which room was made for it alone.
pub fn fitting_anywhere<'a>(
    pod: &PodInfo,
    snapshot: &'a Snapshot,
    profile: &Profile,
    search: &mut Search,
) -> Fitting<'a> {
    fitting_but(pod, snapshot, profile, search, true)
}

fn fitting_but<'a>(
    pod: &PodInfo,
    snapshot: &'a Snapshot,
    profile: &Profile,
    search: &mut Search,
    is_refused_there: bool,
) -> Fitting<'a> {
    let mut diagnosis = Diagnosis { nodes: snapshot.len(), ..Diagnosis::default() };
    if snapshot.is_empty() {
        return Fitting::new(Vec::new(), diagnosis, None);
    }
    let checks = match FilterRun::prepare(pod, snapshot, profile) {
        Ok(checks) => checks,
        Err(general) => {
            diagnosis.general = Some(general);
            return Fitting::new(Vec::new(), diagnosis, None);
        }
    };
    let nominated = pod.nominated().filter(|_| !is_refused_there).and_then(|name| snapshot.node(name));
    if let Some(node) = nominated.filter(|node| checks.ask(pod, snapshot, node).is_ok()) {
        return Fitting { is_awaited: true, ..Fitting::new(vec![node], diagnosis, Some(checks)) };
    }
    diagnosis.general = checks.left_out();
    let awaiting = snapshot.awaiting_in(&pod.uid);
    let nodes = match &checks.only {
        Some((names, _)) => {
            let slots = names.iter().filter_map(|name| Some(snapshot.node(name)?.slot));
            let ask = |slot| checks.ask(pod, snapshot, snapshot.node_in(slot)).map_err(Arc::new);
            look(slots, names.len(), profile, &mut diagnosis, snapshot, ask).0
        }
        None => {
            let start = search.start % snapshot.len();
            let around = (0..snapshot.len()).map(|place| snapshot.slot_at(start + place));
            let answers = search.memory.of(&pod.shape, &profile.name);
            // Nobody stands in his own way.
            let shares = |slot| checks.are_local() && awaiting != Some(slot);
            let ask = |slot| remembering((pod, shares(slot)), snapshot, &checks, answers, slot);
            let (nodes, seen) = look(around, snapshot.len(), profile, &mut diagnosis, snapshot, ask);
            search.start = start + seen;
            nodes
        }
    };
    // Where something is against all nodes, room helps nowhere.
    let is_vain = diagnosis.general.as_ref().is_some_and(|general| general.is_against_all);
    Fitting::new(nodes, diagnosis, (!is_vain).then_some(checks))
}

/// Asks about nodes until enough of them fit. Returns those, and how many were
/// asked about.
fn look<'a>(
    slots: impl Iterator<Item = usize>,
    count: usize,
    profile: &Profile,
    diagnosis: &mut Diagnosis,
    snapshot: &'a Snapshot,
    mut ask: impl FnMut(usize) -> Verdict,
) -> (Vec<&'a NodeInfo>, usize) {
    let wanted = enough(count, profile);
    let (mut fitting, mut seen) = (Vec::new(), 0);
    for slot in slots {
        seen += 1;
        match ask(slot) {
            Ok(()) => fitting.push(snapshot.node_in(slot)),
            Err(refusal) if refusal.objection.is_the_pods_fault => {
                let (plugins, objection) = (vec![refusal.plugin], refusal.objection.clone());
                diagnosis.general = Some(General { plugins, objection, is_against_all: true });
                return (Vec::new(), seen);
            }
            // Refusals matter only if nobody accepts.
            Err(refusal) if fitting.is_empty() || profile.has_extenders => {
                diagnosis.refusals.push((Arc::clone(snapshot.name_in(slot)), refusal));
            }
            Err(_) => {}
        }
        if fitting.len() >= wanted {
            break;
        }
    }
    (fitting, seen)
}

/// Asks about a node what is not remembered. `shares`: other pods of the shape get the same answer
/// where room is being made for others.
fn remembering(
    (pod, shares): (&PodInfo, bool),
    snapshot: &Snapshot,
    checks: &FilterRun,
    answers: &mut Answers,
    slot: usize,
) -> Verdict {
    let node = snapshot.node_in(slot);
    // A node that refuses a pod as it is does so with the pods for which room is made there, too.
    let generation = snapshot.generation(slot);
    answers.verdict(slot, generation, || checks.ask_local(node))?;
    if !snapshot.is_promised(slot) {
        return checks.ask_others(node).map_err(Arc::new);
    }
    let ask = || checks.ask(pod, snapshot, node);
    if shares {
        answers.verdict_on_promised(pod.priority, (slot, generation), ask)
    } else {
        ask().map_err(Arc::new)
    }
}

/// How many fitting nodes are enough, as upstream's adaptive share has it.
pub(crate) fn enough(nodes: usize, profile: &Profile) -> usize {
    if profile.scores.is_empty() && !profile.has_extenders {
        return 1;
    }
    if nodes < ALWAYS_LOOK_AT {
        return nodes;
    }
    let adaptive = || 50_usize.saturating_sub(nodes / 125).max(SMALLEST_SHARE);
    let percent = if profile.percentage == 0 { adaptive() } else { profile.percentage };
    (nodes * percent / 100).max(ALWAYS_LOOK_AT)
}

/// Chooses the best of the nodes that may take a pod; chance decides among equals.
fn choose<'a>(
    pod: &PodInfo,
    snapshot: &Snapshot,
    profile: &Profile,
    nodes: &[&'a NodeInfo],
    extra: &[i64],
    search: &mut Search,
) -> Option<&'a NodeInfo> {
    if nodes.len() < 2 {
        return nodes.first().copied();
    }
    let answers = search.memory.of(&pod.shape, &profile.name);
    let mut scores = scores(pod, snapshot, profile, nodes, answers);
    for (score, extra) in scores.iter_mut().zip(extra) {
        *score += extra;
    }
    let best = scores.iter().copied().max()?;
    let equals: Vec<&NodeInfo> =
        nodes.iter().zip(&scores).filter(|(_, score)| **score == best).map(|(node, _)| *node).collect();
    Some(equals[search.chance.random_range(0..equals.len())])
}

/// The weighted scores of nodes.
pub fn scores(
    pod: &PodInfo,
    snapshot: &Snapshot,
    profile: &Profile,
    nodes: &[&NodeInfo],
    answers: &mut Answers,
) -> Vec<i64> {
    let mut totals = vec![0; nodes.len()];
    let mut scores = Vec::with_capacity(nodes.len());
    for (place, entry) in profile.scores.iter().enumerate() {
        let Some(rate) = entry.score.prepare(pod, snapshot, nodes) else { continue };
        scores.clear();
        if entry.score.is_local() {
            let remembered = |node: &&NodeInfo| {
                let generation = snapshot.generation(node.slot);
                answers.score(place, node.slot, generation, || rate.score(node))
            };
            scores.extend(nodes.iter().map(remembered));
        } else {
            scores.extend(nodes.iter().map(|node| rate.score(node)));
        }
        rate.normalize(&mut scores);
        for (total, score) in totals.iter_mut().zip(&scores) {
            *total += score * entry.weight;
        }
    }
    totals
}
