//! An API server that serves no objects. Only `/readyz` and `/store/members` are left as evidence.

use api::types::core::v1::Service;

use super::certificates;
use super::store::{self, RECOVERY, Store};
use crate::finding::{Finding, Link};
use crate::object_ref::ObjectRef;
use crate::reason::Reason;
use crate::snapshot::Snapshot;

/// The reasons why API requests fail; empty if they should not, or if the reason is not known.
pub(crate) fn outage(snapshot: &Snapshot) -> Vec<Link> {
    let Some(error) = store::readiness_error(snapshot) else { return Vec::new() };
    if store::fails_check(snapshot, "etcd") {
        return unavailable_store(snapshot);
    }
    let (lowercase, server) = (error.to_lowercase(), ObjectRef::new::<Service>("default", "kubernetes"));
    let finding = if error.contains("the API server is starting") {
        Finding::failing(Reason::APIServerStarting, "has an API server that has not finished starting")
            .details(["it loads its store, and waits for a quorum; see: journalctl -u kube-apiserver"])
            .remedy(format!("if it waits for other members, {RECOVERY}"))
    } else if error.contains("has replaced this API server's cluster") {
        Finding::failing(
            Reason::StoreSuperseded,
            "has an API server whose cluster was replaced by a restore or a recovery",
        )
        .remedy(
            "wait until it has joined the successor, or use another control plane; see: kubeadm members list",
        )
    } else if lowercase.contains("invalid peer certificate") && lowercase.contains("expired") {
        Finding::failing(
            Reason::CertificateExpired,
            "has an API server whose serving certificate has expired",
        )
        .details([&error])
        .remedy("compare the clocks; then run on that control plane: kubeadm certs renew all")
    } else if lowercase.contains("unauthorized") || lowercase.contains("certificate") {
        return Vec::from_iter(certificates::expired_kubeconfig(snapshot));
    } else {
        return Vec::new();
    };
    vec![finding.about(server)]
}

fn unavailable_store(snapshot: &Snapshot) -> Vec<Link> {
    let mut links = store::blocking_disks(snapshot);
    let unavailable = |says: &str, remedy: String| {
        Finding::failing(Reason::StoreUnavailable, says).remedy(remedy).about(store::reference())
    };
    match Store::read(snapshot) {
        Some(store) if store.lacks_quorum() => links.push(store.no_quorum()),
        Some(_) if !links.is_empty() => {}
        Some(_) => links.push(unavailable(
            "(the store) has a quorum, but this API server's member is stalled or behind",
            "check the disk of that control plane, and run there: journalctl -u kube-apiserver".to_owned(),
        )),
        None => links.push(unavailable(
            "(the store) has no quorum or does not answer",
            format!("with an external etcd, check its members. With the embedded store, {RECOVERY}"),
        )),
    }
    links
}
