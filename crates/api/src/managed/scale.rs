//! The managers of an object's replicas, as those of its Scale and back.

use super::FieldSet;
use super::entry::{self, Entry, Identity};
use crate::Object;

const REPLICAS: [&str; 2] = ["spec", "replicas"];

/// The path of the replicas in a version of the parent, if that version has a `scale` subresource.
type ReplicasPath<'a> = &'a dyn Fn(&str) -> Option<Vec<String>>;

/// Gives `scale` an entry for each manager of the parent's replicas.
pub fn managers_to_scale(parent: &Object, scale: &mut Object, path: ReplicasPath<'_>) {
    let mut entries = entry::read(parent);
    entries.retain(|entry| owned_replicas(entry, path).is_some());
    for entry in &mut entries {
        scale.api_version().clone_into(&mut entry.identity.api_version);
        entry.fields = FieldSet::of_path(&REPLICAS);
    }
    entry::write(scale, entries);
}

/// Makes the managers of the Scale's replicas, and only them, the managers of the parent's.
pub fn managers_from_scale(parent: &mut Object, scale: &Object, path: ReplicasPath<'_>) {
    let (mut entries, mut managers) = (entry::read(parent), entry::read(scale));
    managers.retain(|manager| manager.fields.contains(&FieldSet::of_path(&REPLICAS)));
    let mut kept = Vec::new();
    for entry in &mut entries {
        let Some(replicas) = owned_replicas(entry, path) else { continue };
        let identity = Identity { api_version: scale.api_version().to_owned(), ..entry.identity.clone() };
        if managers.iter().any(|manager| manager.identity.is_same(&identity)) {
            kept.push(identity);
        } else {
            entry.fields = std::mem::take(&mut entry.fields).difference(&replicas);
        }
    }
    managers.retain(|manager| !kept.iter().any(|identity| manager.identity.is_same(identity)));
    entries.retain(|entry| !entry.fields.is_empty());
    let api_version = parent.api_version();
    if let Some(path) = path(api_version) {
        entries.extend(managers.into_iter().map(|manager| Entry {
            identity: Identity { api_version: api_version.to_owned(), ..manager.identity },
            // As upstream: scaling back and forth then changes no entry.
            time: None,
            fields: FieldSet::of_path(&path),
        }));
    }
    entry::write(parent, entries);
}

fn owned_replicas(entry: &Entry, path: ReplicasPath<'_>) -> Option<FieldSet> {
    let replicas = FieldSet::of_path(&path(&entry.identity.api_version)?);
    entry.fields.contains(&replicas).then_some(replicas)
}
