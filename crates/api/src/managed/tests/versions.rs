//! Invariant: if two versions differ only in the name of a field, the version in which a manager
//! applies changes neither the conflicts nor the object.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{Kind, by, object, stored};
use crate::Object;
use crate::managed::{ApplyError, Converted, FieldSet, Identity, Operation, Ownership, Typed};
use crate::schema::{Schema, StructId};

/// v2 calls the spec `wanted`.
struct Renaming {
    v1: Kind,
    v2: Kind,
}

struct Version<'a> {
    kinds: &'a Renaming,
    name: String,
}

impl Renaming {
    fn new() -> Self {
        let mut v2 = Kind::new();
        let fields = &mut v2.schema.get_mut(v2.root).fields;
        let spec = fields.remove("spec").unwrap();
        fields.insert("wanted".to_owned(), spec);
        Self { v1: Kind::new(), v2 }
    }

    /// Takes and returns objects of v1.
    fn apply(&self, live: &Object, step: &Step, version: &str) -> Result<Object, ApplyError> {
        let kind = Version { kinds: self, name: version.to_owned() };
        let identity = Identity { api_version: version.to_owned(), ..by(step.manager, Operation::Apply) };
        let ownership =
            Ownership { kind: &kind, reset: FieldSet::default(), now: jiff::Timestamp::UNIX_EPOCH };
        let (live, config) = (renamed(live, version), renamed(&object(step.config.clone()), version));
        Ok(stored(renamed(&ownership.apply(&live, &config, &identity, step.force)?.object, "v1")))
    }
}

impl Typed for Version<'_> {
    fn shape(&self) -> (&Schema, StructId) {
        if self.name == "v1" { self.kinds.v1.shape() } else { self.kinds.v2.shape() }
    }

    fn convert(&self, object: &Object, api_version: &str) -> Option<Converted<'_>> {
        assert_eq!((object.api_version(), object.kind()), (self.name.as_str(), "Root"));
        Some((
            renamed(object, api_version),
            Box::new(Version { kinds: self.kinds, name: api_version.to_owned() }),
        ))
    }
}

fn renamed(object: &Object, version: &str) -> Object {
    let mut object = object.clone();
    let (from, to) = if version == "v1" { ("wanted", "spec") } else { ("spec", "wanted") };
    if let Some(spec) = object.remove(from) {
        object.set(to, spec);
    }
    object.set("apiVersion", version);
    object
}

#[derive(Debug)]
struct Step {
    manager: &'static str,
    version: &'static str,
    force: bool,
    config: Value,
}

/// An object with some of these fields.
fn some_of(fields: Vec<(&'static str, BoxedStrategy<Value>)>) -> BoxedStrategy<Value> {
    let optional =
        |(name, value): (&'static str, BoxedStrategy<Value>)| proptest::option::of((Just(name), value));
    let fields: Vec<_> = fields.into_iter().map(optional).collect();
    fields.prop_map(|fields| fields.into_iter().flatten().collect()).boxed()
}

fn step() -> impl Strategy<Value = Step> {
    let text = || prop::sample::select(vec![json!("1"), json!("2")]).boxed();
    let map = || some_of(vec![("x", text()), ("y", text())]);
    let names = || prop::sample::subsequence(vec!["a", "b", "c"], 0..=3).prop_shuffle();
    let container = some_of(vec![("image", text()), ("args", text().prop_map(|one| json!([one])).boxed())]);
    let containers = (names(), prop::collection::vec(container, 3)).prop_map(|(names, items)| {
        let named = |(name, mut item): (&str, Value)| {
            item["name"] = name.into();
            item
        };
        names.into_iter().zip(items).map(named).collect()
    });
    let zones = names().prop_map(Value::from).boxed();
    let spec = some_of(vec![
        ("selector", map()),
        ("raw", map()),
        ("zones", zones),
        ("containers", containers.boxed()),
    ]);
    let config = (some_of(vec![("spec", spec)]), some_of(vec![("labels", map())])).prop_map(
        |(mut config, metadata)| {
            config["metadata"] = metadata;
            config["metadata"]["name"] = "n".into();
            config
        },
    );
    (prop::sample::select(vec!["a", "b", "c"]), prop::sample::select(vec!["v1", "v2"]), any::<bool>(), config)
        .prop_map(|(manager, version, force, config)| Step { manager, version, force, config })
}

fn content(result: &Result<Object, ApplyError>) -> Option<Object> {
    let mut object = result.as_ref().ok()?.clone();
    object.remove_at(&["metadata", "managedFields"]);
    Some(object)
}

proptest! {
    #[test]
    fn the_version_of_an_apply_does_not_matter(steps in prop::collection::vec(step(), 1..10)) {
        let kinds = Renaming::new();
        let (mut single, mut mixed) = (object(json!({})), object(json!({})));
        for step in &steps {
            let (expected, found) = (kinds.apply(&single, step, "v1"), kinds.apply(&mixed, step, step.version));
            prop_assert_eq!(content(&found), content(&expected), "{:?}", step);
            (single, mixed) = (expected.unwrap_or(single), found.unwrap_or(mixed));
        }
    }
}
