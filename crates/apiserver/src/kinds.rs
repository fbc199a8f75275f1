//! The kinds that this server serves now, found by path.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use resources::{Catalogue, Descriptor};
use tokio::sync::watch as latest;

type Path = (String, String, String);

/// The kinds, built in and added at run time.
pub struct Kinds {
    built_in: Vec<Arc<Descriptor>>,
    index: ArcSwap<Index>,
    /// The revision of the last CRD change that `index` reflects.
    loaded: latest::Sender<u64>,
}

/// The state of a CRD when its kinds were loaded.
#[derive(Clone, Debug)]
pub(crate) struct CrdState {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) revision: u64,
    pub(crate) is_terminating: bool,
}

/// CRDs by the group and resource under which their objects are stored.
pub(crate) type CrdStates = HashMap<(String, String), Arc<CrdState>>;

struct Index {
    in_order: Vec<Arc<Descriptor>>,
    by_path: HashMap<Path, Arc<Descriptor>>,
    /// The versions of the same objects.
    by_storage: HashMap<(String, String), Vec<Arc<Descriptor>>>,
    /// Versions of CRDs with `served: false`, by storage.
    unserved: HashMap<(String, String), Vec<Arc<Descriptor>>>,
    crds: CrdStates,
}

impl Index {
    fn new(in_order: Vec<Arc<Descriptor>>, unserved: &[Arc<Descriptor>], crds: CrdStates) -> Self {
        let path = |kind: &Arc<Descriptor>| (kind.group.clone(), kind.version.clone(), kind.resource.clone());
        let by_path = in_order.iter().map(|kind| (path(kind), Arc::clone(kind))).collect();
        let by_storage = |kinds: &[Arc<Descriptor>]| {
            let mut versions = HashMap::<_, Vec<_>>::new();
            for kind in kinds {
                versions.entry(kind.storage.clone()).or_default().push(Arc::clone(kind));
            }
            versions
        };
        Self { by_path, by_storage: by_storage(&in_order), unserved: by_storage(unserved), in_order, crds }
    }
}

impl Kinds {
    /// The built-in kinds.
    #[must_use]
    pub fn new(catalogue: &Catalogue) -> Self {
        let built_in: Vec<_> = catalogue.iter().cloned().collect();
        let index = ArcSwap::from_pointee(Index::new(built_in.clone(), &[], CrdStates::new()));
        Self { built_in, index, loaded: latest::Sender::new(u64::MAX) }
    }

    /// Replaces the kinds that were added at run time.
    pub fn set_custom(&self, custom: Vec<Arc<Descriptor>>) {
        self.set_crds(custom, &[], CrdStates::new(), u64::MAX);
    }

    /// Replaces the custom kinds with those of the CRDs at `revision`.
    pub(crate) fn set_crds(
        &self,
        custom: Vec<Arc<Descriptor>>,
        unserved: &[Arc<Descriptor>],
        crds: CrdStates,
        revision: u64,
    ) {
        let mut all = self.built_in.clone();
        all.extend(custom);
        self.index.store(Arc::new(Index::new(all, unserved, crds)));
        self.loaded.send_replace(revision);
    }

    /// Waits until the kinds reflect the CRD change at `revision`.
    pub(crate) async fn reached(&self, revision: u64) {
        // The sender lives in `self`, so waiting cannot fail.
        drop(self.loaded.subscribe().wait_for(|loaded| *loaded >= revision).await);
    }

    /// Waits until `kind` is no longer served: its CRD was deleted, or its spec has changed.
    pub(crate) async fn retired(&self, kind: &Arc<Descriptor>) {
        let is_served = || {
            self.find(&kind.group, &kind.version, &kind.resource).is_some_and(|now| Arc::ptr_eq(&now, kind))
        };
        // The sender lives in `self`, so waiting cannot fail.
        drop(self.loaded.subscribe().wait_for(|_| !is_served()).await);
    }

    /// The CRD that defines a kind.
    pub(crate) fn crd(&self, kind: &Descriptor) -> Option<Arc<CrdState>> {
        self.index.load().crds.get(&kind.storage).cloned()
    }

    /// Whether a built-in kind is served or stored under this name.
    pub(crate) fn is_built_in(&self, group: &str, resource: &str) -> bool {
        self.built_in.iter().any(|kind| {
            (kind.group == group && kind.resource == resource)
                || (kind.storage.0 == group && kind.storage.1 == resource)
        })
    }

    /// A kind by its path.
    #[must_use]
    pub fn find(&self, group: &str, version: &str, resource: &str) -> Option<Arc<Descriptor>> {
        self.index.load().by_path.get(&(group.to_owned(), version.to_owned(), resource.to_owned())).cloned()
    }

    /// The other versions of a kind's objects.
    #[must_use]
    pub fn other_versions(&self, kind: &Descriptor) -> Vec<Arc<Descriptor>> {
        let index = self.index.load();
        let all = index.by_storage.get(&kind.storage).into_iter().flatten();
        all.filter(|other| (&other.group, &other.version) != (&kind.group, &kind.version)).cloned().collect()
    }

    /// The descriptor of a kind's objects in `api_version`, whether that is served or not.
    pub(crate) fn version_of(&self, kind: &Descriptor, api_version: &str) -> Option<Arc<Descriptor>> {
        let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
        let index = self.index.load();
        let versions = [&index.by_storage, &index.unserved].map(|versions| versions.get(&kind.storage));
        versions
            .into_iter()
            .flatten()
            .flatten()
            .find(|other| other.group == group && other.version == version)
            .cloned()
    }

    /// All kinds, in discovery order.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<Descriptor>> {
        self.index.load().in_order.clone()
    }

    /// Whether anything is served under a group and version.
    #[must_use]
    pub fn has_version(&self, group: &str, version: &str) -> bool {
        self.index.load().in_order.iter().any(|kind| kind.group == group && kind.version == version)
    }
}
