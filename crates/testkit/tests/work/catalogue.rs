//! Each stage of a write, with each list and map of the catalogue at n and 10 n items.
//!
//! `cargo test` runs a sample. With `CORTEN_WORK_SUITE=all` it runs every collection.

use api::Object;
use api::managed::{FieldSet, Identity, Operation, Ownership, Typed};
use api::patch::{json_patch, merge_patch, strategic_merge};
use api::schema::{Schema, StructId};
use resources::{Descriptor, Part, metadata, ratcheting};
use serde_json::{Value, json};

use crate::counter::{Work, count, exclusive};
use crate::generated::{Collection, Filling, collections};

const SMALL: usize = 100;
const SAMPLE: [(&str, &str, Filling); 10] = [
    ("Pod", "/metadata/finalizers", Filling::Distinct),
    ("Pod", "/metadata/labels", Filling::Distinct),
    ("Pod", "/metadata/ownerReferences", Filling::Distinct),
    ("Pod", "/spec/containers/0/env", Filling::Distinct),
    ("Pod", "/spec/containers/0/ports", Filling::Identical),
    ("Pod", "/spec/tolerations", Filling::Distinct),
    ("Pod", "/spec/volumes/0/configMap/items", Filling::Distinct),
    ("Custom", "/spec/set", Filling::Distinct),
    ("CSINode", "/spec/drivers", Filling::Distinct),
    (
        "CustomResourceDefinition",
        "/spec/versions/0/schema/openAPIV3Schema/x-kubernetes-validations",
        Filling::Identical,
    ),
];

/// A stage's name, whether it ran to its end, and its work.
type Stage = (&'static str, (bool, Work));

#[test]
fn every_stage_of_a_write_is_at_most_n_log_n() {
    let _turn = exclusive();
    let is_sample = std::env::var_os("CORTEN_WORK_SUITE").is_none();
    let (mut failures, mut cases) = (Vec::new(), 0);
    for collection in collections() {
        for filling in [Filling::Distinct, Filling::Identical, Filling::WithSiblings] {
            let case = (collection.kind.kind.as_str(), collection.pointer.as_str(), filling);
            let is_in_sample = SAMPLE.contains(&case);
            if is_sample && !is_in_sample {
                continue;
            }
            cases += usize::from(is_in_sample);
            let [small, large] = [SMALL, 10 * SMALL].map(|length| stages(&collection, filling, length));
            for ((stage, (_, small)), (_, (is_complete, large))) in small.into_iter().zip(large) {
                if large.outgrows(small) {
                    failures.push(format!("{case:?}, {stage}: from {small:?} to {large:?}"));
                }
                if is_in_sample && filling == Filling::Distinct && !is_complete {
                    failures.push(format!("{case:?}, {stage}: refused, so that nothing was measured"));
                }
            }
        }
    }
    assert_eq!(cases, SAMPLE.len(), "the sample names a collection that was not generated");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Creates an object with `length` items, and changes it to one that shares half of them.
fn stages(collection: &Collection, filling: Filling, length: usize) -> Vec<Stage> {
    let old = collection.object(filling, &(0..length));
    let new = collection.object(filling, &(length / 2..length / 2 + length));
    let mut stages = patches(collection, &old, &new);
    let [old, new] = [old, new].map(|value| Object::from_value(value).expect("an object"));
    stages.extend(managed_fields(&collection.kind, &old, &new));
    stages.extend(rules(collection, old, new));
    stages
}

fn patches(collection: &Collection, old: &Value, new: &Value) -> Vec<Stage> {
    let (pointer, shape) = (collection.pointer.as_str(), &*collection.kind.shape);
    let add =
        |key: &str, value: &Value| json!({"op": "add", "path": format!("{pointer}/{key}"), "value": value});
    let operations: Value = match new.pointer(pointer) {
        Some(Value::Array(items)) => items.iter().map(|item| add("-", item)).collect(),
        Some(Value::Object(entries)) => entries.iter().map(|(key, value)| add(key, value)).collect(),
        other => panic!("{pointer} is {other:?}"),
    };
    let operations = operations.to_string();
    let strategic = |patch: &Value| {
        let [mut target, patch] = [old, patch].map(|value| value.as_object().cloned().expect("an object"));
        count(|| strategic_merge(&shape.0, shape.1, &mut target, patch).is_ok())
    };
    let merge = || {
        merge_patch(&mut old.clone(), new.clone());
        true
    };
    vec![
        ("JSON patch", count(|| json_patch(&mut old.clone(), operations.as_bytes()).is_ok())),
        ("merge patch", count(merge)),
        ("strategic merge patch", strategic(new)),
        ("strategic merge patch with directives", strategic(&with_directives(collection, new.clone()))),
    ]
}

/// A patch that deletes the items of a list and orders the rest, or retains the keys of a map.
fn with_directives(collection: &Collection, mut patch: Value) -> Value {
    let (parent, name) = collection.split();
    let parent = patch.pointer_mut(parent).expect("the parent");
    let items = parent[name].clone();
    if let Some(entries) = items.as_object() {
        parent[name]["$retainKeys"] = entries.keys().cloned().collect();
        return patch;
    }
    if items[0].is_object() && !collection.has_merge_key() {
        return patch;
    }
    for item in parent[name].as_array_mut().into_iter().flatten().filter(|item| item.is_object()) {
        item["$patch"] = "delete".into();
    }
    parent[format!("$setElementOrder/{name}")] = items.clone();
    parent[format!("$deleteFromPrimitiveList/{name}")] = items;
    patch
}

struct OneVersion<'a>(&'a Descriptor);

impl Typed for OneVersion<'_> {
    fn shape(&self) -> (&Schema, StructId) {
        (&self.0.shape.0, self.0.shape.1)
    }

    fn convert(&self, _: &Object, _: &str) -> Option<(Object, Box<dyn Typed + '_>)> {
        None
    }
}

