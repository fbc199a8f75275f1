//! The executor, locks and read-your-writes, against the in-memory server.

use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{ConfigMap, Secret};
use api::{ObjectKey, Reason, Status};
use client::Informer;
use client::verbs::target;
use futures::future::BoxFuture;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::execute::execute_action;
use crate::request::{Request, Response, Transport, encode};
use crate::simulation::{FakeWatch, Replica, Simulation, World};
use crate::{Action, ActionGraph, Controller, Plan, Precondition, Reconciler, Step, SyncContext};

fn object<K: serde::de::DeserializeOwned>(mut metadata: Value) -> K {
    metadata["namespace"] = "ns".into();
    serde_json::from_value(json!({"metadata": metadata})).unwrap()
}

fn creates(names: &str) -> Vec<Action> {
    names.chars().map(|name| Action::create(&object::<Secret>(json!({"name": name})))).collect()
}

/// The names of the creates that are sent. Those in upper case are rejected.
fn attempted(graph: &ActionGraph) -> String {
    let name = |action: &Action| match action {
        Action::Create { object, .. } => object["metadata"]["name"].as_str().unwrap().to_owned(),
        _ => String::new(),
    };
    let reject = |action: &Action| {
        name(action).contains(char::is_uppercase).then(|| Status::new(Reason::Forbidden, "denied"))
    };
    World::at(Timestamp::UNIX_EPOCH).execute(graph, reject).iter().map(name).collect()
}

#[test]
fn a_failure_skips_only_the_steps_that_depend_on_it() {
    let then_z = |step: Step| Step::sequence([step, creates("z").remove(0).into()]);
    for (step, expected) in [
        (Step::sequence(creates("aBc")), "aB"),
        (Step::independent(creates("aBc")), "aBc"),
        (Step::parallel(creates("Abcdefghijklmnopqrstuvwxy")), "Abcdefghijklmnopqrstuvwxy"),
        (Step::slow_start(creates("Abcdefgh")), "A"),
        (Step::slow_start(creates("abcDefgh")), "abcDefg"),
        (Step::slow_start(creates("abcdefgh")), "abcdefgh"),
        (then_z(Step::independent(creates("Ab"))), "Ab"),
        (then_z(Step::parallel(creates("ab"))), "abz"),
    ] {
        let mut graph = ActionGraph::default();
        graph.push(step);
        graph.extend(creates("0"));
        assert_eq!(attempted(&graph), format!("{expected}0"));
    }
}

#[test]
fn the_creates_of_a_sequential_plan_start_slowly() {
    assert_eq!(attempted(&Plan::of(creates("aBcdefg")).into()), "aBc");
}

#[test]
fn an_unserved_version_proves_no_absence() {
    let (one, all) = (target::<Secret>("ns", "a"), target::<Secret>("ns", ""));
    let delete = Action::delete(&object::<Secret>(json!({"name": "a"})));
    let absent = Action::Require(Precondition::Absent { target: one, uid: "uid".into() });
    for action in [absent, Action::Require(Precondition::Empty(vec![all])), delete] {
        let mut world = World::at(Timestamp::UNIX_EPOCH);
        assert_eq!(world.act(&action), Ok(None));
        world.unserved.insert((String::new(), "v1".into()));
        assert_eq!(world.act(&action), Err(Status::no_such_resource()));
    }
}

/// An aggregated API without `deletecollection`, which records what is deleted.
#[derive(Default)]
struct SingleDeletes(Mutex<Vec<String>>);

impl Transport for SingleDeletes {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, Status>> {
        let item = |name: &str| encode(&json!({"metadata": {"namespace": "ns", "name": name}}));
        Box::pin(std::future::ready(match request {
            Request::List(..) => Ok(Response { items: vec![item("a"), item("b")], ..Response::default() }),
            Request::Delete(target, _) => {
                self.0.lock().push(format!("{}/{}", target.namespace, target.name));
                Err(Status::not_found("", "secrets", &target.name))
            }
            _ => Err(Status::method_not_supported("", "secrets", "deletecollection")),
        }))
    }

