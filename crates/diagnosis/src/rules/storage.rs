//! PersistentVolumeClaims and PersistentVolumes.

use api::Quantity;
use api::pod_resources::parse_list;
use api::types::apps::v1::StatefulSet;
use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use api::types::storage::v1::StorageClass;
use component_rules::typed::{at, items, lookup, text};
use serde_json::{Value, json};

use super::missing::{if_missing, link_if_missing};
use super::parse::{claim_names, mentions, parse_selector, quoted};
use super::{MAX_LINKS, generic};
use crate::command::{Impact, Script, kubectl};
use crate::finding::{Finding, Link};
use crate::history;
use crate::object_list::{Entry, controller_of};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{Read, Snapshot, last_seen};

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

pub(super) fn claim(snapshot: &Snapshot, claim: &PersistentVolumeClaim) -> Read<Finding> {
    let volume = text(at!(claim.spec.volume_name));
    if claim.metadata.deletion_timestamp.is_some() {
        return terminating_claim(snapshot, claim);
    }
    let finding = match text(at!(claim.status.phase)) {
        "Bound" => bound(claim, volume),
        "Lost" => Finding::failing(
            Reason::ClaimLost,
            format!("is Lost: PersistentVolume {volume} is gone or bound to another claim"),
        )
        .remedy("restore the PersistentVolume, or recreate the claim")
        .with_impacts([Impact::Delete(claim.reference())])
        .because(link_if_missing::<PersistentVolume>(snapshot, "", volume)),
        _ if volume.is_empty() => unbound(snapshot, claim)?,
        _ => static_binding(snapshot, claim)?
            .because(link_if_missing::<PersistentVolume>(snapshot, "", volume)),
    };
    Ok(finding.suspect(claim.reference(), &["spec"]))
}

pub(super) fn missing_claim(snapshot: &Snapshot, namespace: &str, name: &str) -> Option<Link> {
    let object = ObjectRef::new::<PersistentVolumeClaim>(namespace, name);
    let create = Script::create(
        &object,
        &json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "<size>"}}}),
    );
    Some(if_missing::<PersistentVolumeClaim>(snapshot, namespace, name)?.choice(create).about(object))
}

/// A Pod that waits for the path of a local volume. The Event is outdated once a container has started.
pub(super) fn missing_path(snapshot: &Snapshot, pod: &Pod) -> Option<Finding> {
    claim_names(pod).next()?;
    let (event, path) = snapshot.warnings(&pod.metadata, &["FailedMount"]).into_iter().find_map(|event| {
        let message = text(at!(event.message));
        Some((event, quoted(message, ": path").filter(|_| message.contains("does not exist"))?))
    })?;
    let statuses =
        items(at!(pod.status.init_container_statuses)).chain(items(at!(pod.status.container_statuses)));
    let starts = statuses.flat_map(|status| {
        [
            at!(status.state.running.started_at),
            at!(status.state.terminated.started_at),
            at!(status.last_state.terminated.started_at),
        ]
    });
    if starts.flatten().max().is_some_and(|start| Some(start) >= last_seen(event).as_ref()) {
        return None;
    }
    let node = text(at!(pod.spec.node_name));
    let finding = Finding::failing(
        Reason::VolumePathMissing,
        format!("cannot start: its volume's data is missing on Node {node}"),
    );
    Some(finding.details([text(at!(event.message))]).remedy(format!(
        "on Node {node}, mount the disk or restore the data at {path}; to start with an empty volume instead, \
         create that directory"
    )))
}

fn users<'a>(snapshot: &'a Snapshot, claim: &PersistentVolumeClaim) -> Read<Vec<&'a Pod>> {
    let pods = snapshot
        .entries::<Pod>(claim.namespace())?
        .iter()
        .filter(|pod| claim.metadata.deletion_timestamp.is_some() || pod.status.phase == "Pending");
    Ok(pods.flat_map(Entry::decode).filter(|pod| claim_names(pod).any(|name| name == claim.name())).collect())
}

