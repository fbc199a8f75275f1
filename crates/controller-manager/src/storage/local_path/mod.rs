//! The local-path provisioner ([`PROVISIONER`]): PersistentVolumes in a directory of the selected Node,
//! which the kubelet creates at the first mount and a cleanup Pod deletes or moves into the trash.

mod cleanup;
mod entry_deletion;
mod helper_pod;
pub(crate) mod host_path_check;
mod provision;
#[cfg(test)]
mod tests;
pub(crate) mod trash;

use std::sync::Arc;
use std::time::Duration;

use api::ObjectKey;
use api::types::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::StorageClass;
use client::{Change, Informer};
use component_rules::local_path::{self, PROVISIONED_BY};
use component_rules::volume_trash::{self, Entry};
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;
use crate::informers::shared::{CLAIM_NAMESPACE, UNBOUND};
use crate::objects::owners;
use crate::objects::trimmed_pod::Pod;
use crate::storage::cleanup_pods::NAMESPACE;

/// The provisioner's name in storage classes.
pub const PROVISIONER: &str = local_path::PROVISIONER;
/// Bounds the objects that one namespace can make the trash keep past their minimum age.
const MAX_TRASH_ENTRIES: usize = 1000;

/// The caches of the loop that makes volumes.
pub struct Provisioner {
    claims: Arc<Informer<PersistentVolumeClaim>>,
    classes: Arc<Informer<StorageClass>>,
    nodes: Arc<Informer<Node>>,
    volumes: Arc<Informer<PersistentVolume>>,
    root: String,
}

/// What a claim's plan is made of.
pub struct PendingClaim {
    claim: Arc<PersistentVolumeClaim>,
    class: Arc<StorageClass>,
    /// The node that the scheduler chose; `None`: it has not, or the node is gone.
    node: Option<Arc<Node>>,
    /// The directory under which volumes are.
    root: String,
}

/// The loop that makes volumes, wired.
pub fn start(context: &Context) -> Controller {
    let (claims, nodes) = (context.caches.claims(), context.caches.nodes());
    let (classes, volumes) = (context.caches.storage_classes(), context.caches.volumes());
    let reconciler = Provisioner {
        claims: Arc::clone(&claims),
        classes: Arc::clone(&classes),
        nodes: Arc::clone(&nodes),
        volumes: Arc::clone(&volumes),
        root: context.flags.local_path_root.clone(),
    };
    let by_class = Arc::clone(&claims);
    Controller::new(reconciler, 1)
        .own(&claims)
        .reads(&nodes)
        .mapped(&volumes, claim_of_deleted)
        .mapped(&classes, move |_| {
            by_class.indexed(UNBOUND, "").iter().map(|claim| ObjectKey::of(&**claim)).collect()
        })
}

/// The claim of a deleted volume. If it was not bound yet, it needs a new one.
fn claim_of_deleted(change: &Change<'_, PersistentVolume>) -> Vec<ObjectKey> {
    let deleted = change.old.filter(|_| change.new.is_none());
    deleted
        .and_then(|volume| volume.spec.as_ref()?.claim_ref.clone())
        .map(|claim| ObjectKey::new(claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default()))
        .into_iter()
        .collect()
}

impl Reconciler for Provisioner {
    const NAME: &'static str = "local-path-provisioner";
    type Observed = PendingClaim;

    fn observe(&self, key: &ObjectKey) -> Option<PendingClaim> {
        let claim = self.claims.get_key(key).filter(|claim| provision::is_ours(claim))?;
        if self.volumes.get("", &provision::volume_name(&claim)).is_some() {
            // It is made, and about to be bound.
            return None;
        }
        let class = self.classes.get("", provision::class_name(&claim)?)?;
        let node = provision::selected_node(&claim).and_then(|name| self.nodes.get("", name));
        Some(PendingClaim { claim, class, node, root: self.root.clone() })
    }

    fn plan(&self, wanted: &PendingClaim, _: &SyncContext) -> Plan {
        provision::plan(wanted)
    }
}

/// The caches of the loop that takes volumes away.
pub struct Cleaner {
    claims: Arc<Informer<PersistentVolumeClaim>>,
    volumes: Arc<Informer<PersistentVolume>>,
    pods: Arc<Informer<Pod>>,
    nodes: Arc<Informer<Node>>,
    entries: Arc<Informer<ConfigMap>>,
    image: String,
    trash_retention: Duration,
}

/// What becomes of a released volume's data.
enum Disposal {
    /// It is deleted.
    Delete,
    /// It is deleted, because its kubelet is too old to have a trash.
    DeleteWithoutTrash,
    /// It gets a trash entry, for which one of `crowd` may make way.
    Trash { node: Arc<Node>, retention: Duration, crowd: Vec<Arc<ConfigMap>> },
    /// This entry has taken it over.
    Trashed(Arc<ConfigMap>),
    /// The entry of an earlier volume of this name has yet to go.
    Wait,
}

