//! The claims of a set's pods: when they are made, and whose they are.

use api::types::core::v1::PersistentVolumeClaim;
use reconcile::Action;
use serde_json::json;

use super::{NEW, claim, flat, member, observed, shape, up, with_claims};
use crate::testing::{now, object};

#[test]
fn a_claim_on_its_way_out_keeps_the_pod_waiting() {
    let mut going = claim("data-web-0", &[]);
    going.metadata.deletion_timestamp = Some(crate::objects::status::time(now()));
    let set = with_claims(json!({}));
    let plan = flat(&observed(&set, vec![], vec![going]));
    assert_eq!(shape(&plan), [""; 0]);
    let text = "Create Pod web-0 in StatefulSet web failed error: pvc data-web-0 is being deleted";
    assert!(format!("{plan:?}").contains(text), "{plan:?}");
    let scales_away = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
    let stale = claim("data-web-0", &[("Pod", "web-0", "an earlier one")]);
    let plan = flat(&observed(&with_claims(scales_away), vec![], vec![stale]));
    assert_eq!(shape(&plan), [""; 0]);
}

#[test]
fn claims_belong_to_whom_the_retention_policy_says() {
    let owner = |deleted: &str, scaled: &str, replicas: i32, owners: &[(&str, &str, &str)]| {
        let set = with_claims(json!({"spec": {
            "replicas": replicas,
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": deleted, "whenScaled": scaled}}}));
        let volumes: Vec<_> = super::super::claims::claimed(&set, 0).collect();
        let mut pod = up(0, NEW);
        pod.spec.get_or_insert_default().volumes = Some(object(json!(volumes)));
        let plan = flat(&observed(&set, vec![pod], vec![claim("data-web-0", owners)]));
        let patched = plan.actions.iter().find_map(|action| match action {
            Action::Patch { target, patch: client::Patch::Merge(patch) } if target.name == "data-web-0" => {
                let owners = patch["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
                Some(owners.iter().map(|one| one["uid"].as_str().unwrap_or_default().to_owned()).collect())
            }
            _ => None,
        });
        patched.map(|owners: Vec<String>| owners.join(","))
    };
    let set = ("StatefulSet", "web", "uid-set");
    let gone = |uid: &str| Some(uid.to_owned());
    assert_eq!(owner("Retain", "Retain", 1, &[]), None);
    assert_eq!(owner("Retain", "Retain", 1, &[set]), gone(""));
    assert_eq!(owner("Delete", "Retain", 1, &[]), gone("uid-set"));
    assert_eq!(owner("Delete", "Retain", 0, &[set]), None);
    assert_eq!(owner("Retain", "Delete", 1, &[]), None);
    assert_eq!(owner("Retain", "Delete", 0, &[]), gone("uid-web-0"));
    assert_eq!(owner("Delete", "Delete", 1, &[]), gone("uid-set"));
    assert_eq!(owner("Delete", "Delete", 0, &[set]), gone("uid-web-0"));
    assert_eq!(owner("Delete", "Delete", 1, &[("StatefulSet", "web", "earlier")]), None);
    assert_eq!(owner("Delete", "Delete", 1, &[("Backup", "b", "uid-b")]), None);
    assert_eq!(owner("Delete", "Delete", 1, &[("Backup", "b", "uid-b"), set]), gone("uid-b"));
}

#[test]
fn a_pod_that_waits_for_its_claims_gets_them() {
    let waits = member(0, NEW, json!({"status": {"phase": "Pending"}}));
    let of = |claims: Vec<PersistentVolumeClaim>| {
        let observed = observed(&with_claims(json!({})), vec![waits.clone()], claims);
        flat(&observed)
    };
    assert_eq!(shape(&of(vec![])), ["create data-web-0"]);
    assert_eq!(shape(&of(vec![claim("data-web-0", &[])])), [""; 0]);
    let mut going = claim("data-web-0", &[]);
    going.metadata.deletion_timestamp = Some(crate::objects::status::time(now()));
    let verbs: Vec<&str> = of(vec![going]).actions.iter().map(Action::verb).collect();
    assert_eq!(verbs, ["patch"], "no more than the status");
}
