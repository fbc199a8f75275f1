//! Metadata informers for every served kind but Event, indexed by owner and namespace.

mod discovery;
#[cfg(test)]
mod fed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Weak};

use api::metav1::OwnerReference;
use client::informer::{lock_after_pass, long_pass};
use client::reflector::{Projection, Sink, Step};
use client::{Client, Target};
use parking_lot::{Mutex, RwLock};
use serde::Deserialize;
use tokio::sync::Notify;

pub(crate) use discovery::Discovery;

/// A resource that the server has.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Kind {
    /// Group, empty for the core.
    pub group: String,
    /// The version in which we speak of it.
    pub version: String,
    /// Plural name.
    pub resource: String,
    /// Kind.
    pub kind: String,
    /// Whether its objects are in namespaces.
    pub namespaced: bool,
    /// What can be done with it.
    pub verbs: Vec<String>,
}

impl Kind {
    /// Where an object of the kind is.
    #[must_use]
    pub fn target(&self, namespace: &str, name: &str) -> Target {
        Target {
            group: self.group.clone(),
            version: self.version.clone(),
            resource: self.resource.clone(),
            subresource: String::new(),
            namespace: if self.namespaced { namespace.to_owned() } else { String::new() },
            name: name.to_owned(),
        }
    }

    /// Whether something can be done with it.
    #[must_use]
    pub fn can(&self, verb: &str) -> bool {
        self.verbs.iter().any(|one| one == verb)
    }

    /// Whether the informer watches this resource.
    pub(crate) fn is_watched(&self) -> bool {
        let is_events = self.resource == "events" && matches!(self.group.as_str(), "" | "events.k8s.io");
        !is_events && ["list", "watch", "delete"].iter().all(|verb| self.can(verb))
    }

    /// Whether a CRD or an aggregated API may serve this resource. Their groups have a dot.
    pub(crate) fn may_be_extension(&self) -> bool {
        self.group.contains('.')
    }

    /// Whether both are the same resource, in any version.
    pub(crate) fn is_same_resource(&self, other: &Self) -> bool {
        self.group == other.group && self.resource == other.resource
    }

    fn changes_discovery(&self) -> bool {
        matches!(self.group.as_str(), "apiextensions.k8s.io" | "apiregistration.k8s.io")
    }
}

/// An object's metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Its kind.
    pub kind: Arc<Kind>,
    /// Empty for cluster-scoped ones.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its uid.
    pub uid: String,
    /// As last seen.
    pub resource_version: String,
    /// Who owns it.
    pub owners: Vec<OwnerReference>,
    /// Who must agree to its end.
    pub finalizers: Vec<String>,
    /// Whether its deletion was asked for.
    pub deleting: bool,
}

impl Entry {
    /// Where it is.
    #[must_use]
    pub fn target(&self) -> Target {
        self.kind.target(&self.namespace, &self.name)
    }

    /// Whether it has a finalizer.
    #[must_use]
    pub fn has_finalizer(&self, name: &str) -> bool {
        self.finalizers.iter().any(|one| one == name)
    }

    /// Whether it waits for its dependents to go first.
    #[must_use]
    pub fn awaits_dependents(&self) -> bool {
        self.deleting && self.has_finalizer("foregroundDeletion")
    }
}

/// What of an object's JSON is read.
#[derive(Deserialize)]
struct Partial {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    namespace: String,
    #[serde(default)]
    uid: String,
    #[serde(default)]
    resource_version: String,
    #[serde(default)]
    owner_references: Vec<OwnerReference>,
    #[serde(default)]
    finalizers: Vec<String>,
    deletion_timestamp: Option<String>,
}

fn read(kind: &Arc<Kind>, json: &[u8]) -> Option<Entry> {
    let Partial { mut metadata } = match serde_json::from_slice(json) {
        Ok(partial) => partial,
        Err(error) => {
            tracing::error!(resource = kind.resource, %error, "an object's metadata cannot be read");
            return None;
        }
    };
    // Lists grow by fours while they are read, and most objects have one owner.
    metadata.owner_references.shrink_to_fit();
    Some(Entry {
        kind: Arc::clone(kind),
        namespace: metadata.namespace,
        name: metadata.name,
        uid: metadata.uid,
        resource_version: metadata.resource_version,
        owners: metadata.owner_references,
        finalizers: metadata.finalizers,
        deleting: metadata.deletion_timestamp.is_some(),
    })
}