fn managed_fields(kind: &Descriptor, old: &Object, new: &Object) -> Vec<Stage> {
    let typed = OneVersion(kind);
    let ownership = Ownership { kind: &typed, reset: FieldSet::default(), now: api::time::EARLIEST };
    let identity = |operation| Identity {
        manager: "test".to_owned(),
        operation,
        api_version: kind.api_version(),
        subresource: String::new(),
    };
    let applier = identity(Operation::Apply);
    let (applied, merging) = count(|| ownership.apply(old, new, &applier, true));
    let live = applied.as_ref().map_or(old, |applied| &applied.object);
    let update = || {
        ownership.update(live, &mut old.clone(), &identity(Operation::Update), false);
        true
    };
    vec![
        ("apply", (applied.is_ok(), merging)),
        ("apply that removes items", count(|| ownership.apply(live, old, &applier, false).is_ok())),
        ("managed fields of an update", count(update)),
    ]
}

/// Generated items are mostly invalid, so validation includes the response that lists the errors.
fn rules(collection: &Collection, mut old: Object, mut new: Object) -> Vec<Stage> {
    let (kind, strategy) = (&*collection.kind, &*collection.kind.strategy);
    let part = if collection.pointer.starts_with("/status/") { Part::Status } else { Part::Main };
    let decoding = count(|| kind.conform(&mut old).is_ok() && kind.conform(&mut new).is_ok());
    let ((), defaulting) = count(|| {
        strategy.default(&mut old);
        strategy.default(&mut new);
        strategy.prepare_create(&mut old.clone());
        strategy.prepare_update(part, &mut new, &old);
    });
    let (_, create) = count(|| {
        let errors =
            [metadata::validate(kind, &old), strategy.validate(&old), strategy.validate_create(&old)];
        kind.invalid("long", &errors.concat())
    });
    let (_, update) = count(|| {
        let mut errors = metadata::validate_update(kind, &new, &old);
        errors.extend(ratcheting::validate_update(strategy, part, &new, &old));
        kind.invalid("long", &errors)
    });
    let (_, warnings) = count(|| (strategy.warnings(&old, None), strategy.warnings(&new, Some(&old))));
    vec![
        ("decoding", decoding),
        ("defaulting", (true, defaulting)),
        ("validation of a create", (true, create)),
        ("validation of an update", (true, update)),
        ("warnings", (true, warnings)),
    ]
}
