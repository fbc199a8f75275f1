//! The objects of a kustomization, in order, none twice.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};

use super::id::Id;
use super::resource::{Behavior, Resource, overlaid};
use super::selector::Selector;
use api::yaml::Node;

/// A deleted object leaves an empty body, so that places stay valid until [`Set::all`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Set {
    resources: Vec<Resource>,
    index: OnceCell<Index>,
}

/// Places by current and former name. An entry may be outdated, but none is missing.
#[derive(Clone, Debug, Default)]
struct Index {
    by_name: HashMap<String, BTreeSet<usize>>,
    by_id: HashMap<Id, BTreeSet<usize>>,
}

impl Index {
    fn insert(&mut self, at: usize, resource: &Resource) {
        for id in resource.all_ids() {
            self.by_id.entry(id.canonical()).or_default().insert(at);
            self.by_name.entry(id.name).or_default().insert(at);
        }
    }
}

impl Set {
    /// The objects, for a change to any of them. Places are not valid across this call.
    pub(crate) fn all(&mut self) -> &mut Vec<Resource> {
        self.index = OnceCell::new();
        self.resources.retain(|resource| !resource.body.is_empty());
        &mut self.resources
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Resource> {
        self.resources.iter().filter(|resource| !resource.body.is_empty())
    }

    pub(crate) fn into_resources(mut self) -> Vec<Resource> {
        std::mem::take(self.all())
    }

    pub(crate) fn get(&self, at: usize) -> &Resource {
        &self.resources[at]
    }

    /// Changes one object, which may get another name.
    pub(crate) fn change<T>(&mut self, at: usize, edit: impl FnOnce(&mut Resource) -> T) -> T {
        let outcome = edit(&mut self.resources[at]);
        self.reindex(at);
        outcome
    }

    fn reindex(&mut self, at: usize) {
        if let Some(index) = self.index.get_mut() {
            index.insert(at, &self.resources[at]);
        }
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let mut index = Index::default();
            for (at, resource) in self.resources.iter().enumerate() {
                index.insert(at, resource);
            }
            index
        })
    }

    /// Adds an object that is not there yet.
    pub(crate) fn add(&mut self, resource: Resource) -> Result<(), String> {
        let id = resource.id();
        if self.count(&id) > 0 {
            return Err(already_registered(&id));
        }
        self.resources.push(resource);
        self.reindex(self.resources.len() - 1);
        Ok(())
    }

    pub(crate) fn add_all(&mut self, others: Self) -> Result<(), String> {
        others.into_resources().into_iter().try_for_each(|resource| self.add(resource))
    }

    /// How many objects have this ID now.
    pub(crate) fn count(&self, id: &Id) -> usize {
        self.places_of(id).into_iter().filter(|at| self.resources[*at].id().is(id)).count()
    }

    /// The places of the objects that have or had a name, and perhaps of others; of all without a name.
    pub(crate) fn candidates(&self, name: Option<&str>) -> Vec<usize> {
        let places: Vec<usize> = match name {
            Some(name) => self.index().by_name.get(name).into_iter().flatten().copied().collect(),
            None => (0..self.resources.len()).collect(),
        };
        places.into_iter().filter(|at| !self.resources[*at].body.is_empty()).collect()
    }

    /// The places of objects that have or had an ID that is meant. It has `name`, unless that is empty.
    pub(crate) fn places(&self, name: &str, is_meant: impl Fn(&Id) -> bool) -> Vec<usize> {
        let mut places = self.candidates(Some(name).filter(|name| !name.is_empty()));
        places.retain(|at| self.resources[*at].all_ids().iter().any(&is_meant));
        places
    }

    /// The places of objects that have or had an ID.
    fn places_of(&self, id: &Id) -> Vec<usize> {
        let is_meant = |at: &usize| {
            let resource = &self.resources[*at];
            !resource.body.is_empty() && resource.all_ids().iter().any(|other| id.is(other))
        };
        self.index().by_id.get(&id.canonical()).into_iter().flatten().copied().filter(is_meant).collect()
    }

    /// The place of the one object that has or had a name.
    pub(crate) fn place(&self, id: &Id) -> Result<usize, String> {
        let why = match self.places_of(id).as_slice() {
            [one] => return Ok(*one),
            [] => format!("no matches for Id {id}"),
            _ => format!("multiple matches for Id {id}"),
        };
        Err(format!("{why}; failed to find unique target for patch {id}"))
    }

    /// The places of the objects that a selector means.
    pub(crate) fn select(&self, selector: &Selector) -> Result<Vec<usize>, String> {
        let matcher = selector.matcher()?;
        let mut places = self.candidates(selector.literal_name());
        places.retain(|at| matcher.takes(&self.resources[*at]));
        Ok(places)
    }

    /// Adds a generated object, or puts it over the one that is there.
    pub(crate) fn absorb(&mut self, mut resource: Resource) -> Result<(), String> {
        let id = resource.id();
        let behavior = resource.behavior;
        let changes = matches!(behavior, Behavior::Merge | Behavior::Replace);
        match (self.places_of(&id).as_slice(), changes) {
            ([], false) => self.add(resource),
            ([], true) => Err(format!("id {} does not exist; cannot merge or replace", debug(&id))),
            ([at], true) => {
                let old = &self.resources[*at];
                resource.inherit(old);
                if behavior == Behavior::Merge {
                    merge_data(&mut resource, old);
                    resource.origin = old.origin.clone().or(resource.origin);
                }
                self.change(*at, |old| *old = resource);
                Ok(())
            }
            ([_], false) => Err(format!(
                "id {} exists; can not use behavior: '{}', behavior must be merge or replace",
                debug(&id),
                behavior.name()
            )),
            _ => Err(format!("found multiple objects that could accept merge of {id}")),
        }
    }

    /// Applies a patch to some objects, and drops those that it leaves nothing of.
    pub(crate) fn patch(&mut self, places: &[usize], patch: &Resource) -> Result<(), String> {
        for at in places {
            let mut patch = patch.clone();
            patch.body.set("apiVersion", Node::text(self.get(*at).gvk().api_version()));
            self.change(*at, |resource| resource.patch(&patch))?;
        }
        match places.iter().map(|at| self.get(*at).id()).find(|id| self.count(id) > 1) {
            Some(id) => Err(already_registered(&id)),
            None => Ok(()),
        }
    }
}

fn already_registered(id: &Id) -> String {
    format!("may not add resource with an already registered id: {id}")
}

/// Adds the data that an object has and a new one lacks.
fn merge_data(resource: &mut Resource, old: &Resource) {
    for field in ["data", "binaryData"] {
        let texts = |resource: &Resource| -> Vec<(String, String)> {
            let entries = resource.body.get(field).map(Node::entries).unwrap_or_default();
            entries
                .iter()
                .map(|(key, node)| (key.clone(), node.as_scalar().unwrap_or_default().into()))
                .collect()
        };
        let merged = overlaid(texts(old), texts(resource));
        resource.body.remove(field);
        if !merged.is_empty() {
            let entries = merged.into_iter().map(|(key, text)| (key, Node::text(text)));
            resource.body.set(field, Node::Map(entries.collect()));
        }
    }
}

/// A name as upstream's messages spell it out.
fn debug(id: &Id) -> String {
    format!(
        "resid.ResId{{Gvk:resid.Gvk{{Group:{:?}, Version:{:?}, Kind:{:?}, isClusterScoped:{}}}, Name:{:?}, Namespace:{:?}}}",
        id.gvk.group,
        id.gvk.version,
        id.gvk.kind,
        id.gvk.is_cluster_scoped(),
        id.name,
        id.namespace
    )
}