#[derive(Default)]
struct State {
    entries: HashMap<Arc<str>, Arc<Entry>>,
    /// Uids by the uid of an owner.
    dependents: HashMap<String, BTreeSet<Arc<str>>>,
    by_namespace: HashMap<String, BTreeSet<Arc<str>>>,
    /// Objects whose deletion was watched, for as long as they have dependents.
    deleted_owners: HashMap<String, Arc<Entry>>,
    /// It keeps the resources of an API that is down.
    discovery: Discovery,
    /// The watched resources, and whether each was listed.
    listed: HashMap<Arc<Kind>, bool>,
    /// Up to which revision what is known of a kind is complete.
    revisions: HashMap<Arc<Kind>, u64>,
}

/// Told of each change: as it was, as it is.
type Subscriber = Box<dyn Fn(Option<&Arc<Entry>>, Option<&Arc<Entry>>) + Send + Sync>;

/// The inventory.
#[derive(Default)]
pub struct MetadataInformer {
    state: RwLock<State>,
    subscribers: Mutex<Vec<Subscriber>>,
    discovery_changed: Arc<Notify>,
}

impl MetadataInformer {
    /// An inventory that follows a server for as long as somebody holds it.
    #[must_use]
    pub fn following(client: &Client) -> Arc<Self> {
        let inventory = Arc::new(Self::default());
        let weak = Arc::downgrade(&inventory);
        let changed = Arc::clone(&inventory.discovery_changed);
        daemon::tasks::spawn("discovery", discovery::run(weak, client.clone(), changed));
        inventory
    }

    /// Calls `subscriber` at each change; what is there already is reported as new first.
    pub fn subscribe(
        &self,
        subscriber: impl Fn(Option<&Arc<Entry>>, Option<&Arc<Entry>>) + Send + Sync + 'static,
    ) {
        let subscriber = move |old: Option<&Arc<Entry>>, new: Option<&Arc<Entry>>| {
            // A panic is logged and counted, and costs this subscriber one event.
            let _ = daemon::panics::contain("event-handler", || subscriber(old, new));
        };
        let mut subscribers = lock_after_pass(&self.subscribers);
        let present: Vec<Arc<Entry>> = self.state.read().entries.values().cloned().collect();
        for entry in &present {
            subscriber(None, Some(entry));
        }
        subscribers.push(Box::new(subscriber));
    }

    /// Removes every subscriber.
    pub(crate) fn unsubscribe_all(&self) {
        self.subscribers.lock().clear();
    }

