//! An object on its way through a kustomization: what it says, and what is
//! remembered of it beside that.

use std::collections::HashMap;

use serde_json::Value;

use super::id::{Gvk, Id};
use super::merge;
use super::origin::Origin;
use api::yaml::Node;

/// Annotations that say where an object comes from.
pub(super) const ORIGIN: &str = "config.kubernetes.io/origin";
pub(super) const TRANSFORMATIONS: &str = "alpha.config.kubernetes.io/transformations";

/// What a generated object does to one that is there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Behavior {
    #[default]
    Unspecified,
    Create,
    Replace,
    Merge,
}

impl Behavior {
    pub(crate) fn parse(text: &str) -> Self {
        match text {
            "create" => Self::Create,
            "replace" => Self::Replace,
            "merge" => Self::Merge,
            _ => Self::Unspecified,
        }
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unspecified",
            Self::Create => "create",
            Self::Replace => "replace",
            Self::Merge => "merge",
        }
    }
}

/// What the object was called before.
#[derive(Clone, Debug)]
struct Former {
    kind: String,
    name: String,
    namespace: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Resource {
    pub(crate) body: Node,
    former: Vec<Former>,
    pub(crate) prefixes: Vec<String>,
    pub(crate) suffixes: Vec<String>,
    /// Whether its name gets the hash of its content.
    pub(crate) is_hashed: bool,
    pub(crate) behavior: Behavior,
    /// As a patch: whether it may give its target another name, another kind.
    pub(crate) may_rename: bool,
    pub(crate) may_change_kind: bool,
    /// The variables that are read from it.
    pub(crate) variables: Vec<String>,
    pub(crate) origin: Option<Origin>,
    pub(crate) transformations: Vec<Origin>,
}

impl Resource {
    pub(crate) const fn new(body: Node) -> Self {
        Self {
            body,
            former: Vec::new(),
            prefixes: Vec::new(),
            suffixes: Vec::new(),
            is_hashed: false,
            behavior: Behavior::Unspecified,
            may_rename: false,
            may_change_kind: false,
            variables: Vec::new(),
            origin: None,
            transformations: Vec::new(),
        }
    }

    pub(crate) fn kind(&self) -> &str {
        self.body.scalar_at(&["kind"])
    }

    pub(crate) fn name(&self) -> &str {
        self.body.scalar_at(&["metadata", "name"])
    }

    pub(crate) fn namespace(&self) -> &str {
        self.body.scalar_at(&["metadata", "namespace"])
    }

    pub(crate) fn gvk(&self) -> Gvk {
        Gvk::new(self.body.scalar_at(&["apiVersion"]), self.kind())
    }

    /// What it is called now.
    pub(crate) fn id(&self) -> Id {
        Id { gvk: self.gvk(), name: self.name().into(), namespace: self.namespace().into() }
    }

    /// What it was called, the first name first.
    pub(crate) fn former_ids(&self) -> Vec<Id> {
        let now = self.gvk();
        let id = |former: &Former| Id {
            gvk: Gvk { kind: former.kind.clone(), ..now.clone() },
            name: former.name.clone(),
            namespace: former.namespace.clone(),
        };
        self.former.iter().map(id).collect()
    }

    /// What it was called in its file.
    pub(crate) fn original_id(&self) -> Id {
        self.former_ids().into_iter().next().unwrap_or_else(|| self.id())
    }

    /// Its name now, and all former ones.
    pub(crate) fn all_ids(&self) -> Vec<Id> {
        let mut ids = vec![self.id()];
        ids.extend(self.former_ids());
        ids
    }

    /// Notes its name, which is about to change.
    pub(crate) fn remember_id(&mut self) {
        let id = self.id();
        let former =
            Former { kind: id.gvk.kind.clone(), name: id.name.clone(), namespace: id.scope().into() };
        self.former.push(former);
    }

    fn metadata(&mut self) -> &mut Node {
        self.body.entry("metadata", Node::map)
    }

    pub(crate) fn set_name(&mut self, name: &str) {
        self.metadata().set("name", Node::text(name));
    }

    /// Sets the namespace, or takes it away.
    pub(crate) fn set_namespace(&mut self, namespace: &str) {
        if namespace.is_empty() {
            self.metadata().remove("namespace");
        } else {
            self.metadata().set("namespace", Node::text(namespace));
        }
    }

    /// Labels or annotations, as they are worded.
    pub(crate) fn texts(&self, field: &str) -> Vec<(String, String)> {
        let map = self.body.get("metadata").and_then(|metadata| metadata.get(field));
        let entries = map.map(Node::entries).unwrap_or_default();
        entries.iter().map(|(key, node)| (key.clone(), node.as_scalar().unwrap_or_default().into())).collect()
    }

    /// Sets labels or annotations, all as texts; none at all take the field away.
    pub(crate) fn set_texts(&mut self, field: &str, texts: Vec<(String, String)>) {
        if texts.is_empty() {
            self.metadata().remove(field);
        } else {
            let entries = texts.into_iter().map(|(key, text)| (key, Node::text(text)));
            self.metadata().set(field, Node::Map(entries.collect()));
        }
    }

    /// Takes over what is remembered of another one, its name, and what labels
    /// and annotations this one does not have.
    pub(crate) fn inherit(&mut self, other: &Self) {
        for field in ["labels", "annotations"] {
            let texts = overlaid(other.texts(field), self.texts(field));
            self.set_texts(field, texts);
        }
        self.set_name(other.name());
        self.set_namespace(other.namespace());
        *self = Self {
            body: std::mem::replace(&mut self.body, Node::map()),
            is_hashed: self.is_hashed && other.is_hashed,
            origin: self.origin.take().or_else(|| other.origin.clone()),
            ..other.clone()
        };
    }

    /// Applies a strategic merge patch; nothing may be left of the object.
    pub(crate) fn patch(&mut self, patch: &Self) -> Result<(), String> {
        let id = self.id();
        if patch.may_rename || patch.may_change_kind {
            self.remember_id();
        }
        let body = std::mem::replace(&mut self.body, Node::map());
        self.body = merge::strategic(body, patch.body.clone())?.unwrap_or_else(Node::map);
        if self.body.is_empty() {
            return Ok(());
        }
        if !patch.may_change_kind {
            self.body.set("kind", Node::text(id.gvk.kind));
        }
        if !patch.may_rename {
            self.set_name(&id.name);
        }
        self.set_namespace(&id.namespace);
        Ok(())
    }

    /// What is written of it.
    pub(crate) fn into_value(mut self, origins: bool, transformations: bool) -> Value {
        let mut annotations = self.texts("annotations");
        annotations.retain(|(key, _)| ![ORIGIN, TRANSFORMATIONS].contains(&key.as_str()));
        if let Some(origin) = self.origin.as_ref().filter(|_| origins) {
            annotations.push((ORIGIN.into(), origin.text()));
        }
        if transformations && !self.transformations.is_empty() {
            annotations.push((TRANSFORMATIONS.into(), Origin::list_text(&self.transformations)));
        }
        self.set_texts("annotations", annotations);
        self.body.value()
    }
}

/// The entries of `base` with the values of `overlay`, followed by the entries that only it has.
pub(crate) fn overlaid(
    mut base: Vec<(String, String)>,
    overlay: Vec<(String, String)>,
) -> Vec<(String, String)> {
    let positions: HashMap<String, usize> = base.iter().map(|(key, _)| key.clone()).zip(0..).collect();
    for (key, text) in overlay {
        match positions.get(&key) {
            Some(at) => base[*at].1 = text,
            None => base.push((key, text)),
        }
    }
    base
}
