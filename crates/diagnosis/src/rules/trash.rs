//! Disks of local-path volumes that are too full for the trash.

use std::collections::BTreeSet;
use std::path::Path;

use api::types::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use component_rules::local_path::{PROVISIONED_BY, PROVISIONER};
use component_rules::node_affinity::NodeTerms;
use component_rules::typed::{at, lookup, text};
use component_rules::volume_trash::SHORT as TRASH_SHORT;

use crate::finding::{Finding, Link};
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::Snapshot;

/// One fault for each Node that has a bound volume of the namespace on such a disk. It is not in the Node's
/// rule, because it explains nothing about its Pods.
pub(crate) fn faults(snapshot: &Snapshot, namespace: &str) -> Vec<Link> {
    let claims = snapshot.entries::<PersistentVolumeClaim>(namespace);
    if claims.is_ok_and(|claims| claims.iter().all(|claim| claim.status.phase != "Bound")) {
        return Vec::new();
    }
    let nodes = snapshot.if_permitted(|| snapshot.list::<Node>("")).unwrap_or_default();
    nodes.into_iter().filter_map(|node| fault(snapshot, node, namespace)).collect()
}

fn fault(snapshot: &Snapshot, node: &Node, namespace: &str) -> Option<Link> {
    let annotation = lookup(at!(node.metadata.annotations), TRASH_SHORT)?;
    let volumes = snapshot.if_permitted(|| snapshot.list::<PersistentVolume>("")).ok()?;
    let Ok(full) = serde_json::from_str::<Vec<String>>(annotation) else {
        let why = format!("its annotation {TRASH_SHORT} is no JSON array of strings");
        snapshot.skip(&format!("the trash of {}", node.reference()), &why);
        return None;
    };
    let full: BTreeSet<&Path> = full.iter().map(Path::new).collect();
    let (mut directories, mut claims) = (BTreeSet::new(), BTreeSet::new());
    for volume in volumes {
        let holder = at!(volume.spec.claim_ref);
        // The annotation only selects: what is printed comes from the volumes.
        if let Some(directory) = local_directory(volume, node).filter(|directory| full.contains(directory))
            && (namespace.is_empty() || text(at!(holder.namespace)) == namespace)
        {
            directories.insert(directory.display().to_string());
            claims.insert(format!("{}/{}", text(at!(holder.namespace)), text(at!(holder.name))));
        }
    }
    let says = format!(
        "has a nearly full disk at {}, so its trash cannot keep deleted volumes for long",
        abridged(&directories)
    );
    let finding = Finding::failing(Reason::TrashDiskFull, says)
        .details([
            "a deleted volume is kept for only 24 hours, and is erased at once if the Node would otherwise evict Pods",
            &format!("claims on that disk: {}", abridged(&claims)),
        ])
        .remedy("free space on that disk, or enlarge it");
    (!claims.is_empty()).then(|| finding.about(node.reference()))
}

/// The directory that holds a bound local-path volume of this Node.
fn local_directory<'a>(volume: &'a PersistentVolume, node: &Node) -> Option<&'a Path> {
    let provisioner = text(lookup(at!(volume.metadata.annotations), PROVISIONED_BY));
    let is_local = provisioner == PROVISIONER
        && text(at!(volume.status.phase)) == "Bound"
        && NodeTerms::new(at!(volume.spec.node_affinity.required)?).matches(node);
    Path::new(at!(volume.spec.local.path).or(at!(volume.spec.host_path.path)).filter(|_| is_local)?).parent()
}
