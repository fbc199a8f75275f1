//! Resolves a PersistentVolumeClaim to its PersistentVolume and checks that the Pod may use it.

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Volume};
use container_runtime::pod;

use super::VolumeError;
use crate::cluster::{self, Cluster};
use crate::resource_managers::allocation::admission::{NodeFacts, matches_term};

const PVC_PROTECTION: &str = "kubernetes.io/pvc-protection";

/// A persistent volume that a pod uses through a claim.
#[derive(Clone, Debug)]
pub struct Claimed {
    /// The claim.
    pub claim: PersistentVolumeClaim,
    /// The volume.
    pub volume: PersistentVolume,
    /// The pod only reads.
    pub is_read_only: bool,
}

impl Claimed {
    /// The volume's specification.
    #[must_use]
    pub fn spec(&self) -> PersistentVolumeSpec {
        self.volume.spec.clone().unwrap_or_default()
    }

    /// The volume's name.
    #[must_use]
    pub fn name(&self) -> String {
        self.volume.metadata.name.clone().unwrap_or_default()
    }

    /// Whether containers get the device itself.
    #[must_use]
    pub fn is_block(&self) -> bool {
        self.volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block")
    }
}

/// The claim that a volume of a pod stands for, with what the pod says of access;
/// `None` if the volume is of another kind. One that lives with the pod has a name
/// made of both.
#[must_use]
pub fn name_of(pod: &Pod, volume: &Volume) -> Option<(String, bool)> {
    if let Some(claim) = &volume.persistent_volume_claim {
        return Some((claim.claim_name.clone(), claim.read_only == Some(true)));
    }
    volume.ephemeral.as_ref().map(|_| (format!("{}-{}", pod::id(pod).name, volume.name), false))
}

/// Finds the persistent volume behind a claim.
pub(super) async fn resolve(
    pod: &Pod,
    volume: &Volume,
    (name, is_read_only): (String, bool),
    cluster: &dyn Cluster,
    node: &NodeFacts,
) -> Result<Claimed, VolumeError> {
    let object = |source| VolumeError::Object { volume: volume.name.clone(), source };
    let unfit = |why: String| VolumeError::Unfit { volume: volume.name.clone(), why };
    let id = pod::id(pod);
    let claim: PersistentVolumeClaim = cluster::get(cluster, &id.namespace, &name).await.map_err(object)?;
    let bound = check_claim(pod, volume, &claim).map_err(unfit)?;
    let found: PersistentVolume = cluster::get(cluster, "", &bound).await.map_err(object)?;
    if let Err(why) = check_volume(&claim, &found, node) {
        // After a restart, Pods can arrive before the watch has delivered the Node's labels.
        let Ok(current) = cluster.node(&node.name).await else { return Err(unfit(why)) };
        let labels = current.metadata.labels.unwrap_or_default();
        check_volume(&claim, &found, &NodeFacts { labels, ..node.clone() }).map_err(unfit)?;
    }
    let claimed = Claimed { claim, volume: found, is_read_only };
    check_volume_mode(pod, &volume.name, claimed.is_block()).map_err(unfit)?;
    Ok(claimed)
}

/// Whether the containers use a volume as what it is. Otherwise a disk that they expect raw could be
/// formatted.
fn check_volume_mode(pod: &Pod, name: &str, is_block: bool) -> Result<(), String> {
    for (_, container) in pod::containers(pod) {
        if is_block && container.volume_mounts.iter().flatten().any(|mount| mount.name == name) {
            return Err(format!("volume {name} has volumeMode Block, but is specified in volumeMounts"));
        }
        if !is_block && container.volume_devices.iter().flatten().any(|device| device.name == name) {
            return Err(format!(
                "volume {name} has volumeMode Filesystem, but is specified in volumeDevices"
            ));
        }
    }
    Ok(())
}

/// The name of the volume that a claim is bound to.
fn check_claim(pod: &Pod, volume: &Volume, claim: &PersistentVolumeClaim) -> Result<String, String> {
    let id = pod::id(pod);
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    if volume.ephemeral.is_some() {
        let mut owners = claim.metadata.owner_references.iter().flatten();
        if !owners.any(|owner| owner.uid == id.uid && owner.controller == Some(true)) {
            return Err(format!(
                "PVC {}/{name} was not created for pod {}/{} (pod is not owner)",
                id.namespace, id.namespace, id.name
            ));
        }
    }
    // A protected claim outlives its Pods, which need it again after a restart of the kubelet.
    let is_protected = claim.metadata.finalizers.iter().flatten().any(|one| one == PVC_PROTECTION);
    if claim.metadata.deletion_timestamp.is_some() && !is_protected {
        return Err("PVC is being deleted".to_owned());
    }
    let is_bound = claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
    let bound = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()).filter(|name| !name.is_empty());
    bound.filter(|_| is_bound).ok_or_else(|| "PVC is not bound".to_owned())
}

