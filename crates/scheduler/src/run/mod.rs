//! The shell around the decision: takes what the caches report, keeps the queue
//! and the picture of the cluster, decides, and starts bindings, which run
//! beside the next decisions. One task owns all state, so there are no locks.

mod bind;
mod event_handlers;
mod gang;
pub mod informers;
mod preparation;
mod storage;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Client, Recorder};
use daemon::panics::{contain, contain_future};
use daemon::{Clock, Shutdown, tasks};
use tokio::sync::mpsc;

use self::preparation::Preparation;
use crate::binding::writes::{self, Verdict};
use crate::cache::cluster::Cluster;
use crate::cache::pod_info::PodInfo;
use crate::explain::explanation::Eviction;
use crate::explain::verdicts::Verdicts;
use crate::extender::{self, Extender};
use crate::framework::diagnosis::Diagnosis;
use crate::framework::equivalence_cache::EquivalenceCache;
use crate::framework::gangs::Gangs;
use crate::framework::profile::{PluginSet, Profile};
use crate::framework::schedule::{Decision, conclude, schedule};
use crate::framework::search::Search;
use crate::metrics::Metrics;
use crate::preemption::candidate::Candidate;
use crate::preemption::evict::Evictor;
use crate::preemption::{Attempt, best};
use crate::queue::Queue;
use crate::queue::cluster_events::Event;
use crate::run::informers::{EventSender, Informers, LoopEvent};

/// How often what has a time is looked at even if nothing happens.
const TICK: Duration = Duration::from_secs(5);

/// What the loop works with.
pub struct Parts {
    /// Where to write.
    pub client: Client,
    /// Where the events of each profile go.
    pub recorders: Vec<Recorder>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Who decides, for pods of which scheduler.
    pub profiles: Vec<Profile>,
    /// Who else has a say.
    pub extenders: Vec<Arc<Extender>>,
    /// Where to begin looking, and chance.
    pub search: Search,
    /// Counters.
    pub metrics: Metrics,
    /// Where diagnoses are kept.
    pub verdicts: Verdicts,
}

/// The loop.
pub struct Loop {
    parts: Parts,
    queue: Queue,
    cluster: Cluster,
    gangs: Gangs,
    /// Pods on their way to a node that wait for their volumes, by uid.
    preparing: HashMap<String, Arc<Preparation>>,
    news: mpsc::UnboundedReceiver<LoopEvent>,
    tell: EventSender,
    /// Cancels the writes in flight when leadership is lost.
    term_end: Shutdown,
}

impl Loop {
    /// A loop that follows caches.
    #[must_use]
    pub fn new(parts: Parts, queue: Queue, caches: &Informers) -> Self {
        let (tell, news) = mpsc::unbounded_channel();
        caches.tell(&tell);
        Self {
            parts,
            queue,
            cluster: Cluster::default(),
            gangs: Gangs::default(),
            preparing: HashMap::new(),
            news,
            tell,
            term_end: Shutdown::new(),
        }
    }

    /// Schedules until shutdown.
    pub async fn run(mut self, shutdown: Shutdown) {
        self.schedule_until(&shutdown).await;
    }

    /// Cancels bindings and preemptions in flight, and returns what the next term's loop is made of.
    pub(crate) fn end_term(self) -> Parts {
        self.term_end.begin();
        self.parts.verdicts.clear();
        self.parts
    }

    /// Starts a write that must not outlive this scheduler's leadership.
    fn spawn(&self, name: &'static str, write: impl Future<Output = ()> + Send + 'static) {
        let term_end = self.term_end.clone();
        tasks::spawn_contained(name, async move {
            tokio::select! {
                biased;
                () = term_end.begun() => {}
                () = write => {}
            }
        });
    }

