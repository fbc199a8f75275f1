//! The equivalence cache: filter and score results by Pod signature, valid while a Node is unchanged.
//!
//! Pods of one origin arrive in numbers, and between two of them few nodes
//! change: mostly the one that got the last. What a filter or score says of a
//! node that depends on nothing but the pod's shape and the node
//! ([`crate::plugins::Filter::IS_LOCAL`]) is asked once for each state of the
//! node, so that many equal pods are decided at the price of a few, and the
//! answer is the same as without.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::framework::pod_signature::PodSignature;
use crate::framework::rejection::Refusal;
use crate::preemption::candidate::Candidate;

/// Shapes that are remembered.
const KEPT: usize = 16;

/// Answers about nodes, for the shapes that came last.
#[derive(Debug, Default)]
pub struct EquivalenceCache(VecDeque<Answers>);

/// What local filters say of a node.
pub type Verdict = Result<(), Arc<Refusal>>;

/// What making room on a node would take, or why there is none to make.
pub type Room = Result<Arc<Candidate>, Arc<Refusal>>;

/// For whom room was looked for: pods of one shape differ in what they may drive away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Claimant {
    /// The pod's priority.
    pub priority: i32,
    /// The state of the disruption budgets.
    pub budgets: u64,
}

/// Answers about nodes for one shape and profile.
#[derive(Debug)]
pub struct Answers {
    shape: Arc<PodSignature>,
    profile: String,
    verdicts: Verdicts,
    /// The same of nodes where room is being made for others, whom pods of this priority respect.
    promised: (i32, Verdicts),
    /// By score and slot: the generation of the node, and its score.
    scores: Vec<Vec<(u64, i64)>>,
    claimant: Claimant,
    /// By slot: the generation of the node, and the room that can be made there.
    room: Vec<Option<(u64, Room)>>,
}

/// What is against nodes, if anything.
#[derive(Debug, Default)]
struct Verdicts {
    /// By slot, with the generation of the node.
    by_slot: Vec<(u64, Verdict)>,
    /// The refusal that was made last. Like nodes share theirs: thousands are passed on with each
    /// decision, and each of its own would be another place in memory.
    last: Option<Arc<Refusal>>,
}

impl Verdicts {
    fn of(&mut self, slot: usize, generation: u64, ask: impl FnOnce() -> Result<(), Refusal>) -> Verdict {
        if self.by_slot.len() <= slot {
            self.by_slot.resize(slot + 1, (0, Ok(())));
        }
        let (known, verdict) = &mut self.by_slot[slot];
        if *known != generation {
            let share = |refusal: Refusal| match self.last.as_ref().filter(|last| ***last == refusal) {
                Some(last) => Arc::clone(last),
                None => Arc::clone(self.last.insert(Arc::new(refusal))),
            };
            (*known, *verdict) = (generation, ask().map_err(share));
        }
        verdict.clone()
    }
}

impl EquivalenceCache {
    /// The answers for a shape and a profile.
    pub fn of(&mut self, shape: &Arc<PodSignature>, profile: &str) -> &mut Answers {
        let is_it =
            |one: &Answers| (Arc::ptr_eq(&one.shape, shape) || one.shape == *shape) && one.profile == profile;
        let known = self.0.iter().position(is_it).and_then(|place| self.0.remove(place));
        let answers = known.unwrap_or_else(|| Answers {
            shape: Arc::clone(shape),
            profile: profile.to_owned(),
            verdicts: Verdicts::default(),
            promised: (0, Verdicts::default()),
            scores: Vec::new(),
            claimant: Claimant::default(),
            room: Vec::new(),
        });
        self.0.truncate(KEPT - 1);
        self.0.push_front(answers);
        &mut self.0[0]
    }
}

impl Answers {
    /// What is against a node, asked for only if it is not remembered.
    ///
    /// # Errors
    /// The refusal.
    pub fn verdict(
        &mut self,
        slot: usize,
        generation: u64,
        ask: impl FnOnce() -> Result<(), Refusal>,
    ) -> Verdict {
        self.verdicts.of(slot, generation, ask)
    }

    /// What is against a node for pods of a priority, with the pods for which room is being made
    /// there; asked for only if it is not remembered.
    ///
    /// # Errors
    /// The refusal.
    pub fn verdict_on_promised(
        &mut self,
        priority: i32,
        (slot, generation): (usize, u64),
        ask: impl FnOnce() -> Result<(), Refusal>,
    ) -> Verdict {
        if self.promised.0 != priority {
            self.promised = (priority, Verdicts::default());
        }
        self.promised.1.of(slot, generation, ask)
    }

    /// The room that can be made on a node, asked for only if it is not remembered.
    pub fn room(
        &mut self,
        claimant: Claimant,
        (slot, generation): (usize, u64),
        ask: impl FnOnce() -> Result<Candidate, Refusal>,
    ) -> Room {
        if self.claimant != claimant {
            self.claimant = claimant;
            self.room.clear();
        }
        if self.room.len() <= slot {
            self.room.resize(slot + 1, None);
        }
        if let Some((_, room)) = self.room[slot].as_ref().filter(|(known, _)| *known == generation) {
            return room.clone();
        }
        let room = ask().map(Arc::new).map_err(Arc::new);
        self.room[slot] = Some((generation, room.clone()));
        room
    }

    /// The score of a node, asked for only if it is not remembered.
    pub fn score(&mut self, place: usize, slot: usize, generation: u64, ask: impl FnOnce() -> i64) -> i64 {
        if self.scores.len() <= place {
            self.scores.resize_with(place + 1, Vec::new);
        }
        let scores = &mut self.scores[place];
        if scores.len() <= slot {
            scores.resize(slot + 1, (0, 0));
        }
        let (known, score) = &mut scores[slot];
        if *known != generation {
            (*known, *score) = (generation, ask());
        }
        *score
    }
}
