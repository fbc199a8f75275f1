//! Bounds on what the store keeps, and on the formats that it opens.

use crate::contract::put;
use daemon::SystemClock;
use futures::TryStreamExt as _;
use std::error::Error as _;
use std::time::Duration;
use store::{Config, Embedded, RangeRequest, Store as _, StoreError, Until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_compacted_by_size_and_sled_writes_no_blobs() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config {
        history_max_size: 1 << 20,
        segment_size: 64 << 10,
        tick: Duration::from_millis(10),
        checkpoint_interval: Duration::ZERO,
        ..Config::new(dir.path())
    };
    let store = Embedded::open(config, SystemClock::shared()).await.unwrap();
    let value = "v".repeat(200_000);
    let first = put(&store, "kept", &value).await;
    let first_file = dir.path().join(format!("history/{first:016x}"));
    let mut newest = first;
    while store.compacted_revision() <= first || first_file.exists() {
        assert!(newest < 1000, "history grows without a bound");
        newest = put(&store, "rewritten", &value).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(store.compacted_revision() <= newest - 3, "what fits in the limit is kept");
    assert_eq!(store.range(RangeRequest::key("kept")).await.unwrap().kvs[0].value, value);
    assert_eq!(std::fs::read_dir(dir.path().join("state/blobs")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newer_formats_are_named_and_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new(dir.path().join("data"));
    let store = Embedded::open(config.clone(), SystemClock::shared()).await.unwrap();
    let parts: Vec<_> = store.backup().await.unwrap().into_stream().try_collect().await.unwrap();
    store.close().await.unwrap();
    let (backup, segment) = (dir.path().join("backup"), dir.path().join("data/raft/0000000000000001.log"));
    let (mut snapshot, mut log) = (parts.concat(), std::fs::read(&segment).unwrap());
    (snapshot[7], log[7]) = (b'9', b'9');
    std::fs::write(&backup, snapshot).unwrap();
    std::fs::write(&segment, &log).unwrap();

    let cause = |error: Option<StoreError>| error.unwrap().source().unwrap().to_string();
    let restored = store::restore(&backup, &dir.path().join("restored"), Until::End, &mut |_, _| ());
    assert_eq!(cause(restored.err()), "it has format version CORTNSN9, which needs a newer release");
    let opened = Embedded::open(config, SystemClock::shared()).await;
    assert_eq!(cause(opened.err()), "it has format version CORTNLG9, which needs a newer release");
    assert!(std::fs::read(&segment).unwrap() == log);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_store_that_has_lost_its_state_does_not_start_empty() {
    let dir = tempfile::tempdir().unwrap();
    let (backup, restored) = (dir.path().join("backup"), dir.path().join("restored"));
    let open = async |data: &std::path::Path| Embedded::open(Config::new(data), SystemClock::shared()).await;
    let store = open(&dir.path().join("first")).await.unwrap();
    put(&store, "kept", "value").await;
    let parts: Vec<_> = store.backup().await.unwrap().into_stream().try_collect().await.unwrap();
    std::fs::write(&backup, parts.concat()).unwrap();
    store::restore(&backup, &restored, Until::End, &mut |_, _| ()).unwrap();
    let store = open(&restored).await.unwrap();
    put(&store, "later", "value").await;
    store.close().await.unwrap();
    drop(store);
    std::fs::remove_dir_all(restored.join("state")).unwrap();
    let error = open(&restored).await.err().expect("an error");
    assert!(format!("{error} {:?}", error.source()).contains("restored from a backup"), "{error}");
}
