//! A document tree that keeps key order and the spelling of scalars.

use std::borrow::Cow;

use serde_json::Value;

use crate::resolve::{Resolved, Version, resolve, value};

/// A YAML node.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    /// A scalar.
    Scalar {
        /// As written, without quotes.
        text: String,
        /// Whether it resolves to a number, boolean or null instead of a string.
        bare: bool,
    },
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, in document order.
    Map(Vec<(String, Node)>),
}

impl Node {
    /// A string scalar.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Scalar { text: text.into(), bare: false }
    }

    /// An unquoted scalar: `3` is a number.
    pub fn bare(text: impl Into<String>) -> Self {
        Self::Scalar { text: text.into(), bare: true }
    }

    /// An empty mapping.
    pub const fn map() -> Self {
        Self::Map(Vec::new())
    }

    /// A scalar as written.
    pub fn as_scalar(&self) -> Option<&str> {
        match self {
            Self::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    /// Whether this is null.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Scalar { text, bare: true } if resolve(text, Version::V1_2) == Resolved::Null)
    }

    /// Whether this is null or an empty collection.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Scalar { .. } => self.is_null(),
            Self::List(items) => items.is_empty(),
            Self::Map(entries) => entries.is_empty(),
        }
    }

    /// The entries of a mapping; empty for other nodes.
    pub fn entries(&self) -> &[(String, Self)] {
        match self {
            Self::Map(entries) => entries,
            _ => &[],
        }
    }

    /// The items of a sequence; empty for other nodes.
    pub fn items(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(name, _)| name == key).map(|(_, node)| node)
    }

    /// The value of a key.
    pub fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        match self {
            Self::Map(entries) => entries.iter_mut().find(|(name, _)| name == key).map(|(_, node)| node),
            _ => None,
        }
    }

    /// The scalar at a path of keys; empty when there is none.
    pub fn scalar_at(&self, path: &[&str]) -> &str {
        let found = path.iter().try_fold(self, |node, key| node.get(key));
        found.filter(|node| !node.is_null()).and_then(Self::as_scalar).unwrap_or_default()
    }

    /// Sets a key. Any other node becomes a mapping first.
    pub fn set(&mut self, key: &str, node: Self) {
        *self.entry(key, Self::map) = node;
    }

    /// The value of a key, inserted if missing. Any other node becomes a mapping first.
    pub fn entry(&mut self, key: &str, make: impl FnOnce() -> Self) -> &mut Self {
        if !matches!(self, Self::Map(_)) {
            *self = Self::map();
        }
        let Self::Map(entries) = self else { unreachable!("it was just made a map") };
        let at = entries.iter().position(|(name, _)| name == key).unwrap_or_else(|| {
            entries.push((key.to_owned(), make()));
            entries.len() - 1
        });
        &mut entries[at].1
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<Self> {
        let Self::Map(entries) = self else { return None };
        let at = entries.iter().position(|(name, _)| name == key)?;
        Some(entries.remove(at).1)
    }

    /// The JSON value.
    pub fn value(&self) -> Value {
        self.clone().into_value()
    }

    pub(crate) fn into_value(self) -> Value {
        match self {
            Self::Scalar { text, bare: true } => value(&text, Version::V1_2),
            Self::Scalar { text, .. } => text.into(),
            Self::List(items) => items.into_iter().map(Self::into_value).collect(),
            Self::Map(entries) => entries.into_iter().map(|(key, node)| (key, node.into_value())).collect(),
        }
    }
}

impl From<&Value> for Node {
    fn from(value: &Value) -> Self {
        match value {
            Value::String(text) => Self::text(text),
            Value::Array(items) => Self::List(items.iter().map(Self::from).collect()),
            Value::Object(map) => {
                Self::Map(map.iter().map(|(key, value)| (key.clone(), Self::from(value))).collect())
            }
            word => Self::bare(word.to_string()),
        }
    }
}

/// One level of a [`Tree`].
pub(crate) enum Part<'a, T> {
    Map(Vec<(&'a str, &'a T)>),
    List(&'a [T]),
    Text(&'a str),
    /// A number, a boolean, or null, as it is written.
    Word(Cow<'a, str>),
}

/// A value that the emitter can write.
pub(crate) trait Tree: Sized {
    fn part(&self) -> Part<'_, Self>;
}

impl Tree for Node {
    fn part(&self) -> Part<'_, Self> {
        match self {
            Self::Scalar { text, bare: false } => Part::Text(text),
            Self::Scalar { text, .. } if text.is_empty() => Part::Word("null".into()),
            Self::Scalar { text, .. } => Part::Word(text.into()),
            Self::List(items) => Part::List(items),
            Self::Map(entries) => Part::Map(entries.iter().map(|(key, node)| (key.as_str(), node)).collect()),
        }
    }
}