/// Whether a volume is the claim's, and can be used on this node.
fn check_volume(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    node: &NodeFacts,
) -> Result<(), String> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let spec = volume.spec.clone().unwrap_or_default();
    let holder = spec.claim_ref.as_ref().and_then(|claim| claim.uid.as_deref());
    if holder != claim.metadata.uid.as_deref() {
        return Err(format!("found PV object {name} with unexpected claimRef"));
    }
    let required = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
    if required
        .is_some_and(|required| !required.node_selector_terms.iter().any(|term| matches_term(term, node)))
    {
        return Err(format!("node {} does not match the node affinity of PV {name}", node.name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn claim(change: impl FnOnce(&mut Value)) -> PersistentVolumeClaim {
        let mut claim = json!({
            "metadata": {"name": "p-data", "uid": "c"},
            "spec": {"volumeName": "pv"}, "status": {"phase": "Bound"},
        });
        change(&mut claim);
        serde_json::from_value(claim).expect("a claim")
    }

    #[test]
    fn who_may_use_what() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "uid": "u"}})).expect("a pod");
        let own: Volume = serde_json::from_value(json!({"name": "data", "ephemeral": {}})).expect("a volume");
        let shared: Volume = serde_json::from_value(
            json!({"name": "data", "persistentVolumeClaim": {"claimName": "x", "readOnly": true}}),
        )
        .expect("a volume");
        assert_eq!(name_of(&pod, &own), Some(("p-data".to_owned(), false)));
        assert_eq!(name_of(&pod, &shared), Some(("x".to_owned(), true)));
        assert_eq!(check_claim(&pod, &shared, &claim(|_| {})), Ok("pv".to_owned()));
        assert!(
            check_claim(&pod, &shared, &claim(|claim| claim["status"]["phase"] = "Pending".into())).is_err()
        );
        assert!(check_claim(&pod, &own, &claim(|_| {})).is_err(), "another's claim of that name");
        let owner = json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true}]);
        assert!(
            check_claim(&pod, &own, &claim(|claim| claim["metadata"]["ownerReferences"] = owner)).is_ok()
        );
    }

    #[test]
    fn a_terminating_claim_is_usable_while_it_is_protected() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "uid": "u"}})).expect("a pod");
        let volume: Volume = serde_json::from_value(json!({"name": "data"})).expect("a volume");
        for (finalizer, is_usable) in [(PVC_PROTECTION, true), ("example.com/backup", false)] {
            let terminating = claim(|claim| {
                claim["metadata"]["deletionTimestamp"] = "2026-11-23T11:00:00Z".into();
                claim["metadata"]["finalizers"] = json!([finalizer]);
            });
            assert_eq!(check_claim(&pod, &volume, &terminating).is_ok(), is_usable, "{finalizer}");
        }
    }

    #[test]
    fn a_volume_is_used_according_to_its_volume_mode() {
        let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [{
            "name": "c",
            "volumeMounts": [{"name": "files", "mountPath": "/f"}],
            "volumeDevices": [{"name": "raw", "devicePath": "/r"}],
        }]}}))
        .expect("a pod");
        for (name, is_block, is_allowed) in
            [("files", false, true), ("files", true, false), ("raw", true, true), ("raw", false, false)]
        {
            assert_eq!(check_volume_mode(&pod, name, is_block).is_ok(), is_allowed, "{name} {is_block}");
        }
    }

    #[tokio::test]
    async fn node_affinity_is_checked_against_the_current_labels() {
        let cluster = crate::cluster::fake::Objects::default();
        let stored = claim(|claim| claim["metadata"]["namespace"] = "n".into());
        cluster.put("persistentvolumeclaims", api::json::to_value(&stored).expect("JSON"));
        let term = json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": ["a"]}]});
        let spec =
            json!({"claimRef": {"uid": "c"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
        cluster.put("persistentvolumes", json!({"metadata": {"name": "pv"}, "spec": spec}));
        let pod: Pod =
            serde_json::from_value(json!({"metadata": {"namespace": "n"}, "spec": {"containers": []}}))
                .expect("a pod");
        let (volume, unlabelled) =
            (Volume::default(), NodeFacts { name: "node".to_owned(), ..NodeFacts::default() });
        for (zone, is_usable) in [("a", true), ("b", false)] {
            cluster.put("nodes", json!({"metadata": {"name": "node", "labels": {"zone": zone}}}));
            let resolved = resolve(&pod, &volume, ("p-data".to_owned(), false), &cluster, &unlabelled).await;
            assert_eq!(resolved.is_ok(), is_usable, "{zone}");
        }
    }

    #[test]
    fn volumes_belong_to_claims_and_nodes() {
        let volume = |uid: &str, host: &str| -> PersistentVolume {
            serde_json::from_value(json!({"metadata": {"name": "pv"}, "spec": {
                "claimRef": {"uid": uid},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [
                    {"matchExpressions": [{"key": "host", "operator": "In", "values": [host]}]}]}},
            }}))
            .expect("a volume")
        };
        let node = NodeFacts { labels: [("host".to_owned(), "a".to_owned())].into(), ..NodeFacts::default() };
        assert_eq!(check_volume(&claim(|_| {}), &volume("c", "a"), &node), Ok(()));
        assert!(check_volume(&claim(|_| {}), &volume("other", "a"), &node).is_err());
        assert!(check_volume(&claim(|_| {}), &volume("c", "b"), &node).is_err());
    }
}
