//! Accessors for typed API objects. Field names are checked by the compiler, and a field that the
//! server left out reads as empty, as in Go.

use std::collections::BTreeMap;

use api::IntOrString;
use api::metav1::ObjectMeta;

/// An optional list field.
pub type List<'a, T> = Option<&'a Vec<T>>;
/// An optional map field.
pub type Dict<'a, T = String> = Option<&'a BTreeMap<String, T>>;

/// Optional chaining: `at!(pod.spec.node_name)` is an `Option<&String>`, whichever of the fields on
/// the way are optional. The root is a reference or an optional one.
#[macro_export]
macro_rules! at {
    ($root:ident $(. $field:ident)+) => {{
        #[allow(unused_imports, reason = "needed only for required fields")]
        use $crate::typed::Required as _;
        $crate::typed::Root::root($root)$(.and_then(|parent| $crate::typed::Field(&parent.$field).get()))+
    }};
}
pub use at;

/// An object's status condition of the given type.
#[macro_export]
macro_rules! condition {
    ($object:ident, $type:expr) => {
        $crate::typed::items($crate::typed::at!($object.status.conditions)).find(|entry| entry.type_ == $type)
    };
}
pub use condition;

/// A reference or an optional one.
pub trait Root<'a, T> {
    /// The reference, if any.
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
pub struct Field<'a, T>(pub &'a T);

impl<'a, T> Field<'a, Option<T>> {
    /// The value, if set.
    pub const fn get(self) -> Option<&'a T> {
        self.0.as_ref()
    }
}

/// A step of [`at!`] through a required field.
pub trait Required<'a, T> {
    /// The value.
    fn get(self) -> Option<&'a T>;
}

impl<'a, T> Required<'a, T> for Field<'a, T> {
    fn get(self) -> Option<&'a T> {
        Some(self.0)
    }
}

/// A string, empty if unset.
pub fn text<'a>(value: impl Root<'a, String>) -> &'a str {
    value.root().map_or("", String::as_str)
}

/// A string, or the default if it is unset or empty.
pub fn text_or<'a>(value: impl Root<'a, String>, default: &'a str) -> &'a str {
    Some(text(value)).filter(|text| !text.is_empty()).unwrap_or(default)
}

/// An integer, 0 if unset.
pub fn number<T: Copy + Into<i64>>(value: Option<&T>) -> i64 {
    value.map_or(0, |number| (*number).into())
}

/// A boolean, false if unset.
pub fn is_true(value: Option<&bool>) -> bool {
    value == Some(&true)
}

/// The items of a list.
pub fn items<T>(list: List<'_, T>) -> std::slice::Iter<'_, T> {
    list.map(Vec::as_slice).unwrap_or_default().iter()
}

/// Whether a list is unset or empty.
pub fn is_empty<T>(list: List<'_, T>) -> bool {
    list.is_none_or(Vec::is_empty)
}

/// The entries of a map.
pub fn entries<T>(map: Dict<'_, T>) -> impl Iterator<Item = (&String, &T)> {
    map.into_iter().flatten()
}

/// The value of a map key.
pub fn lookup<'a, T>(map: Dict<'a, T>, key: &str) -> Option<&'a T> {
    map?.get(key)
}

/// The items of a list, separated.
pub fn joined(list: List<'_, String>, separator: &str) -> String {
    items(list).as_slice().join(separator)
}

/// An IntOrString as Go prints it.
pub fn int_or_string(value: Option<&IntOrString>) -> String {
    match value {
        Some(IntOrString::Int(number)) => number.to_string(),
        Some(IntOrString::String(text)) => text.clone(),
        None => "<nil>".to_owned(),
    }
}

/// Whether an object has an owner reference to `owner`.
pub fn is_owned_by(object: &ObjectMeta, owner: &ObjectMeta) -> bool {
    items(at!(object.owner_references)).any(|reference| Some(&reference.uid) == owner.uid.as_ref())
}
