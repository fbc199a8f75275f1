//! The child process: opens the store, compares it with a model, and writes until it is killed.
//!
//! Write number `n` follows from the seed alone and also bumps a counter, so the counter's version says
//! exactly what every key must hold.

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use daemon::SystemClock;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use store::transport::Network;
use store::{Compare, Config, Embedded, Operation, Peer, RangeRequest, Relation, Store as _, Target, Txn};

const COUNTER: &str = "counter";
const KEYS: u32 = 60;
const COMPACT_EVERY: u64 = 16;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run(dir: &Path, count: u64, seed: u64, acknowledged: u64) -> Result<()> {
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::SIGKILL)?;
    println!("opening");
    let (network, mut members) = (Network::default(), Vec::new());
    for id in 1..=count {
        members.push(
            Embedded::open_with(config(dir, id, count), SystemClock::shared(), network.transport(id)).await?,
        );
    }
    let mut number = 0;
    for member in &members {
        number = verify(member, seed, acknowledged).await?;
    }
    println!("verified");
    let leader = members[0].status().leader;
    members.sort_by_key(|member| member.status().member != leader);
    loop {
        number += 1;
        if let [first, _, lagging] = &members[..] {
            // Partitioned until the log no longer has what it lacks.
            let status = lagging.status();
            network.set_cut_off(status.member, first.log_begins() <= status.committed + 2);
        }
        let response = members[0].txn(transaction(seed, number)).await?;
        ensure!(response.succeeded, "write {number} found another counter");
        println!("acknowledged {number}");
        if number % COMPACT_EVERY == 0 {
            members[0].compact(response.revision).await?;
            println!("compacted");
        }
        tokio::time::sleep(Duration::from_millis(4 * count)).await;
    }
}

/// Small files and short intervals, so that a few dozen writes pass through every stage.
fn config(dir: &Path, member: u64, count: u64) -> Config {
    let peers = (1..=count).filter(|id| *id != member).map(|id| Peer { id, address: id.to_string() });
    Config {
        member,
        address: member.to_string(),
        peers: peers.collect(),
        history: Duration::ZERO,
        tick: Duration::from_millis(30),
        segment_size: 128 << 10,
        checkpoint_interval: Duration::from_millis(20),
        kept_entries: 4,
        request_timeout: Duration::from_secs(100),
        ..Config::new(dir.join(member.to_string()))
    }
}

/// The key that a write changes, and the size of its value; no size for a deletion.
fn change(seed: u64, number: u64) -> (String, Option<usize>) {
    let mut random = SmallRng::seed_from_u64(seed ^ number);
    let size = match random.random_range(0..100) {
        0 => Some(1_500_000),
        1..4 => Some(random.random_range(60_000..400_000)),
        4..45 => Some(random.random_range(4_000..30_000)),
        45..90 => Some(random.random_range(100..4_000)),
        _ => None,
    };
    (format!("key/{}", random.random_range(0..KEYS)), size)
}

fn value(number: u64, size: usize) -> Bytes {
    let mut pattern = [0_u8; 1021];
    SmallRng::seed_from_u64(number).fill(&mut pattern[..]);
    Bytes::from(pattern.repeat(size.div_ceil(pattern.len()))).slice(..size)
}

fn transaction(seed: u64, number: u64) -> Txn {
    let operation = match change(seed, number) {
        (key, Some(size)) => Operation::put(key, value(number, size)),
        (key, None) => Operation::delete(key),
    };
    let RangeRequest { start, end, .. } = RangeRequest::key(COUNTER);
    let is_next =
        Compare::Field { start, end, relation: Relation::Equal, target: Target::Version(number - 1) };
    Txn { compare: vec![is_next], ..Txn::always(vec![operation, Operation::put(COUNTER, "")]) }
}

/// Returns the number of the last write that the member has.
async fn verify(member: &Embedded, seed: u64, acknowledged: u64) -> Result<u64> {
    let stored = member.range(RangeRequest::prefix("")).await?.kvs;
    let mut stored: BTreeMap<Bytes, _> = stored.into_iter().map(|kv| (kv.key.clone(), kv)).collect();
    let last = stored.remove(COUNTER.as_bytes()).map_or(0, |counter| counter.version);
    if last < acknowledged {
        // A transaction goes through the log, which tells a stale read from a loss.
        let logged = member.txn(Txn::always(vec![Operation::get(COUNTER)])).await?.results;
        bail!("{acknowledged} writes were acknowledged, a read finds {last}, a transaction {logged:?}");
    }
    let mut model = BTreeMap::new();
    for number in 1..=last {
        let (key, size) = change(seed, number);
        model.insert(key, (number, size));
    }
    for (key, (number, size)) in model {
        let found = stored.remove(key.as_bytes()).map(|kv| kv.value);
        ensure!(found == size.map(|size| value(number, size)), "{key} is not as write {number} left it");
    }
    ensure!(stored.is_empty(), "keys that nobody wrote: {:?}", stored.keys());
    Ok(last)
}
