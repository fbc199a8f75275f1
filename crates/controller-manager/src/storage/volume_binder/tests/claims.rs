//! What claims need.

use std::sync::Arc;

use api::types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::StorageClass;
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::{claim, claimed, class, observed, patches, shape, volume};
use crate::storage::volume_binder::{claims, matching};
use crate::testing::object;

fn merged(mut one: Value, other: Value) -> Value {
    api::patch::merge_patch(&mut one, other);
    one
}

fn chosen(claim: PersistentVolumeClaim, volumes: Vec<PersistentVolume>) -> String {
    shape(&claims::plan(&observed(claim, volumes))).into_iter().next().unwrap_or_default()
}

#[test]
fn a_claim_gets_the_smallest_volume_that_does() {
    let two = json!({"spec": {"accessModes": ["ReadWriteOnce", "ReadOnlyMany"]}});
    let table: Vec<(&str, Value, Vec<PersistentVolume>, &str)> = vec![
        ("the smallest", json!({}), vec![volume("b", "8Gi", json!({})), volume("a", "6Gi", json!({}))], "a"),
        ("not too small", json!({}), vec![volume("b", "8Gi", json!({})), volume("a", "4Gi", json!({}))], "b"),
        (
            "with the fewest modes",
            json!({}),
            vec![volume("a", "6Gi", two.clone()), volume("b", "8Gi", json!({}))],
            "b",
        ),
        (
            "with the wanted modes",
            json!({"spec": {"accessModes": ["ReadOnlyMany"]}}),
            vec![volume("a", "6Gi", json!({})), volume("b", "8Gi", two.clone())],
            "b",
        ),
        (
            "that it selects",
            json!({"spec": {"selector": {"matchLabels": {"a": "b"}}}}),
            vec![
                volume("a", "6Gi", json!({})),
                volume("b", "8Gi", json!({"metadata": {"labels": {"a": "b"}}})),
            ],
            "b",
        ),
        (
            "that is free",
            json!({}),
            vec![
                volume("a", "6Gi", claimed("other")),
                volume("b", "8Gi", json!({"status": {"phase": "Released"}})),
                volume("c", "8Gi", json!({"status": null})),
            ],
            "FailedBinding",
        ),
        (
            "that is meant for it",
            json!({}),
            vec![volume("a", "6Gi", json!({})), volume("b", "8Gi", claimed(""))],
            "b",
        ),
        (
            "that is meant for it, whatever its class and labels",
            json!({"spec": {"storageClassName": "x", "selector": {"matchLabels": {"a": "b"}}}}),
            vec![volume("b", "8Gi", claimed(""))],
            "b",
        ),
        (
            "that is meant for it, but not if another has fewer modes",
            json!({}),
            vec![volume("a", "6Gi", json!({})), volume("b", "8Gi", merged(two.clone(), claimed("")))],
            "a",
        ),
        (
            "that is not going",
            json!({}),
            vec![volume("a", "6Gi", json!({"metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}}))],
            "FailedBinding",
        ),
    ];
    for (name, changes, volumes, expected) in table {
        assert_eq!(chosen(claim(changes), volumes), expected, "{name}");
    }
}

#[test]
fn a_claim_and_its_volume_say_the_same() {
    let table = [
        json!({"spec": {"storageClassName": "x"}}),
        json!({"metadata": {"annotations": {"volume.beta.kubernetes.io/storage-class": "x"}}}),
        json!({"spec": {"volumeAttributesClassName": "gold"}}),
        json!({"spec": {"volumeMode": "Block"}}),
    ];
    for said in table {
        let volumes = |size: &str| vec![volume("a", size, json!({})), volume("b", "8Gi", said.clone())];
        assert_eq!(chosen(claim(said.clone()), volumes("6Gi")), "b", "{said}");
        assert_eq!(chosen(claim(json!({})), volumes("9Gi")), "a", "{said}");
    }
}

#[test]
fn a_binding_is_written_on_both_sides() {
    let plan = claims::plan(&observed(claim(json!({})), vec![volume("v", "6Gi", json!({}))]));
    assert_eq!(shape(&plan), ["v", "v status", "c", "c status"]);
    let all = patches(&plan);
    assert_eq!(all[0]["spec"]["claimRef"]["uid"], "uid-c");
    assert_eq!(all[0]["metadata"]["annotations"], json!({"pv.kubernetes.io/bound-by-controller": "yes"}));
    assert_eq!(all[2]["spec"]["volumeName"], "v");
    assert_eq!(all[2]["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"], "yes");
    assert_eq!(
        (&all[3]["status"]["phase"], &all[3]["status"]["capacity"]),
        (&json!("Bound"), &json!({"storage": "6Gi"}))
    );
    let done = json!({
        "metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
        "spec": {"volumeName": "v"},
        "status": {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "3Gi"}},
    });
    let mut bound = claimed("uid-c");
    bound["status"]["phase"] = "Bound".into();
    let kept = claims::plan(&observed(claim(done), vec![volume("v", "6Gi", bound)]));
    assert_eq!(kept, Plan::default(), "it may be about to grow");
}

#[test]
fn a_volume_that_was_about_to_grow_counts_as_it_was() {
    let grows =
        json!({"metadata": {"annotations": {"volume.alpha.kubernetes.io/pre-resize-capacity": "6Gi"}}});
    let plan = claims::plan(&observed(claim(json!({})), vec![volume("v", "9Gi", grows)]));
    assert_eq!(patches(&plan)[3]["status"]["capacity"], json!({"storage": "6Gi"}));
}

#[test]
fn claims_that_name_no_class_get_the_newest_default() {
    let class = |name: &str, is_default: &str, created: &str| -> Arc<StorageClass> {
        Arc::new(object(json!({"provisioner": "p", "metadata": {"name": name, "creationTimestamp": created,
            "annotations": {"storageclass.kubernetes.io/is-default-class": is_default}}})))
    };
    let (old, new) = ("2026-11-23T10:00:00Z", "2026-11-23T11:00:00Z");
    let table = [
        ("none", vec![class("a", "false", new)], None),
        (
            "the newest",
            vec![class("a", "true", old), class("b", "true", new), class("c", "false", new)],
            Some("b"),
        ),
        ("the first by name", vec![class("b", "true", new), class("a", "true", new)], Some("a")),
    ];
    for (case, classes, expected) in table {
        let found = matching::default_class(&classes);
        assert_eq!(found.as_ref().and_then(|class| class.metadata.name.as_deref()), expected, "{case}");
    }
}

#[test]
fn a_named_volume_must_do() {
    let named = |changes: Value| claim(merged(json!({"spec": {"volumeName": "v"}}), changes));
    let bound = ["v", "v status", "c", "c status"].map(str::to_owned).to_vec();
    let refused =
        |why: &str| vec![format!("Cannot bind to requested volume \"v\": {why}"), "c status".to_owned()];
    let taken = "volume \"v\" already bound to a different claim.".to_owned();
    let of = |spec: Value| json!({"spec": spec});
    let ours = json!({"metadata": {"annotations": {"pv.kubernetes.io/bound-by-controller": "yes"}}});
    let going = json!({"metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}});
    let selects = of(json!({"selector": {"matchLabels": {"a": "b"}}}));
    let attributes = of(json!({"volumeAttributesClassName": "gold"}));
    let table: Vec<(&str, Value, Vec<PersistentVolume>, Vec<String>)> = vec![
        ("it is not there", json!({}), vec![], vec!["c status".to_owned()]),
        ("it is free", json!({}), vec![volume("v", "6Gi", json!({}))], bound.clone()),
        ("it is free, though not selected", selects, vec![volume("v", "6Gi", json!({}))], bound.clone()),
        ("it is meant for it", json!({}), vec![volume("v", "1Gi", claimed(""))], bound),
        (
            "it is too small",
            json!({}),
            vec![volume("v", "1Gi", json!({}))],
            refused("requested PV is too small"),
        ),
        (
            "it is going",
            json!({}),
            vec![volume("v", "6Gi", going)],
            refused("the volume is marked for deletion \"v\""),
        ),
        (
            "it has another class",
            of(json!({"storageClassName": "x"})),
            vec![volume("v", "6Gi", json!({}))],
            refused("storageClassName does not match"),
        ),
        (
            "it has another class of attributes",
            attributes,
            vec![volume("v", "6Gi", json!({}))],
            refused("volumeAttributesClassName does not match"),
        ),
        (
            "it is no device",
            of(json!({"volumeMode": "Block"})),
            vec![volume("v", "6Gi", json!({}))],
            refused("incompatible volumeMode"),
        ),
        (
            "it has other modes",
            of(json!({"accessModes": ["ReadOnlyMany"]})),
            vec![volume("v", "6Gi", json!({}))],
            refused("incompatible accessMode"),
        ),
        (
            "it is another's",
            json!({}),
            vec![volume("v", "6Gi", claimed("other"))],
            vec![taken.clone(), "c status".to_owned()],
        ),
        ("it is another's, and we chose it", ours, vec![volume("v", "6Gi", claimed("other"))], vec![taken]),
    ];
    for (name, changes, volumes, expected) in table {
        let plan = claims::plan(&observed(named(changes), volumes));
        let said = plan.actions.iter().zip(shape(&plan)).map(|(action, short)| match action {
            Action::Event(note) => note.message.clone(),
            _ => short,
        });
        assert_eq!(said.collect::<Vec<String>>(), expected, "{name}");
    }
}

#[test]
fn a_bound_claim_can_lose_its_volume() {
    let bound = |name: Value| {
        claim(json!({"metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
                     "spec": {"volumeName": name}, "status": {"phase": "Bound"}}))
    };
    let lost = |claim, volumes| shape(&claims::plan(&observed(claim, volumes)));
    assert_eq!(lost(bound(Value::Null), vec![]), ["c status", "ClaimLost"]);
    assert_eq!(
        lost(bound(json!("v")), vec![]),
        ["require", "c status", "ClaimLost"],
        "nobody else has seen it"
    );
    assert_eq!(
        lost(bound(json!("v")), vec![volume("v", "6Gi", claimed("x"))]),
        ["c status", "ClaimMisbound"]
    );
    let mut gone = bound(json!("v"));
    gone.status.get_or_insert_default().phase = Some("Lost".to_owned());
    assert_eq!(lost(gone, vec![]), [""; 0]);
}

#[test]
fn a_claim_ref_with_the_right_uid_and_a_wrong_name_is_repaired() {
    let bound = claim(json!({
        "metadata": {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}},
        "spec": {"volumeName": "v"},
        "status": {"phase": "Bound", "accessModes": ["ReadWriteOnce"]},
    }));
    for (field, expected) in [("name", "c"), ("namespace", "ns")] {
        let mut edited = claimed("uid-c");
        edited["spec"]["claimRef"][field] = "other".into();
        edited["status"]["phase"] = "Released".into();
        let plan = claims::plan(&observed(bound.clone(), vec![volume("v", "6Gi", edited)]));
        assert_eq!(shape(&plan), ["v", "v status"], "{field}");
        assert_eq!(patches(&plan)[0]["spec"]["claimRef"][field], expected);
    }
}

#[test]
fn without_a_volume_somebody_is_asked_for_one() {
    let of = |changes: Value, class: Option<StorageClass>, pods: &[&str]| {
        let mut all =
            observed(claim(changes), vec![volume("v", "6Gi", json!({"spec": {"storageClassName": "fast"}}))]);
        all.volumes.retain(|_| pods.first() == Some(&"with a volume"));
        all.class = class.map(Arc::new);
        all.waiting_pods = pods.iter().map(|pod| (*pod).to_owned()).collect();
        claims::plan(&all)
    };
    let fast = json!({"spec": {"storageClassName": "fast"}});
    let asked = of(fast.clone(), Some(class("Immediate")), &[]);
    assert_eq!(shape(&asked), ["c", "ExternalProvisioning"]);
    let annotations = &patches(&asked)[0]["metadata"]["annotations"];
    assert_eq!(annotations["volume.kubernetes.io/storage-provisioner"], "example.com/p");
    assert_eq!(shape(&of(fast.clone(), None, &[])), ["ProvisioningFailed"]);
    let by_hand = json!({"metadata": {"name": "fast"}, "provisioner": "kubernetes.io/no-provisioner"});
    assert_eq!(shape(&of(fast.clone(), Some(object(by_hand)), &[])), ["ProvisioningFailed"]);
    let late = || Some(class("WaitForFirstConsumer"));
    assert_eq!(shape(&of(fast.clone(), late(), &[])), ["WaitForFirstConsumer", "c status"]);
    assert_eq!(shape(&of(fast.clone(), late(), &["p"])), ["WaitForPodScheduled", "c status"]);
    assert_eq!(
        shape(&of(fast.clone(), late(), &["with a volume"]))[0],
        "WaitForPodScheduled",
        "the scheduler chooses"
    );
    let mut placed = fast;
    placed["metadata"]["annotations"]["volume.kubernetes.io/selected-node"] = "n".into();
    assert_eq!(shape(&of(placed, late(), &[])), ["c", "ExternalProvisioning"]);
    let mut open = observed(claim(json!({"spec": {"storageClassName": null}})), vec![]);
    open.claim = Arc::new({
        let mut claim = (*open.claim).clone();
        claim.spec.get_or_insert_default().storage_class_name = None;
        claim
    });
    open.default_class = Some(Arc::new(class("Immediate")));
    assert_eq!(patches(&claims::plan(&open))[0]["spec"], json!({"storageClassName": "fast"}));
}

#[test]
fn drivers_serve_what_was_once_built_in() {
    let name = "volume.kubernetes.io/storage-provisioner";
    let mut asks = observed(claim(json!({"spec": {"storageClassName": "fast"}})), vec![]);
    let class = json!({"metadata": {"name": "fast"}, "provisioner": "kubernetes.io/aws-ebs"});
    asks.class = Some(Arc::new(object(class)));
    assert_eq!(patches(&claims::plan(&asks))[0]["metadata"]["annotations"][name], "ebs.csi.aws.com");
    let old = claim(json!({"metadata": {"annotations": {name: "kubernetes.io/aws-ebs"}}}));
    let said = patches(&claims::plan(&observed(old, vec![])));
    assert_eq!(said[0]["metadata"]["annotations"]["pv.kubernetes.io/migrated-to"], "ebs.csi.aws.com");
}
