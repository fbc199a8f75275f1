//! Keeps a node from claiming the pod CIDR of another, which would then start no Pods.
//!
//! A node lists the ranges of its Pod IPs outside its own pod CIDRs. Its kubelet refuses such an IP in a CIDR
//! that the built-in network uses, so a true claim on one is older than that use.

use api::{Object, Status};
use ipnet::IpNet;
use serde_json::Value;

use crate::admission::Request;
use crate::storage::watch_cache::WatchCache;

const RANGES: &str = "corten.dev/pod-ip-ranges";
/// A Node has it while the built-in network uses its pod CIDRs.
const MTU: &str = "corten.dev/pod-mtu";

/// Drops the new ranges that are taken, with a warning. The others stay, for cluster DNS depends on them.
pub(super) fn restrict(request: &mut Request<'_>, cache: &WatchCache) -> Result<(), Status> {
    if request.kind.resource != "nodes" || request.caller.user.node().is_none() {
        return Ok(());
    }
    let Some(node) = &mut request.object else { return Ok(()) };
    let listed = node.annotation(RANGES).unwrap_or_default().to_owned();
    let before = request.old.as_ref().and_then(|old| old.annotation(RANGES)).unwrap_or_default();
    if listed.is_empty() || listed == before {
        return Ok(());
    }
    let mut taken = Vec::new();
    for other in cache.resource("", "nodes").all().iter().filter(|other| other.name() != node.name()) {
        taken.extend(protected_cidrs(&other.object().map_err(Status::internal)?));
    }
    let taken = IpNet::aggregate(&taken);
    let is_taken = |range: IpNet| {
        let after = taken.partition_point(|cidr| cidr.network() <= range.broadcast());
        taken[..after].last().is_some_and(|cidr| cidr.broadcast() >= range.network())
    };
    let before: std::collections::HashSet<&str> = before.split(',').collect();
    let (dropped, kept): (Vec<&str>, Vec<&str>) =
        listed.split(',').partition(|text| !before.contains(text) && text.parse().is_ok_and(is_taken));
    let Some(first) = dropped.first() else { return Ok(()) };
    request.warnings.push(format!("{RANGES}: ignoring {first}, which overlaps the pod CIDR of another Node"));
    let path = ["metadata", "annotations", RANGES];
    if kept.is_empty() {
        node.remove_at(&path);
    } else {
        node.set_at(&path, kept.join(","));
    }
    Ok(())
}

/// A Node's pod CIDRs, unless it is Ready on another network, whose addresses come from anywhere.
fn protected_cidrs(node: &Object) -> Vec<IpNet> {
    let items = |path: &[&str]| node.at(path).and_then(Value::as_array).into_iter().flatten();
    let is_ready =
        items(&["status", "conditions"]).any(|one| one["type"] == "Ready" && one["status"] == "True");
    if is_ready && node.annotation(MTU).is_none() {
        return Vec::new();
    }
    let cidrs = items(&["spec", "podCIDRs"]).chain(node.at(&["spec", "podCIDR"]));
    cidrs.filter_map(|cidr| cidr.as_str()?.parse().ok()).collect()
}
