//! The attach/detach controller: manages CSI VolumeAttachments, and leaves those in a Node's
//! `volumesInUse` attached (upstream: `pkg/controller/volume/attachdetach`).

mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api::ObjectKey;
use api::types::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::{CSIDriver, VolumeAttachment};
use client::{Change, Informer};
use daemon::Clock;
use jiff::Timestamp;
use parking_lot::Mutex;
use reconcile::{Loop, Moment, Plan, Reconciler};

use crate::context::Context;
use crate::informers::pod_indexes::{WITH_CLAIMS, WITH_CLAIMS_ON_NODE};
use crate::informers::trimmed_pod::Pod;
use crate::objects::{owners, pods};
use crate::storage::pvc_protection::claims_of;

/// The loop's caches.
pub struct AttachDetach {
    nodes: Arc<Informer<Node>>,
    pods: Arc<Informer<Pod>>,
    claims: Arc<Informer<PersistentVolumeClaim>>,
    volumes: Arc<Informer<PersistentVolume>>,
    attachments: Arc<Informer<VolumeAttachment>>,
    drivers: Arc<Informer<CSIDriver>>,
    clock: Arc<dyn Clock>,
    /// Since when attachments are seen to have no users, by name.
    idle: Mutex<HashMap<String, Timestamp>>,
    /// Whether a node that is down may lose volumes that it has in use.
    may_force: bool,
}

/// A volume that pods of a node use.
pub struct Use {
    volume: Arc<PersistentVolume>,
    pods: Vec<Arc<Pod>>,
    /// Its attachments to other nodes.
    elsewhere: Vec<Arc<VolumeAttachment>>,
    /// The pods that use it there, by name.
    rivals: Vec<String>,
}

/// What a node's plan is made of.
pub struct Observed {
    name: String,
    /// `None`: it is gone.
    node: Option<Arc<Node>>,
    /// The attachable volumes that its pods use, by name.
    uses: BTreeMap<String, Use>,
    /// Its attachments, each with its volume if that is still there.
    attachments: Vec<(Arc<VolumeAttachment>, Option<Arc<PersistentVolume>>)>,
    /// Since when nobody needs those that nobody does, by name; empty where none may be forced
    /// from a node.
    idle: HashMap<String, Timestamp>,
}

/// The loop, wired. Its keys are nodes.
pub fn start(context: &Context) -> Loop {
    let caches = &context.caches;
    let reconciler = Arc::new(AttachDetach {
        nodes: caches.nodes(),
        pods: caches.pods(),
        claims: caches.claims(),
        volumes: caches.volumes(),
        attachments: caches.volume_attachments(),
        drivers: caches.csi_drivers(),
        clock: Arc::clone(&context.clock),
        idle: Mutex::default(),
        may_force: !context.flags.disable_force_detach_on_timeout,
    });
    let (by_claim, by_volume, by_attachment) =
        (Arc::clone(&reconciler), Arc::clone(&reconciler), Arc::clone(&reconciler));
    Loop::new(Shared(reconciler), 10)
        .own(&caches.nodes())
        .reads(&caches.csi_drivers())
        .mapped(&caches.pods(), |change| {
            let both = [change.old, change.new].into_iter().flatten();
            let users = both.filter(|pod| !claims_of(pod).is_empty() && !pods::node_name(pod).is_empty());
            users.map(|pod| ObjectKey::new("", pods::node_name(pod))).collect()
        })
        .mapped(&caches.claims(), move |change| by_claim.users(&change.key.namespace, &change.key.name))
        .mapped(&caches.volumes(), move |change| {
            change.new.map(|volume| by_volume.users_of(volume)).unwrap_or_default()
        })
        .mapped(&caches.volume_attachments(), move |change| by_attachment.concerned(change))
}

/// Whether a pod has no use for its volumes any more, though its node may still hold them: it has
/// ended, or is being deleted and nothing of it runs.
fn is_over(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let mut all_rest = || {
        containers.all(|one| {
            let state = one.state.as_ref();
            state.is_some_and(|state| state.terminated.is_some() || state.waiting.is_some())
        })
    };
    pods::has_ended(pod) || pods::is_being_deleted(pod) && all_rest()
}

/// The loop and its triggers look at the same caches.
struct Shared(Arc<AttachDetach>);

impl AttachDetach {
    /// The nodes of the pods that use a claim.
    fn users(&self, namespace: &str, claim: &str) -> Vec<ObjectKey> {
        let all = self.pods.indexed(WITH_CLAIMS, namespace);
        let users = all.iter().filter(|pod| claims_of(pod).iter().any(|one| one == claim));
        let placed = users.filter(|pod| !pods::node_name(pod).is_empty());
        placed.map(|pod| ObjectKey::new("", pods::node_name(pod))).collect()
    }

    fn users_of(&self, volume: &PersistentVolume) -> Vec<ObjectKey> {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        reference.map(|one| self.users(&text(&one.namespace), &text(&one.name))).unwrap_or_default()
    }

