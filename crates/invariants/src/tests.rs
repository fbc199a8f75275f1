//! Each invariant is broken by a planted fault, and holds for the history next to it.

use api::Object;
use serde_json::{Value, json};

use crate::{Event, check};

/// A history in the Namespace `ns`. An object's UID is its name.
#[derive(Clone, Default)]
struct History(Vec<Event>);

impl History {
    fn put(self, kind: &str, name: &str, fields: Value) -> Self {
        let is_namespaced = !matches!(kind, "Namespace" | "Node" | "PersistentVolume" | "VolumeAttachment");
        let namespace = if is_namespaced { "ns" } else { "" };
        let metadata = json!({"name": name, "namespace": namespace, "uid": name, "generation": 1});
        self.push(json!({"kind": kind, "metadata": metadata}), fields, false)
    }

    fn patch(self, name: &str, fields: Value) -> Self {
        let last = self.last(name);
        self.push(last, fields, false)
    }

    fn delete(self, name: &str) -> Self {
        let last = self.last(name);
        self.push(last, json!({}), true)
    }

    /// A Ready Pod labelled `app=web`.
    fn pod(self, name: &str, owner: &str, fields: Value) -> Self {
        let mut pod = json!({
            "metadata": {"labels": {"app": "web"}, "ownerReferences": owned_by(owner)},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        api::patch::merge_patch(&mut pod, fields);
        self.put("Pod", name, pod)
    }

    fn last(&self, name: &str) -> Value {
        self.0.iter().rfind(|event| event.object.name() == name).unwrap().object.clone().into_value()
    }

    fn push(mut self, mut object: Value, fields: Value, is_deleted: bool) -> Self {
        api::patch::merge_patch(&mut object, fields);
        let revision = self.0.len() as u64 + 1;
        self.0.push(Event { revision, object: Object::from_value(object).unwrap(), is_deleted });
        self
    }

    fn broken(self) -> String {
        check(self.0, &[]).iter().map(|violation| violation.invariant).collect::<Vec<_>>().join(",")
    }
}

fn owned_by(name: &str) -> Value {
    json!([{"apiVersion": "v1", "kind": "Owner", "name": name, "uid": name, "controller": true}])
}

fn replicas(count: i64) -> Value {
    json!({"spec": {"replicas": count}})
}

fn selecting(mut object: Value) -> Value {
    object["spec"]["selector"] = json!({"matchLabels": {"app": "web"}});
    object
}

/// Three replicas; one may be unavailable, and one may be extra.
fn complete_deployment() -> History {
    let strategy =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": 1}});
    let status =
        json!({"observedGeneration": 1, "replicas": 3, "updatedReplicas": 3, "availableReplicas": 3});
    let set = selecting(json!({"metadata": {"ownerReferences": owned_by("web")}, "spec": {"replicas": 3}}));
    let history = History::default()
        .put("Deployment", "web", json!({"spec": {"replicas": 3, "strategy": strategy}}))
        .put("ReplicaSet", "old", set);
    let history = ["a", "b", "c"].iter().fold(history, |history, name| history.pod(name, "old", json!({})));
    history.patch("web", json!({"status": status}))
}

#[test]
fn ready_floor() {
    assert_eq!(complete_deployment().patch("old", replicas(2)).broken(), "");
    assert_eq!(complete_deployment().patch("old", replicas(1)).broken(), "ready-floor");
    assert_eq!(complete_deployment().patch("web", replicas(1)).patch("old", replicas(1)).broken(), "");
}

#[test]
fn surge_ceiling() {
    let new =
        |count: i64| json!({"metadata": {"ownerReferences": owned_by("web")}, "spec": {"replicas": count}});
    assert_eq!(complete_deployment().put("ReplicaSet", "new", new(1)).broken(), "");
    assert_eq!(complete_deployment().put("ReplicaSet", "new", new(2)).broken(), "surge-ceiling");
    assert_eq!(complete_deployment().delete("a").pod("d", "old", json!({})).broken(), "");
    assert_eq!(complete_deployment().pod("d", "old", json!({})).broken(), "surge-ceiling");
}

fn attached(mode: &str) -> History {
    let volume = json!({"spec": {"accessModes": [mode], "csi": {"driver": "d", "volumeHandle": "disk"}}});
    History::default()
        .put("PersistentVolume", "pv", volume.clone())
        .put("PersistentVolume", "twin", volume)
        .put(
            "VolumeAttachment",
            "first",
            json!({"spec": {"nodeName": "n1", "source": {"persistentVolumeName": "pv"}}}),
        )
}

#[test]
fn single_attachment() {
    let attach = |history: History| {
        let spec = json!({"nodeName": "n2", "source": {"persistentVolumeName": "twin"}});
        history.put("VolumeAttachment", "second", json!({"spec": spec})).broken()
    };
    assert_eq!(attach(attached("ReadWriteOnce")), "single-attachment");
    assert_eq!(attach(attached("ReadWriteOnce").delete("first")), "");
    assert_eq!(attach(attached("ReadWriteMany")), "");
}

#[test]
fn no_detach_while_mounted() {
    let name = "kubernetes.io/csi/d^disk";
    let status = json!({
        "volumesInUse": [name], "volumesAttached": [{"name": name}], "conditions": [{"type": "Ready", "status": "True"}],
    });
    let mounted = attached("ReadWriteOnce").put("Node", "n1", json!({"status": status}));
    let detach =
        |status: Value| mounted.clone().patch("n1", json!({"status": status})).delete("first").broken();
    assert_eq!(detach(json!({"volumesAttached": []})), "no-detach-while-mounted");
    assert_eq!(detach(json!({"volumesInUse": []})), "");
    assert_eq!(detach(json!({"conditions": []})), "");
}

#[test]
fn one_pod_per_ordinal_and_index() {
    let ordinal = json!({
        "metadata": {"generateName": "db-", "labels": {"statefulset.kubernetes.io/pod-name": "db-0"}},
        "spec": {"hostname": "db-0"},
    });
    let index = json!({"metadata": {"annotations": {"batch.kubernetes.io/job-completion-index": "0"}}});
    for (fields, invariant) in [(ordinal, "one-pod-per-ordinal"), (index, "one-pod-per-index")] {
        let first =
            History::default().put("Job", "job", selecting(json!({}))).pod("a", "job", fields.clone());
        assert_eq!(first.clone().delete("a").pod("b", "job", fields.clone()).broken(), "");
        assert_eq!(first.pod("b", "job", fields).broken(), invariant);
    }
}

#[test]
fn completions() {
    let succeeded = json!({"status": {"phase": "Succeeded"}});
    let complete =
        json!({"status": {"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]}});
    let job = History::default().put("Job", "job", json!({"spec": {"completions": 1}}));
    let one = job.pod("a", "job", succeeded.clone());
    assert_eq!(one.clone().patch("job", complete.clone()).broken(), "");
    assert_eq!(one.pod("b", "job", succeeded).patch("job", complete).broken(), "completions");
}

#[test]
fn one_job_per_schedule() {
    let at = |time: &str| {
        let annotations = json!({"batch.kubernetes.io/cronjob-scheduled-timestamp": time});
        json!({"metadata": {"annotations": annotations, "ownerReferences": owned_by("cron")}})
    };
    let first = History::default().put("Job", "a", at("12:00")).delete("a");
    assert_eq!(first.clone().put("Job", "b", at("12:01")).broken(), "");
    assert_eq!(first.put("Job", "b", at("12:00")).broken(), "one-job-per-schedule");
}

#[test]
fn live_owner() {
    let annotations = json!({"invariants.corten.dev/only-garbage-collected": "true"});
    let owned = History::default().put("Widget", "owner", json!({})).put(
        "Secret",
        "secret",
        json!({"metadata": {"annotations": annotations, "ownerReferences": owned_by("owner")}}),
    );
    assert_eq!(owned.clone().delete("owner").delete("secret").broken(), "");
    assert_eq!(owned.delete("secret").broken(), "live-owner");
}

#[test]
fn empty_namespace() {
    let filled = History::default().put("Namespace", "ns", json!({})).put("Widget", "a", json!({}));
    let emptied = filled.clone().delete("a").delete("ns");
    assert_eq!(emptied.clone().broken(), "");
    assert_eq!(emptied.put("Widget", "b", json!({})).broken(), "empty-namespace");
    assert_eq!(filled.delete("ns").broken(), "empty-namespace");
}

#[test]
fn disruption_budget() {
    let evict = |history: History, name: &str| {
        let conditions = json!([{"type": "Ready", "status": "True"}, {"reason": "EvictionByEvictionAPI"}]);
        history.patch(name, json!({"status": {"conditions": conditions}})).delete(name)
    };
    let budget = selecting(json!({"status": {"desiredHealthy": 2}}));
    let guarded = complete_deployment().put("PodDisruptionBudget", "budget", budget);
    assert_eq!(evict(guarded.clone(), "a").broken(), "");
    assert_eq!(evict(guarded.clone().delete("b"), "a").broken(), "", "the status may lag behind a deletion");
    assert_eq!(evict(evict(guarded, "a"), "b").broken(), "disruption-budget");
}

#[test]
fn unique_values() {
    let ready = json!([{"type": "Ready", "status": "True"}]);
    let host_port = json!({"nodeName": "n", "containers": [{"ports": [{"hostPort": 80}]}]});
    let device = json!({"devices": {"results": [{"driver": "d", "pool": "p", "device": "gpu"}]}});
    for (kind, fields, invariant) in [
        ("Service", json!({"spec": {"clusterIPs": ["10.96.0.9"]}}), "unique-ip"),
        ("Service", json!({"spec": {"clusterIPs": ["None"]}}), ""),
        ("Service", json!({"spec": {"ports": [{"nodePort": 30000}]}}), "unique-port"),
        ("Pod", json!({"status": {"podIPs": [{"ip": "10.244.0.2"}], "conditions": ready}}), "unique-ip"),
        ("Pod", json!({"spec": host_port, "status": {"conditions": ready}}), "unique-port"),
        ("Node", json!({"spec": {"podCIDRs": ["10.244.0.0/24"]}}), "unique-cidr"),
        (
            "PersistentVolumeClaim",
            json!({"spec": {"volumeName": "pv"}, "status": {"phase": "Bound"}}),
            "unique-binding",
        ),
        ("ResourceClaim", json!({"status": {"allocation": device}}), "unique-binding"),
    ] {
        let first = History::default().put(kind, "a", fields.clone());
        assert_eq!(first.clone().delete("a").put(kind, "b", fields.clone()).broken(), "");
        assert_eq!(first.put(kind, "b", fields).broken(), invariant);
    }
}

#[test]
fn gaps_and_annotations_exempt_and_the_order_of_arrival_does_not_matter() {
    let broken = complete_deployment().patch("old", replicas(1));
    let skip = json!({"metadata": {"annotations": {"invariants.corten.dev/skip": "unique-ip,ready-floor"}}});
    assert_eq!(complete_deployment().put("Namespace", "ns", skip).patch("old", replicas(1)).broken(), "");
    assert_eq!(check(broken.0.clone(), &[7..=7]), []);
    let twice_and_reversed = broken.0.iter().chain(&broken.0).rev().cloned().collect();
    assert_eq!(History(twice_and_reversed).broken(), "ready-floor");
}
