use std::sync::mpsc;
use std::time::Duration;

use api::types::core::v1::ConfigMap;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::cache::{Feed, MAX_EXPANSIONS, SWEEP_AFTER_EXPANSIONS, sweep_periodically};
use super::*;
use crate::reflector::Sink as _;

fn config_map(name: &str, version: &str, label: &str) -> ConfigMap {
    let mut object = ConfigMap::default();
    object.metadata.name = Some(name.into());
    object.metadata.resource_version = Some(version.into());
    object.metadata.labels = Some([("l".to_owned(), label.to_owned())].into());
    object
}

fn by_label(object: &ConfigMap) -> Vec<String> {
    object.metadata.labels.iter().flatten().map(|(_, value)| value.clone()).collect()
}

#[tokio::test]
async fn unused_objects_are_compressed_and_read_back_unchanged() {
    let cache = Informer::<ConfigMap>::empty(vec![("label", by_label)]).compressing();
    let objects = ["a", "b", "c"].map(|name| config_map(name, "1", name));
    cache.replace(objects.to_vec(), 1);
    let decoded = ["a", "b", "c"].map(|name| Arc::downgrade(&cache.get("", name).unwrap()));
    cache.cache.sweep().await;
    assert!(cache.get("", "c").is_some());
    cache.cache.sweep().await;
    cache.replace(objects.to_vec(), 2);
    assert_eq!(decoded.map(|object| object.strong_count()), [0, 0, 1]);
    assert_eq!(*cache.indexed("label", "a")[0], objects[0]);
    cache.insert(config_map("b", "3", "a"));
    assert_eq!(["a", "b"].map(|term| cache.count_indexed("label", term)), [Some(2), Some(0)]);
}

#[tokio::test]
async fn a_burst_of_lookups_does_not_leave_every_object_decoded() {
    let cache = Arc::new(Informer::<ConfigMap>::empty(vec![]).compressing());
    let names: Vec<_> = (0..4 * SWEEP_AFTER_EXPANSIONS).map(|number| number.to_string()).collect();
    cache.replace(names.iter().map(|name| config_map(name, "1", "x")).collect(), 1);
    cache.cache.sweep().await;
    cache.cache.sweep().await;
    crate::tasks::spawn_task(sweep_periodically(Arc::downgrade(&cache) as _));
    for name in &names {
        assert_eq!(cache.get("", name).unwrap().metadata.name.as_ref(), Some(name));
        tokio::task::yield_now().await;
    }
    let decoded = cache.cache.state.read().objects.values().filter(|slot| slot.is_decoded()).count();
    assert!(decoded < 3 * SWEEP_AFTER_EXPANSIONS, "{decoded}");
}

#[tokio::test]
async fn decoded_objects_are_bounded_while_no_sweep_runs() {
    let cache = Informer::<ConfigMap>::empty(vec![]).compressing();
    let names: Vec<_> = (0..MAX_EXPANSIONS + 100).map(|number| number.to_string()).collect();
    cache.replace(names.iter().map(|name| config_map(name, "1", "x")).collect(), 1);
    cache.cache.sweep().await;
    cache.cache.sweep().await;
    for name in &names {
        assert_eq!(cache.get("", name).unwrap().metadata.name.as_ref(), Some(name));
    }
    assert_eq!(
        cache.cache.state.read().objects.values().filter(|slot| slot.is_decoded()).count(),
        MAX_EXPANSIONS
    );
}

#[test]
fn a_relist_decodes_only_new_versions() {
    let cache = Arc::new(Informer::<ConfigMap>::empty(vec![]));
    cache.replace(["a", "b", "c", "d\"", "gone"].map(|name| config_map(name, "1", "x")).to_vec(), 1);
    let mut feed = Feed(Arc::downgrade(&cache) as _);
    let items = [
        // A full decode would reject this `data`.
        r#"{"data":7,"metadata":{"name":"a","resourceVersion":"1"}}"#,
        r#"{"metadata":{"name":"b","resourceVersion":"2"}}"#,
        r#"{"metadata":{"name":"c","resourceVersion":"1","uid":"other"}}"#,
        r#"{"metadata":{"name":"d\"","resourceVersion":"1"}}"#,
        r#"{"metadata":{"name":"a","namespace":"other","resourceVersion":"1"}}"#,
    ]
    .map(|json| feed.decode(json.into()).unwrap());
    assert_eq!(items.each_ref().map(|item| item.changed.is_some()), [false, true, true, false, true]);
    assert!(feed.replace(items.into(), 2));
    assert_eq!((cache.len(), cache.get("", "gone")), (5, None));
}

#[test]
fn the_first_list_after_a_checkpoint_brings_the_fields_that_it_lacked() {
    let mut informer = Informer::<ConfigMap>::empty(vec![]);
    informer.cache.fields = Some(crate::field_set::FieldSet::parse("metadata.labels,immutable").unwrap());
    let cache = Arc::new(informer);
    cache.replace(vec![config_map("a", "5", "x")], crate::checkpoint::REPLAYED_REVISION);
    let mut feed = Feed(Arc::downgrade(&cache) as _);
    let json = r#"{"immutable":true,"metadata":{"name":"a","resourceVersion":"5"}}"#;
    let item = feed.decode(json.into()).unwrap();
    assert!(feed.replace(vec![item], 6));
    assert_eq!(cache.get("", "a").unwrap().immutable, Some(true));
    assert!(feed.decode(json.into()).unwrap().changed.is_none());
}