    /// The node of an attachment; when it ends, all that may wait for the volume.
    fn concerned(&self, change: &Change<'_, VolumeAttachment>) -> Vec<ObjectKey> {
        let Some(attachment) = change.new.or(change.old) else { return Vec::new() };
        let mut all = vec![ObjectKey::new("", attachment.spec.node_name.clone())];
        if change.new.is_none() {
            let name = attachment.spec.source.persistent_volume_name.as_deref().unwrap_or_default();
            all.extend(self.volumes.get("", name).map(|volume| self.users_of(&volume)).unwrap_or_default());
        }
        all
    }

    /// The volume behind a claim, if a driver has to attach it.
    fn attachable(&self, namespace: &str, claim: &str) -> Option<Arc<PersistentVolume>> {
        let claim = self.claims.get(namespace, claim)?;
        let volume = self.volumes.get("", claim.spec.as_ref()?.volume_name.as_deref()?)?;
        let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
        let driver = self.drivers.get("", &volume.spec.as_ref()?.csi.as_ref()?.driver);
        let required = driver.and_then(|driver| driver.spec.attach_required).unwrap_or(true);
        let is_bound = reference.uid.as_deref() == Some(owners::uid(&*claim));
        (required && is_bound).then_some(volume)
    }

    fn uses(&self, node: &str) -> BTreeMap<String, Use> {
        let mut uses: BTreeMap<String, Use> = BTreeMap::new();
        for pod in self.pods.indexed(WITH_CLAIMS_ON_NODE, node).into_iter().filter(|pod| !is_over(pod)) {
            for claim in claims_of(&pod) {
                let Some(volume) = self.attachable(owners::namespace(&*pod), &claim) else { continue };
                let name = owners::name(&*volume).to_owned();
                let new = |volume: Arc<PersistentVolume>| {
                    let elsewhere = self.elsewhere(&volume, node);
                    let rivals = self.rivals(owners::namespace(&*pod), &claim, &elsewhere);
                    Use { elsewhere, rivals, volume, pods: Vec::new() }
                };
                uses.entry(name).or_insert_with(|| new(volume)).pods.push(Arc::clone(&pod));
            }
        }
        uses
    }

    /// Since when a node's attachments have no users; takes note of it.
    fn idle(
        &self,
        attachments: &[Arc<VolumeAttachment>],
        uses: &BTreeMap<String, Use>,
    ) -> HashMap<String, Timestamp> {
        let mut idle = self.idle.lock();
        idle.retain(|name, _| self.attachments.get("", name).is_some());
        for one in attachments {
            let volume = one.spec.source.persistent_volume_name.as_deref().unwrap_or_default();
            let name = owners::name(&**one).to_owned();
            if uses.contains_key(volume) {
                idle.remove(&name);
            } else {
                idle.entry(name).or_insert_with(|| self.clock.now());
            }
        }
        if self.may_force { idle.clone() } else { HashMap::new() }
    }

    /// The pods that use a claim on the nodes of attachments.
    fn rivals(&self, namespace: &str, claim: &str, attachments: &[Arc<VolumeAttachment>]) -> Vec<String> {
        let on_node =
            attachments.iter().flat_map(|one| self.pods.indexed(WITH_CLAIMS_ON_NODE, &one.spec.node_name));
        let users = on_node.filter(|pod| {
            owners::namespace(&**pod) == namespace && claims_of(pod).iter().any(|one| one == claim)
        });
        let mut names: Vec<String> =
            users.filter(|pod| !is_over(pod)).map(|pod| pods::name(&pod).to_owned()).collect();
        names.sort();
        names
    }

    fn elsewhere(&self, volume: &PersistentVolume, node: &str) -> Vec<Arc<VolumeAttachment>> {
        let name = owners::name(volume);
        let mut all = self.attachments.list();
        all.retain(|one| {
            one.spec.source.persistent_volume_name.as_deref() == Some(name) && one.spec.node_name != node
        });
        all
    }
}

impl Reconciler for Shared {
    const NAME: &'static str = "attach-detach";
    const SOURCE: &'static str = "attachdetach-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let caches = &self.0;
        let mut attachments = caches.attachments.list();
        attachments.retain(|one| one.spec.node_name == key.name);
        let volume = |one: &VolumeAttachment| {
            caches.volumes.get("", one.spec.source.persistent_volume_name.as_deref().unwrap_or_default())
        };
        let uses = caches.uses(&key.name);
        let idle = caches.idle(&attachments, &uses);
        let attachments = attachments.into_iter().map(|one| (Arc::clone(&one), volume(&one))).collect();
        Some(Observed { name: key.name.clone(), node: caches.nodes.get_key(key), uses, attachments, idle })
    }

    fn plan(&self, observed: &Observed, moment: &Moment) -> Plan {
        plan::plan(observed, moment.now)
    }
}
