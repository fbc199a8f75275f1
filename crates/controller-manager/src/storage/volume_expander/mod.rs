//! Volume expansion: reports that a claim waits for its CSI resizer (upstream:
//! `pkg/controller/volume/expand`).

use std::sync::Arc;

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::{ObjectKey, Quantity};
use client::events::reference;
use client::{Change, Informer};
use reconcile::{Action, Controller, Plan, Reconciler, SyncContext};
use serde_json::json;

use crate::context::Context;
use crate::storage::csi_migration;

/// Who is to make a claim's volume larger.
const RESIZER: &str = "volume.kubernetes.io/storage-resizer";
/// Marks a PersistentVolume that has grown while its file system has not.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

/// The controller's informers.
pub struct VolumeExpander {
    claims: Arc<Informer<PersistentVolumeClaim>>,
    volumes: Arc<Informer<PersistentVolume>>,
}

/// The input of a plan.
pub struct Observed {
    claim: Arc<PersistentVolumeClaim>,
    volume: Arc<PersistentVolume>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let (claims, volumes) = (context.caches.claims(), context.caches.volumes());
    let reconciler = VolumeExpander { claims: Arc::clone(&claims), volumes: Arc::clone(&volumes) };
    Controller::new(reconciler, 10).mapped(&volumes, newly_bound_claim).mapped(&claims, |change| {
        let grew = |size: fn(&PersistentVolumeClaim) -> Option<Quantity>| {
            change.old.is_none_or(|old| change.new.is_some_and(|new| size(new) > size(old)))
        };
        let is_news = change.new.is_some_and(|claim| is_bound(claim)) && (grew(requested) || grew(capacity));
        is_news.then(|| change.key.clone()).into_iter().collect()
    })
}

/// The claim of a volume that has just appeared or been bound. The cache may show the claim first.
fn newly_bound_claim(change: &Change<'_, PersistentVolume>) -> Vec<ObjectKey> {
    let [old, new] =
        [change.old, change.new].map(|volume| volume.and_then(|one| one.spec.as_ref()?.claim_ref.clone()));
    new.filter(|claim| old.as_ref() != Some(claim))
        .map(|claim| ObjectKey::new(claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default()))
        .into_iter()
        .collect()
}

fn is_bound(claim: &PersistentVolumeClaim) -> bool {
    claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
}

fn requested(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    let requests = claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?;
    Quantity::try_from(requests.get("storage")?).ok()
}

fn capacity(claim: &PersistentVolumeClaim) -> Option<Quantity> {
    Quantity::try_from(claim.status.as_ref()?.capacity.as_ref()?.get("storage")?).ok()
}

impl Reconciler for VolumeExpander {
    const NAME: &'static str = "persistentvolume-expander";
    const SOURCE: &'static str = "volume_expand";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let claim = self.claims.get_key(key).filter(|claim| is_bound(claim))?;
        let volume = self.volumes.get("", claim.spec.as_ref()?.volume_name.as_deref()?)?;
        Some(Observed { claim, volume })
    }

    fn plan(&self, observed: &Observed, _: &SyncContext) -> Plan {
        plan(&observed.claim, &observed.volume)
    }
}