/// What a volume's plan is made of.
pub struct Released {
    volume: Arc<PersistentVolume>,
    /// The pod that takes its directory away.
    pod: Option<Arc<Pod>>,
    /// Whether the node that has the directory is still there.
    has_node: bool,
    /// Whether its claim exists, but was bound to another volume.
    is_claim_bound_elsewhere: bool,
    disposal: Disposal,
    /// The image of such pods.
    image: String,
}

/// The loop that takes volumes away, wired.
pub fn start_cleaning(context: &Context) -> Controller {
    let (volumes, pods, nodes) = (context.caches.volumes(), context.caches.pods(), context.caches.nodes());
    let reconciler = Cleaner {
        claims: context.caches.claims(),
        volumes: Arc::clone(&volumes),
        pods: Arc::clone(&pods),
        nodes: Arc::clone(&nodes),
        entries: context.caches.volume_trash(),
        image: context.flags.local_path_helper_image.clone(),
        trash_retention: context.trash_retention,
    };
    let by_node = Arc::clone(&volumes);
    Controller::new(reconciler, 1)
        .own(&volumes)
        .reads(&context.caches.claims())
        .mapped_updates(&context.caches.volume_trash(), |change| {
            let entry = change.new.or(change.old).and_then(|map| Entry::read(map).ok());
            entry.map(|entry| ObjectKey::new("", entry.name())).into_iter().collect()
        })
        .mapped(&nodes, move |change| {
            let all = if change.new.is_none() { by_node.list() } else { Vec::new() };
            all.iter()
                .filter(|volume| cleanup::is_due(volume))
                .map(|volume| ObjectKey::of(&**volume))
                .collect()
        })
        .mapped(&pods, |change| {
            let pod = change.new.or(change.old).filter(|_| change.key.namespace == NAMESPACE);
            pod.and_then(|pod| helper_pod::volume_of(pod))
                .map(|name| ObjectKey::new("", name))
                .into_iter()
                .collect()
        })
}

impl Cleaner {
    /// `is_used`: whether its claim could have written to it.
    fn disposal(&self, volume: &PersistentVolume, node: Option<&Arc<Node>>, is_used: bool) -> Disposal {
        if let Some(map) = self.entries.get(NAMESPACE, &volume_trash::entry_name(owners::name(volume))) {
            let is_own =
                Entry::read(&map).is_ok_and(|entry| entry.volume.metadata.uid == volume.metadata.uid);
            return if is_own { Disposal::Trashed(map) } else { Disposal::Wait };
        }
        let Some(node) = node.filter(|_| is_used && !self.trash_retention.is_zero()) else {
            return Disposal::Delete;
        };
        if !provision::declares(node, volume_trash::FEATURE) {
            return Disposal::DeleteWithoutTrash;
        }
        let namespace = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.namespace.as_deref());
        let mut others = self.entries.indexed(CLAIM_NAMESPACE, namespace.unwrap_or_default());
        others.retain(|map| map.metadata.deletion_timestamp.is_none());
        let crowd = if others.len() >= MAX_TRASH_ENTRIES { others } else { Vec::new() };
        Disposal::Trash { node: Arc::clone(node), retention: self.trash_retention, crowd }
    }

    fn is_claim_bound_elsewhere(&self, volume: &PersistentVolume) -> bool {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
        let key = ObjectKey::new(reference.namespace.unwrap_or_default(), reference.name.unwrap_or_default());
        let claim = self.claims.get_key(&key).filter(|claim| claim.metadata.uid == reference.uid);
        let named = claim.and_then(|claim| claim.spec.as_ref()?.volume_name.clone());
        named.is_some_and(|named| !named.is_empty() && named != owners::name(volume))
    }
}

impl Reconciler for Cleaner {
    const NAME: &'static str = "local-path-cleaner";
    type Observed = Released;

    fn observe(&self, key: &ObjectKey) -> Option<Released> {
        let volume =
            self.volumes.get_key(key).filter(|volume| volume.metadata.deletion_timestamp.is_none())?;
        let pod = self.pods.get(NAMESPACE, &helper_pod::CLEAN.name(&volume));
        let pod = pod.filter(|pod| helper_pod::volume_of(pod).as_ref() == Some(&key.name));
        if pod.is_none() && !cleanup::is_due(&volume) && !cleanup::is_offered(&volume) {
            return None;
        }
        let is_claim_bound_elsewhere = self.is_claim_bound_elsewhere(&volume);
        let host = helper_pod::host(&volume);
        let node = self.nodes.list().into_iter().find(|node| Some(provision::host_name(node)) == host);
        let disposal = self.disposal(&volume, node.as_ref(), !is_claim_bound_elsewhere);
        let (has_node, image) = (node.is_some(), self.image.clone());
        Some(Released { volume, pod, has_node, is_claim_bound_elsewhere, disposal, image })
    }

    fn plan(&self, released: &Released, sync_context: &SyncContext) -> Plan {
        cleanup::plan(released, sync_context.now)
    }
}