fn terminating_claim(snapshot: &Snapshot, claim: &PersistentVolumeClaim) -> Read<Finding> {
    let mut users = users(snapshot, claim)?;
    users.retain(|&pod| at!(pod.spec.node_name).is_some());
    if users.is_empty() {
        let mut finding = generic::terminating(snapshot, &claim.reference(), &claim.metadata);
        let others = std::mem::take(&mut finding.scripts);
        finding = finding.choice(undo(snapshot, claim));
        finding.scripts.extend(others);
        return Ok(finding);
    }
    let delete = users.iter().fold(kubectl!(claim.namespace(), "delete pod"), |script, pod| {
        script.arg(&pod.name()).deleting(&pod.reference())
    });
    let script = match at!(claim.spec.volume_name).filter(|_| text(at!(claim.status.phase)) == "Bound") {
        Some(volume) => {
            let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
            Script::patch(&ObjectRef::new::<PersistentVolume>("", volume), &retain).then(delete)
        }
        None => delete,
    };
    let undo = undo(snapshot, claim);
    let remedy = match undo {
        Some(_) => {
            "the deletion ends when these Pods stop. If it was a mistake, undo it, which rescues the claim with \
             its data. The other command retains the volume, and lets the deletion end"
        }
        None => {
            "the deletion cannot be cancelled, and ends when these Pods stop. To keep the data, first set the \
             volume's reclaim policy to Retain; afterwards clear its claimRef, and recreate the claim with its \
             volumeName"
        }
    };
    Ok(Finding::failing(
        Reason::ClaimInUse,
        format!("is Terminating, but Pods still use it: {}", abridged(users.iter().map(|pod| pod.name()))),
    )
    .remedy(remedy)
    .choice(undo)
    .choice(script)
    .once_overdue(users.iter().any(|pod| pod.metadata.deletion_timestamp.is_none())))
}

/// Rescues a Terminating claim, or gives a recreated one its former volume.
fn undo(snapshot: &Snapshot, claim: &PersistentVolumeClaim) -> Option<Script> {
    history::is_recorded(snapshot, &claim.reference())
        .then(|| kubectl!(claim.namespace(), "undo", claim.reference()))
}

fn bound(claim: &PersistentVolumeClaim, volume: &str) -> Finding {
    let conditions = items(at!(claim.status.conditions)).filter(|condition| {
        condition.status == "True" && condition.type_ != component_rules::local_path::DIRECTORY_CREATED
    });
    let finding = match conditions.clone().find(|condition| condition.type_.ends_with("Error")) {
        Some(error) => Finding::failing(
            Reason::reported(&error.type_),
            format!("cannot change PersistentVolume {volume}"),
        )
        .remedy("check the log of the CSI driver"),
        None => Finding::healthy(format!("is Bound to PersistentVolume {volume}")),
    };
    finding
        .details(conditions.map(|condition| format!("{}: {}", condition.type_, text(at!(condition.message)))))
}

fn unbound(snapshot: &Snapshot, claim: &PersistentVolumeClaim) -> Read<Finding> {
    let name = text(at!(claim.spec.storage_class_name));
    let Ok(classes) = snapshot.list::<StorageClass>("") else {
        return Ok(match snapshot.warning(&claim.metadata, &[]) {
            Some(message) => Finding::failing(Reason::ProvisioningFailed, format!("is Pending: {message}")),
            None => Finding::progressing("is Pending"),
        });
    };
    let is_default = |class: &StorageClass| {
        text(lookup(at!(class.metadata.annotations), "storageclass.kubernetes.io/is-default-class")) == "true"
    };
    let other = classes.iter().filter(|class| class.name() != name).max_by_key(|class| is_default(class));
    let recreate = |spec: Value| {
        Script::recreate(
            &claim.reference(),
            &json!({"metadata": {"annotations": {SELECTED_NODE: null}}, "spec": spec}),
        )
    };
    let switch_class = other.map(|class| recreate(json!({"storageClassName": class.name()})));
    let Some(&class) = classes.iter().find(|class| class.name() == name) else {
        if name.is_empty() || !candidates(snapshot, claim)?.is_empty() {
            return Ok(static_binding(snapshot, claim)?.choice(switch_class));
        }
        return Ok(Finding::failing(
            Reason::StorageClassNotFound,
            format!("is Pending: StorageClass {name} does not exist"),
        )
        .details(claim_template(snapshot, claim))
        .remedy(format!(
            "create it, or recreate the claim with an existing one: {}",
            abridged(classes.iter().map(|class| class.name()))
        ))
        .choice(switch_class)
        .suspect(ObjectRef::new::<StorageClass>("", name), &[]));
    };
    // Provisioning always fails for a class of static volumes, which says nothing about the claim.
    if class.provisioner != NO_PROVISIONER
        && let Some(message) = snapshot.warning(&claim.metadata, &["ProvisioningFailed"])
    {
        let supported = mentions(message, &["readwrite", "access mode", "block"])
            .then(|| recreate(json!({"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem"})));
        return Ok(Finding::failing(
            Reason::ProvisioningFailed,
            format!("is Pending (ProvisioningFailed): {message}"),
        )
        .remedy(format!(
            "request a volume that {} can provide, or use another StorageClass",
            class.provisioner
        ))
        .details(unfit_volumes(snapshot, claim))
        .choice(supported));
    }
    let waits = text(at!(class.volume_binding_mode)) == "WaitForFirstConsumer"
        && lookup(at!(claim.metadata.annotations), SELECTED_NODE).is_none();
    let users = users(snapshot, claim)?;
    Ok(if waits && users.is_empty() {
        Finding::healthy(format!(
            "is Pending until a Pod uses it: StorageClass {name} is WaitForFirstConsumer"
        ))
    } else if class.provisioner == NO_PROVISIONER {
        static_binding(snapshot, claim)?.choice(switch_class)
    } else if waits {
        Finding::progressing("is Pending until its Pod is scheduled")
            .because(users.first().map(|pod| Link::Object(pod.reference())))
    } else {
        let is_overdue = snapshot.is_past_grace(
            users
                .first()
                .filter(|_| lookup(at!(claim.metadata.annotations), SELECTED_NODE).is_some())
                .map_or(&claim.metadata, |pod| &pod.metadata),
        );
        Finding::failing(
            Reason::ExternalProvisioning,
            format!("is Pending: provisioner {} has not created a volume", class.provisioner),
        )
        .details(unfit_volumes(snapshot, claim))
        .remedy("install or repair the provisioner, or use another StorageClass")
        .choice(switch_class)
        .once_overdue(is_overdue)
    })
}

