//! The writes that a full store refuses, and those that keep the cluster running and let it shrink.

use api::Status;

use super::Registry;
use crate::filters::authn::{User, service_account_of};
use crate::history::{Write, WriteKind};
use crate::storage::quota::Reservation;
use crate::storage::stored::{json_size, store_failed};

/// Percent of the quota up to which the control plane may still write.
const WITH_RESERVE: u64 = 110;
/// A larger Lease is no heartbeat.
const LARGEST_HEARTBEAT: usize = 4 << 10;
/// A write that adds more is counted until the cache shows it, so that a burst cannot overshoot the quota.
const LARGE_WRITE: u64 = 64 << 10;

/// A write that adds bytes.
#[derive(Clone, Copy)]
struct Growth<'a> {
    kind: WriteKind,
    user: &'a User,
    /// The group and the resource under which it is stored.
    resource: (&'a str, &'a str),
    namespace: &'a str,
    /// The object's new size.
    size: usize,
}

impl Growth<'_> {
    /// Percent of the quota at which it is refused; `None` if it never is.
    fn refused_at(&self) -> Option<u64> {
        let name = self.user.name.as_str();
        let is_control_plane = self.user.node().is_some()
            || matches!(name, "system:kube-controller-manager" | "system:kube-scheduler")
            || service_account_of(name).is_some_and(|(namespace, _)| namespace == "kube-system");
        let is_update = self.kind != WriteKind::Create;
        match (self.kind, self.resource) {
            // The server must be able to start, and to raise its alarm.
            _ if name == "system:apiserver" => None,
            (WriteKind::Terminate | WriteKind::Delete, _) => None,
            // Pods, Jobs and Namespaces report their status on the way to deletion.
            (WriteKind::Status, _) if is_control_plane => None,
            (_, ("", "nodes")) if is_update && is_control_plane => None,
            (_, ("coordination.k8s.io", "leases")) => match self.namespace {
                "kube-node-lease" | "kube-system" if self.size <= LARGEST_HEARTBEAT => None,
                _ if is_update && self.size <= LARGEST_HEARTBEAT => Some(WITH_RESERVE),
                _ => Some(100),
            },
            // Events would use the reserve up.
            (_, ("", "events")) => Some(100),
            (WriteKind::Status, _) | (_, ("", "resourcequotas")) => Some(WITH_RESERVE),
            (_, ("", "nodes") | ("certificates.k8s.io", _)) if is_control_plane => Some(WITH_RESERVE),
            _ if self.namespace == "kube-system" || (is_update && is_control_plane) => Some(WITH_RESERVE),
            _ => Some(100),
        }
    }
}

impl Registry {
    /// Admits a write under the store quota. The reservation goes to [`Self::release`] after the commit.
    pub(super) async fn reserve(&self, write: &Write<'_>) -> Result<Option<Reservation<'_>>, Status> {
        let (Some(quota), Some(value)) = (&self.store_quota, write.after) else { return Ok(None) };
        let (address, size) = (write.address, json_size(value));
        let bytes = size.saturating_sub(write.before.map_or(0, |before| before.written_size())) as u64;
        let resource = (address.kind.storage.0.as_str(), address.kind.storage.1.as_str());
        let growth = Growth {
            kind: write.kind,
            user: &write.caller.user,
            resource,
            namespace: &address.namespace,
            size,
        };
        let Some(percent) = growth.refused_at().filter(|_| bytes > 0) else { return Ok(None) };
        if let Some(reservation) = quota.reserve(bytes, percent) {
            return Ok(Some(reservation));
        }
        // The cache may not show the deletion that has made room yet.
        self.cache.refreshed().await.map_err(|error| store_failed(&error))?;
        quota.reserve(bytes, percent).map(Some).ok_or_else(|| {
            let why = format!(
                "the cluster's store is full: its objects have reached the store quota of {} MiB; delete \
                 objects, or ask an administrator to raise --store-quota",
                quota.limit() >> 20
            );
            Status::forbidden(&address.kind.group, &address.kind.resource, &address.name, &why)
        })
    }

    /// Ends the reservation of a write that was committed at `revision`.
    pub(super) async fn release(&self, reservation: Option<Reservation<'_>>, revision: u64) {
        if reservation.as_ref().is_some_and(|reservation| reservation.bytes > LARGE_WRITE) {
            self.cache.reached(revision).await;
        }
        drop(reservation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_and_heartbeats_are_never_refused() {
        use WriteKind::{Create, Status, Terminate, Update};
        let (full, reserve) = (Some(100), Some(WITH_RESERVE));
        let (leases, pods) = (("coordination.k8s.io", "leases"), ("", "pods"));
        let (node, controller) = ("system:node:n", "system:serviceaccount:kube-system:job-controller");
        for (name, kind, resource, namespace, size, expected) in [
            ("alice", Create, pods, "team", 900, full),
            ("alice", Update, pods, "team", 900, full),
            ("system:serviceaccount:team:kube-system", Update, pods, "team", 900, full),
            ("alice", Terminate, pods, "team", 900, None),
            ("alice", Create, leases, "team", 900, full),
            ("alice", Update, leases, "team", LARGEST_HEARTBEAT, reserve),
            ("alice", Update, leases, "team", LARGEST_HEARTBEAT + 1, full),
            ("operator", Status, ("example.com", "widgets"), "team", 900, reserve),
            ("admin", Create, ("", "resourcequotas"), "team", 900, reserve),
            ("admin", Update, ("", "configmaps"), "kube-system", 900, reserve),
            (controller, Create, pods, "team", 900, full),
            (controller, Update, ("discovery.k8s.io", "endpointslices"), "team", 900, reserve),
            (controller, Status, ("", "namespaces"), "", 900, None),
            (controller, Update, ("", "nodes"), "", 900, None),
            (node, Create, leases, "kube-node-lease", 900, None),
            (node, Status, pods, "team", 900, None),
            (node, Update, ("", "events"), "team", 900, full),
            (node, Create, ("certificates.k8s.io", "certificatesigningrequests"), "", 900, reserve),
            ("system:apiserver", Create, ("", "events"), "default", 900, None),
        ] {
            let user =
                User { name: name.to_owned(), groups: vec!["system:nodes".to_owned()], ..User::default() };
            let growth = Growth { kind, user: &user, resource, namespace, size };
            assert_eq!(growth.refused_at(), expected, "{name} {kind:?} {resource:?}");
        }
    }
}
