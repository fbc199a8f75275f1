//! Turns a recorded write into a [`Change`], or folds it as routine.

use bytes::Bytes;
use change_history::{Change, ChangeQuery, Operation, mask_secrets};
use resources::Descriptor;
use serde::Deserialize;
use serde_json::Value;

use super::author::{Author, WriteKind};
use crate::storage::watch_cache;

/// What a query asks for beyond a [`ChangeQuery`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Detail {
    /// The objects as they were stored.
    pub(crate) is_complete: bool,
    pub(crate) deletions_only: bool,
}

/// A write, from the revision history or the archive.
pub(super) struct Record {
    pub(super) kind: WriteKind,
    pub(super) author: Option<Author>,
    /// JSON; empty if the object did not exist, or is not retained.
    pub(super) before: Bytes,
    pub(super) after: Bytes,
}

#[derive(Deserialize)]
struct PartialObject {
    metadata: Owners,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Owners {
    owner_references: Vec<api::metav1::OwnerReference>,
}

impl Record {
    /// Whether the write passes the query's filters on its author.
    pub(super) fn matches(&self, query: &ChangeQuery) -> bool {
        let is_user = |author: &Author| [&author.user, &author.impersonator].contains(&&query.user);
        (!query.people || self.is_by_person())
            && (query.user.is_empty() || self.author.as_ref().is_some_and(is_user))
    }

    fn is_by_person(&self) -> bool {
        self.author.as_ref().is_some_and(Author::is_person)
    }

    /// Whether a state that the object had is missing.
    pub(super) fn is_incomplete(&self) -> bool {
        self.before.is_empty() && self.kind != WriteKind::Create
            || self.after.is_empty() && self.kind != WriteKind::Delete
    }

    /// Whether the write follows from a change to another object. An undo needs owned objects too.
    fn is_derived(&self, kind: &Descriptor, detail: Detail) -> bool {
        let json = if self.after.is_empty() { &self.before } else { &self.after };
        match (&*kind.group, &*kind.resource) {
            ("networking.k8s.io", "ipaddresses") => true,
            _ if self.is_by_person() => false,
            _ if detail.is_complete => is_regenerated(kind, || json.clone()),
            ("", "endpoints") => true,
            _ => has_controller(json),
        }
    }

    /// `None` if the write is folded.
    pub(super) fn into_change(
        self,
        mut change: Change,
        kind: &Descriptor,
        query: &ChangeQuery,
        detail: Detail,
    ) -> Option<Change> {
        let is_status = self.author.as_ref().is_some_and(|author| author.kind == WriteKind::Status)
            && matches!(self.kind, WriteKind::Update | WriteKind::Status);
        change.by_person = self.is_by_person();
        if !query.all
            && (is_status && !change.by_person || query.resource.is_empty() && self.is_derived(kind, detail))
        {
            return None;
        }
        let [mut before, mut after] = [&self.before, &self.after].map(|json| parse(json));
        mask_secrets(before.as_mut(), after.as_mut());
        change.previous_revision = metadata(&before, "resourceVersion").and_then(|text| text.parse().ok());
        change.content_expired = before.is_none() && self.kind != WriteKind::Create
            || after.is_none() && self.kind != WriteKind::Delete;
        let [was_deleted, is_deleted] = [&before, &after].map(|side| metadata(side, "deletionTimestamp"));
        // The kubelet ends a Pod's grace period just before it removes the Pod.
        if self.kind == WriteKind::Terminate && was_deleted.is_some() && !change.by_person && !query.all {
            return None;
        }
        change.terminating = self.kind == WriteKind::Terminate
            || before.is_some() && is_deleted.is_some() && was_deleted != is_deleted;
        change.operation = match self.kind {
            WriteKind::Create => Operation::Create,
            WriteKind::Update | WriteKind::Status if !change.terminating => Operation::Update,
            _ => Operation::Delete,
        };
        (change.before, change.after) = (before, after);
        if change.compare() && !query.all && !is_status {
            return None;
        }
        // Only a request for Secrets is audited as one, and a masked Secret must never be restored.
        let hides_secret = kind.group.is_empty() && kind.resource == "secrets" && query.resource.is_empty();
        if !query.objects || detail.is_complete && hides_secret {
            (change.before, change.after) = (None, None);
        } else if detail.is_complete {
            [change.before, change.after] = [&self.before, &self.after]
                .map(|json| api::Object::from_slice(json).ok().map(api::Object::into_value));
        }
        if let Some(Author { time, user, impersonator, client, .. }) = self.author {
            change.time = Some(format!("{time:.3}"));
            [change.user, change.impersonator, change.client] =
                [user, impersonator, client].map(|name| (!name.is_empty()).then_some(name));
        }
        Some(change)
    }
}

/// Whether a controller or a node makes the object again by itself. Its JSON is read only if that decides.
pub(super) fn is_regenerated(kind: &Descriptor, json: impl FnOnce() -> Bytes) -> bool {
    let (group, resource) = &kind.storage;
    change_history::is_regenerated(group, resource, true)
        && (change_history::is_regenerated(group, resource, false) || has_controller(&json()))
}

fn has_controller(json: &[u8]) -> bool {
    if memchr::memmem::find(json, b"\"ownerReferences\"").is_none() {
        return false;
    }
    let owners = serde_json::from_slice(json).map(|object: PartialObject| object.metadata.owner_references);
    owners.is_ok_and(|owners| owners.iter().any(|owner| owner.controller == Some(true)))
}

/// A change that names its object and revision only.
pub(super) fn identify(kind: &Descriptor, key: &[u8], revision: u64) -> Change {
    let path = String::from_utf8_lossy(&key[watch_cache::prefix(&kind.storage.0, &kind.storage.1).len()..]);
    let (namespace, name) = path.split_once('/').unwrap_or(("", &path));
    Change {
        revision,
        api_version: kind.api_version(),
        kind: kind.kind.clone(),
        resource: kind.resource.clone(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..Change::default()
    }
}

fn parse(json: &[u8]) -> Option<Value> {
    let mut object = api::Object::from_slice(json).ok()?;
    object.remove_at(&["metadata", "managedFields"]);
    Some(object.into_value())
}

fn metadata<'a>(object: &'a Option<Value>, field: &str) -> Option<&'a str> {
    object.as_ref()?["metadata"][field].as_str()
}
