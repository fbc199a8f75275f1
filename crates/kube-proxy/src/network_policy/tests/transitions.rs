//! Changes of the set of watches. The policies are real, and the test fills each Pod informer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::ObjectKey;
use api::types::core::v1::Pod;
use client::Informer;
use network_policy::selection::{PodSelection, select_peers};
use parking_lot::Mutex;
use testkit::ControlPlane;

use super::{NODE, admits, evaluate, no_wake, pod};
use crate::network_policy::informers::PolicyInformers;
use crate::network_policy::pod_watches::{PodWatches, Source, StartInformer, Wake};

const NEVER: Duration = Duration::from_secs(3600);

type Started = Arc<Mutex<BTreeMap<String, Arc<Informer<Pod>>>>>;

/// `web` admits `db`, `api` admits `cache`, and the node has no Pod yet.
struct Fixture {
    plane: ControlPlane,
    informers: PolicyInformers,
    /// By label selector, which is empty for the node's own Pods.
    started: Started,
}

impl Fixture {
    async fn start(peer_timeout: Duration) -> anyhow::Result<Self> {
        let plane = ControlPlane::start().await?;
        let admin = plane.admin()?;
        admin.create(&admits("web", "db")).await?;
        admin.create(&admits("api", "cache")).await?;
        let started = Started::default();
        let registry = Arc::clone(&started);
        let informers = PolicyInformers::with_pod_informers(
            &admin,
            Box::new(move |subscription| {
                let informer = Arc::new(Informer::<Pod>::empty(Vec::new()));
                if subscription.scope().labels.is_empty() {
                    informer.advance(2);
                }
                registry.lock().insert(subscription.scope().labels.clone(), Arc::clone(&informer));
                informer
            }),
            peer_timeout,
        );
        informers.ready_for(NODE, &[], &no_wake()).await;
        assert_eq!(evaluate(&informers, &[]), (String::new(), false));
        Ok(Self { plane, informers, started })
    }

    fn watch(&self, labels: &str) -> Arc<Informer<Pod>> {
        Arc::clone(&self.started.lock()[labels])
    }

    fn assert(&self, sandboxes: &[Pod], lines: &str, delays_pods: bool) {
        assert_eq!(evaluate(&self.informers, sandboxes), (lines.to_owned(), delays_pods));
    }
}

/// A version of the Pod `name`, with the label `app=APP`.
fn version(name: &str, app: &str, node: &str, ip: &str, revision: u64) -> Pod {
    let mut pod = pod("default", app, node, ip);
    (pod.metadata.name, pod.metadata.uid) = (Some(name.to_owned()), Some(name.to_owned()));
    pod.metadata.resource_version = Some(revision.to_string());
    pod
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_or_relabelled_pod_gets_its_isolation_together_with_its_peers() -> anyhow::Result<()> {
    let fixture = Fixture::start(NEVER).await?;
    let sandboxes = [version("own", "web", NODE, "10.0.0.1", 3)];
    fixture.assert(&sandboxes, "held", true);
    fixture.watch("app=db").replace(vec![pod("default", "db", "there", "10.0.1.1")], 4);
    fixture.assert(&sandboxes, "ip saddr 10.0.1.1 return; drop", false);

    fixture.watch("").insert(version("own", "api", NODE, "", 5));
    fixture.assert(&sandboxes, "held", true);
    // The replaced watch still runs, so undoing the change needs no list.
    fixture.watch("").insert(version("own", "web", NODE, "", 6));
    fixture.assert(&sandboxes, "ip saddr 10.0.1.1 return; drop", false);

    fixture.watch("").insert(version("own", "api", NODE, "", 7));
    fixture.assert(&sandboxes, "held", true);
    fixture.watch("app=cache").replace(vec![pod("default", "cache", "there", "10.0.1.2")], 8);
    fixture.assert(&sandboxes, "ip saddr 10.0.1.2 return; drop", false);
    // Now it has been stopped.
    fixture.watch("").insert(version("own", "web", NODE, "", 9));
    fixture.assert(&sandboxes, "held", true);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_watch_does_not_keep_a_pod_or_its_ip_allowed() -> anyhow::Result<()> {
    let fixture = Fixture::start(NEVER).await?;
    let web = pod("default", "web", NODE, "10.0.0.1");
    let sandboxes = [web.clone(), pod("default", "api", NODE, "10.0.0.2")];
    fixture.assert(&sandboxes, "held", true);
    fixture.watch("app=db").replace(vec![version("peer", "db", "there", "10.0.1.1", 9)], 9);
    fixture.watch("app=cache").replace(vec![version("peer", "cache", "there", "10.0.1.1", 10)], 10);
    assert_eq!(evaluate(&fixture.informers, &sandboxes).0.matches("10.0.1.1").count(), 1);
    let alone = [web];
    fixture.assert(&alone, "drop", false);

    // The node's own watch has seen the deletion of a Pod that the other one still has.
    fixture.watch("app=db").remove(&ObjectKey::new("default", "peer"));
    fixture.watch("app=db").insert(version("deleted", "db", NODE, "10.0.0.3", 11));
    fixture.assert(&alone, "drop", false);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_never_syncs_fails_closed() -> anyhow::Result<()> {
    let mut fixture = Fixture::start(Duration::ZERO).await?;
    let sandboxes = [pod("default", "web", NODE, "10.0.0.1")];
    fixture.assert(&sandboxes, "drop", true);

    // Without the API server, a Pod starts with what is known.
    fixture.plane.stop().await?;
    assert!(fixture.informers.catch_up("default".to_owned()).await);
    fixture.assert(&sandboxes, "drop", false);

    fixture.watch("app=db").replace(vec![pod("default", "db", "there", "10.0.1.1")], 4);
    fixture.assert(&sandboxes, "ip saddr 10.0.1.1 return; drop", false);
    Ok(())
}

#[tokio::test]
async fn stopping_a_lagging_watch_asks_for_rules_without_its_pods() {
    let is_woken = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_woken);
    let wake: Wake = Arc::new(move || flag.store(true, Ordering::Relaxed));
    let start: StartInformer = Box::new(|_| Arc::new(Informer::<Pod>::empty(Vec::new())));
    let mut watches = PodWatches::new(start, Vec::new());
    watches.watch(&Source::Peers(PodSelection::default()), &no_wake());
    watches.informers()[0].replace(vec![version("deleted", "db", "there", "10.0.1.1", 3)], 3);

    let web = pod("default", "web", NODE, "10.0.0.1");
    let peers = select_peers(&[Arc::new(admits("web", "db"))], &BTreeMap::new(), &[&web]);
    let wanted: BTreeSet<Source> = peers.into_iter().map(Source::Peers).collect();
    // The number of Pods that the rules are computed from, and whether new rules were asked for.
    let step = |watches: &mut PodWatches| {
        let snapshot = watches.snapshot(NODE);
        assert!(watches.update(&wanted, &snapshot, &wake));
        (snapshot.pods.len(), is_woken.swap(false, Ordering::Relaxed))
    };
    assert_eq!(step(&mut watches), (1, false));
    // The narrower watch lists after the deletion, which the wider one has not seen yet.
    watches.informers()[1].replace(Vec::new(), 4);
    assert_eq!(step(&mut watches), (1, true));
    assert_eq!(step(&mut watches), (0, false));
}
