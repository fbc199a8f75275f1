//! Tables of plans.

use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use api::types::storage::v1::VolumeAttachment;
use reconcile::simulation::{Dice, World};
use reconcile::{Action, Plan};
use serde_json::{Value, json};

use super::{Observed, Use, plan};
use crate::fault_simulation::{Trial, merge, put};
use crate::informers::trimmed_pod::Pod;
use crate::objects::owners;
use crate::testing::{node, now, object, pod};

const KNOWN_AS: &str = "kubernetes.io/csi/d^h-v";

fn volume(changes: Value) -> Arc<PersistentVolume> {
    let mut volume = json!({"metadata": {"name": "v"}, "spec": {
        "accessModes": ["ReadWriteOnce"], "csi": {"driver": "d", "volumeHandle": "h-v"}}});
    api::patch::merge_patch(&mut volume, changes);
    Arc::new(object(volume))
}

fn attachment(node: &str, changes: Value) -> Arc<VolumeAttachment> {
    let mut attachment = json!({"metadata": {"name": format!("csi-{node:0>64}"), "uid": "u"},
        "spec": {"attacher": "d", "nodeName": node, "source": {"persistentVolumeName": "v"}}});
    api::patch::merge_patch(&mut attachment, changes);
    Arc::new(object(attachment))
}

fn attached() -> Value {
    json!({"status": {"attached": true}})
}

/// A node, whether a pod on it uses the volume, the volume's attachments to it and to another.
fn observed(changes: Value, uses: bool, here: Option<Value>, elsewhere: bool, of_volume: Value) -> Observed {
    let mut managed = json!({"metadata": {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}});
    api::patch::merge_patch(&mut managed, changes);
    let volume = volume(of_volume);
    let one = Use {
        volume: Arc::clone(&volume),
        pods: vec![Arc::new(pod("p", json!({})))],
        elsewhere: elsewhere.then(|| attachment("b", attached())).into_iter().collect(),
        rivals: elsewhere.then(|| "other".to_owned()).into_iter().collect(),
    };
    let attachments = here.map(|changes| (attachment("a", changes), Some(volume)));
    let idle = attachments.iter().map(|(one, _)| (owners::name(&**one).to_owned(), now())).collect();
    Observed {
        name: "a".to_owned(),
        node: Some(Arc::new(node("a", managed))),
        uses: uses.then(|| ("v".to_owned(), one)).into_iter().collect(),
        attachments: attachments.into_iter().collect(),
        idle,
    }
}

fn plan_of(changes: Value, uses: bool, here: Option<Value>, elsewhere: bool, of_volume: Value) -> Plan {
    plan::plan(&observed(changes, uses, here, elsewhere, of_volume), now())
}

fn verbs(plan: &Plan) -> Vec<&'static str> {
    plan.actions.iter().map(Action::verb).collect()
}

