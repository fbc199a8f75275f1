//! Fault simulation for controllers: reordered events, lost watches, restarts and failover must all
//! converge to the same state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::{Object, ObjectKey};
use clap::Parser as _;
use client::Target;
use client::informer::Cached;
use reconcile::Action;
use reconcile::simulation::{Change, Replica, Rng, Simulation, World};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::context::Context;
use crate::controllers::Start;
use crate::flags::Flags;
use crate::informers::metadata::Kind;
use crate::informers::shared::SharedInformers;
use crate::testing::{SetClock, now};

/// How many orders are tried.
const SEEDS: u64 = 20;

/// Something that people do; whether it could be done yet.
pub(crate) type Deed = fn(&mut World) -> bool;

/// What a controller has to go through.
pub(crate) struct Trial {
    /// The controller's loops.
    pub(crate) loops: Vec<Start>,
    /// Flags, besides the usual ones.
    pub(crate) flags: Vec<&'static str>,
    /// What is there at first.
    pub(crate) given: fn(&mut World),
    /// What people do, in this order, each at any moment.
    pub(crate) deeds: Vec<Deed>,
    /// What others do whenever there is something to do for them.
    pub(crate) others: fn(&mut World, &mut Rng) -> bool,
    /// How long the world goes on when nobody disturbs it any more.
    pub(crate) lasts: Duration,
    /// The kinds whose objects' metadata is followed.
    pub(crate) kinds: Vec<Arc<Kind>>,
    /// Who answers questions.
    pub(crate) clerk: Option<fn(&Target, Value) -> Value>,
    /// Fields that may differ from one end to the other.
    pub(crate) open: Vec<&'static str>,
    /// What holds in each end.
    pub(crate) check: fn(&World),
}

impl Default for Trial {
    fn default() -> Self {
        Self {
            loops: Vec::new(),
            flags: Vec::new(),
            given: |_| {},
            deeds: Vec::new(),
            others: |_, _| false,
            lasts: Duration::from_mins(5),
            kinds: Vec::new(),
            clerk: None,
            open: Vec::new(),
            check: |_| {},
        }
    }
}

/// How the world is in the end.
pub(crate) struct End {
    /// The world.
    pub(crate) world: World,
    /// Every object but for what differs each time, under `resource/namespace/name`.
    pub(crate) objects: Map<String, Value>,
}

impl End {
    /// The names of the objects of a resource, with their namespaces if they have some.
    pub(crate) fn names(&self, resource: &str) -> Vec<&str> {
        let names = self.objects.keys().filter_map(|place| place.strip_prefix(resource)?.strip_prefix('/'));
        names.map(|name| name.trim_start_matches('/')).collect()
    }
}

impl Trial {
    /// Goes through it in many orders. Panics where the ends differ, where something was made
    /// more often in one order than in another, or where another replica finds work in the end.
    pub(crate) fn endure(self) -> End {
        let trial = Arc::new(self);
        let mut first: Option<(End, Vec<String>)> = None;
        for seed in 0..SEEDS {
            let mut simulation = trial.begin(seed);
            // By then everything has happened that people do.
            simulation.disturb(150 + 60 * trial.deeds.len());
            simulation.live(trial.lasts);
            let written = simulation.world.revision();
            simulation.take_over();
            simulation.live(trial.lasts);
            let late: Vec<_> =
                simulation.world.history().iter().filter(|one| one.revision > written).collect();
            assert!(late.is_empty(), "seed {seed}: another replica did more: {late:#?}");
            (trial.check)(&simulation.world);
            let names = made_up_names(&simulation.world);
            let objects = lasting(&simulation.world, &names, &trial.open);
            let births = births(&simulation.world);
            let end = End { objects, world: simulation.world };
            match &first {
                None => first = Some((end, births)),
                Some((other, others)) => {
                    for (place, object) in &end.objects {
                        assert_eq!(Some(object), other.objects.get(place), "seed {seed}: {place}");
                    }
                    assert_eq!(
                        end.objects.len(),
                        other.objects.len(),
                        "seed {seed}: {:?}",
                        end.objects.keys()
                    );
                    assert_eq!(&births, others, "seed {seed}: what was made");
                }
            }
        }
        first.expect("there are seeds").0
    }

    /// A simulation of the controllers, before its first step.
    pub(crate) fn begin(self: &Arc<Self>, seed: u64) -> Simulation {
        let mut world = World::at(now());
        world.clerk = self.clerk;
        world.discovery = crate::testing::discovery_document(&self.kinds);
        (self.given)(&mut world);
        let clock = Arc::new(SetClock(now().into()));
        let (trial, of_replica) = (Arc::clone(self), Arc::clone(&clock));
        let build = move || trial.replica(&of_replica);
        let (trial, mut done) = (Arc::clone(self), 0);
        let surroundings = move |world: &mut World, rng: &mut Rng| {
            if let Some(deed) = trial.deeds.get(done) {
                if rng.chance(50) {
                    return true;
                }
                if deed(world) {
                    done += 1;
                    return true;
                }
            }
            (trial.others)(world, rng)
        };
        let mut simulation = Simulation::new(seed, world, build, Box::new(surroundings))
            .inspecting(crate::controllers::identities::tests::assert_permitted);
        simulation.tell_time(move |now| *clock.0.lock() = now);
        simulation
    }

