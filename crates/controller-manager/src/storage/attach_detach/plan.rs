//! Which attachments a node has, and what it is told of them.

use std::time::Duration;

use api::metav1::ObjectMeta;
use api::types::core::v1::{AttachedVolume, Node, ObjectReference, PersistentVolume};
use api::types::storage::v1::{VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use client::events::reference;
use jiff::Timestamp;
use reconcile::{Action, Plan};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{Observed, Use};
use crate::objects::{nodes, owners, pods};

/// Says of a node that its volumes are attached by us, not by itself.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// How long a node that is down may take to let go a volume that nobody needs any more.
const PATIENCE: Duration = Duration::from_secs(360);

/// The driver of a volume, and the driver's name for it.
fn handle(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    Some((&source.driver, &source.volume_handle))
}

/// The name by which nodes know a volume.
fn unique_name(volume: &PersistentVolume) -> Option<String> {
    handle(volume).map(|(driver, handle)| format!("kubernetes.io/csi/{driver}^{handle}"))
}

/// The name of a volume's attachment to a node, by which drivers and kubelets find it.
fn attachment_name(driver: &str, handle: &str, node: &str) -> String {
    let digest = Sha256::digest(format!("{handle}{driver}{node}").as_bytes());
    let hex: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("csi-{hex}")
}

/// Whether an attachment has a name of [`attachment_name`]'s. Others have their own owners,
/// who take them away.
fn is_ours(attachment: &VolumeAttachment) -> bool {
    let digest = owners::name(attachment).strip_prefix("csi-").unwrap_or_default();
    digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_attached(attachment: &VolumeAttachment) -> bool {
    attachment.status.as_ref().is_some_and(|status| status.attached)
}

/// Whether several nodes may have a volume at a time.
fn is_for_many(volume: &PersistentVolume) -> bool {
    let modes = volume.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default();
    modes.is_empty() || modes.iter().any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
}

pub(super) fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let mut sync = Sync { observed, now, leaving: Vec::new(), plan: Plan::default() };
    let managed = observed.node.as_ref().and_then(|node| node.metadata.annotations.as_ref()?.get(MANAGED));
    let is_managed = managed.is_some_and(|managed| managed == "true");
    let mut detached = Vec::new();
    for (attachment, volume) in &observed.attachments {
        let name = attachment.spec.source.persistent_volume_name.as_deref().unwrap_or_default();
        let is_used = observed.uses.contains_key(name);
        if attachment.metadata.deletion_timestamp.is_some() {
            sync.leaving.extend(volume.as_deref().and_then(unique_name));
        } else if !is_used
            && !name.is_empty()
            && is_ours(attachment)
            && sync.may_detach(attachment, volume.as_deref())
        {
            sync.leaving.extend(volume.as_deref().and_then(unique_name));
            detached.push(Action::delete(&**attachment));
        }
    }
    if let Some(node) = observed.node.as_deref().filter(|_| is_managed) {
        // The node must not count on what is about to be detached.
        sync.tell(node);
        observed.uses.values().for_each(|one| sync.attach(one));
    }
    sync.plan.actions.extend(detached);
    sync.plan
}

/// The pods that wait for a volume.
fn waiting(wanted: &Use) -> impl Iterator<Item = ObjectReference> {
    wanted.pods.iter().filter(|pod| !pods::is_being_deleted(pod)).map(|pod| reference(&**pod))
}

struct Sync<'a> {
    observed: &'a Observed,
    now: Timestamp,
    /// Volumes that are being detached, by the names that nodes know.
    leaving: Vec<String>,
    plan: Plan,
}

