//! Opening a member: from what is on disk to where it stood.

use crate::apply::Shared;
use crate::config::Config;
use crate::driver::divergence;
use crate::engine::{Batch, Engine};
use crate::host::Host;
use crate::identity::Identity;
use crate::log::{Log, LogOptions};
use crate::members::{Member, Members, Role, successor_id};
use crate::mvcc::{Files, MEMBERS_KEY, META_KEY, Meta};
use crate::snapshot;
use crate::types::AHEAD;
use crate::{Peer, StoreError};
use raft::eraftpb::{Entry, EntryType};
use raft::{GetEntriesContext, Storage};
use std::path::{Path, PathBuf};

/// The revision of a store in which nothing was ever changed.
const FIRST_REVISION: u64 = 1;
/// Index and term of the state that a cluster begins with. It is in no entry, so that a member
/// which joins later has to get a snapshot.
const FIRST: (u64, u64) = (1, 1);

/// A member as it is on disk.
pub(super) struct Opened {
    pub(super) log: Log,
    pub(super) engine: Engine,
    pub(super) meta: Meta,
    pub(super) shared: Shared,
    pub(super) members: Members,
}

/// Where the index is kept.
pub(super) fn index_file(dir: &Path) -> PathBuf {
    dir.join("index")
}

/// The file whose presence asks for [`recover`].
fn recovery_file(dir: &Path) -> PathBuf {
    dir.join("recover")
}

/// The file whose presence says that the first state came from a backup, so that no replay of the log rebuilds it.
fn restored_file(dir: &Path) -> PathBuf {
    dir.join("restored")
}

fn is_marked_restored(host: &Host, dir: &Path) -> Result<bool, StoreError> {
    let files = host.disk.list(dir).map_err(|source| StoreError::io("list", dir, source))?;
    Ok(files.iter().any(|path| path.file_name() == restored_file(dir).file_name()))
}

/// What the directory says about the member goes before what the configuration says.
pub(super) fn identify(config: &mut Config, host: &Host) -> Result<(), StoreError> {
    let dir = &config.data_dir;
    host.disk.create_dir(dir).map_err(|source| StoreError::io("create the data directory", dir, source))?;
    if let Some(identity) = Identity::read(&*host.disk, dir)? {
        config.member = identity.member;
        config.cluster = identity.cluster;
        config.peers = identity.peers;
        config.joins = true;
    }
    if config.cluster == 0 {
        config.cluster = (host.random)().max(1);
    }
    if config.member == 0 || config.peers.iter().any(|peer| peer.id == config.member) {
        return Err(StoreError::Invalid("the member's id is 0 or that of a peer"));
    }
    Ok(())
}