#[test]
fn subscribers_see_each_change_once_and_indexes_follow() {
    let cache = Informer::<ConfigMap>::empty(vec![("label", by_label)]);
    cache.insert(config_map("a", "1", "x"));
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&seen);
    cache.subscribe(move |change| {
        log.lock().push((change.key.name.clone(), change.old.is_some(), change.new.is_some()));
    });
    cache.replace(vec![config_map("a", "1", "x"), config_map("b", "2", "x")], 5);
    cache.insert(config_map("a", "6", "y"));
    cache.remove(&ObjectKey::new("", "b"));
    cache.remove(&ObjectKey::new("", "b"));
    let expected = [("a", false, true), ("b", false, true), ("a", true, true), ("b", true, false)]
        .map(|(name, old, new)| (name.to_owned(), old, new));
    assert_eq!(*seen.lock(), expected);
    assert_eq!((cache.indexed("label", "x").len(), cache.indexed("label", "y").len()), (0, 1));
    assert_eq!(cache.revision(), 5);
}

async fn compressed_pair() -> Informer<ConfigMap> {
    let cache = Informer::<ConfigMap>::empty(vec![]).compressing();
    cache.replace(vec![config_map("a", "1", "x"), config_map("b", "1", "x")], 1);
    cache.cache.sweep().await;
    cache.cache.sweep().await;
    cache
}

#[tokio::test]
async fn subscribers_of_one_batch_share_each_decoded_object_and_leave_it_compressed() {
    let cache = compressed_pair().await;
    let seen = Arc::new(Mutex::new(Vec::new()));
    let subscribe = || {
        let log = Arc::clone(&seen);
        cache.subscribe(move |change| log.lock().extend(change.new.cloned()));
    };
    cache.batch_subscriptions(|| (subscribe(), subscribe()));
    assert!(matches!(&seen.lock()[..], [a, b, c, d] if Arc::ptr_eq(a, b) && Arc::ptr_eq(c, d) && a != c));
    subscribe();
    assert_eq!(seen.lock().len(), 6, "a later subscriber gets its initial events at once");
    assert!(cache.cache.state.read().objects.values().all(|slot| !slot.is_decoded()));
    cache.insert(config_map("c", "2", "x"));
    assert_eq!(seen.lock().len(), 9);
}

#[tokio::test]
async fn a_relist_notices_a_new_uid_at_the_same_resource_version() {
    let cache = compressed_pair().await;
    let mut restored = config_map("a", "1", "restored");
    restored.metadata.uid = Some("other".to_owned());
    cache.replace(vec![restored.clone(), config_map("b", "1", "x")], 2);
    assert_eq!(cache.cache.state.read().objects.values().filter(|slot| slot.is_decoded()).count(), 1);
    assert_eq!(*cache.get("", "a").unwrap(), restored);
}

/// A subscriber's first event waits for another task, as a Lease renewal would run meanwhile.
fn waiting_subscriber()
-> (impl Fn(&Change<'_, ConfigMap>) + Send + Sync, oneshot::Receiver<()>, mpsc::Sender<()>) {
    let ((began, has_begun), (proceed, may_proceed)) = (oneshot::channel(), mpsc::channel());
    let first = Mutex::new(Some((began, may_proceed)));
    let subscriber = move |_: &Change<'_, ConfigMap>| {
        if let Some((began, may_proceed)) = first.lock().take() {
            began.send(()).unwrap();
            may_proceed.recv_timeout(Duration::from_secs(20)).expect("another task runs meanwhile");
        }
    };
    (subscriber, has_begun, proceed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_while_a_large_list_is_delivered() {
    let cache = Arc::new(Informer::<ConfigMap>::empty(vec![]));
    let (subscriber, has_begun, proceed) = waiting_subscriber();
    cache.subscribe(subscriber);
    let mut feed = Feed(Arc::downgrade(&cache) as _);
    let json = |number: u32| json::encode(&config_map(&number.to_string(), "1", "x")).unwrap();
    let items = (0..2000).map(|number| feed.decode(json(number).into()).unwrap()).collect();
    let delivery = crate::spawn_task(async move { feed.replace(items, 1) });
    has_begun.await.unwrap();
    crate::spawn_task(async move { proceed.send(()) });
    assert!(delivery.await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn other_tasks_run_while_a_watch_event_waits_for_a_new_subscriber() {
    let cache = Arc::new(Informer::<ConfigMap>::empty(vec![]));
    cache.insert(config_map("a", "1", "x"));
    let (subscriber, has_begun, proceed) = waiting_subscriber();
    let subscribed = Arc::clone(&cache);
    let subscribing = std::thread::spawn(move || subscribed.subscribe(subscriber));
    has_begun.await.unwrap();
    let event = crate::spawn_task(async move {
        crate::spawn_task(async move { proceed.send(()) });
        cache.insert(config_map("b", "2", "x"));
    });
    event.await.unwrap();
    subscribing.join().unwrap();
}
