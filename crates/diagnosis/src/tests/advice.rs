//! Advice that depends on more than the words of an error.

use serde_json::json;

use super::root_causes::{assert_reports, client_and_server, logging, mounting, with};
use super::{NOW, owner};
use crate::ObjectRef;

#[tokio::test]
async fn a_read_only_mount_of_data_is_made_writable() {
    for (volume, expected) in [
        (json!({"emptyDir": {}}), "remove readOnly from the volumeMount of volume v"),
        (json!({"emptyDir": {}}), r#""readOnly":false"#),
        (json!({"configMap": {"name": "files"}}), "write elsewhere"),
    ] {
        let mut pod = mounting(volume, "/data");
        pod["spec"]["containers"][0]["volumeMounts"][0]["readOnly"] = true.into();
        let cluster =
            logging("ERROR open /data/a: read-only file system").with("configmaps", "files", json!({}));
        assert_reports(cluster.with("pods", "p", pod), expected).await;
    }
}

#[tokio::test]
async fn the_name_of_an_existing_service_is_not_corrected() {
    for (host, rewrites, expected) in [
        ("store.ns.svc.cluster.local.", "store.ns.svc.cluster.local a.test", "remove that rewrite"),
        ("store", "*.ns.svc.cluster.local *.old.svc.cluster.local", "remove that rewrite"),
        ("store", "a.test b.test", "the Service exists"),
        ("store.ns.svc.cluster.locl", "", "correct the host name"),
    ] {
        let mut cluster = client_and_server(&format!("ERROR dial tcp: lookup {host}: no such host"));
        let metadata = json!({"name": "kube-dns", "namespace": "kube-system"});
        cluster.objects.push(("configmaps", json!({"metadata": metadata, "data": {"rewrites": rewrites}})));
        assert_reports(cluster, expected).await;
    }
}

#[tokio::test]
async fn fs_group_is_not_advised_where_it_cannot_help() {
    let init = json!([{"name": "layout", "volumeMounts": [{"name": "v", "mountPath": "/data"}]}]);
    for (volume, init, expected) in [
        (json!({"emptyDir": {}}), init, "init container layout has another runAsUser"),
        (json!({"hostPath": {"path": "/srv"}}), json!([]), "change its owner or mode"),
    ] {
        let mut pod = with(mounting(volume, "/data"), "securityContext", json!({"runAsUser": 472}));
        pod["spec"]["initContainers"] = init;
        let cluster = logging("ERROR open /data/db/a: permission denied").with("pods", "p", pod);
        let report = cluster.explain("Pod", "p").await.to_string();
        assert!(report.contains(expected), "{report}");
        assert!(!report.contains("set fsGroup") && !report.contains(r#""fsGroup""#), "{report}");
    }
}

#[tokio::test]
async fn a_named_workload_mentions_its_autoscaler_and_policy() {
    let mut cluster = client_and_server("");
    let (_, server) =
        cluster.objects.iter_mut().find(|(_, own)| own["metadata"]["name"] == "server").unwrap();
    server["metadata"]["ownerReferences"] = owner("apps/v1", "StatefulSet", "web");
    server["status"]["podIP"] = "10.244.0.3".into();
    let autoscaler = json!({
        "spec": {"scaleTargetRef": {"kind": "StatefulSet", "name": "web"}, "minReplicas": 1, "maxReplicas": 2},
        "status": {
            "desiredReplicas": 2,
            "conditions": [{"type": "ScalingLimited", "status": "True", "reason": "TooManyReplicas"}],
        },
    });
    let cluster = cluster
        .with("statefulsets", "web", json!({"spec": {"replicas": 1}}))
        .with("statefulsets", "other", json!({"spec": {"replicas": 0}}))
        .with("horizontalpodautoscalers", "h", autoscaler)
        .with("networkpolicies", "deny", json!({"spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}));
    for (name, is_mentioned) in [("web", true), ("other", false)] {
        let object = ObjectRef::of_kind("apps/v1", "StatefulSet", "ns", name);
        let cause = crate::explain(&cluster, &object, NOW.parse().unwrap()).await.unwrap();
        assert!(!cause.health.is_problem(), "{cause}");
        for reason in ["TooManyReplicas", "NetworkPolicyDenied"] {
            assert_eq!(cause.to_string().contains(reason), is_mentioned, "{cause}");
        }
    }
}
