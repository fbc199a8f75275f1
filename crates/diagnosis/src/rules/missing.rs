//! References to objects that do not exist. The missing object is the root cause, so that all its
//! dependents are grouped under it and its deletion is looked up in the history.

use api::types::core::v1::Service;

use super::parse::closest;
use super::{custom_resources, near_misses};
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::ObjectRef;
use crate::reason::Reason;
use crate::snapshot::Snapshot;

/// The finding for a referenced object, unless it exists or cannot be listed.
pub(super) fn if_missing<K: api::Resource>(
    snapshot: &Snapshot,
    namespace: &str,
    name: &str,
) -> Option<Finding> {
    let names = snapshot.names::<K>(namespace).ok()?;
    // The names of Nodes are alike.
    let similar = closest(name, &names).filter(|_| K::KIND != "Node");
    let hint = similar.map(|similar| format!("a {} with a similar name exists: {similar}", K::KIND));
    if names.contains(&name) {
        return None;
    }
    let producer =
        (K::KIND == "Secret").then(|| custom_resources::producer(snapshot, namespace, name)).flatten();
    let finding = not_found(&ObjectRef::new::<K>(namespace, name)).details(hint).because(producer);
    Some(match similar {
        Some(similar) => {
            finding.remedy(format!("correct the reference if it means {similar}, or create the {}", K::KIND))
        }
        None => near_misses::namesakes::<K>(snapshot, namespace, name, finding),
    })
}

/// As [`if_missing`], with the usual command to create the object.
pub(super) fn link_if_missing<K: api::Resource>(
    snapshot: &Snapshot,
    namespace: &str,
    name: &str,
) -> Option<Link> {
    let finding = if_missing::<K>(snapshot, namespace, name)?;
    let finding = match K::KIND {
        _ if finding.evidence.exists_as_other_kind => finding,
        "ConfigMap" => {
            finding.choice(kubectl!(namespace, "create configmap", name, "--from-literal=<key>=<value>"))
        }
        "Secret" => {
            finding.choice(kubectl!(namespace, "create secret generic", name, "--from-literal=<key>=<value>"))
        }
        "Service" => {
            finding.choice(kubectl!(namespace, "expose", "<workload>", "--name", name, "--port=<port>"))
        }
        "ServiceAccount" => finding.choice(kubectl!(namespace, "create serviceaccount", name)),
        "PriorityClass" => finding.choice(kubectl!("", "create priorityclass", name, "--value=<priority>")),
        _ => finding.inspect(kubectl!(namespace, "get", K::URL_PATH_SEGMENT)),
    };
    Some(finding.about(ObjectRef::new::<K>(namespace, name)))
}

/// A link to a Service, whether or not it exists.
pub(super) fn service_link(snapshot: &Snapshot, namespace: &str, name: &str) -> Link {
    link_if_missing::<Service>(snapshot, namespace, name)
        .unwrap_or_else(|| Link::to::<Service>(namespace, name))
}

pub(super) fn not_found(object: &ObjectRef) -> Finding {
    // The API server accepts any text in many references, such as those of volumes.
    let errors = match &*object.kind {
        "Role" | "ClusterRole" => api::names::path_segment(&object.name, false),
        "Service" | "Namespace" => api::names::label(&object.name),
        _ => api::names::subdomain(&object.name),
    };
    if !errors.is_empty() {
        return Finding::failing(
            Reason::InvalidName,
            format!("cannot exist: the name is not valid for a {}", object.kind),
        )
        .details(errors)
        .remedy("correct the reference to it");
    }
    if object.kind == "Node" {
        return Finding::failing(Reason::NodeNotFound, "does not exist").remedy(
            "if the host is gone, its Pods are deleted within a minute; restore its local volumes with kubeadm \
             restore --volumes --to-node NODE. Otherwise restart its kubelet, or correct the Pod's nodeName",
        );
    }
    Finding::failing(Reason::not_found(&object.kind), "does not exist")
        .remedy(format!("create the {}, or correct the reference to it", object.kind))
        .suspect(object.clone(), &[])
}
