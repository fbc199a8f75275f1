//! Objects that act on a workload, although nothing in its tree of causes leads to them.

use api::types::apps::v1::{DaemonSet, Deployment, StatefulSet};
use api::types::autoscaling::v2::HorizontalPodAutoscaler;
use api::types::core::v1::Service;
use api::types::networking::v1::NetworkPolicy;
use component_rules::typed::{at, text};

use super::template::Template;
use super::{MAX_LINKS, policy, service};
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::snapshot::Snapshot;

/// A workload's autoscalers, and the NetworkPolicies that close its Services.
pub(crate) fn of(snapshot: &Snapshot, workload: &ObjectRef) -> Vec<Link> {
    let mut links = Vec::new();
    if !(workload.is::<Deployment>() || workload.is::<StatefulSet>() || workload.is::<DaemonSet>()) {
        return links;
    }
    for autoscaler in snapshot.list::<HorizontalPodAutoscaler>(&workload.namespace).unwrap_or_default() {
        let target = at!(autoscaler.spec.scale_target_ref);
        if text(at!(target.kind)) == workload.kind && text(at!(target.name)) == workload.name {
            links.push(Link::Object(autoscaler.reference()));
        }
    }
    if snapshot.entries::<NetworkPolicy>(&workload.namespace).unwrap_or_default().is_empty() {
        return links;
    }
    for front in snapshot.list::<Service>(&workload.namespace).unwrap_or_default() {
        let mut pods = service::backends(snapshot, front, MAX_LINKS).unwrap_or_default().into_iter();
        if let Some(pod) = pods.find(|&pod| Template::of(snapshot, pod).object == *workload)
            && let Ok(finding) = policy::check_ingress(snapshot, front, pod, Finding::default())
        {
            links.extend(finding.links);
        }
    }
    links.truncate(MAX_LINKS);
    links
}
