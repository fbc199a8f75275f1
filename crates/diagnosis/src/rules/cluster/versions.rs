//! Kubelets and API servers that run another release than the API server that answers.

use std::cmp::Ordering;

use api::types::core::v1::Node;
use component_rules::typed::{at, text};
use serde::Deserialize;

use super::store::{Member, Store};
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{Request, Snapshot, describe_failure};

/// The minor versions by which upstream's skew policy lets a kubelet lag.
const MAX_KUBELET_LAG: u64 = 3;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionInfo {
    git_version: String,
}

pub(super) fn faults(snapshot: &Snapshot, nodes: &[&Node], is_wanted: impl Fn(&Member) -> bool) -> Vec<Link> {
    let server = match snapshot.document::<VersionInfo>(Request::Document("/version".to_owned())) {
        Ok(info) => info.git_version,
        Err(status) => {
            snapshot.skip("versions", &describe_failure(&status, "get", "/version"));
            return Vec::new();
        }
    };
    let mut skewed = Vec::new();
    for &node in nodes {
        let version = text(at!(node.status.node_info.kubelet_version));
        if let Some(order) = skew(version, &server) {
            skewed.push((node.reference(), format!("kubelet {version}"), order));
        }
    }
    let store = Store::read(snapshot).unwrap_or_default();
    for member in store.cluster.members.iter().filter(|member| is_wanted(member)) {
        let Some(host) = store.hosts.get(&member.id) else { continue };
        let (program, order) = match host.version.as_str() {
            "" => (
                "an API server that does not report its release or its disk".to_owned(),
                Some(Ordering::Less),
            ),
            version => (format!("API server {version}"), skew(version, &server)),
        };
        // One command upgrades all daemons of a host.
        if let Some(order) = order
            && skewed.iter().all(|(node, ..)| *node != member.node())
        {
            skewed.push((member.node(), program, order));
        }
    }
    skewed.into_iter().map(|(node, program, order)| finding(&program, order, &server).about(node)).collect()
}

fn finding(program: &str, order: Ordering, server: &str) -> Finding {
    let (relation, remedy) = if order == Ordering::Less {
        (
            "older",
            "finish the upgrade: install the new release on the host, and run there: kubeadm upgrade apply",
        )
    } else {
        (
            "newer",
            "control planes come first: install that release on each, and run there: kubeadm upgrade apply",
        )
    };
    let says = format!("runs {program}, which is {relation} than this API server's {server}");
    let finding =
        Finding::failing(Reason::VersionSkew, says).remedy(remedy).inspect(kubectl!("", "get nodes"));
    // A common origin makes one problem of all Nodes with the same version.
    Finding { workload: Some(ObjectRef::new::<Node>("", "")), ..finding }
}

/// How `version` differs from the server's. Corten's releases must be equal; for other programs,
/// upstream's skew policy applies.
fn skew(version: &str, server: &str) -> Option<Ordering> {
    if let (Some(own), Some(wanted)) = (api::release::parse(version), api::release::parse(server)) {
        return Some(own.cmp(&wanted)).filter(|order| order.is_ne());
    }
    let (own, wanted) = (minor(version)?, minor(server)?);
    (own > wanted || wanted - own > MAX_KUBELET_LAG).then(|| own.cmp(&wanted))
}

fn minor(version: &str) -> Option<u64> {
    version.strip_prefix("v1.")?.split('.').next()?.parse().ok()
}