/// Why the available volumes of a claim's class do not serve it.
fn unfit_volumes(snapshot: &Snapshot, claim: &PersistentVolumeClaim) -> Vec<String> {
    let volumes = candidates(snapshot, claim).unwrap_or_default().into_iter();
    let lines =
        volumes.filter(|&volume| text(at!(volume.status.phase)) == "Available").filter_map(|volume| {
            Some(format!("PersistentVolume {} {}", volume.name(), mismatch(claim, volume)?.0))
        });
    lines.take(MAX_LINKS).collect()
}

/// A note for a claim that a StatefulSet created.
fn claim_template(snapshot: &Snapshot, claim: &PersistentVolumeClaim) -> Option<String> {
    let pod = users(snapshot, claim).ok()?.pop()?;
    let owner =
        controller_of(at!(pod.metadata.owner_references)).filter(|owner| owner.kind == "StatefulSet")?;
    let set = snapshot.get::<StatefulSet>(claim.namespace(), &owner.name).ok().flatten();
    let keeps_claims = set.is_some()
        && text(at!(set.spec.persistent_volume_claim_retention_policy.when_deleted)) != "Delete";
    let caution =
        if keeps_claims { "" } else { ", and delete it with --cascade=orphan, which keeps its claims" };
    let origin = format!("it comes from volumeClaimTemplates of StatefulSet {}", owner.name);
    claim
        .name()
        .ends_with(pod.name())
        .then(|| format!("{origin}; to change those, recreate the set{caution}"))
}

/// The PersistentVolumes that a claim may have been meant for.
fn candidates<'a>(snapshot: &'a Snapshot, claim: &PersistentVolumeClaim) -> Read<Vec<&'a PersistentVolume>> {
    let mut volumes = snapshot.list::<PersistentVolume>("")?;
    volumes.retain(|&volume| match text(at!(claim.spec.volume_name)) {
        "" => text(at!(volume.spec.storage_class_name)) == text(at!(claim.spec.storage_class_name)),
        name => volume.name() == name,
    });
    Ok(volumes)
}

fn static_binding(snapshot: &Snapshot, claim: &PersistentVolumeClaim) -> Read<Finding> {
    let says = format!(
        "is Pending: no PersistentVolume matches, and none is provisioned for StorageClass {:?}",
        text(at!(claim.spec.storage_class_name))
    );
    let mut finding = Finding::failing(Reason::FailedBinding, says)
        .remedy("create a matching PersistentVolume, or recreate the claim to match one");
    let mut volumes = candidates(snapshot, claim)?;
    // Those of other claims must not crowd out the one that was meant.
    volumes.sort_by_key(|&volume| text(at!(volume.status.phase)) == "Bound");
    let former = volumes.iter().copied().find(|&volume| {
        text(at!(volume.status.phase)) == "Released"
            && text(at!(volume.spec.claim_ref.namespace)) == claim.namespace()
            && text(at!(volume.spec.claim_ref.name)) == claim.name()
    });
    if let Some(volume) = former {
        let says = format!(
            "is Pending: PersistentVolume {} is Released, and still reserved for a deleted claim of this name",
            volume.name()
        );
        finding = Finding::failing(Reason::FailedBinding, says)
            .remedy("clear the volume's claimRef; the claim then binds to it, with its former data");
    }
    for volume in volumes {
        let Some((mismatch, script)) = mismatch(claim, volume) else {
            return Ok(Finding::progressing(format!(
                "is Pending, and can bind to PersistentVolume {}",
                volume.name()
            )));
        };
        if finding.details.len() < MAX_LINKS {
            finding =
                finding.details([format!("PersistentVolume {} {mismatch}", volume.name())]).choice(script);
        }
    }
    Ok(finding.choice(former.and_then(|_| undo(snapshot, claim))))
}