    pub(crate) async fn schedule_until(&mut self, shutdown: &Shutdown) {
        while !shutdown.has_begun() {
            while let Ok(news) = self.news.try_recv() {
                self.take_contained(news);
            }
            let now = self.now();
            self.queue.advance(now);
            self.cluster.expire(now);
            if let Some((pod, profile)) = self.queue.pop() {
                self.try_pod(&pod, profile).await;
                tokio::task::yield_now().await;
                continue;
            }
            self.parts.metrics.depths(self.queue.depths());
            let rest = self.queue.next_due().map_or(TICK, |due| due.saturating_duration_since(now)).min(TICK);
            tokio::select! {
                () = shutdown.begun() => return,
                Some(news) = self.news.recv() => self.take_contained(news),
                () = tokio::time::sleep(rest) => {}
            }
        }
    }

    /// A panic loses this one event. Restarting would not help: the same object would come again.
    fn take_contained(&mut self, news: LoopEvent) {
        if contain("event-handler", || self.take(news)).is_err() {
            self.parts.search.memory = EquivalenceCache::default();
        }
    }

    fn now(&self) -> Instant {
        self.parts.clock.monotonic()
    }

    fn happened(&mut self, event: &Event<'_>) {
        let now = self.now();
        self.queue.happened(event, &self.parts.profiles, now, |_| true);
    }

    fn count_failure(&self, result: &'static str, pod: &PodInfo) {
        self.parts.metrics.attempt(result, pod.scheduler());
        if let Some(attempts) = self.queue.attempts(&pod.uid) {
            crate::metrics::attempt_ended(result, pod.scheduler(), attempts, self.now());
        }
    }

    /// A pod could not be scheduled for no fault of its own.
    fn fail(&mut self, pod: &Arc<PodInfo>, message: &str) {
        self.count_failure("error", pod);
        self.queue.failed(&pod.uid, self.now());
        let verdict =
            Verdict { reason: "SchedulerError", message: message.to_owned(), nominated: Some(None) };
        self.say(pod, verdict);
    }

    async fn try_pod(&mut self, pod: &Arc<PodInfo>, profile: usize) {
        if self.cluster.has_pod(&pod.uid) {
            // The caches have not shown a binding of ours yet.
            self.queue.remove(&pod.uid);
            return;
        }
        self.queue.begin_attempt(&pod.uid, self.now());
        if self.try_gang(pod, profile).await {
            return;
        }
        let began = self.now();
        let decision = self.decide(pod, profile).await;
        self.parts.metrics.decision.observe(self.now().duration_since(began).as_secs_f64());
        match decision {
            Ok(Decision::Node(node)) => self.bind(pod, node),
            Ok(Decision::Nowhere(diagnosis, attempt)) => self.refuse(pod, diagnosis, attempt),
            Err(error) => self.fail(pod, &format!("{error:#}")),
        }
    }

    /// One scheduling cycle. A panic fails this Pod's attempt, which is retried with backoff.
    async fn decide(&mut self, pod: &PodInfo, profile: usize) -> anyhow::Result<Decision> {
        let decided = contain_future("scheduling-cycle", self.run_plugins(pod, profile)).await;
        // A cycle only reads the cluster's state, but it writes the cached plugin results.
        decided.inspect_err(|_| self.parts.search.memory = EquivalenceCache::default())?
    }

    /// The decision, with what extenders have to say.
    async fn run_plugins(&mut self, pod: &PodInfo, profile: usize) -> anyhow::Result<Decision> {
        let Parts { profiles, search, extenders, .. } = &mut self.parts;
        let (profile, snapshot) = (&profiles[profile], self.cluster.snapshot());
        if extenders.is_empty() {
            return Ok(schedule(pod, snapshot, profile, search));
        }
        let found = extender::fitting(extenders, pod, snapshot, profile, search).await?;
        let decision = conclude(pod, snapshot, profile, found, search);
        let Decision::Nowhere(mut diagnosis, Attempt::Found(candidates)) = decision else {
            return Ok(decision);
        };
        let kept = extender::judge(extenders, pod, snapshot, candidates).await?;
        let attempt = if kept.is_empty() {
            Attempt::NotMade("no candidate node for preemption")
        } else {
            Attempt::Found(best(kept))
        };
        diagnosis.eviction = attempt.message();
        Ok(Decision::Nowhere(diagnosis, attempt))
    }

