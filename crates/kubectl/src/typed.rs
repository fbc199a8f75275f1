//! Typed API objects for `describe` and `why`. Field names are checked by the compiler, and a field
//! that the server left out reads as empty, as in Go.

use std::collections::BTreeMap;

use api::IntOrString;
use api::metav1::{LabelSelector, ObjectMeta};
pub(crate) use api::openapi::apimachinery::pkg::api::resource::Quantity as RawQuantity;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) type List<'a, T> = Option<&'a Vec<T>>;
pub(crate) type Dict<'a, T = String> = Option<&'a BTreeMap<String, T>>;

/// Optional chaining: `at!(pod.spec.node_name)` is an `Option<&String>`, whichever of the fields on
/// the way are optional. The root is a reference or an optional one.
macro_rules! at {
    ($root:ident $(. $field:ident)+) => {{
        #[allow(unused_imports, reason = "needed only for required fields")]
        use $crate::typed::Required as _;
        $crate::typed::Root::root($root)$(.and_then(|parent| $crate::typed::Field(&parent.$field).get()))+
    }};
}
pub(crate) use at;

/// An object's status condition of the given type.
macro_rules! condition {
    ($object:ident, $type:expr) => {
        $crate::typed::items($crate::typed::at!($object.status.conditions)).find(|entry| entry.type_ == $type)
    };
}
pub(crate) use condition;

pub(crate) trait Root<'a, T> {
    fn root(self) -> Option<&'a T>;
}

impl<'a, T> Root<'a, T> for &'a T {
    fn root(self) -> Option<&'a T> {
        Some(self)
    }
}

impl<'a, T> Root<'a, T> for Option<&'a T> {
    fn root(self) -> Self {
        self
    }
}

/// A step of [`at!`]. For an `Option`, the inherent `get` takes precedence over [`Required::get`].
pub(crate) struct Field<'a, T>(pub(crate) &'a T);

impl<'a, T> Field<'a, Option<T>> {
    pub(crate) const fn get(self) -> Option<&'a T> {
        self.0.as_ref()
    }
}

pub(crate) trait Required<'a, T> {
    fn get(self) -> Option<&'a T>;
}

impl<'a, T> Required<'a, T> for Field<'a, T> {
    fn get(self) -> Option<&'a T> {
        Some(self.0)
    }
}

/// `None` if a field has an unexpected type. The kind is not checked, so that kinds of the same
/// shape share one decoder.
pub(crate) fn decode<T: DeserializeOwned>(value: &Value) -> Option<T> {
    let mut value = value.clone();
    if let Some(fields) = value.as_object_mut().filter(|fields| fields.contains_key("metadata")) {
        fields.retain(|name, _| name != "apiVersion" && name != "kind");
    }
    T::deserialize(&value).ok()
}

pub(crate) fn text<'a>(value: impl Root<'a, String>) -> &'a str {
    value.root().map_or("", String::as_str)
}

pub(crate) fn text_or<'a>(value: impl Root<'a, String>, default: &'a str) -> &'a str {
    Some(text(value)).filter(|text| !text.is_empty()).unwrap_or(default)
}

pub(crate) fn number<T: Copy + Into<i64>>(value: Option<&T>) -> i64 {
    value.map_or(0, |number| (*number).into())
}

pub(crate) fn is_true(value: Option<&bool>) -> bool {
    value == Some(&true)
}

pub(crate) fn items<T>(list: List<'_, T>) -> std::slice::Iter<'_, T> {
    list.map(Vec::as_slice).unwrap_or_default().iter()
}

pub(crate) fn is_empty<T>(list: List<'_, T>) -> bool {
    list.is_none_or(Vec::is_empty)
}

pub(crate) fn entries<T>(map: Dict<'_, T>) -> impl Iterator<Item = (&String, &T)> {
    map.into_iter().flatten()
}

pub(crate) fn lookup<'a, T>(map: Dict<'a, T>, key: &str) -> Option<&'a T> {
    map?.get(key)
}

pub(crate) fn joined(list: List<'_, String>, separator: &str) -> String {
    items(list).as_slice().join(separator)
}

/// A quantity as the server spelt it.
pub(crate) fn quantity_or<'a>(value: Option<&'a RawQuantity>, default: &'a str) -> &'a str {
    value.map_or(default, |quantity| &quantity.0)
}

pub(crate) fn int_or_string(value: Option<&IntOrString>) -> String {
    match value {
        Some(IntOrString::Int(number)) => number.to_string(),
        Some(IntOrString::String(text)) => text.clone(),
        None => "<nil>".to_owned(),
    }
}

/// `a=1,b=2`.
pub(crate) fn labels_text(labels: Dict<'_>) -> String {
    crate::pods::labels_text(&serde_json::json!(labels))
}

/// A selector in query syntax.
pub(crate) fn selector_text<'a>(selector: impl Root<'a, LabelSelector>) -> String {
    crate::pods::selector_text(&serde_json::json!(selector.root()))
}

pub(crate) fn is_owned_by(object: &ObjectMeta, owner: &ObjectMeta) -> bool {
    items(at!(object.owner_references)).any(|reference| Some(&reference.uid) == owner.uid.as_ref())
}

#[cfg(test)]
pub(crate) fn fixture<T: DeserializeOwned>(value: &Value) -> T {
    decode(value).expect("a valid fixture")
}
