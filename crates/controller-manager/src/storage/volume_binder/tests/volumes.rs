//! What becomes of volumes.

use std::sync::Arc;

use api::types::core::v1::PersistentVolumeClaim;
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::{claim, claimed, patches, shape, volume};
use crate::storage::volume_binder::{ObservedVolume, volumes};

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
    let table = [
        ("it stays", bound("Retain", &[]), vec!["Released"], ""),
        ("who made it deletes it", bound("Delete", &["provisioned-by"]), vec!["Released"], ""),
        ("its driver deletes it", driver, vec!["Released"], ""),
        (
            "nobody deletes it",
            bound("Delete", &[]),
            vec!["Released", "Failed"],
            "error getting deleter volume plugin for volume \"v\": no deletable volume plugin matched",
        ),
        (
            "nobody empties it",
            bound("Recycle", &[]),
            vec!["Released", "Failed"],
            "No recycler plugin found for the volume!",
        ),
        (
            "nobody knows what that means",
            bound("Burn", &[]),
            vec!["Released", "Failed"],
            "Volume has unrecognized PersistentVolumeReclaimPolicy",
        ),
    ];
    for (case, changes, expected, text) in table {
        let plan = plan_of(changes, None);
        assert_eq!(shape(&plan)[0], "require", "{case}: a cache may not have the claim yet");
        assert_eq!(phases(&plan), expected, "{case}");
        let told = plan.actions.iter().find_map(|action| match action {
            Action::Event(note) => Some(note.message.clone()),
            _ => None,
        });
        assert_eq!(told.unwrap_or_default(), text, "{case}");
    }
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