    /// Whether every kind was listed.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        let state = self.state.read();
        !state.discovery.kinds.is_empty() && state.listed.values().all(|listed| *listed)
    }

    /// Whether the server was asked which resources it has.
    #[must_use]
    pub fn knows_kinds(&self) -> bool {
        !self.state.read().discovery.kinds.is_empty()
    }

    /// Every resource that the server has.
    #[must_use]
    pub fn kinds(&self) -> Vec<Arc<Kind>> {
        self.state.read().discovery.kinds.clone()
    }

    /// The revision up to which the objects of a kind are known, once they were listed.
    #[must_use]
    pub fn revision(&self, kind: &Arc<Kind>) -> Option<u64> {
        self.state.read().revisions.get(kind).copied()
    }

    /// The resource of an owner reference.
    #[must_use]
    pub fn kind_of(&self, owner: &OwnerReference) -> Option<Arc<Kind>> {
        let group = owner.api_version.rsplit_once('/').map_or("", |(group, _)| group);
        let state = self.state.read();
        // Upstream's REST mapper also knows each kind in lower case.
        let is_lower_case = !owner.kind.contains(char::is_uppercase);
        let is_named = |kind: &Kind| {
            kind.kind == owner.kind || (is_lower_case && kind.kind.eq_ignore_ascii_case(&owner.kind))
        };
        state.discovery.kinds.iter().find(|kind| kind.group == group && is_named(kind)).cloned()
    }

    /// [`Self::kind_of`] for the garbage collector. As upstream, it looks for no owner by a reference
    /// whose version is not served, and so keeps the dependent.
    pub(crate) fn kind_of_owner(&self, owner: &OwnerReference) -> Option<Arc<Kind>> {
        let kind = self.kind_of(owner)?;
        let version = owner.api_version.rsplit('/').next().unwrap_or_default();
        let state = self.state.read();
        (state.entries.contains_key(owner.uid.as_str()) || state.discovery.serves(&kind, version))
            .then_some(kind)
    }

    /// An object.
    #[must_use]
    pub fn get(&self, uid: &str) -> Option<Arc<Entry>> {
        self.state.read().entries.get(uid).cloned()
    }

    /// The objects of a kind.
    #[must_use]
    pub fn of_kind(&self, kind: &Kind) -> Vec<Arc<Entry>> {
        self.state.read().entries.values().filter(|entry| *entry.kind == *kind).cloned().collect()
    }

    /// The objects that name an owner.
    #[must_use]
    pub fn dependents(&self, owner: &str) -> Vec<Arc<Entry>> {
        let state = self.state.read();
        let uids = state.dependents.get(owner).into_iter().flatten();
        uids.filter_map(|uid| state.entries.get(uid).cloned()).collect()
    }

    /// The objects in a namespace.
    #[must_use]
    pub fn in_namespace(&self, namespace: &str) -> Vec<Arc<Entry>> {
        let state = self.state.read();
        let uids = state.by_namespace.get(namespace).into_iter().flatten();
        uids.filter_map(|uid| state.entries.get(uid).cloned()).collect()
    }

    /// Takes an object as it is now.
    pub fn insert(&self, entry: Entry) {
        let uid = entry.uid.clone();
        self.change(&uid, Some(Arc::new(entry)));
    }

    /// Takes an object's end.
    pub fn remove(&self, uid: &str) {
        self.change(uid, None);
    }

    /// Takes the resources that the server has.
    pub fn set_kinds(&self, kinds: Vec<Arc<Kind>>) {
        self.state.write().discovery.kinds = kinds;
    }

    /// The last result of API discovery.
    pub(crate) fn discovery(&self) -> Discovery {
        self.state.read().discovery.clone()
    }

    /// An object with dependents whose deletion a watch or a relist has shown.
    pub(crate) fn deleted_owner(&self, uid: &str) -> Option<Arc<Entry>> {
        self.state.read().deleted_owners.get(uid).cloned()
    }

    /// Takes a result of API discovery, and returns the resources to watch. Objects are dropped only
    /// with their whole resource: a new version replaces them once it is listed.
    fn set_discovery(&self, mut discovery: Discovery) -> Vec<Arc<Kind>> {
        let mut state = self.state.write();
        let mut removed = std::mem::take(&mut state.discovery.kinds);
        removed.retain(|old| !discovery.kinds.iter().any(|new| new.is_same_resource(old)));
        let unavailable: Vec<_> = removed.extract_if(.., |old| discovery.is_unavailable(old)).collect();
        discovery.kinds.extend(unavailable);
        let watched: Vec<Arc<Kind>> =
            discovery.kinds.iter().filter(|kind| kind.is_watched()).cloned().collect();
        state.revisions.retain(|kind, _| watched.contains(kind));
        state.listed =
            watched.iter().map(|kind| (Arc::clone(kind), state.revisions.contains_key(kind))).collect();
        state.discovery = discovery;
        drop(state);
        removed.iter().for_each(|kind| self.replace(kind, Vec::new()));
        watched
    }

    fn is_watching(&self, kind: &Arc<Kind>) -> bool {
        self.state.read().listed.contains_key(kind)
    }

    fn delete(&self, entry: Entry) {
        let uid = entry.uid.clone();
        let mut state = self.state.write();
        if state.dependents.contains_key(&uid) {
            state.deleted_owners.insert(uid.clone(), Arc::new(entry));
        }
        drop(state);
        self.remove(&uid);
    }

    fn change(&self, uid: &str, new: Option<Arc<Entry>>) {
        let subscribers = lock_after_pass(&self.subscribers);
        let old = self.state.write().change(uid, new.clone());
        if old.is_some() || new.is_some() {
            for subscriber in subscribers.iter() {
                subscriber(old.as_ref(), new.as_ref());
            }
        }
    }

    fn replace(&self, kind: &Arc<Kind>, entries: Vec<Entry>) {
        let keep: HashSet<&str> = entries.iter().map(|entry| entry.uid.as_str()).collect();
        let is_gone =
            |entry: &&Arc<Entry>| entry.kind.is_same_resource(kind) && !keep.contains(entry.uid.as_str());
        let gone: Vec<Arc<Entry>> = self.state.read().entries.values().filter(is_gone).cloned().collect();
        let is_served = self.is_watching(kind);
        for entry in gone {
            // Only a relist shows a deletion. The objects of a removed resource or version may exist.
            if is_served && entry.kind == *kind {
                self.delete(Arc::unwrap_or_clone(entry));
            } else {
                self.remove(&entry.uid);
            }
        }
        entries.into_iter().for_each(|entry| self.insert(entry));
        if let Some(listed) = self.state.write().listed.get_mut(kind) {
            *listed = true;
        }
    }

    fn take(&self, kind: &Arc<Kind>, step: Step) -> bool {
        if !self.is_watching(kind) {
            return false;
        }
        if kind.changes_discovery() && matches!(step, Step::Applied { .. } | Step::Deleted { .. }) {
            self.discovery_changed.notify_one();
        }
        let (Step::Listed { revision, .. }
        | Step::Applied { revision, .. }
        | Step::Deleted { revision, .. }
        | Step::Progress { revision }) = step;
        match step {
            Step::Listed { items, .. } => {
                self.replace(kind, items.iter().filter_map(|json| read(kind, json)).collect());
            }
            Step::Applied { json, .. } => read(kind, &json).into_iter().for_each(|entry| self.insert(entry)),
            Step::Deleted { json, .. } => read(kind, &json).into_iter().for_each(|entry| self.delete(entry)),
            Step::Progress { .. } => {}
        }
        let mut state = self.state.write();
        let is_followed = state.listed.contains_key(kind);
        if is_followed {
            state.revisions.insert(Arc::clone(kind), revision);
        }
        is_followed
    }
}

