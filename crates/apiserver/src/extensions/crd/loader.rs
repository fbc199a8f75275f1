//! Serves the kinds of established CRDs. It never waits for a write or a webhook, so that
//! the served kinds follow the watch cache closely.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::Object;
use daemon::Shutdown;
use daemon::panics::contain;
use resources::Descriptor;
use resources::custom::Versions;
use tokio::sync::watch as latest;

use super::{GROUP, RESOURCE, names};
use crate::kinds::{CrdState, CrdStates, Kinds};
use crate::service::ApiService;

/// The only annotation that a CRD's status depends on.
const APPROVAL: [&str; 3] = ["metadata", "annotations", "api-approved.kubernetes.io"];

/// All CRDs, by name.
pub(super) type Snapshot = Arc<BTreeMap<String, Arc<Crd>>>;

/// A loaded CRD.
pub(super) struct Crd {
    /// The object without its versions, which may be large.
    pub(super) definition: Object,
    pub(super) state: Arc<CrdState>,
    /// The served versions; none until the CRD is Established.
    kinds: Vec<Arc<Descriptor>>,
    unserved: Vec<Arc<Descriptor>>,
}

impl Crd {
    fn load(mut definition: Object, revision: u64, previous: Option<&Self>, served: &Kinds) -> Self {
        // New descriptors end the watches, so they are kept while only status or metadata change.
        let (kinds, unserved) = match previous.filter(|previous| previous.serves_same_as(&definition)) {
            Some(previous) => (previous.kinds.clone(), previous.unserved.clone()),
            None if has_own_storage(&definition, served) => {
                let Versions { served, unserved, .. } = versions(&definition);
                (served.into_iter().map(Arc::new).collect(), unserved.into_iter().map(Arc::new).collect())
            }
            None => Default::default(),
        };
        let approval = definition.remove_at(&APPROVAL);
        for large in [["spec", "versions"], ["metadata", "managedFields"], ["metadata", "annotations"]] {
            definition.remove_at(&large);
        }
        if let Some(approval) = approval {
            definition.set_at(&APPROVAL, approval);
        }
        let state = CrdState {
            name: definition.name().to_owned(),
            uid: definition.uid().to_owned(),
            revision,
            is_terminating: definition.is_terminating(),
        };
        Self { definition, state: Arc::new(state), kinds, unserved }
    }

    fn serves_same_as(&self, new: &Object) -> bool {
        let (old, accepted) = (&self.definition, ["status", "acceptedNames"]);
        old.uid() == new.uid()
            && old.generation() == new.generation()
            && old.at(&accepted) == new.at(&accepted)
            && names::is_true(old, "Established") == names::is_true(new, "Established")
    }
}

/// Whether a CRD can have objects. One that is named like a built-in resource has none: the
/// built-in resource is served, and its objects are not the CRD's to delete.
pub(super) fn has_own_storage(definition: &Object, served: &Kinds) -> bool {
    let plural = definition.text(&["status", "acceptedNames", "plural"]);
    names::is_true(definition, "Established")
        && !served.is_built_in(definition.text(&["spec", "group"]), plural)
}

/// The versions of a CRD; none if its schema cannot be used.
pub(super) fn versions(definition: &Object) -> Versions {
    let compile = || resources::custom::versions(definition);
    contain("crd", compile).unwrap_or_else(|_| Ok(Versions::default())).unwrap_or_else(|error| {
        tracing::error!(name = definition.name(), %error, "cannot serve a CRD");
        Versions::default()
    })
}

/// Loads the CRDs that changed since the last snapshot, and serves their kinds in order of creation.
pub(super) fn load(api_service: &ApiService, snapshots: &latest::Sender<Snapshot>) {
    let previous: Snapshot = snapshots.borrow().clone();
    let registry = api_service.registry();
    let resource = registry.cache().resource(GROUP, RESOURCE);
    let revision = resource.newest_revision();
    let mut crds = BTreeMap::new();
    for entry in resource.entries() {
        let name = entry.with_header(|header| header.name().to_owned());
        let crd = match previous.get(&name) {
            Some(known) if known.state.revision == entry.revision() => Arc::clone(known),
            known => {
                let Ok(definition) = entry.object().object() else { continue };
                Arc::new(Crd::load(definition, entry.revision(), known.map(Arc::as_ref), registry.kinds()))
            }
        };
        crds.insert(name, crd);
    }
    let mut in_order: Vec<&Arc<Crd>> = crds.values().collect();
    in_order.sort_by_key(|crd| crd.definition.text(&["metadata", "creationTimestamp"]));
    let custom = in_order.iter().flat_map(|crd| &crd.kinds).cloned().collect();
    let unserved: Vec<_> = in_order.iter().flat_map(|crd| &crd.unserved).cloned().collect();
    let states: CrdStates = in_order
        .iter()
        .filter_map(|crd| Some((crd.kinds.first()?.storage.clone(), Arc::clone(&crd.state))))
        .collect();
    // Whoever waits for the served kinds reads the snapshot next, so that comes first.
    snapshots.send_replace(Arc::new(crds));
    registry.kinds().set_crds(custom, &unserved, states, revision);
}

/// Loads the CRDs whenever they change.
pub(super) async fn run(
    api_service: Arc<ApiService>,
    snapshots: latest::Sender<Snapshot>,
    shutdown: Shutdown,
) {
    let mut changed = api_service.registry().cache().resource(GROUP, RESOURCE).changed();
    loop {
        changed.mark_unchanged();
        load(&api_service, &snapshots);
        tokio::select! {
            () = shutdown.begun() => return,
            changed = changed.changed() => {
                if changed.is_err() {
                    return;
                }
            }
        }
    }
}
