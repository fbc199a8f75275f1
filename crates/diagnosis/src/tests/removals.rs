//! Advice names the claims, volumes and Secrets that following it would remove.

use serde_json::{Value, json};

use super::root_causes::{event, logging, mounting, update, with};
use super::{Cluster, EARLIER, JUST_NOW, crashing, owner, pod};
use crate::Effect;

/// A cluster with the claim `data`, which is bound to the volume `v`.
fn with_claim(metadata: Value, policy: &str) -> Cluster {
    let claim = json!({"metadata": metadata, "spec": {"volumeName": "v"}, "status": {"phase": "Bound"}});
    let mut cluster = logging("").with("persistentvolumeclaims", "data", claim);
    let volume = json!({"metadata": {"name": "v"}, "spec": {"persistentVolumeReclaimPolicy": policy}});
    cluster.objects.push(("persistentvolumes", volume));
    cluster
}

#[tokio::test]
async fn a_patch_that_replaces_the_owner_of_a_claim_is_no_fix() {
    for (claim_owner, effect) in [("other", Effect::Fix), ("p", Effect::Choice)] {
        let unready = pod(json!({"ready": false, "state": {"running": {"startedAt": EARLIER}}}));
        let mut unready = with(unready, "readinessProbe", json!({"httpGet": {"port": 81}}));
        unready["metadata"]["ownerReferences"] = owner("apps/v1", "DaemonSet", "web");
        let cluster = with_claim(json!({"ownerReferences": owner("v1", "Pod", claim_owner)}), "Delete")
            .with("pods", "p", with(unready, "ports", json!([{"containerPort": 80}])))
            .with("events", "e", event("Unhealthy", "Readiness probe failed: connection refused"));
        let cause = Cluster { open_port: Some(80), ..cluster }.explain("Pod", "p").await;
        assert_eq!(cause.commands[0].effect, effect, "{cause}");
        let caution =
            "replacing the Pods of daemonset.apps/web removes persistentvolume/v, persistentvolumeclaim/data";
        assert_eq!(cause.to_string().contains(caution), effect == Effect::Choice, "{cause}");
    }
}

#[tokio::test]
async fn removing_a_finalizer_names_what_the_object_owns() {
    let owned = json!({"ownerReferences": owner("a.test/v1", "Widget", "w")});
    let held = json!({"metadata": {"deletionTimestamp": EARLIER, "finalizers": ["a.test/hold"]}});
    for (forbidden, expected) in [
        ("none", "deleting widget.a.test/w removes persistentvolumeclaim/data, secret/login\n"),
        ("secrets", "may remove claims or Secrets that could not be listed"),
    ] {
        let cluster = with_claim(json!({"ownerReferences": owner("apps/v1", "StatefulSet", "db")}), "Retain")
            .with("statefulsets", "db", json!({"metadata": owned}))
            .with("secrets", "login", json!({"metadata": owned}))
            .with("secrets", "other", json!({}))
            .with("widgets", "w", held.clone());
        let cause = Cluster { forbidden, ..cluster }.explain_in("a.test/v1", "Widget", "w").await;
        assert!(cause.to_string().contains(expected), "{cause}");
    }
}

#[tokio::test]
async fn fewer_replicas_are_advised_with_the_claims_that_go_with_them() {
    for policy in ["Delete", "Retain"] {
        let mut first = with(crashing(), "ports", json!([{"containerPort": 80, "hostPort": 80}]));
        first["metadata"]["ownerReferences"] = owner("apps/v1", "StatefulSet", "db");
        let mut second = first.clone();
        second["spec"]["nodeName"] = "".into();
        second["status"] = json!({"conditions": [{"type": "PodScheduled", "status": "False"}]});
        let spec = json!({
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": policy},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
        });
        let cluster = logging("")
            .with("statefulsets", "db", json!({"spec": spec}))
            .with("persistentvolumeclaims", "data-db-1", json!({}))
            .with("persistentvolumeclaims", "data-db-other-1", json!({}))
            .with("pods", "db-0", first)
            .with("pods", "db-1", second);
        let report = cluster.explain("Pod", "db-1").await.to_string();
        let caution = "scaling statefulset.apps/db down can remove persistentvolumeclaim/data-db-1\n";
        assert_eq!(report.contains(caution), policy == "Delete", "{report}");
    }
}

#[tokio::test]
async fn a_helm_rollback_names_what_the_last_revision_added() {
    let release = json!({"meta.helm.sh/release-name": "shop", "meta.helm.sh/release-namespace": "ns"});
    let created = |time: &str| json!({"annotations": release, "creationTimestamp": time});
    let mut pod = crashing();
    pod["metadata"]["annotations"] = release.clone();
    let cluster = with_claim(created(JUST_NOW), "Retain")
        .with("secrets", "login", json!({"metadata": created(EARLIER)}))
        .with("secrets", "sh.helm.release.v1.shop.v1", json!({"metadata": {"creationTimestamp": EARLIER}}))
        .with("secrets", "sh.helm.release.v1.shop.v2", json!({"metadata": {"creationTimestamp": JUST_NOW}}))
        .with("pods", "p", pod);
    let report = cluster.explain("Pod", "p").await.to_string();
    assert!(report.contains("helm rollback can remove persistentvolumeclaim/data\n"), "{report}");
}

#[tokio::test]
async fn a_terminating_claim_is_rescued_by_undo() {
    let user = mounting(json!({"persistentVolumeClaim": {"claimName": "data"}}), "/data");
    let changes = vec![update("persistentvolumeclaims", "data", "metadata.deletionTimestamp", 7)];
    let cluster = with_claim(json!({"deletionTimestamp": EARLIER}), "Delete").with("pods", "p", user);
    let cause = Cluster { changes, ..cluster }.explain("PersistentVolumeClaim", "data").await;
    assert_eq!(cause.commands[0].line, "kubectl -n ns undo persistentvolumeclaim/data", "{cause}");
    assert!(
        cause.to_string().contains("deleting pod/p removes persistentvolume/v, persistentvolumeclaim/data"),
        "{cause}"
    );
}