    fn record(&self, _: crate::EventRecord) {}
}

#[test]
fn a_collection_is_deleted_object_by_object_where_it_must_be() {
    let (server, action) =
        (SingleDeletes::default(), Action::DeleteCollection { target: target::<Secret>("ns", "") });
    assert_eq!(futures::executor::block_on(execute_action(&server, &action)), Ok(()));
    assert_eq!(server.0.into_inner(), ["ns/a", "ns/b"]);
}

/// Each ConfigMap wants to own the only Secret.
struct Claimants {
    secrets: Arc<Informer<Secret>>,
    uses_lock: bool,
}

impl Reconciler for Claimants {
    const NAME: &'static str = "claimants";
    type Observed = ();

    fn observe(&self, _: &ObjectKey) -> Option<()> {
        self.secrets.is_empty().then_some(())
    }

    fn plan(&self, (): &(), context: &SyncContext) -> Plan {
        self.graph(&(), context).into()
    }

    fn graph(&self, (): &(), _: &SyncContext) -> ActionGraph {
        let mut graph = ActionGraph::default();
        graph.push(Action::create(&object::<Secret>(json!({"generateName": "s-", "labels": {"a": "b"}}))));
        if self.uses_lock {
            graph.lock("secret");
        }
        graph
    }
}

fn secrets_after(seed: u64, claimants: usize, uses_lock: bool) -> usize {
    let mut world = World::at(Timestamp::UNIX_EPOCH);
    (0..claimants).for_each(|name| world.put(&object::<ConfigMap>(json!({"name": name.to_string()}))));
    let build = move || {
        let secrets = Arc::new(Informer::<Secret>::empty(Vec::new()));
        let config_maps = Arc::new(Informer::<ConfigMap>::empty(Vec::new()));
        let reconciler = Claimants { secrets: Arc::clone(&secrets), uses_lock };
        let loops = vec![Controller::new(reconciler, 4).own(&config_maps).reads(&secrets)];
        Replica { loops, feeds: vec![FakeWatch::of(&config_maps), FakeWatch::of(&secrets)] }
    };
    let mut simulation = Simulation::new(seed, world, build, Box::new(|_, _| false)).rejecting();
    simulation.disturb(100);
    simulation.live(Duration::from_mins(1));
    simulation.world.list::<Secret>().len()
}

#[test]
fn a_locked_resource_has_one_owner() {
    assert!((0..300).any(|seed| secrets_after(seed, 4, false) > 1), "the keys race without the lock");
    (0..300).for_each(|seed| assert_eq!(secrets_after(seed, 4, true), 1, "seed {seed}"));
}

#[test]
fn a_create_whose_response_is_lost_is_not_repeated() {
    (0..1000).for_each(|seed| assert_eq!(secrets_after(seed, 1, false), 1, "seed {seed}"));
}

/// Always fails, and wants to run every minute.
struct Scheduled;

impl Reconciler for Scheduled {
    const NAME: &'static str = "scheduled";
    type Observed = ();

    fn observe(&self, _: &ObjectKey) -> Option<()> {
        Some(())
    }

    fn plan(&self, (): &(), _: &SyncContext) -> Plan {
        let missing = Action::update(&object::<Secret>(json!({"name": "missing"})));
        let ran = Action::normal(Default::default(), "Ran", "");
        Plan { actions: vec![ran, missing], wake_after: Some(Duration::from_mins(1)) }
    }
}

#[test]
fn backoff_does_not_postpone_a_timer() {
    let build = || {
        let control = Controller::new(Scheduled, 1);
        control.waker().wake(ObjectKey::new("", "key"));
        Replica { loops: vec![control], feeds: Vec::new() }
    };
    let mut simulation = Simulation::new(0, World::at(Timestamp::UNIX_EPOCH), build, Box::new(|_, _| false));
    simulation.live(Duration::from_hours(1));
    simulation.world.events.clear();
    simulation.live(Duration::from_mins(10));
    assert_eq!(simulation.world.events.len(), 10);
}
