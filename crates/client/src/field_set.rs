//! Sets of field paths, and the projection of an object's JSON onto them.
//!
//! A path is field names joined by dots: `spec.podCIDRs`. It passes through arrays:
//! `status.conditions.type`. A map key may follow in brackets: `metadata.labels[example.com/zone]`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::value::RawValue;

/// The gRPC metadata in which a list or watch names its fields, separated by commas. A server may
/// ignore it.
pub const FIELDS_METADATA: &str = "corten-fields";

const MAX_BYTES: usize = 2048;
const MAX_DEPTH: usize = 8;
/// Part of every projection.
const IDENTITY: [&str; 6] =
    ["apiVersion", "kind", "metadata.name", "metadata.namespace", "metadata.resourceVersion", "metadata.uid"];

/// Why a list of field paths is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FieldSetError {
    /// The list is too long.
    #[error("the list of field paths is longer than {MAX_BYTES} bytes")]
    TooLong,
    /// A path is too deep.
    #[error("field path {0:?} has more than {MAX_DEPTH} segments")]
    TooDeep(String),
    /// A path is malformed.
    #[error("{0:?} is not a field path such as spec.podCIDRs or metadata.labels[example.com/zone]")]
    Malformed(String),
}

/// The fields that a client reads. Lists that select the same fields give equal sets.
///
/// ```
/// let fields = client::field_set::FieldSet::parse("spec.ports.port").unwrap();
/// let projected = fields.project(br#"{"spec":{"ports":[{"name":"dns","port":53}]},"status":{}}"#);
/// assert_eq!(projected.unwrap(), br#"{"spec":{"ports":[{"port":53}]}}"#);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FieldSet(Arc<Tree>);

/// The selected members of an object, sorted by name. A tree without any selects the whole value.
/// A server holds one for each watch, and a map would allocate room for eleven members at each level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Tree(Vec<(String, Tree)>);

impl FieldSet {
    /// Parses paths that are separated by commas.
    ///
    /// # Errors
    /// The text is too long, or a path is malformed or too deep.
    pub fn parse(text: &str) -> Result<Self, FieldSetError> {
        if text.len() > MAX_BYTES {
            return Err(FieldSetError::TooLong);
        }
        let mut tree = Tree::default();
        for path in text.split(',') {
            tree.insert(&segments(path)?);
        }
        for path in IDENTITY {
            tree.insert(&segments(path)?);
        }
        Ok(Self(Arc::new(tree)))
    }

    /// These fields of an object, with its kind, name, namespace, UID and resource version.
    ///
    /// # Errors
    /// The object is not valid JSON.
    pub fn project(&self, object: &[u8]) -> serde_json::Result<Vec<u8>> {
        let mut out = Vec::with_capacity(object.len().min(512));
        self.0.write_object(object, &mut out)?;
        Ok(out)
    }
}

fn segments(path: &str) -> Result<Vec<&str>, FieldSetError> {
    let (names, key) = match path.strip_suffix(']').and_then(|rest| rest.split_once('[')) {
        Some((names, key)) => (names, Some(key)),
        None => (path, None),
    };
    let segments: Vec<&str> = names.split('.').chain(key).collect();
    // None of these characters needs an escape in JSON.
    let is_valid = |segment: &&str| {
        !segment.is_empty()
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
    };
    if !segments.iter().all(is_valid) {
        return Err(FieldSetError::Malformed(path.to_owned()));
    }
    if segments.len() > MAX_DEPTH {
        return Err(FieldSetError::TooDeep(path.to_owned()));
    }
    Ok(segments)
}

impl Tree {
    fn insert(&mut self, path: &[&str]) {
        let Some((&first, rest)) = path.split_first() else {
            self.0 = Vec::new();
            return;
        };
        match self.0.binary_search_by(|(name, _)| name.as_str().cmp(first)) {
            Ok(index) if self.0[index].1.0.is_empty() => {}
            Ok(index) => self.0[index].1.insert(rest),
            Err(index) => {
                let mut member = Self::default();
                member.insert(rest);
                self.0.reserve_exact(1);
                self.0.insert(index, (first.to_owned(), member));
            }
        }
    }

