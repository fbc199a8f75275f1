//! How big the values of a schema can be, following `SchemaDeclType` of
//! `k8s.io/apiserver/pkg/cel/common`.
//!
//! What the schema does not bound, the largest request does.

use std::collections::BTreeMap;

use super::size::Size;
use crate::schema::escape;
use api::schema::structural::{JsonType, Structural};

/// The largest request, in bytes.
const REQUEST: u64 = 3 << 20;
/// An empty text as JSON.
const QUOTES: u64 = 2;

/// How big a value can be, and its parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The most characters, bytes, elements or entries; zero for what has none.
    most: u64,
    /// The fewest bytes that it takes as JSON.
    bytes: u64,
    fields: BTreeMap<String, Extent>,
    each: Option<Box<Extent>>,
    /// Whether its elements have keys.
    has_keys: bool,
    /// Whether an element can be named as if it was a field.
    has_names: bool,
}

impl Extent {
    /// A value without parts.
    pub fn plain(most: u64, bytes: u64) -> Self {
        Self { most, bytes, ..Self::default() }
    }

    /// An object with fields.
    pub fn object(fields: impl IntoIterator<Item = (String, Self)>) -> Self {
        Self { bytes: 2, fields: fields.into_iter().collect(), ..Self::default() }
    }

    fn list(most: u64, each: Self) -> Self {
        Self { most, bytes: 2, each: Some(Box::new(each)), ..Self::default() }
    }

    /// A map with at most so many entries.
    pub fn map(most: u64, each: Self) -> Self {
        Self { has_keys: true, ..Self::list(most, each) }
    }

    /// The same, but that its elements may be named like fields.
    pub fn with_names(self) -> Self {
        Self { has_names: true, ..self }
    }

    /// What a schema allows; `None` where expressions do not see its values.
    pub fn of(schema: &Structural, is_resource: bool) -> Option<Self> {
        if schema.is_int_or_string {
            let longest = schema.rules.length.1;
            return Some(Self::plain(longest.map_or(REQUEST - QUOTES, |most| most.saturating_mul(4)), 1));
        }
        Some(match schema.kind? {
            JsonType::Boolean => Self::plain(0, 4),
            JsonType::Number | JsonType::Integer => Self::plain(0, 1),
            JsonType::String => text(schema),
            JsonType::Array => {
                let items = schema.items.as_ref()?;
                let each = Self::of(items, items.is_embedded)?;
                let fitting = (REQUEST - 2) / (each.bytes + 1);
                Self::list(schema.rules.items.1.unwrap_or(fitting), each)
            }
            JsonType::Object => match &schema.additional {
                Some(Some(of)) => {
                    let each = Self::of(of, of.is_embedded)?;
                    let fitting = (REQUEST - 2) / (each.bytes + 6);
                    Self::map(schema.rules.properties.1.unwrap_or(fitting), each)
                }
                _ => fields(schema, is_resource),
            },
        })
    }

    /// How often such a value fits into the largest request.
    pub const fn most_in_a_request(&self) -> u64 {
        REQUEST / (self.bytes + 1)
    }

    /// The size of what a path leads to from here.
    pub(super) fn at(&self, path: &[String]) -> Option<Size> {
        let mut here = self;
        for step in path {
            here = match (step.as_str(), &here.each) {
                ("@items" | "@values", each) => each.as_deref()?,
                // A key's length is not looked at.
                ("@keys", Some(_)) if here.has_keys => return Some(Size::exactly(0)),
                (name, each) => match (here.fields.get(name), each) {
                    (Some(field), _) => field,
                    (None, Some(each)) if here.has_names => each,
                    _ => return None,
                },
            };
        }
        Some(Size::up_to(here.most))
    }
}

fn text(schema: &Structural) -> Extent {
    let (longest, whole) = (schema.rules.length.1, REQUEST - QUOTES);
    match schema.format() {
        "byte" => Extent::plain(longest.unwrap_or(whole), QUOTES),
        "duration" => Extent::plain(32, 3),
        "date" => Extent::plain(12, 12),
        "date-time" => Extent::plain(32, 21),
        _ => {
            let allowed = schema.rules.allowed.iter().filter_map(|one| one.as_str());
            let longest = match longest {
                // A character takes up to four bytes.
                Some(most) => most.saturating_mul(4),
                None if schema.rules.allowed.is_empty() => whole,
                None => allowed.map(|one| one.len() as u64).max().unwrap_or(0),
            };
            Extent::plain(longest, QUOTES)
        }
    }
}

fn fields(schema: &Structural, is_resource: bool) -> Extent {
    let mut made = Extent::object([]);
    for (name, of) in &schema.properties {
        let Some(of_field) = Extent::of(of, of.is_embedded) else { continue };
        if of.default.is_none() && schema.rules.required.contains(name) {
            made.bytes += name.len() as u64 + of_field.bytes + 4;
        }
        if let Some(escaped) = escape(name) {
            made.fields.insert(escaped, of_field);
        }
    }
    if is_resource {
        let text = || Extent::plain(REQUEST - QUOTES, QUOTES);
        let of = |name: &str| (name.to_owned(), text());
        made.fields.extend([of("apiVersion"), of("kind")]);
        let metadata = Extent::object([of("name"), of("generateName")]);
        made.fields.insert("metadata".to_owned(), metadata);
    }
    made
}