/// The first reason why a volume cannot serve a claim, and the command that removes it.
fn mismatch(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<(String, Option<Script>)> {
    let (wanted, offered) = (at!(claim.spec), at!(volume.spec));
    if let Some(holder) = at!(offered.claim_ref) {
        let name = format!("{}/{}", text(at!(holder.namespace)), text(at!(holder.name)));
        if text(at!(volume.status.phase)) == "Released" {
            return Some((
                format!("is Released, and still holds the data of claim {name}"),
                Some(release(volume)),
            ));
        } else if (&holder.namespace, &holder.name) != (&claim.metadata.namespace, &claim.metadata.name) {
            return Some((format!("belongs to claim {name}"), None));
        }
    }
    let [request, capacity] = [at!(wanted.resources.requests), at!(offered.capacity)]
        .map(|list| parse_list(list).remove("storage").unwrap_or(Quantity::ZERO));
    let (modes, class) = (items(at!(offered.access_modes)).as_slice(), text(at!(offered.storage_class_name)));
    let (mismatch, spec) = if request > capacity {
        (
            format!("has {capacity}, but the claim requests {request}"),
            json!({"resources": {"requests": {"storage": capacity.to_string()}}}),
        )
    } else if let Some(mode) = items(at!(wanted.access_modes)).find(|mode| !modes.contains(mode)) {
        (format!("offers {}, not {mode}", abridged(modes)), json!({"accessModes": modes}))
    } else if class != text(at!(wanted.storage_class_name)) {
        (format!("has StorageClass {class:?}"), json!({"storageClassName": class}))
    } else if at!(wanted.volume_mode) != at!(offered.volume_mode) {
        (
            format!("has volumeMode {}", text(at!(offered.volume_mode))),
            json!({"volumeMode": at!(offered.volume_mode)}),
        )
    } else if at!(wanted.selector).is_some()
        && !parse_selector(at!(wanted.selector)).matches(&volume.metadata.labels)
    {
        ("does not match the claim's selector".to_owned(), json!({"selector": null}))
    } else {
        return None;
    };
    Some((mismatch, Some(Script::recreate(&claim.reference(), &json!({"spec": spec})))))
}

fn release(volume: &PersistentVolume) -> Script {
    Script::patch(&volume.reference(), &json!({"spec": {"claimRef": null}}))
}

pub(super) fn volume(snapshot: &Snapshot, volume: &PersistentVolume) -> Read<Finding> {
    let claim =
        format!("{}/{}", text(at!(volume.spec.claim_ref.namespace)), text(at!(volume.spec.claim_ref.name)));
    Ok(match (text(at!(volume.status.phase)), volume.metadata.deletion_timestamp.is_some()) {
        ("Bound", true) => {
            let holder = at!(volume.spec.claim_ref);
            let holder =
                ObjectRef::new::<PersistentVolumeClaim>(text(at!(holder.namespace)), text(at!(holder.name)));
            Finding::failing(Reason::VolumeInUse, format!("is Terminating, but still bound to claim {claim}"))
                .remedy("save the data, then delete the claim")
                .with_impacts([Impact::Delete(holder)])
        }
        (_, true) => generic::terminating(snapshot, &volume.reference(), &volume.metadata),
        ("Failed", _) => Finding::failing(
            Reason::VolumeFailed,
            format!("could not be reclaimed: {}", text(at!(volume.status.message))),
        )
        .remedy("remove its storage by hand, then delete it")
        .choice(Script::delete(&volume.reference())),
        ("Released", _) => Finding::healthy(format!("is Released: claim {claim} was deleted"))
            .details(snapshot.warning(&volume.metadata, &[]))
            .remedy("clear claimRef to offer the volume and its data to other claims")
            .choice(release(volume)),
        (phase, _) => Finding::healthy(format!("is {phase}")),
    })
}