#[test]
fn a_volume_is_attached_where_a_pod_uses_it() {
    let none = || json!({});
    let first = plan_of(none(), true, None, false, none());
    let [Action::Create { object: created, .. }] = &first.actions[..] else { panic!("{first:?}") };
    // Computed with sha256sum over handle, driver and node.
    assert_eq!(
        created["metadata"]["name"],
        "csi-c9089c80e710230c12d1008df084317ad3bb6aa7b029b5da842d7b7047da5061"
    );
    assert_eq!(
        created["spec"],
        json!({"attacher": "d", "nodeName": "a", "source": {"persistentVolumeName": "v"}})
    );
    assert_eq!(verbs(&plan_of(none(), true, Some(none()), false, none())), [""; 0], "the driver works on it");
    let told = plan_of(none(), true, Some(attached()), false, none());
    assert_eq!(verbs(&told), ["patch", "event"]);
    assert!(format!("{told:?}").contains(KNOWN_AS));
    assert!(format!("{told:?}").contains("SuccessfulAttachVolume"));
    let knows = json!({"status": {"volumesAttached": [{"name": KNOWN_AS, "devicePath": ""}]}});
    assert_eq!(plan_of(knows, true, Some(attached()), false, none()), Plan::default());
    let by_itself = json!({"metadata": {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": null}}});
    assert_eq!(plan_of(by_itself, true, None, false, none()), Plan::default());
    let broken = json!({"status": {"attached": false, "attachError": {"message": "no"}}});
    assert!(
        format!("{:?}", plan_of(none(), true, Some(broken), false, none())).contains("FailedAttachVolume")
    );
}

#[test]
fn a_volume_of_one_node_waits_until_the_other_has_let_it_go() {
    let waits = plan_of(json!({}), true, None, true, json!({}));
    assert_eq!(verbs(&waits), ["event"]);
    let text = r#"Multi-Attach error for volume \"v\" Volume is already used by pod(s) other"#;
    assert!(format!("{waits:?}").contains(text), "{waits:?}");
    let many = json!({"spec": {"accessModes": ["ReadWriteMany"]}});
    assert_eq!(verbs(&plan_of(json!({}), true, None, true, many)), ["create"]);
}

#[test]
fn nothing_is_detached_under_a_nodes_hands() {
    let unused = |changes: Value| {
        let mut all = json!({"status": {"volumesAttached": [{"name": KNOWN_AS, "devicePath": ""}]}});
        api::patch::merge_patch(&mut all, changes);
        observed(all, false, Some(attached()), false, json!({}))
    };
    // Some minutes after the last user went.
    let detach = |changes: Value, minutes| plan::plan(&unused(changes), now() + Duration::from_mins(minutes));
    let in_use = |ready: &str| {
        let conditions =
            json!([{"type": "Ready", "status": ready, "lastTransitionTime": "2026-11-23T08:00:00Z"}]);
        json!({"status": {"volumesInUse": [KNOWN_AS], "conditions": conditions}})
    };
    assert_eq!(verbs(&detach(json!({}), 0)), ["patch", "delete"], "the node is told first");
    assert_eq!(verbs(&detach(in_use("True"), 60)), [""; 0]);
    let waits = detach(in_use("Unknown"), 2);
    assert_eq!((verbs(&waits), waits.wake_after), (vec![], Some(Duration::from_mins(4))));
    assert_eq!(verbs(&detach(in_use("Unknown"), 6)), ["patch", "delete"]);
    let never = Observed { idle: [].into(), ..unused(in_use("Unknown")) };
    assert_eq!(verbs(&plan::plan(&never, now() + Duration::from_mins(60))), [""; 0]);
    let mut off = in_use("True");
    off["spec"] = json!({"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]});
    assert_eq!(verbs(&detach(off, 0)), ["patch", "delete"]);
    let gone = Observed { node: None, ..unused(json!({})) };
    assert_eq!(verbs(&plan::plan(&gone, now())), ["delete"]);
    let mut other = (*attachment("a", attached())).clone();
    other.metadata.name = Some("of-somebody-else".to_owned());
    let others = Observed { attachments: vec![(Arc::new(other), Some(volume(json!({}))))], ..gone };
    assert_eq!(verbs(&plan::plan(&others, now())), [""; 0], "another's attachment is not ours to end");
}

#[test]
fn a_pod_has_its_volumes_until_nothing_of_it_runs() {
    let going = json!({"deletionTimestamp": "2026-11-23T11:59:00Z"});
    let with = |states: &[&str]| -> Value {
        let one = |state: &&str| {
            json!({"name": "c", "image": "i", "imageID": "i", "ready": false,
            "restartCount": 0, "state": {*state: {"exitCode": 0}}})
        };
        states.iter().map(one).collect()
    };
    let table = [
        ("it runs", json!({}), json!({"phase": "Running"}), false),
        ("it has ended", json!({}), json!({"phase": "Failed"}), true),
        ("it crashes again and again", json!({}), json!({"containerStatuses": with(&["waiting"])}), false),
        ("it is going", going.clone(), json!({"containerStatuses": with(&["terminated", "running"])}), false),
        (
            "it is all but gone",
            going.clone(),
            json!({"containerStatuses": with(&["terminated", "waiting"])}),
            true,
        ),
        ("it never began", going, json!({}), true),
    ];
    for (case, metadata, status, expected) in table {
        let pod = pod("p", json!({"metadata": metadata, "status": status}));
        assert_eq!(super::is_over(&pod), expected, "{case}");
    }
}

/// Attaches what is asked for, as a driver would.
fn driver(world: &mut World, _: &mut Dice) -> bool {
    let is_new = |one: &VolumeAttachment| one.status.as_ref().is_none_or(|status| !status.attached);
    let new = world.list::<VolumeAttachment>().into_iter().find(is_new);
    new.is_some_and(|one| merge::<VolumeAttachment>(world, "", owners::name(&one), attached()))
}

#[test]
fn in_any_order_and_with_faults_a_volume_follows_its_pod() {
    fn user(name: &str, node: &str) -> Pod {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]);
        pod(name, json!({"spec": {"nodeName": node, "volumes": volumes}}))
    }
    let end = Trial {
        loops: vec![super::start],
        given: |world| {
            let managed = json!({"metadata": {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}});
            ["a", "b"].iter().for_each(|name| world.put(&node(name, managed.clone())));
            put::<PersistentVolumeClaim>(world, json!({"metadata": {"name": "c", "namespace": "ns"}, "spec": {"volumeName": "v"}}));
            let uid = world.list::<PersistentVolumeClaim>().remove(0).metadata.uid;
            let bound = json!({"spec": {"claimRef": {"name": "c", "namespace": "ns", "uid": uid}}});
            world.put(&*volume(bound));
            world.put(&user("p", "a"));
        },
        deeds: vec![
            |world| {
                let is_told = |node: &Node| node.status.as_ref().is_some_and(|status| status.volumes_attached.is_some());
                let is_attached = world.list::<Node>().iter().any(is_told);
                is_attached && {
                    world.put(&user("q", "b"));
                    true
                }
            },
            |world| {
                world.take::<Pod>(&api::ObjectKey::new("ns", "p"));
                true
            },
        ],
        others: driver,
        ..Trial::default()
    }
    .endure();
    let [only] = &end.world.list::<VolumeAttachment>()[..] else {
        panic!("{:?}", end.names("volumeattachments"))
    };
    assert_eq!(only.spec.node_name, "b");
    assert_eq!(end.objects["nodes//a"]["status"]["volumesAttached"], json!([]));
    assert_eq!(end.objects["nodes//b"]["status"]["volumesAttached"][0]["name"], KNOWN_AS);
}
