//! Store membership outside Raft: probes the other members, and ends this one when its cluster has a
//! successor.
//!
//! Only a *request* proves a succession, because it carries a member's client certificate. A response
//! could come from any holder of a serving certificate, such as a kubelet at a former member's address.
//! So a successor that hears from a predecessor sends its own report before it responds.

mod duplicate;
mod keys;
mod node_deletion;
mod rejoin;
mod view;

use std::collections::HashMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use client::ClientFiles;
use client::membership::{
    self, Answer, MemberFile, MemberHealth, MemberHost, REPORT_PATH, Report, StoreMember,
};
use daemon::metrics::{GIT_VERSION, Gauges};
use daemon::{Clock, Health, Shell, Shutdown, tasks};
use futures::future::join_all;
use parking_lot::Mutex;
use store::{Embedded, MemberId, Members, Role};
use tokio::time::Instant;

pub(super) use self::keys::KeyFiles;
use super::join::has_files;
use crate::storage::quota::StoreQuota;
use crate::storage::watch_cache::WatchCache;

const PROBE_PERIOD: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A member that knows no leader for this long, while this one does, is cut off from Raft.
const CUT_OFF: Duration = Duration::from_secs(5);
/// How long watchers get to receive their 410 before a superseded server stops.
const EXPIRY_DELAY: Duration = Duration::from_millis(500);

static REACHABLE: Gauges<2> = Gauges::new(
    "store_member_reachable",
    "Whether this API server reaches a store member",
    ["member", "name"],
);
static DISK_FULL: Gauges<2> = Gauges::new(
    "store_disk_full",
    "Whether a reachable store member refuses writes for lack of disk space",
    ["member", "name"],
);
static VOTERS: Gauges<0> = Gauges::new("store_voters", "Number of store members that vote", []);
static FAULT_TOLERANCE: Gauges<0> = Gauges::new(
    "store_fault_tolerance",
    "How many more voters may fail; -1 if too few are reachable for a quorum",
    [],
);

/// The recent probes of one member.
#[derive(Clone, Default)]
struct Probe {
    health: MemberHealth,
    /// The member's last word about its host; unset while it is unreachable.
    host: Option<MemberHost>,
    /// Its last known store quota, which still applies while it restarts.
    quota: u64,
    /// Whether its API server was starting or stopping when it last answered.
    is_unready: bool,
    failing_since: Option<Instant>,
    /// Since when its open store has known no leader, while this member's has.
    leaderless_since: Option<Instant>,
}

impl Probe {
    /// A member that is cut off adds no fault tolerance, although it answers probes.
    fn is_cut_off(&mut self, lacks_leader: bool) -> bool {
        self.leaderless_since = lacks_leader.then(|| self.leaderless_since.unwrap_or_else(Instant::now));
        self.leaderless_since.is_some_and(|since| since.elapsed() >= CUT_OFF)
    }

    /// One failure does not make a member that has answered unreachable.
    fn record(&mut self, health: Option<MemberHealth>) {
        let is_confirmed = self.failing_since.is_some() || self.health == MemberHealth::Unknown;
        self.health = health.unwrap_or(if is_confirmed { MemberHealth::Unreachable } else { self.health });
        self.failing_since = health.is_none().then(|| self.failing_since.unwrap_or_else(Instant::now));
        if self.health == MemberHealth::Unreachable {
            self.host = None;
        }
    }
}

/// This member's relation to the others.
pub(super) struct Membership {
    data_dir: PathBuf,
    name: String,
    address: String,
    files: ClientFiles,
    keys: KeyFiles,
    clock: Arc<dyn Clock>,
    file: Mutex<MemberFile>,
    /// The file's content on disk. The lock orders the writes.
    saved: tokio::sync::Mutex<MemberFile>,
    probes: Mutex<HashMap<MemberId, Probe>>,
    store: OnceLock<Weak<Embedded>>,
    /// Set when the API server has started.
    cache: OnceLock<Weak<WatchCache>>,
    quota: OnceLock<Weak<StoreQuota>>,
    /// Whether `file` has a successor, for the request path.
    is_superseded: AtomicBool,
    /// Begins when this process learns of a successor.
    met_successor: Shutdown,
    has_logged_removal: AtomicBool,
    /// Whether SIGTERM has come, which is before `shutdown` begins if that is delayed.
    is_draining: AtomicBool,
    shutdown: Shutdown,
}

