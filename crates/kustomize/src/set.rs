//! The objects of a kustomization, in order, none twice.

use super::id::Id;
use super::resource::{Behavior, Resource};
use super::selector::Selector;
use api::yaml::Node;

#[derive(Clone, Debug, Default)]
pub(crate) struct Set(pub(crate) Vec<Resource>);

impl Set {
    /// Adds an object that is not there yet.
    pub(crate) fn add(&mut self, resource: Resource) -> Result<(), String> {
        let id = resource.id();
        if self.0.iter().any(|there| there.id().is(&id)) {
            return Err(format!("may not add resource with an already registered id: {id}"));
        }
        self.0.push(resource);
        Ok(())
    }

    pub(crate) fn add_all(&mut self, others: Self) -> Result<(), String> {
        others.0.into_iter().try_for_each(|resource| self.add(resource))
    }

    /// The places of objects that have or had one of these names.
    pub(crate) fn places(&self, is_meant: impl Fn(&Id) -> bool) -> Vec<usize> {
        let meant = |(at, resource): (usize, &Resource)| {
            (!resource.body.is_empty() && resource.all_ids().iter().any(&is_meant)).then_some(at)
        };
        self.0.iter().enumerate().filter_map(meant).collect()
    }

    /// The place of the one object that has or had a name.
    pub(crate) fn place(&self, id: &Id) -> Result<usize, String> {
        let why = match self.places(|other| id.is(other)).as_slice() {
            [one] => return Ok(*one),
            [] => format!("no matches for Id {id}"),
            _ => format!("multiple matches for Id {id}"),
        };
        Err(format!("{why}; failed to find unique target for patch {id}"))
    }

    /// The places of the objects that a selector means.
    pub(crate) fn select(&self, selector: &Selector) -> Result<Vec<usize>, String> {
        let matcher = selector.matcher()?;
        let meant = |(at, resource): (usize, &Resource)| matcher.takes(resource).then_some(at);
        Ok(self.0.iter().enumerate().filter_map(meant).collect())
    }

    /// Adds a generated object, or puts it over the one that is there.
    pub(crate) fn absorb(&mut self, mut resource: Resource) -> Result<(), String> {
        let id = resource.id();
        let behavior = resource.behavior;
        let changes = matches!(behavior, Behavior::Merge | Behavior::Replace);
        match (self.places(|other| id.is(other)).as_slice(), changes) {
            ([], false) => self.add(resource),
            ([], true) => Err(format!("id {} does not exist; cannot merge or replace", debug(&id))),
            ([at], true) => {
                let old = &self.0[*at];
                resource.inherit(old);
                if behavior == Behavior::Merge {
                    merge_data(&mut resource, old);
                    resource.origin = old.origin.clone().or(resource.origin);
                }
                self.0[*at] = resource;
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
            let resource = &mut self.0[*at];
            let mut patch = patch.clone();
            patch.body.set("apiVersion", Node::text(resource.gvk().api_version()));
            resource.patch(&patch)?;
        }
        let patched = std::mem::take(self);
        patched.0.into_iter().filter(|one| !one.body.is_empty()).try_for_each(|one| self.add(one))
    }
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
        let mut merged = texts(old);
        for (key, text) in texts(resource) {
            match merged.iter_mut().find(|(name, _)| *name == key) {
                Some(entry) => entry.1 = text,
                None => merged.push((key, text)),
            }
        }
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
