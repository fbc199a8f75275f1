//! Namespaces that stay in Terminating.

use api::metav1::APIGroup;
use api::openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use api::types::core::v1::Namespace;
use component_rules::typed::{at, is_empty, items, text};

use super::control_plane::{CONTROLLER_MANAGER, leader};
use super::{MAX_LINKS, generic};
use crate::command::kubectl;
use crate::finding::{Finding, Health, Link};
use crate::object_ref::{Kind as _, ObjectRef, rest_path};
use crate::reason::Reason;
use crate::snapshot::{GRACE, Read, Request, Snapshot};

pub(super) fn explain(snapshot: &Snapshot, namespace: &Namespace) -> Read<Finding> {
    let Some(deleted) = at!(namespace.metadata.deletion_timestamp) else {
        return Ok(Finding::healthy("is Active").inspect(kubectl!(namespace.name(), "why")));
    };
    let conditions: Vec<_> =
        items(at!(namespace.status.conditions)).filter(|condition| condition.status == "True").collect();
    if conditions.is_empty() && !is_empty(at!(namespace.metadata.finalizers)) {
        return Ok(generic::terminating(snapshot, &namespace.reference(), &namespace.metadata));
    }
    let mut finding =
        Finding::unknown(Reason::Terminating, "is Terminating").because([leader(CONTROLLER_MANAGER)]);
    for condition in conditions {
        let message = text(at!(condition.message));
        finding = finding.details([message]);
        if condition.type_ == "NamespaceDeletionDiscoveryFailure" {
            let unavailable =
                snapshot.entries::<APIService>("")?.iter().filter(|api| !api.has_condition("Available"));
            finding = finding.because(unavailable.map(|api| Link::Object(api.reference::<APIService>())));
        }
        // The controller writes `widgets.example.com has 2 resource instances`.
        for words in message.split_whitespace().collect::<Vec<_>>().windows(4) {
            if let [resource, "has", _, "resource"] = words {
                finding =
                    finding.because(remaining(snapshot, namespace.name(), resource).unwrap_or_default());
            }
        }
    }
    if let Some(finalizer) = items(at!(namespace.spec.finalizers)).find(|name| *name != "kubernetes") {
        finding = Finding { health: Health::Failing, ..finding }
            .remedy(format!("check the controller that owns {finalizer} in spec.finalizers"));
    }
    // Pods have their own grace period.
    Ok(finding.once_overdue(snapshot.age(Some(deleted)) > 4 * GRACE))
}

fn remaining(snapshot: &Snapshot, namespace: &str, resource: &str) -> Option<Vec<Link>> {
    let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
    let version = match group {
        "" => "v1".to_owned(),
        _ => {
            snapshot
                .document::<APIGroup>(Request::Document(rest_path(group, "", "", "")))
                .ok()?
                .preferred_version?
                .group_version
        }
    };
    let kind = snapshot.resources(&version).ok()?.into_iter().find(|known| known.name == resource)?.kind;
    let names = snapshot.names_of(&version, resource, namespace).ok()?;
    Some(
        names
            .iter()
            .take(MAX_LINKS)
            .map(|name| Link::Object(ObjectRef::of_kind(&version, &kind, namespace, name)))
            .collect(),
    )
}