impl Membership {
    /// Reads the member's file, before the store is opened.
    pub(super) fn load(
        config: &store::Config,
        files: ClientFiles,
        keys: KeyFiles,
        shell: &Shell,
    ) -> anyhow::Result<Arc<Self>> {
        let dir = &config.data_dir;
        membership::finish_swap(dir).context("cannot move the restored store into place")?;
        duplicate::refuse_if_marked(dir)?;
        let saved = match MemberFile::read(dir) {
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                tracing::warn!(%error, file = MemberFile::NAME, "ignoring a damaged file of the store");
                None
            }
            read => read.with_context(|| format!("cannot read {}", dir.join(MemberFile::NAME).display()))?,
        };
        let saved = saved.unwrap_or_default();
        // An empty directory must never replace a cluster.
        let is_founding = (saved.is_founding || dir.join("recover").exists()) && dir.join("state").exists();
        let this = Arc::new(Self {
            data_dir: dir.clone(),
            name: config.name.clone(),
            address: config.address.clone(),
            files,
            keys,
            clock: Arc::clone(&shell.clock),
            is_superseded: AtomicBool::new(saved.successor.is_some()),
            file: Mutex::new(MemberFile { is_founding, ..saved.clone() }),
            saved: tokio::sync::Mutex::new(saved),
            probes: Mutex::default(),
            store: OnceLock::new(),
            cache: OnceLock::new(),
            quota: OnceLock::new(),
            met_successor: Shutdown::new(),
            has_logged_removal: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            shutdown: shell.shutdown.clone(),
        });
        tasks::spawn("store-succession", Arc::clone(&this).stop_for_successor(shell.shutdown.clone()));
        Ok(this)
    }

    /// Whether the cluster of this member's data has been replaced.
    pub(super) fn is_superseded(&self) -> bool {
        self.is_superseded.load(Ordering::Acquire)
    }

    /// The cluster ID for a store that has none yet; 0 lets the store choose.
    pub(super) async fn new_cluster_id(&self) -> anyhow::Result<u64> {
        // The store deletes the request to recover, so the file must have it first.
        self.save_or_warn().await;
        let replays_log =
            !has_files(&self.data_dir.join("state"))? && has_files(&self.data_dir.join("raft"))?;
        let file = self.file.lock();
        ensure!(
            !replays_log || file.cluster.epoch == 0 && !file.cluster.is_copy,
            "{} is empty, and the log lacks what was there before a restore or a recovery; move the data \
             directory away, and then let this member join the others again, or restore a backup",
            self.data_dir.join("state").display()
        );
        Ok(match (file.is_founding, replays_log) {
            (true, _) => store::successor_id(file.cluster.id, rand::random()),
            (false, true) => file.cluster.id,
            (false, false) => 0,
        })
    }

    /// Follows the opened store, probes its members and publishes their health, until shutdown.
    pub(super) async fn start(self: &Arc<Self>, store: &Arc<Embedded>, shell: &Shell) {
        self.follow(store.status().cluster, &store.members());
        self.store.get_or_init(|| Arc::downgrade(store));
        self.save_or_warn().await;
        let this = Arc::clone(self);
        shell.health.before_scrape(move || export(&this.report()));
        let this = Arc::clone(self);
        shell.health.page(REPORT_PATH, move || {
            let report = Report { quota: this.quota().map(|quota| quota.usage()), ..this.report() };
            (true, serde_json::to_string(&report).unwrap_or_default())
        });
        let (this, health, shutdown) = (Arc::clone(self), shell.health.clone(), shell.shutdown.clone());
        tasks::spawn("store-membership", async move {
            tokio::select! {
                biased;
                () = shutdown.begun() => {}
                () = this.run(&health) => {}
            }
        });
    }

    /// Tells the other members this server's quota, and applies theirs to it.
    pub(super) fn report_quota(&self, quota: &Arc<StoreQuota>) {
        self.quota.get_or_init(|| Arc::downgrade(quota));
        self.apply_quotas();
    }

    fn quota(&self) -> Option<Arc<StoreQuota>> {
        self.quota.get()?.upgrade()
    }

    fn apply_quotas(&self) {
        if let Some(quota) = self.quota() {
            quota.set_others(self.probes.lock().values().map(|probe| probe.quota));
        }
    }

    /// The last step before requests are served: predecessors stop, and a successor can stop this server.
    /// Returns whether this member's cluster is a successor that may claim its Nodes.
    pub(super) async fn announce(&self, cache: &Arc<WatchCache>) -> anyhow::Result<bool> {
        self.cache.get_or_init(|| Arc::downgrade(cache));
        let (has_current_keys, ()) = tokio::join!(self.check_service_account_keys(), self.probe_all());
        has_current_keys?;
        self.save_or_warn().await;
        ensure!(
            !self.is_superseded(),
            "this member's cluster was replaced; the next start joins its successor"
        );
        let file = self.file.lock();
        Ok(file.cluster.epoch > 0 && !file.cluster.is_copy)
    }

    /// Handles the report of an authenticated member, and returns this one's.
    pub(super) async fn receive(&self, other: &Report) -> Report {
        let relation = view::merge(&mut self.file.lock(), other);
        match relation {
            view::Relation::Successor => {
                self.is_superseded.store(true, Ordering::Release);
                self.met_successor.begin();
            }
            view::Relation::Behind if self.cache.get().is_some() => {
                // The periodic probe repeats it.
                drop(membership::exchange(&other.address, &self.files, &self.report(), PROBE_TIMEOUT).await);
            }
            view::Relation::Behind | view::Relation::Other => {}
        }
        let key_digests = if other.member == 0 { self.keys.answer(&other.key_digests) } else { Vec::new() };
        let report = self.report();
        // Only in the response: by its requests, a successor that is stopping still ends its predecessors.
        Report { key_digests, is_serving: report.is_serving && !self.is_stopping(), ..report }
    }

    /// The members whose API servers are starting or stopping. `own` is this member's ID.
    pub(super) fn unready(&self, own: MemberId) -> Vec<MemberId> {
        let own = self.is_stopping().then_some(own);
        let probes = self.probes.lock();
        probes.iter().filter(|(_, probe)| probe.is_unready).map(|(id, _)| *id).chain(own).collect()
    }

    fn is_stopping(&self) -> bool {
        self.shutdown.has_begun() || self.is_draining.load(Ordering::Relaxed)
    }

    fn store(&self) -> Option<Arc<Embedded>> {
        self.store.get()?.upgrade()
    }

    fn follow(&self, cluster: u64, members: &Members) {
        let now = u64::try_from(self.clock.now().as_millisecond()).unwrap_or(0);
        view::follow(&mut self.file.lock(), cluster, listed(members), now);
    }

    fn report(&self) -> Report {
        let store = self.store();
        // A closed store knows neither its members nor its cluster.
        let members = store.as_ref().map(|store| store.members()).unwrap_or_default();
        if !members.list.is_empty() {
            self.follow(members.cluster, &members);
        }
        let is_disk_full = store.as_ref().is_some_and(|store| store.is_disk_full());
        let has_lost_files = store.as_ref().is_some_and(|store| store.has_lost_files());
        let status = store.map(|store| store.status()).unwrap_or_default();
        let cluster = self.file.lock().cluster.clone();
        let probes = self.probes.lock();
        let health = |id: MemberId| {
            if id == status.member && has_lost_files {
                // Like a member that is cut off, it adds no fault tolerance.
                MemberHealth::Unreachable
            } else if id == status.member {
                health_with(status.leader)
            } else {
                probes.get(&id).map_or(MemberHealth::Unknown, |probe| probe.health)
            }
        };
        let quota = self.quota().map(|quota| quota.own());
        let own_host = MemberHost { version: GIT_VERSION.to_owned(), is_disk_full, quota };
        let hosts = probes.iter().filter_map(|(id, probe)| Some((*id, probe.host.clone()?)));
        Report {
            hosts: hosts.chain([(status.member, own_host)]).collect(),
            member: status.member,
            name: self.name.clone(),
            address: self.address.clone(),
            leader: status.leader,
            applied: status.applied,
            is_serving: self.cache.get().is_some() && !self.is_superseded(),
            health: cluster.members.iter().map(|member| (member.id, health(member.id))).collect(),
            cluster,
            quota: None,
            key_digests: Vec::new(),
        }
    }

    async fn run(&self, health: &Health) {
        loop {
            self.is_draining.store(health.fails("shutdown"), Ordering::Relaxed);
            self.probe_all().await;
            self.save_or_warn().await;
            self.remove_member_of_deleted_node().await;
            tokio::time::sleep(PROBE_PERIOD).await;
        }
    }

    /// Sends this member's report to all others, and to those of its predecessors.
    async fn probe_all(&self) {
        let own = self.report();
        let mut probes = Vec::new();
        for member in own.cluster.members.iter().filter(|member| member.id != own.member) {
            probes.push(self.probe(&own, &member.address, Some(member.id)));
        }
        for address in own.cluster.former_addresses.iter().filter(|address| **address != own.address) {
            probes.push(self.probe(&own, address, None));
        }
        join_all(probes).await;
        self.probes.lock().retain(|id, _| own.health.contains_key(id));
        self.apply_quotas();
    }

    async fn probe(&self, own: &Report, address: &str, member: Option<MemberId>) {
        let answer = membership::exchange(address, &self.files, own, PROBE_TIMEOUT).await;
        let Some(id) = member else { return };
        let is_unready = match &answer {
            Ok(Answer::Report(other)) => Some(!other.is_serving),
            Ok(Answer::EarlierRelease) => Some(false),
            Err(_) => None,
        };
        let mut lacks_leader = false;
        let (health, host) = match answer {
            Ok(Answer::EarlierRelease) => (Some(MemberHealth::Healthy), Some(MemberHost::default())),
            // Member 0 is still opening its store, which can take long.
            Ok(Answer::Report(other))
                if other.cluster.id == own.cluster.id && [0, id].contains(&other.member) =>
            {
                self.check_own_entry(own, &other).await;
                lacks_leader = other.member != 0 && other.leader == 0 && own.leader != 0;
                let has_files = other.health_of(other.member) != MemberHealth::Unreachable;
                (has_files.then(|| health_with(other.leader)), other.hosts.get(&other.member).cloned())
            }
            Ok(Answer::Report(_)) | Err(_) => (None, None),
        };
        let mut probes = self.probes.lock();
        let probe = probes.entry(id).or_default();
        probe.quota = host.as_ref().and_then(|host| host.quota).unwrap_or(probe.quota);
        probe.is_unready = is_unready.unwrap_or(probe.is_unready);
        probe.host = host.or_else(|| probe.host.take());
        let is_cut_off = probe.is_cut_off(lacks_leader);
        probe.record(health.filter(|_| !is_cut_off));
    }

    /// Stops the server when it meets a successor. Its next start joins that cluster.
    async fn stop_for_successor(self: Arc<Self>, shutdown: Shutdown) {
        tokio::select! {
            () = shutdown.begun() => return,
            () = self.met_successor.begun() => {}
        }
        tracing::error!(
            "a restore or a recovery has replaced this member's cluster; stopping, to join the successor"
        );
        // The successor may use the same revisions for other changes, so no watch may resume there.
        if let Some(cache) = self.cache.get().and_then(Weak::upgrade) {
            cache.expire_watches();
        }
        tokio::join!(self.save_or_warn(), tokio::time::sleep(EXPIRY_DELAY));
        shutdown.begin();
    }

    /// Writes the file if it has changed.
    async fn save(&self) -> std::io::Result<()> {
        let mut saved = self.saved.lock().await;
        let current = self.file.lock().clone();
        if *saved != current {
            let dir = self.data_dir.clone();
            *saved = tokio::task::spawn_blocking(move || current.write(&dir).map(|()| current)).await??;
        }
        Ok(())
    }

    /// A full disk must not stop the server; the next probe tries again.
    async fn save_or_warn(&self) {
        if let Err(error) = self.save().await {
            tracing::warn!(%error, file = MemberFile::NAME, "cannot write a file of the store");
        }
    }
}