impl State {
    fn change(&mut self, uid: &str, new: Option<Arc<Entry>>) -> Option<Arc<Entry>> {
        let (key, old) = self.entries.remove_entry(uid).unzip();
        let key = key.unwrap_or_else(|| uid.into());
        if let Some(new) = &new {
            self.entries.insert(Arc::clone(&key), Arc::clone(new));
            if old.is_none() {
                // A restore can bring an object back.
                self.deleted_owners.remove(uid);
            }
            if old.as_ref().is_some_and(|old| old.owners == new.owners && old.namespace == new.namespace) {
                return old;
            }
        }
        if let Some(old) = &old {
            for owner in &old.owners {
                unlink(&mut self.dependents, &owner.uid, uid);
            }
            unlink(&mut self.by_namespace, &old.namespace, uid);
        }
        if let Some(new) = &new {
            for owner in &new.owners {
                self.dependents.entry(owner.uid.clone()).or_default().insert(Arc::clone(&key));
            }
            if !new.namespace.is_empty() {
                self.by_namespace.entry(new.namespace.clone()).or_default().insert(Arc::clone(&key));
            }
        }
        for owner in old.iter().flat_map(|old| &old.owners) {
            if !self.dependents.contains_key(&owner.uid) {
                self.deleted_owners.remove(&owner.uid);
            }
        }
        old
    }
}

fn unlink(index: &mut HashMap<String, BTreeSet<Arc<str>>>, term: &str, uid: &str) {
    if let Some(uids) = index.get_mut(term) {
        uids.remove(uid);
        if uids.is_empty() {
            index.remove(term);
        }
    }
}

/// Fills the inventory with one kind, until either is gone.
struct KindFeed {
    inventory: Weak<MetadataInformer>,
    kind: Arc<Kind>,
}

impl Sink for KindFeed {
    type Item = Entry;
    const PROJECTION: Projection = Projection::Metadata;

    fn decode(&self, json: bytes::Bytes) -> Option<Entry> {
        read(&self.kind, &json)
    }

    fn replace(&mut self, entries: Vec<Entry>, revision: u64) -> bool {
        if let Some(inventory) =
            self.inventory.upgrade().filter(|inventory| inventory.is_watching(&self.kind))
        {
            long_pass(entries.len(), || inventory.replace(&self.kind, entries));
        }
        self.apply(Step::Progress { revision })
    }

    fn apply(&mut self, step: Step) -> bool {
        self.inventory.upgrade().is_some_and(|inventory| inventory.take(&self.kind, step))
    }
}
