//! Extreme values for every number, quantity, time, duration, IP address and CIDR of the catalogue.
//!
//! A [`Case`] is a valid object with one field changed. The fields come from the schema, so a new
//! one is covered without a change here; `extremes.yaml` has the siblings that make it valid.

use std::sync::{Arc, LazyLock};

use api::Object;
use api::patch::merge_patch;
use api::schema::{Shape, StructId};
use rand::SeedableRng as _;
use rand::seq::SliceRandom as _;
use resources::{Catalogue, Descriptor};
use serde_json::{Value, json};

use crate::minimal;

static SAMPLES: LazyLock<Value> = LazyLock::new(|| {
    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/src/extremes.yaml"));
    api::yaml::parse(&text.expect("the samples are in the source tree")).expect("the samples are YAML")
});

/// One extreme value in one field.
#[derive(Clone, Debug)]
pub struct Case {
    /// The kind.
    pub kind: Arc<Descriptor>,
    /// The field, as a JSON pointer.
    pub field: String,
    /// The value.
    pub value: Value,
}

/// Every case, in an order that the seed decides.
#[must_use]
pub fn cases(seed: u64) -> Vec<Case> {
    let mut cases = Vec::new();
    for kind in Catalogue::built_in().iter().filter(|kind| kind.is_stored()) {
        walk(kind, &Shape::Struct(kind.shape.1), "", &mut Vec::new(), &mut cases);
    }
    cases.shuffle(&mut rand::rngs::StdRng::seed_from_u64(seed));
    cases
}

/// The defaulted objects of one kind, such as `Pod`, that pass validation; each with its case.
pub fn valid_objects(kind: &str) -> impl Iterator<Item = (Case, Object)> {
    cases(0).into_iter().filter(move |case| case.kind.kind == kind).filter_map(|case| {
        let mut object = Object::from_value(case.object("extreme")).ok()?;
        case.kind.conform(&mut object).ok()?;
        case.kind.strategy.default(&mut object);
        case.kind.strategy.validate(&object).is_empty().then_some((case, object))
    })
}

impl Case {
    /// The object with the extreme value. `name` is ignored by kinds that prescribe their names.
    #[must_use]
    pub fn object(&self, name: &str) -> Value {
        let mut object = self.base(name);
        let schema = &self.kind.shape.0;
        let (mut shape, mut place) = (&Shape::Struct(self.kind.shape.1), &mut object);
        for step in self.field.split('/').skip(1) {
            (shape, place) = match shape {
                Shape::Struct(id) => {
                    let parent = schema.get(*id);
                    if place.is_null() {
                        *place = SAMPLES[parent.short_name()].clone();
                    }
                    if let Some(siblings) = SAMPLES.get(format!("{}.{step}", parent.short_name())) {
                        merge_patch(place, siblings.clone());
                    }
                    (&parent.fields[step].shape, &mut place[step])
                }
                Shape::List(item) => {
                    if place.get(0).is_none() {
                        *place = json!([null]);
                    }
                    (&**item, &mut place[0])
                }
                Shape::Map(entry) => (&**entry, &mut place[step]),
                _ => unreachable!("a case's field ends at a scalar"),
            };
        }
        *place = self.value.clone();
        object
    }

    /// The valid object without the extreme value.
    #[must_use]
    pub fn base(&self, name: &str) -> Value {
        let mut object = minimal::body_of(&self.kind);
        let name = Some(minimal::name_of(&self.kind)).filter(|fixed| fixed.contains('.')).unwrap_or(name);
        let namespace = self.kind.namespaced.then_some(minimal::NAMESPACE);
        merge_patch(&mut object, json!({"apiVersion": self.kind.api_version(), "kind": self.kind.kind}));
        merge_patch(&mut object, json!({"metadata": {"name": name, "namespace": namespace}}));
        if let Some(sample) = SAMPLES.get(&self.kind.kind) {
            merge_patch(&mut object, sample.clone());
        }
        object
    }
}

fn walk(
    kind: &Arc<Descriptor>,
    shape: &Shape,
    field: &str,
    parents: &mut Vec<StructId>,
    cases: &mut Vec<Case>,
) {
    match shape {
        Shape::Struct(id) if parents.contains(id) => {}
        Shape::Struct(id) => {
            parents.push(*id);
            for (name, child) in &kind.shape.0.get(*id).fields {
                walk(kind, &child.shape, &format!("{field}/{name}"), parents, cases);
            }
            parents.pop();
        }
        Shape::List(item) => walk(kind, item, &format!("{field}/0"), parents, cases),
        Shape::Map(entry) => {
            let is_storage =
                kind.kind.starts_with("PersistentVolume") || field.contains("volumeClaimTemplate");
            for key in if is_storage { &["storage"][..] } else { &["cpu", "memory"] } {
                walk(kind, entry, &format!("{field}/{key}"), parents, cases);
            }
        }
        scalar => {
            let case = |value: &Value| Case {
                kind: Arc::clone(kind),
                field: field.to_owned(),
                value: value.clone(),
            };
            cases.extend(values(scalar, field).as_array().into_iter().flatten().map(case));
        }
    }
}

fn values(shape: &Shape, field: &str) -> Value {
    let name = field.trim_end_matches("/0");
    let is_named = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
    match shape {
        Shape::Int32 => json!([i32::MIN, 0, 65_535, i32::MAX]),
        Shape::Int64 => json!([i64::MIN, 0, 1_000_000_000_000_i64, i64::MAX]),
        Shape::Float => json!([f64::MIN, 0.0, f64::MIN_POSITIVE, f64::MAX]),
        Shape::IntOrString => json!([i32::MIN, 65_535, i32::MAX, "9223372036854775807%"]),
        Shape::Quantity => json!(["-8Ei", "0", "1n", "8Ei"]),
        Shape::Time | Shape::MicroTime => {
            json!([
                "0000-01-01T00:00:00.000000+01:00",
                "0000-01-01T00:00:00.000000Z",
                "9999-12-30T22:00:00.000000Z"
            ])
        }
        Shape::Duration => json!(["-2562047h", "0s", "2562047h", "99999999999h"]),
        Shape::String if is_named(&["cidr", "cidrs", "CIDR", "CIDRs", "/except", "SourceRanges", "/ips"]) => {
            json!(["0.0.0.0/0", "255.255.255.255/32", "::/0", "ffff::ffff/128", "010.0.0.0/8", "10.0.0.0/08"])
        }
        Shape::String if is_named(&["/ip", "IP", "IPs", "/nameservers", "/addresses"]) => {
            json!(["0.0.0.0", "255.255.255.255", "::", "ffff::ffff", "010.0.0.1", "::ffff:10.0.0.1"])
        }
        Shape::String if is_named(&["Indexes"]) => json!(["0-2147483645", "0-2147483646"]),
        _ => Value::Null,
    }
}
