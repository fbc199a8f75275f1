//! Watch events, and their matching against selectors.

use std::sync::Arc;

use api::{FieldSelector, LabelSelector};
use resources::Descriptor;

use crate::storage::stored::{Entry, Stored};

const NODE_NAME: &str = "spec.nodeName";

/// What happened to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// It is new.
    Added,
    /// It changed.
    Modified,
    /// It is gone.
    Deleted,
}

/// One change, shared by all who watch.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) key: Arc<str>,
    /// After the change; for a deletion, the last state at the deletion's revision.
    pub(super) object: Arc<Stored>,
    /// Before the change.
    pub(super) previous: Option<Arc<Stored>>,
    pub(super) deleted: bool,
}

/// A change as a watcher with a selection sees it.
#[derive(Clone, Debug)]
pub struct Transition {
    /// What it looks like from inside the selection.
    pub kind: ChangeKind,
    /// The object to show.
    pub object: Arc<Stored>,
}

/// Which objects a request is about.
#[derive(Clone, Debug, Default)]
pub struct Selected {
    /// Empty: all namespaces.
    pub namespace: String,
    /// By labels.
    pub labels: LabelSelector,
    /// By selectable fields.
    pub fields: FieldSelector,
    /// The kind whose fields they are, where objects may have been stored before it
    /// had them.
    pub kind: Option<Arc<Descriptor>>,
}

impl Selected {
    /// Whether an object is among them.
    #[must_use]
    pub fn includes(&self, object: &Stored) -> bool {
        (self.namespace.is_empty() || self.namespace == object.namespace())
            && self.labels.matches(object)
            && (self.fields.matches(|field| object.field(field)) || self.includes_by_value(object))
    }

    /// The Pods, or other objects, whose `spec.nodeName` is `node`.
    pub(crate) fn on_node(namespace: &str, node: &str) -> Self {
        let term =
            api::selector::FieldTerm { field: NODE_NAME.to_owned(), value: node.to_owned(), equal: true };
        Self { namespace: namespace.to_owned(), fields: FieldSelector::of(vec![term]), ..Self::default() }
    }

    /// Whether selectors narrow the namespace down.
    pub(crate) const fn is_filtered(&self) -> bool {
        !(self.labels.is_everything() && self.fields.is_everything())
    }

    /// [`Self::includes`] for one of `Objects::candidates`; expands as little as it can.
    pub(super) fn includes_candidate(&self, entry: &Entry) -> bool {
        let is_only_node =
            || self.labels.is_everything() && self.fields.terms().len() == 1 && self.node().is_some();
        match self.kind {
            _ if !self.is_filtered() || is_only_node() => true,
            Some(_) => self.includes(&entry.object()),
            None => entry.with_header(|object| self.includes(object)),
        }
    }

    /// The only `spec.nodeName` that can match. A CRD may have declared that field after its objects
    /// were stored, so custom resources have none.
    pub(super) fn node(&self) -> Option<&str> {
        self.fields.required(NODE_NAME).filter(|node| self.kind.is_none() && !node.is_empty())
    }

    /// The same by what the object itself says, of fields that were not stored with it.
    fn includes_by_value(&self, object: &Stored) -> bool {
        let Some(kind) = &self.kind else { return false };
        if self.fields.terms().iter().all(|term| object.field(&term.field).is_some()) {
            return false;
        }
        let Ok(decoded) = object.object() else { return false };
        if kind.conversion.is_some() && decoded.api_version() != kind.api_version() {
            return false;
        }
        let values = kind.strategy.selectable(&decoded);
        let value =
            |field: &str| values.iter().find(|(name, _)| *name == field).map(|(_, value)| value.as_str());
        self.fields.matches(|field| object.field(field).or_else(|| value(field)))
    }

    /// The only name that can match, if there is one.
    pub(super) fn name(&self) -> Option<&str> {
        self.fields.required("metadata.name")
    }
}

impl Change {
    /// An object that enters the selection is added, one that leaves it is
    /// deleted, whatever happened to it as a whole.
    pub(super) fn seen_by(&self, selected: &Selected) -> Option<Transition> {
        let now = !self.deleted && selected.includes(&self.object);
        let before = self.previous.as_ref().is_some_and(|previous| selected.includes(previous));
        let (kind, object) = match (before, now) {
            (false, true) => (ChangeKind::Added, Arc::clone(&self.object)),
            (true, true) => (ChangeKind::Modified, Arc::clone(&self.object)),
            (true, false) if self.deleted => (ChangeKind::Deleted, Arc::clone(&self.object)),
            (true, false) => {
                let previous = self.previous.as_ref()?;
                (ChangeKind::Deleted, previous.at_revision(self.object.revision))
            }
            (false, false) => return None,
        };
        Some(Transition { kind, object })
    }
}

pub(super) fn node_of(object: &Stored) -> Option<&str> {
    object.field(NODE_NAME).filter(|node| !node.is_empty())
}