impl Sync<'_> {
    /// Whether the node has let a volume go, or cannot say so any more.
    fn may_detach(&mut self, attachment: &VolumeAttachment, volume: Option<&PersistentVolume>) -> bool {
        let (Some(node), Some(volume)) = (&self.observed.node, volume) else { return true };
        let in_use = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        let name = unique_name(volume);
        if !in_use.into_iter().any(|one| Some(one) == name.as_ref()) {
            return true;
        }
        if nodes::is_out_of_service(node) {
            return true;
        }
        let idle = self.observed.idle.get(owners::name(attachment));
        let Some(since) = idle.filter(|_| !nodes::is_ready(node)) else { return false };
        let left = PATIENCE.as_secs_f64() - self.now.duration_since(*since).as_secs_f64();
        if left > 0.0 {
            self.plan.wake(Duration::from_secs_f64(left));
        }
        left <= 0.0
    }

    /// Tells the node which volumes it may use.
    fn tell(&mut self, node: &Node) {
        let attached = self.observed.attachments.iter().filter(|(attachment, _)| is_attached(attachment));
        let names = attached.filter_map(|(_, volume)| unique_name(volume.as_deref()?));
        let mut names: Vec<String> = names.filter(|name| !self.leaving.contains(name)).collect();
        names.sort();
        let told = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
        let mut told: Vec<&str> = told.map(|one| one.name.as_str()).collect();
        told.sort_unstable();
        if told.iter().copied().eq(names.iter().map(String::as_str)) {
            return;
        }
        let is_news = |one: &&Use| {
            let name = unique_name(&one.volume);
            name.is_some_and(|name| names.contains(&name) && !told.contains(&name.as_str()))
        };
        let succeeded: Vec<&Use> = self.observed.uses.values().filter(is_news).collect();
        let entry = |name: String| AttachedVolume { name, device_path: String::new() };
        let all: Vec<AttachedVolume> = names.into_iter().map(entry).collect();
        self.plan.actions.push(Action::patch_status(node, json!({"status": {"volumesAttached": all}})));
        for one in succeeded {
            let text = format!("AttachVolume.Attach succeeded for volume {:?} ", owners::name(&*one.volume));
            let told = waiting(one).map(|pod| Action::normal(pod, "SuccessfulAttachVolume", &*text));
            self.plan.actions.extend(told);
        }
    }

    fn attach(&mut self, wanted: &Use) {
        let Some((driver, handle)) = handle(&wanted.volume) else { return };
        let name = owners::name(&*wanted.volume);
        let present = self.observed.attachments.iter().map(|(attachment, _)| attachment);
        let present =
            present.clone().find(|one| one.spec.source.persistent_volume_name.as_deref() == Some(name));
        if let Some(present) = present {
            let error = present.status.as_ref().and_then(|status| status.attach_error.as_ref());
            if let Some(message) = error.and_then(|error| error.message.clone()) {
                let text = format!("AttachVolume.Attach failed for volume {name:?} : {message}");
                self.warn(wanted, &text);
            }
            return;
        }
        if !is_for_many(&wanted.volume) && !wanted.elsewhere.is_empty() {
            let why = match wanted.rivals.join(", ") {
                none if none.is_empty() => {
                    "exclusively attached to one node and can't be attached to another".to_owned()
                }
                pods => format!("used by pod(s) {pods}"),
            };
            let text = format!("Multi-Attach error for volume {name:?} Volume is already {why}");
            return self.warn(wanted, &text);
        }
        self.plan.actions.push(Action::create(&VolumeAttachment {
            metadata: ObjectMeta {
                name: Some(attachment_name(driver, handle, &self.observed.name)),
                ..ObjectMeta::default()
            },
            spec: VolumeAttachmentSpec {
                attacher: driver.to_owned(),
                node_name: self.observed.name.clone(),
                source: VolumeAttachmentSource {
                    persistent_volume_name: Some(name.to_owned()),
                    ..VolumeAttachmentSource::default()
                },
            },
            status: None,
        }));
    }

    fn warn(&mut self, wanted: &Use, text: &str) {
        let news = waiting(wanted).map(|pod| Action::warning(pod, "FailedAttachVolume", text));
        self.plan.actions.extend(news);
    }
}
