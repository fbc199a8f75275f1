//! The watch cache over a real store.

use std::time::Duration;

use api::{FieldSelector, Object};
use daemon::{Shutdown, SystemClock};
use serde_json::json;
use store::{Config, Embedded, Operation, Txn};

use super::*;

async fn open() -> (tempfile::TempDir, Arc<dyn Store>) {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Embedded::open(Config::new(dir.path()), SystemClock::shared()).await.expect("opens");
    (dir, Arc::new(store))
}

async fn write(store: &Arc<dyn Store>, operation: Operation) -> u64 {
    store.txn(Txn::always(vec![operation])).await.expect("written").revision
}

fn put(resource: &str, name: &str) -> Operation {
    let object = Object::from_value(json!({"metadata": {"name": name}})).expect("an object");
    Operation::put(key("", resource, "", name), crate::storage::stored::encode(&object, &[]))
}

#[tokio::test]
async fn a_cache_behind_compaction_reloads_and_expires_its_watches() {
    let (_dir, store) = open().await;
    write(&store, put("nodes", "kept")).await;
    let before = write(&store, put("namespaces", "deleted")).await;
    let stopped = Shutdown::new();
    stopped.begin();
    let cache = start(Arc::clone(&store), stopped).await.expect("loads");
    let (nodes, namespaces) = (cache.resource("", "nodes"), cache.resource("", "namespaces"));
    let fields = FieldSelector::parse("metadata.name=deleted").expect("valid");
    let by_name = Selected { fields, ..Selected::default() };
    let woken = namespaces.changed_for(&by_name);

    write(&store, Operation::delete(key("", "namespaces", "", "deleted"))).await;
    let newest = write(&store, put("nodes", "added")).await;
    store.compact(newest).await.expect("compacted");
    tokio::select! {
        () = follow::follow(&cache) => panic!("the store is open"),
        () = tokio::time::sleep(Duration::from_secs(30)) => panic!("the cache never caught up"),
        () = cache.reached(newest) => {}
    }
    assert_eq!((nodes.len(), namespaces.len()), (2, 0));
    assert_eq!(namespaces.last_change(), newest, "derived state such as RBAC is rebuilt");
    assert!(woken.has_changed().expect("open"));
    for selected in [by_name, Selected::default()] {
        assert_eq!(namespaces.since(before, &selected, 10).err(), Some(newest));
    }
}

#[tokio::test]
async fn a_reload_at_a_lower_revision_wakes_and_replaces_the_feeds() {
    let (_dir, store) = open().await;
    let lower = write(&store, put("nodes", "a")).await;
    let higher = write(&store, put("nodes", "b")).await;
    let cache = WatchCache::new(store, 1 << 20);
    let fields = FieldSet::parse("spec").expect("valid");
    let feed = || cache.feed(("", "nodes"), &Selected::default(), &fields, Feed::LONGEST_PAUSE);
    follow::load(&cache, higher).await.expect("loads");
    let old = feed();
    let woken = old.subscribe();
    assert!(cache.rewinds() == 0 && Arc::ptr_eq(&old, &feed()));

    follow::load(&cache, lower).await.expect("loads");
    assert!(cache.rewinds() == 1 && woken.has_changed().expect("open"));
    let new = feed();
    assert!(!Arc::ptr_eq(&old, &new) && !std::ptr::eq(old.projection(), new.projection()));
}

#[tokio::test]
async fn unknown_formats_are_refused_by_name_until_they_are_removed() {
    let (_dir, store) = open().await;
    for (key, value, expected) in [
        ("/registry/core/nodes/a", "\x07 of a later release", "format version 7"),
        ("/registry/namespaces/default", "k8s\0protobuf", "another Kubernetes API server"),
        ("/registry/example.com/widgets/a", "{}", "another Kubernetes API server"),
        ("/registry/core/secrets/n/a", "k8s:enc:aescbc:v1:key:", "--encryption-provider-config"),
    ] {
        write(&store, Operation::put(key, value)).await;
        let error = start(Arc::clone(&store), Shutdown::new()).await.err().expect(key).to_string();
        assert!(error.contains(key) && error.contains(expected), "{error}");
        write(&store, Operation::delete(key)).await;
    }
    start(store, Shutdown::new()).await.expect("what is only in history does not matter");
}

#[tokio::test]
async fn a_large_resource_written_out_of_key_order_loads_whole_and_compressed() {
    const COUNT: usize = 1500;
    let (_dir, store) = open().await;
    let value = |number: usize| {
        let object = json!({"metadata": {"name": format!("{number:04}")}, "data": "x".repeat(6000)});
        crate::storage::stored::encode(&Object::from_value(object).expect("an object"), &[])
    };
    let mut revision = 0;
    for first in 0..15 {
        let put = |number| Operation::put(key("", "pods", "", &format!("{number:04}")), value(number));
        let puts = (first..COUNT).step_by(15).map(put).collect();
        revision = store.txn(Txn::always(puts)).await.expect("written").revision;
    }
    store.compact(revision).await.expect("compacted");
    let entries = start(store, Shutdown::new()).await.expect("loads").resource("", "pods").entries();
    assert_eq!(entries.len(), COUNT);
    assert!(entries.iter().enumerate().all(|(number, entry)| entry.object().is_same(&value(number))));
    let packed = entries.iter().filter(|entry| matches!(entry, crate::storage::stored::Entry::Packed(_)));
    assert!(packed.count() > COUNT / 2);
}

#[tokio::test]
async fn the_recent_changes_of_all_resources_share_one_budget() {
    const BUDGET: usize = 2 << 20;
    let (_dir, store) = open().await;
    let cache = WatchCache::new(Arc::clone(&store), BUDGET);
    let quiet = write(&store, put("nodes", "quiet")).await;
    write(&store, put("nodes", "quiet")).await;
    let object = json!({"metadata": {"name": "a"}, "data": "x".repeat(500_000)});
    let value = crate::storage::stored::encode(&Object::from_value(object).expect("an object"), &[]);
    for number in 0..24 {
        write(&store, Operation::put(key("", &format!("loud{}", number % 2), "n", "a"), value.clone())).await;
    }
    let newest = write(&store, Operation::delete(key("", "loud0", "n", "a"))).await;
    tokio::select! {
        () = follow::follow(&cache) => panic!("the store is open"),
        () = cache.reached(newest) => {}
    }
    let resources = cache.all_resources();
    assert!(
        resources.iter().map(|resource| resource.remembered_bytes()).sum::<usize>() < BUDGET + TRIM_EVERY
    );
    assert!(cache.resource("", "nodes").since(quiet - 1, &Selected::default(), 10).is_ok());
    let (nodes, loud) = (cache.resource("", "nodes").size(), cache.resource("", "loud1").size());
    assert_eq!(cache.size(), (nodes + loud) as u64);
    assert_eq!(cache.largest_namespace(), Some(("n".to_owned(), loud)));
}

#[test]
fn keys_split_where_they_were_joined() {
    assert_eq!(split(&key("", "pods", "n", "p")), Some(("/registry/core/pods/", "n/p")));
    assert_eq!(split(&key("apps", "deployments", "n", "d")), Some(("/registry/apps/deployments/", "n/d")));
    assert_eq!(split(&key("", "nodes", "", "w")), Some(("/registry/core/nodes/", "w")));
    assert_eq!(split("/other/x"), None);
}
