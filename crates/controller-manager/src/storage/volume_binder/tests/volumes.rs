//! What becomes of volumes.

use std::sync::Arc;

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use reconcile::simulation::World;
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::{claim, claimed, patches, shape, volume};
use crate::fault_simulation::merge;
use crate::storage::volume_binder::{ObservedVolume, volumes};
use crate::testing::now;

fn plan_of(changes: Value, claim: Option<PersistentVolumeClaim>) -> Plan {
    let volume = Arc::new(volume("v", "6Gi", changes));
    volumes::plan(&ObservedVolume { volume, claim: claim.map(Arc::new) })
}

/// The phases that a plan tells.
fn phases(plan: &Plan) -> Vec<String> {
    let all = patches(plan);
    let phases = all.iter().filter_map(|patch| patch["status"]["phase"].as_str());
    phases.map(str::to_owned).collect()
}

/// Changes that make a volume that of the claim `c`, with this policy and annotations.
fn bound(policy: &str, annotations: &[&str]) -> Value {
    let mut changes = claimed("uid-c");
    changes["spec"]["persistentVolumeReclaimPolicy"] = policy.into();
    for name in annotations {
        changes["metadata"]["annotations"][format!("pv.kubernetes.io/{name}")] = "yes".into();
    }
    changes
}

#[test]
fn a_volume_follows_its_claim() {
    let with = |name: &str| Some(claim(json!({"spec": {"volumeName": name}})));
    let told = |phase: &str| {
        let mut changes = bound("Retain", &[]);
        changes["status"]["phase"] = phase.into();
        changes
    };
    let table = [
        ("free", json!({}), None, vec![]),
        ("new", json!({"status": null}), None, vec!["Available"]),
        (
            "meant for a claim that is yet to come",
            json!({"spec": claimed("")["spec"], "status": null}),
            None,
            vec!["Available"],
        ),
        ("bound", bound("Retain", &[]), with("v"), vec!["Bound"]),
        ("its claim is yet to name it", bound("Retain", &[]), with(""), vec![]),
        ("its claim is gone", bound("Retain", &[]), None, vec!["Released"]),
        ("that is known", told("Released"), None, vec![]),
        ("a failure is left to be seen", told("Failed"), None, vec![]),
    ];
    for (case, changes, claim, expected) in table {
        assert_eq!(phases(&plan_of(changes, claim)), expected, "{case}");
    }
}

#[test]
fn what_its_policy_says_is_done_when_the_claim_is_gone_for_certain() {
    let mut driver = bound("Delete", &[]);
    driver["spec"]["csi"] = json!({"driver": "d", "volumeHandle": "h"});
    let mut migrated = bound("Delete", &[]);
    migrated["metadata"] = json!({"annotations": {"pv.kubernetes.io/migrated-to": "ebs.csi.aws.com"}});
    let table = [
        ("it stays", bound("Retain", &[]), ""),
        ("who made it deletes it", bound("Delete", &["provisioned-by"]), ""),
        ("its driver deletes it", driver, ""),
        ("the driver that it was migrated to deletes it", migrated, ""),
        (
            "nobody deletes it",
            bound("Delete", &[]),
            "error getting deleter volume plugin for volume \"v\": no deletable volume plugin matched",
        ),
        ("nobody empties it", bound("Recycle", &[]), "No recycler plugin found for the volume!"),
        (
            "nobody knows what that means",
            bound("Burn", &[]),
            "Volume has unrecognized PersistentVolumeReclaimPolicy",
        ),
    ];
    for (case, mut changes, text) in table {
        let plan = plan_of(changes.clone(), None);
        assert_eq!(shape(&plan)[0], "require", "{case}: a cache may not have the claim yet");
        assert_eq!(phases(&plan), ["Released"], "{case}");
        changes["status"] = json!({"phase": "Released"});
        let plan = plan_of(changes, None);
        assert_eq!(phases(&plan) == ["Failed"], !text.is_empty(), "{case}");
        let told = plan.actions.iter().find_map(|action| match action {
            Action::Event(note) => Some(note.message.clone()),
            _ => None,
        });
        assert_eq!(told.unwrap_or_default(), text, "{case}");
    }
}

#[test]
fn a_volume_that_was_bound_again_is_not_released_from_a_stale_cache() {
    let mut world = World::at(now());
    world.put(&volume("v", "6Gi", bound("Delete", &["provisioned-by"])));
    let stale = Arc::new(world.list::<PersistentVolume>().remove(0));
    merge::<PersistentVolume>(&mut world, "", "v", claimed("uid-of-a-new-claim"));
    let before = world.revision();
    world.execute(&volumes::plan(&ObservedVolume { volume: stale, claim: None }).into(), |_| None);
    assert_eq!(world.revision(), before);
}

#[test]
fn a_volume_whose_claim_took_another_is_free_again() {
    let other = || Some(claim(json!({"spec": {"volumeName": "other"}})));
    let ours = plan_of(bound("Delete", &["bound-by-controller"]), other());
    assert_eq!(patches(&ours)[0]["spec"], json!({"claimRef": null}));
    let meant = plan_of(bound("Delete", &[]), other());
    assert_eq!(patches(&meant)[0]["spec"], json!({"claimRef": {"uid": null}}), "it stays meant for it");
    let made_for_it = plan_of(bound("Delete", &["provisioned-by", "bound-by-controller"]), other());
    assert_eq!(phases(&made_for_it), ["Released"], "it is not needed any more");
    let to_keep = plan_of(bound("Retain", &["provisioned-by", "bound-by-controller"]), other());
    assert_eq!(patches(&to_keep)[0]["spec"], json!({"claimRef": null}));
}

#[test]
fn both_are_told_that_a_device_is_no_file_system() {
    let device = claim(json!({"spec": {"volumeMode": "Block"}}));
    assert_eq!(shape(&plan_of(bound("Retain", &[]), Some(device))), ["VolumeMismatch", "VolumeMismatch"]);
}

#[test]
fn drivers_take_over_what_was_once_built_in() {
    let old = json!({"metadata": {
        "annotations": {"pv.kubernetes.io/provisioned-by": "kubernetes.io/aws-ebs"},
        "finalizers": ["kubernetes.io/pv-protection", "kubernetes.io/pv-controller"],
    }});
    let said = patches(&plan_of(old, None));
    assert_eq!(said[0]["metadata"]["annotations"]["pv.kubernetes.io/migrated-to"], "ebs.csi.aws.com");
    assert_eq!(said[0]["metadata"]["finalizers"], json!(["kubernetes.io/pv-protection"]));
}
