//! Seeded simulations of several controllers at once, checked for invariants at every change.
//!
//! Users edit objects at random while requests are delayed, rejected and lost, informers lag and the
//! process restarts. `SIMULATION_SEEDS=FIRST..END` chooses the seeds; a failure prints its own.

mod lifecycle;
mod nodes;
mod storage;
mod workloads;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::Object;
use client::{DeleteOptions, Patch, Target};
use reconcile::Action;
use reconcile::simulation::{Rng, World};
use serde_json::{Value, json};

use crate::controllers::ALL;
use crate::fault_simulation::Trial;
use crate::informers::metadata::Kind;

const NAMESPACE: &str = "ns";
const EDITS: usize = 8;

struct Scenario {
    /// Names from [`ALL`].
    controllers: &'static [&'static str],
    /// The resources of the metadata informer.
    kinds: Vec<Arc<Kind>>,
    set_up: fn(&mut World, &mut Rng),
    /// One random change by a user.
    edit: fn(&mut World, &mut Rng),
    /// Panics unless the controllers have converged.
    settled: fn(&World),
}

impl Scenario {
    fn run(self) {
        let loops = ALL.iter().filter(|(name, _)| self.controllers.contains(name)).map(|(_, start)| *start);
        let trial = Arc::new(Trial {
            loops: loops.collect(),
            flags: vec!["--allocate-node-cidrs", "--cluster-cidr=10.244.0.0/16"],
            given: nodes::register,
            others: nodes::step,
            kinds: self.kinds.clone(),
            ..Trial::default()
        });
        for seed in seeds() {
            let outcome =
                std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.run_seed(&trial, seed)));
            assert!(outcome.is_ok(), "repeat with SIMULATION_SEEDS={seed}..{}", seed + 1);
        }
    }

    fn run_seed(&self, trial: &Arc<Trial>, seed: u64) {
        let (mut simulation, mut rng) = (trial.begin(seed).rejecting(), Rng::new(!seed));
        (self.set_up)(&mut simulation.world, &mut rng);
        for _ in 0..EDITS {
            if rng.chance(30) {
                simulation.live(Duration::from_secs(45));
            }
            (self.edit)(&mut simulation.world, &mut rng);
            simulation.disturb(rng.below(250));
        }
        simulation.live(Duration::from_mins(20));
        assert_invariants(&simulation.world);
        (self.settled)(&simulation.world);
    }
}

fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var("SIMULATION_SEEDS") else { return 0..25 };
    let (first, end) = range.split_once("..").expect("SIMULATION_SEEDS is FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

fn assert_invariants(world: &World) {
    let mut last = HashMap::new();
    let events = world.history().iter().map(|change| {
        let object = change.object.as_ref().unwrap_or_else(|| last[&(&change.resource, &change.key)]);
        last.insert((&change.resource, &change.key), object);
        let object = Object::from_value(object.clone()).unwrap();
        invariants::Event { revision: change.revision, object, is_deleted: change.object.is_none() }
    });
    let violations: Vec<String> =
        invariants::check(events.collect(), &[]).iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

fn target_of(object: &Object) -> Target {
    let (group, version) = object.api_version().split_once('/').unwrap_or(("", object.api_version()));
    Target {
        group: group.to_owned(),
        version: version.to_owned(),
        resource: format!("{}s", object.kind().to_lowercase()),
        subresource: String::new(),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
    }
}

/// The objects of a resource, such as `pods` or `jobs.batch`.
fn list(world: &World, resource: &str) -> Vec<Object> {
    let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
    world.of_resource(group, resource).cloned().collect()
}

fn pick(world: &World, rng: &mut Rng, resource: &str) -> Option<Object> {
    let mut objects = list(world, resource);
    (!objects.is_empty()).then(|| objects.swap_remove(rng.below(objects.len())))
}

/// Creates an object, unless it exists or its Namespace is terminating.
fn create(world: &mut World, kind: &str, name: &str, mut object: Value) {
    let (api_version, kind) = kind.rsplit_once('/').unwrap();
    let is_namespaced = !matches!(kind, "Node" | "Namespace" | "PersistentVolume");
    let metadata = json!({"name": name, "namespace": is_namespaced.then_some(NAMESPACE)});
    api::patch::merge_patch(
        &mut object,
        json!({"apiVersion": api_version, "kind": kind, "metadata": metadata}),
    );
    let target = Target { name: String::new(), ..target_of(&Object::from_value(object.clone()).unwrap()) };
    let _ = world.act(&Action::Create { target, object, announce: None });
}

/// Merges a patch into an object; one that has only `status` goes to that subresource.
fn patch(world: &mut World, object: &Object, patch: Value) {
    let subresource = if patch.get("status").is_some() { "status" } else { "" };
    let target = Target { subresource: subresource.to_owned(), ..target_of(object) };
    world.act(&Action::Patch { target, patch: Patch::Merge(patch) }).unwrap();
}

fn delete(world: &mut World, object: &Object, options: DeleteOptions) {
    world.act(&Action::Delete { target: target_of(object), options, announce: None }).unwrap();
}

fn items<'a>(object: &'a Object, path: &[&str]) -> &'a [Value] {
    object.at(path).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn has_condition(object: &Object, kind: &str) -> bool {
    items(object, &["status", "conditions"]).iter().any(|one| one["type"] == kind && one["status"] == "True")
}
