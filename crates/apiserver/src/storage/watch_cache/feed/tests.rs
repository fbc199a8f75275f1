use api::{LabelSelector, Object};
use client::field_set::FieldSet;
use serde_json::json;

use super::super::projection::Budget;
use super::*;
use crate::storage::stored::{Stored, encode};
use ChangeKind::{Added, Deleted, Modified};

fn put(resource: &Resource, revision: u64, (label, spec): (&str, &str)) {
    let metadata = json!({"namespace": "n", "name": "a", "uid": "u", "labels": {"l": label}});
    let object = Object::from_value(json!({"metadata": metadata, "spec": spec, "status": revision})).unwrap();
    resource.put("n/a", Stored::read(b"k", &encode(&object, &[]), revision).unwrap());
    resource.notify(revision);
}

fn start(resource: &Arc<Resource>, selected: Selected) -> Feed {
    let projection = Projection::new(FieldSet::parse("spec").unwrap(), Arc::new(Budget::new(4096)));
    Feed::start(Arc::clone(resource), selected, Arc::new(projection), Feed::LONGEST_PAUSE)
}

fn events(feed: &Feed, revision: u64) -> Vec<(ChangeKind, u64)> {
    feed.since(revision).unwrap().0.iter().map(|event| (event.kind, event.object.revision)).collect()
}

async fn caught_up(feed: &Feed, revision: u64) {
    while feed.source.log.read().revision < revision {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_round_has_each_transition_and_the_last_change_of_the_fields() {
    let resource = Arc::new(Resource::new(0));
    let selected = Selected { labels: LabelSelector::parse("l=in").unwrap(), ..Selected::default() };
    let feed = start(&resource, selected.clone());
    let states = [("in", "a"), ("out", "a"), ("in", "a"), ("in", "b"), ("in", "c"), ("in", "c")];
    for (revision, state) in (1..).zip(states) {
        put(&resource, revision, state);
    }
    caught_up(&feed, 6).await;
    assert_eq!(events(&feed, 0), [(Added, 1), (Deleted, 2), (Added, 3), (Modified, 5)]);
    assert_eq!(events(&feed, 4), [(Modified, 5)]);
    assert_eq!((feed.quiet_until(4), feed.quiet_until(5)), (4, 6));
    let late = start(&resource, selected);
    assert_eq!(events(&late, 3), [(Modified, 4), (Modified, 5)], "from before the log");
}

#[tokio::test]
async fn other_fields_neither_wake_nor_expire_a_watcher() {
    let resource = Arc::new(Resource::new(0));
    put(&resource, 1, ("", "a"));
    let feed = start(&resource, Selected::default());
    let woken = feed.subscribe();
    for revision in 2..=10 {
        put(&resource, revision, ("", "a"));
    }
    caught_up(&feed, 10).await;
    assert!(resource.forget(usize::MAX) && !woken.has_changed().unwrap());
    // Each of these pushes the one before out of the log.
    for revision in [11, 12] {
        put(&resource, revision, ("", &revision.to_string().repeat(BYTES_PER_WATCHER / 4)));
        caught_up(&feed, revision).await;
    }
    assert!(woken.has_changed().unwrap());
    assert_eq!(events(&feed, 1), [(Modified, 11), (Modified, 12)]);
}

#[tokio::test]
async fn a_large_object_is_delivered_but_not_kept() {
    let resource = Arc::new(Resource::new(0));
    let feed = start(&resource, Selected::default());
    let woken = feed.subscribe();
    put(&resource, 1, ("", &"x".repeat(2 * BYTES_PER_WATCHER)));
    caught_up(&feed, 1).await;
    assert_eq!(feed.source.log.read().bytes, 0);
    assert!(woken.has_changed().unwrap() && feed.has_more(0));
    put(&resource, 2, ("", "small"));
    caught_up(&feed, 2).await;
    assert_eq!(events(&feed, 0), [(Added, 1)]);
    assert_eq!(events(&feed, 1), [(Modified, 2)]);
}

#[tokio::test]
async fn watchers_expire_with_the_resource() {
    let resource = Arc::new(Resource::new(0));
    put(&resource, 1, ("", "a"));
    let feed = start(&resource, Selected::default());
    let mut woken = feed.subscribe();
    resource.expire_watches();
    woken.changed().await.unwrap();
    assert_eq!(feed.since(1).err(), Some(1));
}

#[tokio::test]
async fn a_watcher_that_reads_ahead_gets_no_event_twice() {
    let resource = Arc::new(Resource::new(0));
    let feed = start(&resource, Selected::default());
    put(&resource, 1, ("", "a"));
    put(&resource, 2, ("", "b"));
    assert!(events(&feed, 0).is_empty(), "nothing is published yet");
    let (ahead, seen) = feed.ahead_since(0).unwrap();
    assert_eq!((ahead.len(), seen), (2, 2));
    assert_eq!(feed.since(2).unwrap().1, 2);
    put(&resource, 3, ("", "c"));
    caught_up(&feed, 3).await;
    assert_eq!(events(&feed, 2), [(Modified, 3)]);
}

#[test]
fn the_pause_grows_with_the_watchers_up_to_its_limit() {
    let pauses = [99, 300, 5000].map(|watchers| pause(watchers, Feed::LONGEST_PAUSE).unwrap_or_default());
    assert_eq!(pauses.map(|pause| pause.as_millis()), [0, 300, 1000]);
}