    fn replica(&self, clock: &Arc<SetClock>) -> Replica {
        let usual = ["kube-controller-manager", "--kubeconfig=none"];
        let flags = Flags::try_parse_from(usual.iter().chain(&self.flags)).expect("valid flags");
        let clock = Arc::clone(clock) as Arc<dyn daemon::Clock>;
        let context = Context::new(flags, SharedInformers::default(), "PEM".into(), None, clock);
        let loops = self.loops.iter().map(|start| start(&context)).collect();
        let mut feeds = context.caches.feeds();
        if !self.kinds.is_empty() {
            feeds.extend(context.inventory().feeds(&self.kinds));
        }
        Replica { loops, feeds }
    }
}

/// What an object is called where its name was made up: by what it begins with.
fn lasting_name(name: &str, object: &Value) -> String {
    let prefix = object["metadata"]["generateName"].as_str();
    prefix.map_or_else(|| name.to_owned(), |prefix| format!("{prefix}*"))
}

/// What was made, and how often.
fn births(world: &World) -> Vec<String> {
    let name = |change: &&Change| {
        let name = lasting_name(&change.key.name, change.object.as_ref()?);
        Some(format!("{}/{}/{name}", change.resource.1, change.key.namespace))
    };
    let mut all: Vec<String> = world.births().iter().filter_map(name).collect();
    all.sort();
    all
}

/// Every made-up name, and what it is called here.
fn made_up_names(world: &World) -> BTreeMap<String, String> {
    let births = world.births();
    let names = births.iter().filter_map(|change| {
        let lasting = lasting_name(&change.key.name, change.object.as_ref()?);
        (lasting != change.key.name).then(|| (change.key.name.clone(), lasting))
    });
    names.collect()
}

fn lasting(world: &World, names: &BTreeMap<String, String>, open: &[&str]) -> Map<String, Value> {
    let mut places: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for ((_, resource), key, object) in world.everything() {
        let mut object = object.clone().into_value();
        let name = names.get(&key.name).unwrap_or(&key.name);
        strip(&mut object, names, open);
        places.entry(format!("{resource}/{}/{name}", key.namespace)).or_default().push(object);
    }
    let mut all = Map::new();
    for (place, mut objects) in places {
        objects.sort_by_key(Value::to_string);
        for (number, object) in objects.into_iter().enumerate() {
            let place = if number == 0 { place.clone() } else { format!("{place}{number}") };
            all.insert(place, object);
        }
    }
    all
}

/// Fields that differ from one time to the next.
const VARIES: [&str; 5] = ["uid", "resourceVersion", "generation", "observedGeneration", "generateName"];

/// Takes out what differs from one time to the next: times, revisions, uids, made-up names.
fn strip(value: &mut Value, names: &BTreeMap<String, String>, open: &[&str]) {
    match value {
        Value::Object(fields) => {
            let varies = |name: &str| VARIES.contains(&name);
            fields.retain(|name, _| !varies(name) && !open.contains(&name.as_str()));
            for (name, value) in fields {
                let is_time = name.ends_with("Time") || name.ends_with("Timestamp") || name == "timeAdded";
                if is_time && value.is_string() {
                    *value = "some time".into();
                }
                strip(value, names, open);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| strip(item, names, open)),
        Value::String(text) => {
            if let Some(name) = names.get(text) {
                text.clone_from(name);
            }
        }
        _ => {}
    }
}

/// Deletes an object, as people do; whether it was there.
pub(crate) fn delete<K: Cached>(world: &mut World, namespace: &str, name: &str) -> bool {
    let key = ObjectKey::new(namespace, name);
    let found = world.list::<K>().into_iter().find(|object| ObjectKey::of(object) == key);
    found.is_some_and(|object| world.act(&Action::delete(&object)).is_ok())
}

/// Changes an object, as people do; whether it was there.
pub(crate) fn merge<K: Cached>(world: &mut World, namespace: &str, name: &str, changes: Value) -> bool {
    let key = ObjectKey::new(namespace, name);
    let mut is_there = false;
    world.edit::<K>(&key, |object| {
        is_there = true;
        let mut value = object.clone().into_value();
        api::patch::merge_patch(&mut value, changes);
        *object = Object::from_value(value).expect("an object");
    });
    is_there
}

/// Creates an object, as people do; true.
pub(crate) fn put<K: Cached + Serialize>(world: &mut World, object: Value) -> bool {
    world.put(&crate::testing::object::<K>(object));
    true
}

/// Where in the history an object went for the first time.
pub(crate) fn end_of(world: &World, resource: &str, name: &str) -> Option<u64> {
    let mut ends = world.history().iter().filter(|change| change.object.is_none());
    ends.find(|change| change.resource.1 == resource && change.key.name == name).map(|change| change.revision)
}