fn plan(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Plan {
    let claimed = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let is_its = claimed.is_some_and(|claimed| {
        claimed.uid == claim.metadata.uid && claimed.namespace == claim.metadata.namespace
    });
    let is_resizing =
        volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(PRE_RESIZE_CAPACITY));
    if !is_its || requested(claim) <= capacity(claim) && !is_resizing {
        return Plan::default();
    }
    let tell = |text: String| Action::normal(reference(claim), "ExternalExpanding", text);
    let Some(successor) = csi_migration::of_volume(volume) else {
        return Plan::of(vec![tell("waiting for an external controller to expand this PVC".to_owned())]);
    };
    let text = format!(
        "CSI migration enabled for {}; waiting for external resizer to expand the pvc",
        successor.name
    );
    let told = claim.metadata.annotations.as_ref().and_then(|all| all.get(RESIZER));
    let mut plan = Plan::of(vec![tell(text)]);
    if told.is_none_or(|told| told != successor.driver) {
        let patch = json!({"metadata": {"annotations": {RESIZER: successor.driver}}});
        plan.actions.push(Action::patch(claim, patch));
    }
    plan
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::fault_simulation::{Trial, merge, put};
    use crate::testing::object;

    fn claim(wanted: &str, has: Value, annotations: Value) -> PersistentVolumeClaim {
        object(json!({
            "metadata": {"name": "c", "namespace": "ns", "uid": "u", "annotations": annotations},
            "spec": {"volumeName": "v", "resources": {"requests": {"storage": wanted}}},
            "status": {"phase": "Bound", "capacity": {"storage": has}},
        }))
    }

    fn verbs(claim: &PersistentVolumeClaim, spec: Value) -> Vec<&'static str> {
        let volume = object(json!({"metadata": {"name": "v"}, "spec": spec}));
        plan(claim, &volume).actions.iter().map(Action::verb).collect()
    }

    #[test]
    fn a_bound_claim_that_asks_for_more_waits_for_its_driver() {
        let told = |wanted: &str, has: &str, uid: &str, namespace: &str| {
            let spec = json!({"claimRef": {"uid": uid, "namespace": namespace}});
            verbs(&claim(wanted, has.into(), json!({})), spec).len()
        };
        assert_eq!(told("2Gi", "1Gi", "u", "ns"), 1);
        assert_eq!(told("1Gi", "1Gi", "u", "ns"), 0);
        assert_eq!(told("1Gi", "2Gi", "u", "ns"), 0);
        assert_eq!(told("2Gi", "1Gi", "other", "ns"), 0);
        assert_eq!(told("2Gi", "1Gi", "u", "other"), 0);
    }

    #[test]
    fn the_driver_of_a_volume_that_was_built_in_is_named() {
        let spec = json!({"claimRef": {"uid": "u", "namespace": "ns"}, "gcePersistentDisk": {"pdName": "d"}});
        assert_eq!(verbs(&claim("2Gi", "1Gi".into(), json!({})), spec.clone()), ["event", "patch"]);
        let named = json!({RESIZER: "pd.csi.storage.gke.io"});
        assert_eq!(verbs(&claim("2Gi", "1Gi".into(), named), spec), ["event"]);
    }

    #[test]
    fn an_unfinished_expansion_of_the_volume_counts_too() {
        let volume: Arc<PersistentVolume> = Arc::new(object(json!({
            "metadata": {"name": "v", "annotations": {PRE_RESIZE_CAPACITY: "1Gi"}},
            "spec": {"claimRef": {"uid": "u", "namespace": "ns", "name": "c"}},
        })));
        assert_eq!(plan(&claim("1Gi", "1Gi".into(), json!({})), &volume).actions.len(), 1);
        let key = ObjectKey::new("", "v");
        let added = Change { key: &key, old: None, new: Some(&volume) };
        assert_eq!(newly_bound_claim(&added), [ObjectKey::new("ns", "c")]);
        assert!(newly_bound_claim(&Change { key: &key, old: Some(&volume), new: Some(&volume) }).is_empty());
    }

    #[test]
    fn in_any_order_and_with_faults_a_claim_names_who_makes_its_volume_larger() {
        let end = Trial {
            loops: vec![start],
            given: |world| {
                world.put(&claim("1Gi", "1Gi".into(), json!({})));
                let uid = world.list::<PersistentVolumeClaim>().remove(0).metadata.uid;
                let spec = json!({"claimRef": {"uid": uid, "namespace": "ns"}, "gcePersistentDisk": {"pdName": "d"}});
                put::<PersistentVolume>(world, json!({"metadata": {"name": "v"}, "spec": spec}));
            },
            deeds: vec![|world| {
                let more = json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}});
                merge::<PersistentVolumeClaim>(world, "ns", "c", more)
            }],
            ..Trial::default()
        }
        .endure();
        let annotations = &end.objects["persistentvolumeclaims/ns/c"]["metadata"]["annotations"];
        assert_eq!(annotations[RESIZER], "pd.csi.storage.gke.io");
    }
}