/// The store's members in the form of a report.
pub(super) fn listed(members: &Members) -> Vec<StoreMember> {
    let convert = |member: &store::Member| StoreMember {
        id: member.id,
        name: member.name.clone(),
        address: member.address.clone(),
        is_learner: member.role == Role::Learner,
    };
    members.list.iter().map(convert).collect()
}

const fn health_with(leader: MemberId) -> MemberHealth {
    if leader == 0 { MemberHealth::NoLeader } else { MemberHealth::Healthy }
}

fn export(report: &Report) {
    let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    REACHABLE.clear();
    DISK_FULL.clear();
    for member in &report.cluster.members {
        let is_reachable = report.health_of(member.id) != MemberHealth::Unreachable;
        let id = format!("{:x}", member.id);
        REACHABLE.with([id.as_str(), member.name.as_str()]).set(i64::from(is_reachable));
        if let Some(host) = report.hosts.get(&member.id) {
            DISK_FULL.with([id.as_str(), member.name.as_str()]).set(i64::from(host.is_disk_full));
        }
    }
    VOTERS.with([]).set(signed(report.cluster.voters().count()));
    FAULT_TOLERANCE.with([]).set(report.fault_tolerance().map_or(-1, signed));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_cut_off_once_it_has_missed_an_election() {
        let mut probe = Probe::default();
        assert!(!probe.is_cut_off(true));
        probe.leaderless_since = probe.leaderless_since.and_then(|since| since.checked_sub(CUT_OFF));
        assert!(probe.is_cut_off(true));
        assert!(!probe.is_cut_off(false) && !probe.is_cut_off(true));
    }
}
