//! The scope and merge keys of built-in kinds, from `kinds.tsv` and `merge_keys.tsv`.

use std::sync::LazyLock;

use api::schema::{Field as Shaped, PatchStrategy, Schema, Shape, StructId};

use super::id::Gvk;

struct Kinds {
    api_version: &'static str,
    cluster_scoped: bool,
    kinds: Vec<&'static str>,
}

struct Field {
    of: &'static str,
    name: &'static str,
    below: &'static str,
    keys: Vec<&'static str>,
}

fn lines(table: &'static str) -> impl Iterator<Item = std::str::Split<'static, char>> {
    table.lines().filter(|line| !line.starts_with('#')).map(|line| line.split('\t'))
}

static KINDS: LazyLock<Vec<Kinds>> = LazyLock::new(|| {
    let read = |mut columns: std::str::Split<'static, char>| {
        Some(Kinds {
            api_version: columns.next()?,
            cluster_scoped: columns.next()? == "cluster",
            kinds: columns.next()?.split(',').collect(),
        })
    };
    lines(include_str!("kinds.tsv")).filter_map(read).collect()
});

static FIELDS: LazyLock<Vec<Field>> = LazyLock::new(|| {
    let read = |mut columns: std::str::Split<'static, char>| {
        Some(Field {
            of: columns.next()?,
            name: columns.next()?,
            below: columns.next()?,
            keys: columns.next()?.split(',').filter(|key| !key.is_empty()).collect(),
        })
    };
    lines(include_str!("merge_keys.tsv")).filter_map(read).collect()
});

fn kinds_of(gvk: &Gvk) -> Option<&'static Kinds> {
    let api_version = gvk.api_version();
    KINDS.iter().find(|line| line.api_version == api_version && line.kinds.contains(&gvk.kind.as_str()))
}

impl Gvk {
    /// False for unknown kinds.
    pub(crate) fn is_cluster_scoped(&self) -> bool {
        kinds_of(self).is_some_and(|line| line.cluster_scoped)
    }
}

/// The type of a part of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Type(&'static str);

/// How a list merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    /// Its items are texts, and are what they are known by.
    Texts,
    /// Its items are known by these fields.
    Fields(&'static [&'static str]),
}

impl Type {
    /// The type of a known kind's objects.
    pub(super) fn of_kind(gvk: &Gvk) -> Option<Self> {
        kinds_of(gvk)?.kinds.iter().find(|kind| **kind == gvk.kind).map(|kind| Self(kind))
    }

    /// The type of what a field holds, or of a list's items, and how a list there merges.
    pub(super) fn field(self, name: &str) -> (Self, Option<Keys>) {
        let found = FIELDS.iter().find(|field| field.name == name && [self.0, "Any"].contains(&field.of));
        let Some(field) = found else { return (Self("Nothing"), None) };
        let keys = match field.keys.as_slice() {
            [] => None,
            ["="] => Some(Keys::Texts),
            fields => Some(Keys::Fields(fields)),
        };
        (Self(field.below), keys)
    }
}

/// Lists of a pod that merge and that kustomizations do not know to.
const NEWER: [(&str, &str); 2] = [("PodSpec", "resourceClaims"), ("PodSpec", "schedulingGates")];

/// The shape of a kind for the API's own strategic merge, which tells items apart by one field.
pub fn shape(api_version: &str, kind: &str) -> Option<(Schema, StructId)> {
    let Type(name) = Type::of_kind(&Gvk::new(api_version, kind))?;
    let mut schema = Schema::new();
    let id = schema.declare(name);
    for field in FIELDS.iter() {
        let below = match field.below {
            "" => Shape::Any,
            below => Shape::Struct(schema.declare(below)),
        };
        let Some(key) = field.keys.first() else {
            put(&mut schema, field.of, field.name, Shaped::new(below));
            continue;
        };
        put(&mut schema, field.of, field.name, merging(below, Some(*key).filter(|key| *key != "=")));
    }
    for (of, field) in NEWER {
        put(&mut schema, of, field, merging(Shape::Any, Some("name")));
    }
    let any = schema.declare("Any");
    let shared = schema.get(any).fields.clone();
    schema.get_mut(id).fields.extend(shared);
    Some((schema, id))
}

fn put(schema: &mut Schema, of: &str, name: &str, field: Shaped) {
    let of = schema.declare(of);
    schema.get_mut(of).fields.insert(name.to_owned(), field);
}

fn merging(item: Shape, key: Option<&str>) -> Shaped {
    let patch = PatchStrategy { merge: true, merge_key: key.map(str::to_owned), ..PatchStrategy::default() };
    Shaped { patch, ..Shaped::new(Shape::List(Box::new(item))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_known() {
        assert!(Gvk::is_cluster_scoped(&Gvk::new("v1", "Node")));
        assert!(!Gvk::is_cluster_scoped(&Gvk::new("v1", "Pod")));
        assert!(!Gvk::is_cluster_scoped(&Gvk::new("example.com/v1", "Node")));
    }

    #[test]
    fn lists_merge_by_their_keys() {
        let mut at = Type::of_kind(&Gvk::new("batch/v1", "CronJob")).expect("known");
        for field in ["spec", "jobTemplate", "spec", "template", "spec"] {
            at = at.field(field).0;
        }
        let (container, keys) = at.field("containers");
        assert_eq!(keys, Some(Keys::Fields(&["name"])));
        assert_eq!(container.field("ports").1, Some(Keys::Fields(&["containerPort", "protocol"])));
        assert_eq!(container.field("args").1, None);
        assert_eq!(Type::of_kind(&Gvk::new("example.com/v1", "Pod")), None);
    }
}
