//! The objects at one revision, and the violations so far.

use std::cell::RefCell;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use api::Object;

use crate::fields::{controller_uid, exclusive_values};

/// Names, separated by commas, the invariants that an object or a Namespace breaks on purpose.
const SKIP: &str = "invariants.corten.dev/skip";

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name, such as `ready-floor`.
    pub invariant: &'static str,
    object: String,
    revision: u64,
    message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{} {} at revision {}: {}",
            self.invariant, self.object, self.revision, self.message
        )
    }
}

/// One event, which [`State`] shows already.
pub(crate) struct Change<'a> {
    pub(crate) object: &'a Object,
    pub(crate) old: Option<&'a Object>,
    pub(crate) is_deleted: bool,
}

impl Change<'_> {
    pub(crate) const fn is_added(&self) -> bool {
        self.old.is_none() && !self.is_deleted
    }

    /// Whether this event is the first sign of the object's deletion.
    pub(crate) fn begins_deletion(&self) -> bool {
        (self.is_deleted || self.object.is_terminating()) && self.old.is_some_and(|old| !old.is_terminating())
    }

    /// The object, unless it is gone.
    pub(crate) fn current(&self) -> Option<&Object> {
        (!self.is_deleted).then_some(self.object)
    }
}

/// An invariant, or a few that share their bookkeeping.
pub(crate) trait Rule {
    fn check(&mut self, change: &Change<'_>, state: &State);
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum IndexKey {
    Name { kind: String, namespace: String, name: String },
    Kind { kind: String, namespace: String },
    Namespace(String),
    Controller(String),
    Exclusive(&'static str, String),
}

#[derive(Default)]
pub(crate) struct State {
    revision: u64,
    objects: HashMap<String, Arc<Object>>,
    index: HashMap<IndexKey, BTreeSet<String>>,
    violations: RefCell<Vec<Violation>>,
}

impl State {
    /// Returns the object's previous state.
    pub(crate) fn apply(
        &mut self,
        revision: u64,
        object: &Arc<Object>,
        is_deleted: bool,
    ) -> Option<Arc<Object>> {
        self.revision = revision;
        let old = self.objects.remove(object.uid());
        for key in old.iter().flat_map(|old| index_keys(old)) {
            self.index.entry(key).or_default().remove(object.uid());
        }
        if !is_deleted {
            for key in index_keys(object) {
                self.index.entry(key).or_default().insert(object.uid().to_owned());
            }
            self.objects.insert(object.uid().to_owned(), Arc::clone(object));
        }
        old
    }

    pub(crate) fn get(&self, uid: &str) -> Option<&Object> {
        self.objects.get(uid).map(Arc::as_ref)
    }

    pub(crate) fn named(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        self.lookup(&IndexKey::Name { kind: kind.into(), namespace: namespace.into(), name: name.into() })
            .pop()
    }

    pub(crate) fn of_kind(&self, kind: &str, namespace: &str) -> Vec<&Object> {
        self.lookup(&IndexKey::Kind { kind: kind.into(), namespace: namespace.into() })
    }

    pub(crate) fn in_namespace(&self, namespace: &str) -> Vec<&Object> {
        self.lookup(&IndexKey::Namespace(namespace.into()))
    }

    /// The objects of a kind that `owner` controls.
    pub(crate) fn controlled(&self, owner: &Object, kind: &str) -> Vec<&Object> {
        let mut objects = self.lookup(&IndexKey::Controller(owner.uid().into()));
        objects.retain(|object| object.kind() == kind);
        objects
    }

    /// The controller of an object, if it exists and is of this kind.
    pub(crate) fn controller(&self, object: &Object, kind: &str) -> Option<&Object> {
        self.get(controller_uid(object)?).filter(|owner| owner.kind() == kind)
    }

    /// The objects that have one of the [`exclusive_values`].
    pub(crate) fn holders(&self, invariant: &'static str, value: &str) -> Vec<&Object> {
        self.lookup(&IndexKey::Exclusive(invariant, value.into()))
    }

    /// The values of an annotation on an object and on its Namespace.
    pub(crate) fn annotations<'a>(
        &'a self,
        object: &'a Object,
        name: &'a str,
    ) -> impl Iterator<Item = &'a str> {
        let holders = [Some(object), self.named("Namespace", "", object.namespace())];
        holders.into_iter().flatten().filter_map(move |holder| holder.annotation(name))
    }

    pub(crate) fn report(&self, invariant: &'static str, about: &Object, message: String) {
        if !self
            .annotations(about, SKIP)
            .flat_map(|names| names.split(','))
            .any(|name| name.trim() == invariant)
        {
            let object = format!("{}/{}", about.namespace(), about.name());
            self.violations.borrow_mut().push(Violation {
                invariant,
                object,
                revision: self.revision,
                message,
            });
        }
    }

    pub(crate) fn into_violations(self) -> Vec<Violation> {
        self.violations.into_inner()
    }

    fn lookup(&self, key: &IndexKey) -> Vec<&Object> {
        self.index.get(key).into_iter().flatten().filter_map(|uid| self.get(uid)).collect()
    }
}

fn index_keys(object: &Object) -> Vec<IndexKey> {
    let (kind, namespace) = (object.kind().to_owned(), object.namespace().to_owned());
    let mut keys = vec![
        IndexKey::Name { kind: kind.clone(), namespace: namespace.clone(), name: object.name().to_owned() },
        IndexKey::Kind { kind, namespace: namespace.clone() },
        IndexKey::Namespace(namespace),
    ];
    keys.extend(controller_uid(object).map(|uid| IndexKey::Controller(uid.to_owned())));
    keys.extend(
        exclusive_values(object).into_iter().map(|(invariant, value)| IndexKey::Exclusive(invariant, value)),
    );
    keys
}
