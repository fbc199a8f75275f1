//! Empty lists in fields that Go always writes, such as `rules: []`.
//!
//! They are stored as `null`. Upstream's field manager sees them before that, and gives them an owner.

use api::Object;
use api::schema::{Conformed, TypeMismatch};
use resources::Descriptor;
use serde_json::{Map, Value};

/// Where a value has empty lists.
enum Places {
    Here,
    Fields(Vec<(String, Places)>),
    Items(Vec<(usize, Places)>),
}

impl Places {
    fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Array(items) if items.is_empty() => Some(Self::Here),
            Value::Array(items) => {
                let found: Vec<_> =
                    items.iter().enumerate().filter_map(|(at, item)| Some((at, Self::of(item)?))).collect();
                (!found.is_empty()).then_some(Self::Items(found))
            }
            Value::Object(fields) => Self::of_fields(fields),
            _ => None,
        }
    }

    fn of_fields(fields: &Map<String, Value>) -> Option<Self> {
        // `fieldsV1` is opaque to the schema, and often the larger part of an object.
        let typed = fields.iter().filter(|(name, _)| *name != "fieldsV1");
        let found: Vec<_> =
            typed.filter_map(|(name, value)| Self::of(value).map(|at| (name.clone(), at))).collect();
        (!found.is_empty()).then_some(Self::Fields(found))
    }

    fn restore(self, value: Option<&mut Value>) {
        match (self, value) {
            (Self::Here, Some(value @ Value::Null)) => *value = Value::Array(Vec::new()),
            (Self::Fields(places), Some(value)) => {
                places.into_iter().for_each(|(name, place)| place.restore(value.get_mut(name)));
            }
            (Self::Items(places), Some(value)) => {
                places.into_iter().for_each(|(at, place)| place.restore(value.get_mut(at)));
            }
            _ => {}
        }
    }
}

fn places(kind: &Descriptor, object: &Object) -> Option<Places> {
    let is_built_in = kind.is_stored() && kind.strategy.document().is_none();
    is_built_in.then(|| Places::of_fields(object.as_map())).flatten()
}

/// [`Descriptor::conform`], except that it leaves the empty lists which it would make `null`.
pub(super) fn conform_keeping(kind: &Descriptor, object: &mut Object) -> Result<Conformed, TypeMismatch> {
    let found = places(kind, object);
    let conformed = kind.conform(object)?;
    if let Some(Places::Fields(places)) = found {
        places.into_iter().for_each(|(name, place)| place.restore(object.as_map_mut().get_mut(&name)));
    }
    Ok(conformed)
}

/// Gives the lists that [`conform_keeping`] has left their stored form.
pub(super) fn normalize(kind: &Descriptor, object: &mut Object) -> Result<(), api::Status> {
    if places(kind, object).is_some() {
        kind.conform(object).map_err(|error| api::Status::bad_request(error.to_string()))?;
    }
    Ok(())
}
