//! Claims that are not bound.

use serde_json::Value;

use super::finding::{Ask, Evidence, Finding, Next, condition, items, leaving, text};

const EVENTS: usize = 0;
const CLASSES: usize = 1;
const PODS: usize = 2;
const VOLUMES: usize = 3;
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

pub(super) fn asks(claim: &Value) -> Vec<Ask> {
    vec![
        Ask::Events,
        Ask::list("storage.k8s.io/v1", "StorageClass", ""),
        Ask::list("v1", "Pod", text(&claim["metadata"]["namespace"])),
        Ask::list("v1", "PersistentVolume", "").named(text(&claim["spec"]["volumeName"])),
    ]
}

fn uses(pod: &Value, claim: &str) -> bool {
    items(&pod["spec"]["volumes"]).any(|volume| volume["persistentVolumeClaim"]["claimName"] == claim)
}

pub(super) fn explain(claim: &Value, evidence: &Evidence) -> Finding {
    let (metadata, spec) = (&claim["metadata"], &claim["spec"]);
    let users = || evidence.answer(PODS).iter().filter(|pod| uses(pod, text(&metadata["name"])));
    if let Some(found) = leaving(claim) {
        let names: Vec<&str> = users().map(|pod| text(&pod["metadata"]["name"])).collect();
        return match names.is_empty() {
            true => found,
            false => Finding::new(format!("is being deleted, but pods use it: {}", names.join(", ")))
                .remedy("it goes when they are gone"),
        };
    }
    match text(&claim["status"]["phase"]) {
        "Bound" => return bound(claim),
        "Lost" => return Finding::new(format!("has lost its volume, {}", text(&spec["volumeName"]))),
        _ => {}
    }
    let volume = text(&spec["volumeName"]);
    if !volume.is_empty() {
        return match evidence.answer(VOLUMES).first() {
            None => Finding::new(format!("waits for volume {volume}, which does not exist")),
            Some(found)
                if !found["spec"]["claimRef"].is_null()
                    && found["spec"]["claimRef"]["uid"] != metadata["uid"] =>
            {
                let of = &found["spec"]["claimRef"];
                let (namespace, name) = (text(&of["namespace"]), text(&of["name"]));
                Finding::new(format!("waits for volume {volume}, which belongs to claim {namespace}/{name}"))
            }
            Some(_) => Finding::new(format!("is being bound to volume {volume}")),
        };
    }
    let name = text(&spec["storageClassName"]);
    if name.is_empty() {
        let found = Finding::new("is not bound: it names no storage class, and no volume fits");
        return found
            .remedy("name a class in storageClassName, make one the default, or make a volume for it");
    }
    let Some(class) = evidence.answer(CLASSES).iter().find(|class| class["metadata"]["name"] == name) else {
        let known: Vec<&str> =
            evidence.answer(CLASSES).iter().map(|class| text(&class["metadata"]["name"])).collect();
        let found = Finding::new(format!("is not bound: there is no storage class {name}"));
        return found.remedy(match known.join(", ") {
            none if none.is_empty() => "make it".to_owned(),
            known => format!("make it, or name one that there is: {known}"),
        });
    };
    if let Some(why) = evidence.warning(EVENTS, &["ProvisioningFailed"]) {
        return Finding::new(format!("cannot get a volume: {why}"));
    }
    let waits = class["volumeBindingMode"] == "WaitForFirstConsumer";
    if waits && metadata["annotations"][SELECTED_NODE].is_null() {
        let users: Vec<Next> = users().map(|pod| Next::of("v1", "Pod", pod)).collect();
        if users.is_empty() {
            return Finding::new(format!("waits for a pod that uses it, as storage class {name} asks"))
                .remedy("nothing is wrong: it gets its volume when a pod needs it");
        }
        return Finding::new("waits until a pod that uses it has a node").because(users);
    }
    let provisioner = text(&class["provisioner"]);
    let found = Finding::new(format!("waits for provisioner {provisioner} to make its volume"));
    found.remedy(format!("see whether {provisioner} is running, if this stays so"))
}

fn bound(claim: &Value) -> Finding {
    let volume = text(&claim["spec"]["volumeName"]);
    for (kind, says) in [
        ("ControllerResizeError", "its volume cannot be made larger"),
        ("NodeResizeError", "its file system cannot be made larger"),
        ("FileSystemResizePending", "its file system grows when a pod uses it"),
        ("Resizing", "its volume is being made larger"),
    ] {
        if let Some(found) = condition(claim, kind).filter(|one| one["status"] == "True") {
            let message = text(&found["message"]);
            return Finding::new(format!("is bound to volume {volume}; {says}: {message}"));
        }
    }
    Finding::new(format!("is bound to volume {volume}"))
}
