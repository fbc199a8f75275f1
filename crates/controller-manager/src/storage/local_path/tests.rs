//! Tables of plans.

use std::sync::Arc;

use api::types::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::StorageClass;
use reconcile::simulation::{Rng, World};
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::{Disposal, PROVISIONER, PendingClaim, Released, cleanup, provision};
use crate::fault_simulation::{Trial, delete, merge, put};
use crate::objects::trimmed_pod::Pod;
use crate::objects::{owners, pods};
use crate::testing::{node, now, object, pod};

fn wanted(claim: Value, class: Value) -> PendingClaim {
    let mut of_claim = json!({
        "metadata": {"name": "data", "namespace": "ns", "uid": "u1", "annotations": {
            "volume.kubernetes.io/storage-provisioner": PROVISIONER, "volume.kubernetes.io/selected-node": "n1"}},
        "spec": {"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    api::patch::merge_patch(&mut of_claim, claim);
    let mut of_class = json!({"metadata": {"name": "local"}, "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"});
    api::patch::merge_patch(&mut of_class, class);
    PendingClaim {
        claim: Arc::new(object(of_claim)),
        class: Arc::new(object(of_class)),
        node: Some(Arc::new(node(
            "n1",
            json!({"metadata": {"labels": {"kubernetes.io/hostname": "host-1"}},
                "status": {"declaredFeatures": ["CortenLocalVolumes"]}}),
        ))),
        root: "/var/lib/volumes".to_owned(),
    }
}

fn created(plan: &Plan) -> Value {
    match plan.actions.last() {
        Some(Action::Create { object, .. }) => object.clone(),
        _ => Value::Null,
    }
}

#[test]
fn a_claim_gets_a_directory_on_its_node() {
    let volume = created(&provision::plan(&wanted(json!({}), json!({}))));
    let spec = &volume["spec"];
    assert_eq!(spec["local"], json!({"path": "/var/lib/volumes/pvc-u1_ns_data"}));
    assert_eq!(spec["hostPath"], Value::Null);
    assert_eq!((&spec["claimRef"]["uid"], &spec["capacity"]), (&json!("u1"), &json!({"storage": "1Gi"})));
    assert_eq!(spec["persistentVolumeReclaimPolicy"], "Delete");
    let terms = &spec["nodeAffinity"]["required"]["nodeSelectorTerms"];
    assert_eq!(terms[0]["matchExpressions"][0]["values"], json!(["host-1"]));
    assert_eq!(volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"], PROVISIONER);
    let chosen = created(&provision::plan(&wanted(
        json!({}),
        json!({"parameters": {"path": "/data/"}, "reclaimPolicy": "Retain"}),
    )));
    assert_eq!(chosen["spec"]["local"]["path"], "/data/pvc-u1_ns_data");
    assert_eq!(chosen["spec"]["persistentVolumeReclaimPolicy"], "Retain");
    let mut nowhere = wanted(json!({}), json!({}));
    nowhere.node = None;
    let rescheduled = provision::plan(&nowhere);
    assert_eq!(rescheduled.actions.iter().map(Action::verb).collect::<Vec<_>>(), ["require", "patch"]);
    let long = created(&provision::plan(&wanted(json!({"metadata": {"name": "x".repeat(253)}}), json!({}))));
    let directory = long["spec"]["local"]["path"].as_str().and_then(|path| path.rsplit('/').next());
    assert_eq!(directory.map(str::len), Some(255));
}

/// A volume as it is provisioned for a kubelet that declares no features.
fn host_path_volume() -> Value {
    let mut old = wanted(json!({}), json!({}));
    old.node = Some(Arc::new(node("n1", json!({}))));
    created(&provision::plan(&old))
}

#[test]
fn an_older_kubelet_gets_a_host_path_volume_which_is_cleaned_up_too() {
    let source = json!({"path": "/var/lib/volumes/pvc-u1_ns_data", "type": "DirectoryOrCreate"});
    let spec = &host_path_volume()["spec"];
    assert_eq!((&spec["hostPath"], &spec["local"]), (&source, &Value::Null));
    let pod = created(&released_with(json!({"spec": {"local": null, "hostPath": source}}), None, true));
    assert_eq!(pod["metadata"]["annotations"]["corten.dev/delete-local-path"], "pvc-u1_ns_data");
}

#[test]
fn host_path_volumes_are_checked_once_their_kubelet_is_upgraded() {
    let end = Trial {
        loops: vec![super::host_path_check::start],
        given: |world| {
            for name in ["upgraded", "old"] {
                world.put(&node(name, json!({"metadata": {"labels": {"kubernetes.io/hostname": name}}})));
            }
            for (name, host) in [("used", "upgraded"), ("unused", "upgraded"), ("waiting", "old")] {
                let claim =
                    json!({"metadata": {"name": name, "namespace": "ns"}, "status": {"phase": "Bound"}});
                put::<PersistentVolumeClaim>(world, claim);
                let claims = world.list::<PersistentVolumeClaim>();
                let claim = claims.iter().find(|one| owners::name(*one) == name).expect("the claim");
                let mut volume = host_path_volume();
                volume["metadata"]["name"] = provision::volume_name(claim).into();
                let spec = &mut volume["spec"];
                spec["claimRef"] = json!({"namespace": "ns", "name": name, "uid": owners::uid(claim)});
                spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"] =
                    json!([host]);
                put::<PersistentVolume>(world, volume);
            }
        },
        deeds: vec![|world| {
            merge::<Node>(
                world,
                "",
                "upgraded",
                json!({"status": {"declaredFeatures": ["CortenLocalVolumes"]}}),
            )
        }],
        others: |world, _| {
            let claims = world.list::<PersistentVolumeClaim>();
            let used = claims.iter().find(|one| owners::name(*one) == "used").expect("the claim");
            let new = world.list::<Pod>().into_iter().find(|pod| !pods::has_ended(pod));
            new.is_some_and(|pod| {
                let name = pods::name(&pod);
                let phase =
                    if name.ends_with(&provision::volume_name(used)) { "Succeeded" } else { "Failed" };
                merge::<Pod>(world, "kube-system", name, json!({"status": {"phase": phase}}))
            })
        },
        open: vec!["lastTransitionTime"],
        ..Trial::default()
    }
    .endure();
    let condition = |name: &str| {
        let claims = end.world.list::<PersistentVolumeClaim>();
        let claim = claims.into_iter().find(|one| owners::name(one) == name)?;
        Some(claim.status?.conditions?.pop()?.status)
    };
    assert_eq!(condition("used").as_deref(), Some("True"));
    assert_eq!(condition("unused").as_deref(), Some("False"));
    assert_eq!(condition("waiting"), None);
    assert!(end.world.list::<Pod>().iter().all(pods::is_being_deleted));
}

#[test]
fn what_a_directory_cannot_be_is_refused() {
    for (claim, class) in [
        (json!({}), json!({"volumeBindingMode": "Immediate"})),
        (json!({"spec": {"volumeMode": "Block"}}), json!({})),
        (json!({"spec": {"accessModes": ["ReadWriteMany"]}}), json!({})),
        (json!({"spec": {"selector": {"matchLabels": {"a": "b"}}}}), json!({})),
        (json!({"spec": {"volumeAttributesClassName": "fast"}}), json!({})),
    ] {
        let plan = provision::plan(&wanted(claim.clone(), class));
        assert!(format!("{plan:?}").contains("ProvisioningFailed"), "{claim}");
        assert_eq!(created(&plan), Value::Null);
    }
    let ours = |changes: Value| provision::is_ours(&wanted(changes, json!({})).claim);
    assert!(ours(json!({})));
    assert!(!ours(json!({"spec": {"volumeName": "v"}})));
    assert!(!ours(
        json!({"metadata": {"annotations": {"volume.kubernetes.io/storage-provisioner": "other"}}})
    ));
}

fn released(phase: Option<&str>, has_node: bool) -> Plan {
    released_with(json!({}), phase, has_node)
}

fn released_with(changes: Value, phase: Option<&str>, has_node: bool) -> Plan {
    disposed(changes, phase, has_node, Disposal::Delete)
}

fn disposed(changes: Value, phase: Option<&str>, has_node: bool, disposal: Disposal) -> Plan {
    let mut volume = created(&provision::plan(&wanted(json!({}), json!({}))));
    volume["metadata"]["uid"] = "uid-v".into();
    volume["status"] = json!({"phase": "Released"});
    api::patch::merge_patch(&mut volume, changes);
    let volume = Arc::new(object(volume));
    let pod = phase.map(|phase| Arc::new(pod("clean", json!({"status": {"phase": phase}}))));
    let image = "busybox".to_owned();
    cleanup::plan(
        &Released { volume, pod, has_node, is_claim_bound_elsewhere: false, disposal, image },
        now(),
    )
}

#[test]
fn a_volume_goes_only_once_the_trash_has_its_entry() {
    let verbs = |disposal: Disposal| {
        disposed(json!({}), None, true, disposal).actions.iter().map(Action::verb).collect::<Vec<_>>()
    };
    let retention = std::time::Duration::from_secs(60);
    let host = Arc::new(crate::testing::node("n1", json!({})));
    let trash = |crowd| Disposal::Trash { node: Arc::clone(&host), retention, crowd };
    let entry = created(&disposed(json!({}), None, true, trash(Vec::new())));
    assert_eq!(entry["metadata"]["name"], "trash-pvc-u1");
    assert_eq!(
        verbs(Disposal::Trashed(Arc::new(object(entry.clone())))),
        ["require", "require", "require", "delete"]
    );
    assert_eq!(verbs(trash(vec![Arc::new(object(entry))])), ["require", "require", "create"], "it is young");
    let scratch = json!({"metadata": {"annotations": {"corten.dev/scratch": "true"}}});
    let scratch = created(&disposed(scratch, None, true, trash(Vec::new())));
    assert_eq!(
        verbs(trash(vec![Arc::new(object(scratch))])),
        ["require", "require", "create", "delete", "event"]
    );
    assert_eq!(verbs(Disposal::DeleteWithoutTrash), ["require", "require", "create", "event"]);
    assert!(verbs(Disposal::Wait).is_empty());
}

#[test]
fn the_cleanup_of_a_volume_that_is_to_be_kept_is_cancelled() {
    for changes in [
        json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}),
        json!({"spec": {"claimRef": null}}),
        json!({"spec": {"claimRef": {"uid": null}}}),
        json!({"status": {"phase": "Bound"}}),
    ] {
        assert_eq!(released_with(changes.clone(), None, true), Plan::default(), "{changes}");
        let plan = released_with(changes.clone(), Some("Pending"), true);
        assert!(
            matches!(&plan.actions[..], [Action::Delete { target, .. }] if target.resource == "pods"),
            "{changes}"
        );
    }
}

#[test]
fn a_released_volume_goes_after_its_directory() {
    let verbs = |plan: &Plan| plan.actions.iter().map(Action::verb).collect::<Vec<_>>();
    let starts = released(None, true);
    assert_eq!(verbs(&starts), ["require", "require", "create"], "the claim and the volume are reread");
    let pod = created(&starts);
    assert_eq!(pod["metadata"]["name"], "clean-pvc-u1");
    assert_eq!(pod["metadata"]["annotations"]["corten.dev/delete-local-path"], "pvc-u1_ns_data");
    assert_eq!(pod["spec"]["nodeSelector"], json!({"kubernetes.io/hostname": "host-1"}));
    assert_eq!(pod["spec"]["volumes"][0]["hostPath"]["path"], "/var/lib/volumes");
    assert_eq!(
        pod["spec"]["containers"][0]["command"],
        json!(["rm", "-rf", "--", "/volumes/pvc-u1_ns_data"])
    );
    assert_eq!(verbs(&released(Some("Running"), true)), [""; 0]);
    assert_eq!(verbs(&released(Some("Failed"), true)), ["event", "delete"]);
    assert_eq!(verbs(&released(Some("Succeeded"), true)), ["delete"]);
    assert_eq!(verbs(&released(None, false)), ["require", "require", "delete"], "it went with its node");
}

/// Runs the pods that take directories away.
fn kubelet(world: &mut World, _: &mut Rng) -> bool {
    let new = world.list::<Pod>().into_iter().find(|pod| !pods::has_ended(pod));
    new.is_some_and(|pod| {
        merge::<Pod>(world, "kube-system", pods::name(&pod), json!({"status": {"phase": "Succeeded"}}))
    })
}

#[test]
fn in_any_order_and_with_faults_a_claim_has_one_volume_and_it_goes_after_it() {
    let end = Trial {
        loops: vec![super::start, super::start_cleaning],
        given: |world| {
            world.put(&node("n", json!({})));
            put::<StorageClass>(
                world,
                json!({"metadata": {"name": "local"}, "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}),
            );
            for name in ["goes", "stays"] {
                let annotations = json!({"volume.kubernetes.io/storage-provisioner": PROVISIONER, "volume.kubernetes.io/selected-node": "n"});
                let metadata = json!({"name": name, "namespace": "ns", "annotations": annotations});
                let spec = json!({"storageClassName": "local", "accessModes": ["ReadWriteOnce"]});
                put::<PersistentVolumeClaim>(world, json!({"metadata": metadata, "spec": spec}));
            }
        },
        deeds: vec![
            |world| {
                let has_volume = world.list::<PersistentVolume>().len() == 2;
                has_volume && delete::<PersistentVolumeClaim>(world, "ns", "goes")
            },
            |world| {
                let is_its = |volume: &PersistentVolume| {
                    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
                    claim.is_some_and(|claim| claim.name.as_deref() == Some("goes"))
                };
                let released = world.list::<PersistentVolume>().into_iter().find(is_its).expect("it was made");
                let name = owners::name(&released);
                merge::<PersistentVolume>(world, "", name, json!({"status": {"phase": "Released"}}))
            },
        ],
        others: kubelet,
        ..Trial::default()
    }
    .endure();
    let [left] = &end.world.list::<PersistentVolume>()[..] else {
        panic!("{:?}", end.names("persistentvolumes"))
    };
    let claim = left.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.name.clone());
    assert_eq!(claim.as_deref(), Some("stays"));
}

#[test]
fn a_claim_is_provisioned_once_the_class_in_its_annotation_exists() {
    let end = Trial {
        loops: vec![super::start],
        given: |world| {
            world.put(&node("n", json!({})));
            let annotations = json!({
                "volume.kubernetes.io/storage-provisioner": PROVISIONER,
                "volume.kubernetes.io/selected-node": "n",
                "volume.beta.kubernetes.io/storage-class": "local",
            });
            let metadata = json!({"name": "c", "namespace": "ns", "annotations": annotations});
            put::<PersistentVolumeClaim>(
                world,
                json!({"metadata": metadata, "spec": {"accessModes": ["ReadWriteOnce"]}}),
            );
        },
        deeds: vec![|world| {
            put::<StorageClass>(
                world,
                json!({"metadata": {"name": "local"}, "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}),
            );
            true
        }],
        ..Trial::default()
    }
    .endure();
    assert_eq!(end.names("persistentvolumes").len(), 1);
}

#[test]
fn a_claim_whose_volume_is_deleted_before_it_is_bound_gets_another() {
    let end = Trial {
        loops: vec![super::start],
        given: |world| {
            let PendingClaim { claim, class, .. } = wanted(json!({"metadata": {"uid": null}}), json!({}));
            world.put(&node("n1", json!({})));
            world.put(&*class);
            world.put(&*claim);
        },
        deeds: vec![|world| {
            let volume = world.list::<PersistentVolume>().pop();
            volume.is_some_and(|one| delete::<PersistentVolume>(world, "", owners::name(&one)))
        }],
        ..Trial::default()
    }
    .endure();
    assert_eq!(end.names("persistentvolumes").len(), 1);
}

#[test]
fn a_volume_that_undo_swapped_out_goes_only_to_a_trash_that_can_keep_it() {
    use component_rules::undo_keys::TRASH_WHEN_RELEASED;
    use component_rules::volume_trash::MINIMUM_AGE_FEATURE;
    let pressure = json!([{"type": "DiskPressure", "status": "True"}]);
    for (claim, status, is_trashed) in [
        ("u1", Some(json!({"declaredFeatures": [MINIMUM_AGE_FEATURE]})), true),
        ("u2", Some(json!({"declaredFeatures": [MINIMUM_AGE_FEATURE]})), false),
        ("u1", Some(json!({"declaredFeatures": [MINIMUM_AGE_FEATURE], "conditions": pressure})), false),
        ("u1", Some(json!({})), false),
        ("u1", None, false),
    ] {
        let disposal = status.clone().map_or(Disposal::Delete, |status| Disposal::Trash {
            node: Arc::new(crate::testing::node("n1", json!({"status": status}))),
            retention: std::time::Duration::from_secs(60),
            crowd: Vec::new(),
        });
        let spec = json!({"persistentVolumeReclaimPolicy": "Retain"});
        let offered = json!({"metadata": {"annotations": {TRASH_WHEN_RELEASED: claim}}, "spec": spec});
        let plan = disposed(offered, None, true, disposal);
        assert!(plan.actions.iter().all(|action| ["patch", "event"].contains(&action.verb())), "{plan:?}");
        assert_eq!(format!("{plan:?}").contains("\"Delete\""), is_trashed, "{claim} {status:?}");
    }
}
