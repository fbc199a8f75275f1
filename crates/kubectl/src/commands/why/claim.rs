//! Claims that are not bound.

use super::evidence::Evidence;
use super::finding::{Finding, Next, terminating};
use crate::related::Query;
use crate::typed::{at, condition, items, lookup, text};

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use api::types::storage::v1::StorageClass;

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

pub(super) fn related(claim: &PersistentVolumeClaim) -> Vec<Query> {
    vec![
        Query::of::<StorageClass>(""),
        Query::of::<Pod>(text(at!(claim.metadata.namespace))),
        Query::of::<PersistentVolume>("").named(text(at!(claim.spec.volume_name))),
    ]
}

fn uses(pod: &Pod, claim: &str) -> bool {
    items(at!(pod.spec.volumes)).any(|volume| text(at!(volume.persistent_volume_claim.claim_name)) == claim)
}

pub(super) fn explain(claim: &PersistentVolumeClaim, evidence: &Evidence) -> Finding {
    let (metadata, spec) = (&claim.metadata, at!(claim.spec));
    let users = || evidence.related.pods.iter().filter(|pod| uses(pod, text(at!(metadata.name))));
    if let Some(found) = terminating(&claim.metadata) {
        let names: Vec<&str> = users().map(|pod| text(at!(pod.metadata.name))).collect();
        return match names.is_empty() {
            true => found,
            false => Finding::new(format!("is Terminating, but Pods still use it: {}", names.join(", ")))
                .remedy("delete these Pods to release the claim"),
        };
    }
    match text(at!(claim.status.phase)) {
        "Bound" => return bound(claim),
        "Lost" => {
            return Finding::new(format!(
                "is Lost: PersistentVolume {} is gone",
                text(at!(spec.volume_name))
            ));
        }
        _ => {}
    }
    let volume = text(at!(spec.volume_name));
    if !volume.is_empty() {
        return match evidence.related.volumes.first() {
            None if evidence.related.error::<PersistentVolume>().is_none() => Finding::new(format!(
                "is Pending: waiting for PersistentVolume {volume}, which does not exist"
            )),
            Some(found)
                if at!(found.spec.claim_ref).is_some()
                    && at!(found.spec.claim_ref.uid) != at!(metadata.uid) =>
            {
                let of = at!(found.spec.claim_ref);
                let (namespace, name) = (text(at!(of.namespace)), text(at!(of.name)));
                Finding::new(format!(
                    "is Pending: waiting for PersistentVolume {volume}, which belongs to claim {namespace}/{name}"
                ))
            }
            _ => Finding::new(format!("is being bound to volume {volume}")),
        };
    }
    let name = text(at!(spec.storage_class_name));
    if name.is_empty() {
        let found = Finding::new("is Pending: it has no StorageClass, and no PersistentVolume matches");
        return found
            .remedy("set storageClassName, mark a StorageClass as default, or create a PersistentVolume");
    }
    if let Some(error) = evidence.related.error::<StorageClass>() {
        return Finding::new(format!("is Pending: {}", evidence.warning(&[]).unwrap_or(error)));
    }
    let Some(class) =
        evidence.related.storage_classes.iter().find(|class| text(at!(class.metadata.name)) == name)
    else {
        let known: Vec<&str> =
            evidence.related.storage_classes.iter().map(|class| text(at!(class.metadata.name))).collect();
        let found = Finding::new(format!("is Pending: there is no StorageClass {name}"));
        return found.remedy(match known.join(", ") {
            none if none.is_empty() => "create the StorageClass".to_owned(),
            known => format!("create the StorageClass, or use an existing one: {known}"),
        });
    };
    if let Some(why) = evidence.warning(&["ProvisioningFailed"]) {
        return Finding::new(format!("is Pending (ProvisioningFailed): {why}"));
    }
    let waits = text(at!(class.volume_binding_mode)) == "WaitForFirstConsumer";
    if waits && lookup(at!(metadata.annotations), SELECTED_NODE).is_none() {
        let users: Vec<Next> = users().map(Next::of).collect();
        if users.is_empty() {
            return Finding::new(format!(
                "is Pending until a Pod uses it: StorageClass {name} is WaitForFirstConsumer"
            ))
            .remedy("create a Pod that mounts this claim");
        }
        return Finding::new("is Pending until a Pod that uses it is scheduled").because(users);
    }
    let provisioner = text(at!(class.provisioner));
    let found = Finding::new(format!("is Pending: waiting for provisioner {provisioner}"));
    found.remedy(format!("check that {provisioner} is running"))
}

fn bound(claim: &PersistentVolumeClaim) -> Finding {
    let volume = text(at!(claim.spec.volume_name));
    for (kind, says) in [
        ("ControllerResizeError", "its volume cannot be expanded"),
        ("NodeResizeError", "its file system cannot be expanded"),
        ("FileSystemResizePending", "its file system is expanded when a Pod mounts it"),
        ("Resizing", "its volume is being expanded"),
    ] {
        if let Some(found) = condition!(claim, kind).filter(|one| text(at!(one.status)) == "True") {
            let message = text(at!(found.message));
            return Finding::new(format!("is Bound to PersistentVolume {volume}; {says}: {message}"));
        }
    }
    Finding::new(format!("is Bound to PersistentVolume {volume}"))
}
