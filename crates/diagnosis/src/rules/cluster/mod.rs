//! The cluster itself: its store, backups, certificates and versions.
//!
//! These faults belong to no workload, so a scan asks for them directly. Evidence that is missing
//! becomes a gap in the report, never a finding.

mod backups;
mod certificates;
mod outage;
mod store;
#[cfg(test)]
mod tests;
mod versions;

use api::types::core::v1::Node;

use crate::finding::Link;
use crate::snapshot::Snapshot;

pub(super) use certificates::expired_on_host;
pub(crate) use outage::outage;
pub(super) use store::blocking_disks;

/// All faults of the cluster and its hosts.
pub(crate) fn faults(snapshot: &Snapshot) -> Vec<Link> {
    let nodes = snapshot.list::<Node>("").unwrap_or_default();
    let mut links = store::faults(snapshot);
    links.extend(backups::faults(snapshot));
    links.extend(certificates::authority(snapshot));
    links.extend(certificates::rotation(snapshot));
    links.extend(certificates::kubeconfig(snapshot));
    links.extend(certificates::on_hosts(snapshot, &nodes));
    links.extend(versions::faults(snapshot, &nodes, |_| true));
    links
}

/// The faults of one host that are not conditions of its Node.
pub(crate) fn host_faults(snapshot: &Snapshot, name: &str) -> Vec<Link> {
    let Ok(Some(node)) = snapshot.get::<Node>("", name) else { return Vec::new() };
    let mut links = store::member_faults(snapshot, |member| member.name == name);
    links.extend(certificates::on_hosts(snapshot, &[node]));
    links.extend(versions::faults(snapshot, &[node], |member| member.name == name));
    links
}