    fn refuse(&mut self, pod: &Arc<PodInfo>, diagnosis: Diagnosis, attempt: Attempt) {
        let refusing = diagnosis.refused_by(&self.parts.profiles[self.profile_of(pod)]);
        self.refuse_by(pod, refusing, diagnosis, attempt);
    }

    /// Refuses a pod that is to be tried again when something helps with these plugins.
    fn refuse_by(&mut self, pod: &Arc<PodInfo>, refusing: PluginSet, diagnosis: Diagnosis, attempt: Attempt) {
        let (now, place) = (self.now(), self.profile_of(pod));
        let profiles = &self.parts.profiles;
        self.queue.refused(&pod.uid, refusing, profiles, now);
        self.count_failure("unschedulable", pod);
        if !matches!(attempt, Attempt::NotMade("")) {
            self.parts.metrics.preemptions.inc();
        }
        let eviction = Eviction::of(&attempt);
        let nominated = match attempt {
            _ if profiles[place].preemption.is_none() => Some(None),
            Attempt::NotMade(_) => None,
            Attempt::InVain(_) => Some(None),
            Attempt::Found(candidates) => candidates.into_iter().next().map(|best| {
                let node = best.node.to_string();
                self.make_room(pod, best);
                Some(node)
            }),
        };
        if let Some(node) = &nominated {
            let awaited = self.cluster.withdraw(&pod.uid);
            self.cluster.nominate(pod, node.as_deref());
            if awaited.is_some() && awaited != *node {
                self.gave_up_node(pod);
            }
        }
        self.release_devices(pod, &diagnosis);
        let message = diagnosis.message();
        self.parts.verdicts.keep(pod, diagnosis, eviction, self.parts.clock.now());
        self.say(pod, Verdict { reason: "Unschedulable", message, nominated });
    }

    /// Starts to make room for a pod, which is not tried meanwhile.
    fn make_room(&mut self, pod: &Arc<PodInfo>, best: Candidate) {
        let Candidate { node, victims, .. } = best;
        let claims = self.cluster.snapshot().nominated(&node).iter();
        let claims = claims.filter(|claim| claim.priority < pod.priority).cloned().collect::<Vec<_>>();
        for claim in &claims {
            self.cluster.withdraw(&claim.uid);
            self.gave_up_node(claim);
        }
        // Who is not bound yet can wait for another node, and need not end.
        let is_called_off = |victim: &Arc<PodInfo>| {
            self.preparing.get(&victim.uid).is_some_and(|preparation| preparation.call_off())
        };
        let (waiting, victims): (Vec<_>, Vec<_>) = victims.into_iter().partition(is_called_off);
        let making = Evictor { pod: Arc::clone(pod), node, victims, claims };
        for victim in &waiting {
            making.announce(self.recorder(pod), victim, " (in kube-scheduler memory).");
        }
        if waiting.is_empty() && making.is_under_way() {
            return;
        }
        self.parts.metrics.preempted(waiting.len() + making.victims.len());
        self.queue.hold(&pod.uid);
        let (client, recorder) = (self.parts.client.clone(), self.recorder(pod).clone());
        let (tell, now) = (self.tell.clone(), self.parts.clock.now());
        self.spawn("make-room", async move {
            let was_made = making.carry_out(&client, &recorder, now).await;
            // Fails only when the loop has ended.
            let _ = tell.send(LoopEvent::RoomMade { uid: making.pod.uid.clone(), was_made });
        });
    }

    /// Says on the pod, and in an event, why it has no node.
    fn say(&self, pod: &Arc<PodInfo>, verdict: Verdict) {
        writes::announce_failed(self.recorder(pod), pod, &verdict.message);
        let (client, pod, now) = (self.parts.client.clone(), Arc::clone(pod), self.parts.clock.now());
        self.spawn("say-refused", async move { writes::say(&client, &pod, &verdict, now).await });
    }

    fn recorder(&self, pod: &PodInfo) -> &Recorder {
        &self.parts.recorders[self.profile_of(pod)]
    }

    fn profile_of(&self, pod: &PodInfo) -> usize {
        self.parts.profiles.iter().position(|one| one.name == pod.scheduler()).unwrap_or(0)
    }
}