/// Opens what is on disk, or begins with nothing.
pub(super) fn open_files(config: &Config, host: &Host) -> Result<Opened, StoreError> {
    let dir = &config.data_dir;
    let is_diverged = divergence::is_marked(&*host.disk, dir)?;
    if is_diverged && host.disk.open(&recovery_file(dir)).is_err() {
        return Err(divergence::refusal(dir));
    }
    let state = dir.join("state");
    let engine = (host.engine)(&state, config.page_cache)?;
    let log_dir = dir.join("raft");
    let is_new = match host.disk.list(&log_dir) {
        Ok(files) => files.is_empty(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => true,
        Err(error) => return Err(StoreError::io("list", log_dir, error)),
    };
    if is_new && !config.joins && engine.get(META_KEY)?.is_none() {
        begin(&engine, config)?;
    }
    let mut log = Log::open(LogOptions {
        dir: log_dir,
        disk: host.disk.clone(),
        random: host.random.clone(),
        begins: if config.joins { (0, 0) } else { FIRST },
        segment_size: config.segment_size,
        cache: config.recent_log,
        min_free: config.min_free,
        free_space: config.free_space.clone(),
    })?;
    log.hide_first_entry();
    let meta = open_state(config, host, &log, &engine)?;
    let recovery = recovery_file(dir);
    if host.disk.open(&recovery).is_ok() {
        if meta.applied == 0 {
            tracing::error!("not recovering: this member was still joining, and has no data");
        } else {
            recover(config, host, &mut log, (&engine, meta))?;
        }
        if is_diverged {
            let marker = dir.join(divergence::MARKER);
            host.disk.remove(&marker).map_err(|source| StoreError::io("remove", &marker, source))?;
        }
        let removed = host.disk.remove(&recovery);
        removed.map_err(|source| StoreError::io("remove", &recovery, source))?;
        crate::disk::sync_dir(&*host.disk, dir)?;
    }
    let (index, history) = (Some(index_file(dir)), dir.join("history"));
    let files = Files { disk: host.disk.clone(), engine: state, history, index };
    let now = host.clock.monotonic();
    let shared = Shared::load(&engine, meta, config.recent_events, files, now)?;
    let members = shared.members.lock().clone();
    Ok(Opened { log, engine, meta, shared, members })
}

/// Where a state stands in which nothing was ever changed.
fn nothing() -> Meta {
    Meta { revision: FIRST_REVISION, settled: FIRST_REVISION, ..Meta::default() }
}

/// The state that a cluster begins with: its members, and nothing else.
fn begin(engine: &Engine, config: &Config) -> Result<(), StoreError> {
    let own = Peer { id: config.member, address: config.address.clone() };
    // Each of several must begin with the same: they tell their names later.
    let voter = |peer: &Peer| Member {
        id: peer.id,
        name: String::new(),
        address: peer.address.clone(),
        role: Role::Voter,
    };
    let mut list: Vec<Member> = config.peers.iter().chain([&own]).map(voter).collect();
    list.sort_unstable_by_key(|member| member.id);
    let members = Members { cluster: config.cluster, list, ..Members::default() };
    let meta = Meta { applied: FIRST.0, term: FIRST.1, ..nothing() };
    let mut batch = Batch::default();
    batch.put(MEMBERS_KEY, members.encode());
    batch.put(META_KEY, meta.encode());
    engine.apply(batch)?;
    engine.checkpoint()
}

/// Where the state stands; finishes the restore of a snapshot that a crash interrupted.
fn open_state(config: &Config, host: &Host, log: &Log, engine: &Engine) -> Result<Meta, StoreError> {
    let dir = &config.data_dir;
    let state = dir.join("state");
    let begins = log.begins();
    let mut meta = match engine.get(META_KEY)? {
        Some(data) => Meta::read(data, &state)?,
        None => nothing(),
    };
    let file = snapshot::file(dir, begins);
    if meta.applied < begins && host.disk.open(&file).is_ok() {
        meta = snapshot::restore(engine, &host.disk, &file)?;
    } else if meta.applied == 0 && begins == FIRST.0 {
        if is_marked_restored(host, dir)? {
            let what = "it is empty, and the log lacks what was restored from a backup; move the data directory \
                        away, and then let this member join the others again, or restore a backup";
            return Err(StoreError::corrupt(&state, what));
        }
        // The engine came to hold nothing before the crash; the log still has everything.
        begin(engine, config)?;
        meta = Meta { applied: FIRST.0, term: FIRST.1, ..meta };
    } else if meta.applied < begins {
        let what = format!("the state ends at {}, the log begins at {begins}", meta.applied);
        return Err(StoreError::corrupt(&state, what));
    }
    // A start marks it, and not the restore, so that the stores that earlier releases restored are covered too.
    if begins == FIRST.0 && meta.revision >= AHEAD && !is_marked_restored(host, dir)? {
        match host.disk.create(&restored_file(dir)) {
            Ok(_) => crate::disk::sync_dir(&*host.disk, dir)?,
            // A full disk must not keep the store from serving reads.
            Err(error) => tracing::warn!(%error, "cannot mark the store as restored"),
        }
    }
    if meta.applied > log.last() {
        let what = format!("the log ends at {}, the state at {}", log.last(), meta.applied);
        return Err(StoreError::corrupt(dir.join("raft"), what));
    }
    if meta.applied > 0 && engine.get(MEMBERS_KEY)?.is_none() {
        // A store of before members were kept has one.
        let alone = Members { cluster: config.cluster, list: vec![own_member(config)], ..Members::default() };
        let mut batch = Batch::default();
        batch.put(MEMBERS_KEY, alone.encode());
        engine.apply(batch)?;
    }
    snapshot::remove_unneeded(&*host.disk, dir)?;
    Ok(meta)
}

fn own_member(config: &Config) -> Member {
    let (name, address) = (config.name.clone(), config.address.clone());
    Member { id: config.member, name, address, role: Role::Voter }
}

/// Makes this member the only one of a new cluster, with every write that is on its disk, committed
/// or not. For when the majority of the members is lost for good; those that come back belong to
/// another cluster.
fn recover(
    config: &Config,
    host: &Host,
    log: &mut Log,
    (engine, meta): (&Engine, Meta),
) -> Result<(), StoreError> {
    let failed = |error: raft::Error| StoreError::Unavailable(format!("cannot read the raft log: {error}"));
    let (first, last) = (meta.applied + 1, log.last());
    if first <= last {
        let context = GetEntriesContext::empty(false);
        let mut entries = log.entries(first, last + 1, None, context).map_err(failed)?;
        let is_change = |entry: &Entry| entry.entry_type() != EntryType::EntryNormal;
        if let Some(change) = entries.iter().position(is_change) {
            // Changes of the old cluster's members mean nothing any more.
            let mut replaced = entries.split_off(change);
            for entry in replaced.iter_mut().filter(|entry| is_change(entry)) {
                *entry = Entry { index: entry.index, term: entry.term, ..Entry::default() };
            }
            let hard = log.hard_state().clone();
            log.append(&mut replaced, Some(&hard))?;
        }
    }
    let mut hard = log.hard_state().clone();
    hard.commit = last;
    log.append(&mut Vec::new(), Some(&hard))?;
    let before = engine.get(MEMBERS_KEY)?.and_then(Members::decode).map_or(0, |members| members.cluster);
    let cluster = successor_id(before, (host.random)());
    let members = Members { cluster, list: vec![own_member(config)], ..Members::default() };
    let mut batch = Batch::default();
    batch.put(MEMBERS_KEY, members.encode());
    engine.apply(batch)?;
    engine.checkpoint()?;
    tracing::warn!(cluster, index = last, "this member is now the only one of a new cluster");
    Ok(())
}