    fn write_object(&self, object: &[u8], out: &mut Vec<u8>) -> serde_json::Result<()> {
        let members: BTreeMap<String, &RawValue> = serde_json::from_slice(object)?;
        let selected = self.0.iter().filter_map(|(name, tree)| Some((name, tree, members.get(name)?)));
        out.push(b'{');
        for (index, (name, tree, value)) in selected.enumerate() {
            out.extend((index > 0).then_some(b','));
            out.push(b'"');
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(b"\":");
            if !tree.0.is_empty() && value.get().starts_with('[') {
                tree.write_array(value.get(), out)?;
            } else {
                tree.write_value(value.get(), out)?;
            }
        }
        out.push(b'}');
        Ok(())
    }

    fn write_array(&self, array: &str, out: &mut Vec<u8>) -> serde_json::Result<()> {
        let items: Vec<&RawValue> = serde_json::from_str(array)?;
        out.push(b'[');
        for (index, item) in items.iter().enumerate() {
            out.extend((index > 0).then_some(b','));
            self.write_value(item.get(), out)?;
        }
        out.push(b']');
        Ok(())
    }

    /// An array in an array is copied whole, so the paths' depth bounds the recursion.
    fn write_value(&self, value: &str, out: &mut Vec<u8>) -> serde_json::Result<()> {
        if !self.0.is_empty() && value.starts_with('{') {
            return self.write_object(value.as_bytes(), out);
        }
        out.extend_from_slice(value.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn node() -> Vec<u8> {
        let node = json!({
            "kind": "Node",
            "metadata": {"name": "a", "resourceVersion": "1", "labels": {"a.b/zone": "z", "os": "linux"}},
            "spec": {"podCIDRs": ["10.0.0.0/24"], "taints": null},
            "status": {"conditions": [{"type": "Ready", "heartbeat": 1}, {}]},
        });
        node.to_string().into_bytes()
    }

    #[test]
    fn a_projection_has_the_named_fields_and_the_identity() {
        let paths = "metadata.labels[a.b/zone],spec.taints.key,status.conditions.type,absent.field";
        let fields = FieldSet::parse(paths).unwrap();
        let projected: Value = serde_json::from_slice(&fields.project(&node()).unwrap()).unwrap();
        let expected = json!({
            "kind": "Node",
            "metadata": {"name": "a", "resourceVersion": "1", "labels": {"a.b/zone": "z"}},
            "spec": {"taints": null},
            "status": {"conditions": [{"type": "Ready"}, {}]},
        });
        assert_eq!(projected, expected);
    }

    #[test]
    fn a_field_includes_its_members_in_any_order() {
        for text in ["spec,spec.ports", "spec.ports,spec", "kind,spec,spec"] {
            assert_eq!(FieldSet::parse(text), FieldSet::parse("spec"), "{text}");
        }
    }

    fn allocated(tree: &Tree) -> usize {
        let members: usize = tree.0.iter().map(|(name, member)| name.capacity() + allocated(member)).sum();
        members + tree.0.capacity() * size_of::<(String, Tree)>()
    }

    #[test]
    fn the_longest_list_takes_little_memory() {
        let paths = Vec::from_iter((0..115).map(|number| format!("{number}.b.c.d.e.f.g.h")));
        let fields = FieldSet::parse(&paths.join(",")).unwrap();
        assert!(allocated(&fields.0) < 64 << 10);
    }

    #[test]
    fn invalid_paths_are_refused() {
        for path in ["", "a..b", "a.", "a[", "a[]", "[a]", "a[b]c", "a[b][c]", "a b", "a\"b"] {
            assert_eq!(FieldSet::parse(path), Err(FieldSetError::Malformed(path.to_owned())));
        }
        assert!(matches!(FieldSet::parse("a.b.c.d.e.f.g.h.i"), Err(FieldSetError::TooDeep(_))));
        assert_eq!(FieldSet::parse(&"a".repeat(MAX_BYTES + 1)), Err(FieldSetError::TooLong));
    }
}
