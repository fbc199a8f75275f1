//! A specific remedy needs cluster state that confirms it, and healthy workloads are not listed.

use serde_json::{Value, json};

use super::root_causes::{client_and_server, event, logging, mounting, update, with};
use super::{Cluster, EARLIER, JUST_NOW, NOW, crashing, owner, pod, running};
use crate::ObjectRef;

async fn assert_advice(cluster: Cluster, expected: &str, misleading: &str) {
    let report = cluster.explain("Pod", "p").await.to_string();
    assert!(report.contains(expected) && !report.contains(misleading), "{expected:?}: {report}");
}

fn claim_user() -> Value {
    mounting(json!({"persistentVolumeClaim": {"claimName": "data"}}), "/d")
}

/// A Service whose only Pod runs this command, and has port 6379 open on its loopback address.
fn serving(command: &str) -> Cluster {
    let mut cluster = Cluster { open_port: Some(6379), ..client_and_server("") };
    cluster.object("server")["spec"]["containers"][0]["command"] = json!(["sh", "-c", command]);
    cluster.object("server")["status"]["podIP"] = "10.244.0.3".into();
    cluster.object("p")["status"]["podIP"] = "10.244.0.2".into();
    cluster
}

#[tokio::test]
async fn a_loopback_address_counts_unless_the_pod_ip_is_served() {
    for (command, is_probed, expected) in [
        ("serve 6379 --bind 127.0.0.1", false, "LoopbackOnly"),
        ("serve --bind 127.0.0.1:6379", false, "LoopbackOnly"),
        ("serve --bind 127.0.0.1:6379", true, ""),
        ("serve --bind 127.0.0.1:9000", false, ""),
        ("admin --bind 127.0.0.1 & serve --bind 0.0.0.0", false, ""),
    ] {
        let mut cluster = serving(command);
        if is_probed {
            cluster.object("server")["spec"]["containers"][0]["readinessProbe"] =
                json!({"tcpSocket": {"port": 6379}});
        }
        assert_eq!(cluster.explain("Service", "store").await.reason, expected, "{command}");
    }
}

#[tokio::test]
async fn a_trace_says_which_address_was_tested() {
    let [from, to] = ["p", "server"].map(|name| ObjectRef::of_kind("v1", "Pod", "ns", name));
    let cause = crate::trace(&serving("serve"), &from, &to, None, NOW.parse().unwrap()).await.unwrap();
    assert!(cause.to_string().contains("on the loopback address; the Pod's IP was not tested"), "{cause}");
}

#[tokio::test]
async fn the_missing_file_is_the_one_that_the_volume_lacks() {
    for (log, expected) in [
        (
            r#"[emerg] open() "/etc/nginx/mime.types" failed (2: No such file or directory) in /etc/nginx/nginx.conf:1"#,
            "lacks /etc/nginx/mime.types",
        ),
        ("ERROR /etc/nginx/nginx.conf: include not found", "/etc/nginx/nginx.conf exists"),
    ] {
        let cluster = logging(log)
            .with("configmaps", "n", json!({"data": {"nginx.conf": "events {}"}}))
            .with("pods", "p", mounting(json!({"configMap": {"name": "n"}}), "/etc/nginx"));
        assert_advice(cluster, expected, "CRLF").await;
    }
}

#[tokio::test]
async fn fs_group_is_advised_only_for_access_to_a_volume_that_takes_it() {
    let chmod = r#"initdb: error: could not change permissions of directory "/d": Operation not permitted"#;
    for (log, source, expected, misleading) in [
        (chmod, "local", "at a subdirectory", r#""fsGroup""#),
        ("ERROR chown /d/a: operation not permitted", "local", "change its owner", r#""fsGroup""#),
        ("ERROR open /d/a: permission denied", "hostPath", "change its owner", r#""fsGroup""#),
        ("ERROR open /d/a: permission denied", "local", r#""fsGroup":999"#, "subdirectory"),
    ] {
        let mut cluster = logging(log)
            .with("persistentvolumeclaims", "data", json!({"spec": {"volumeName": "v"}}))
            .with("pods", "p", with(claim_user(), "securityContext", json!({"runAsUser": 999})));
        let volume = json!({"metadata": {"name": "v"}, "spec": {source: {"path": "/srv/v"}}});
        cluster.objects.push(("persistentvolumes", volume));
        assert_advice(cluster, expected, misleading).await;
    }
}

#[tokio::test]
async fn a_workload_that_is_rolled_out_shows_its_recent_evictions() {
    for (time, is_shown) in [(JUST_NOW, true), (EARLIER, false)] {
        let mut replica = running();
        replica["metadata"]["ownerReferences"] = owner("apps/v1", "ReplicaSet", "set");
        let mut evicted = replica.clone();
        evicted["metadata"]["creationTimestamp"] = time.into();
        evicted["status"] =
            json!({"phase": "Failed", "reason": "Evicted", "message": "Usage of EmptyDir volume \"v\""});
        let status = json!({"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1});
        let set = json!({"metadata": {"ownerReferences": owner("apps/v1", "Deployment", "web")}, "spec": {"replicas": 1}});
        let cluster = logging("")
            .with("deployments", "web", json!({"spec": {"replicas": 1}, "status": status}))
            .with("replicasets", "set", set)
            .with("pods", "new", replica)
            .with("pods", "old", evicted);
        let cause = cluster.explain_in("apps/v1", "Deployment", "web").await;
        assert_eq!(cause.to_string().contains("raise its sizeLimit"), is_shown, "{cause}");
    }
}

#[tokio::test]
async fn only_a_volume_that_the_error_names_is_full() {
    for pod in [crashing(), mounting(json!({"emptyDir": {}}), "/d")] {
        let cluster = logging("OSError: [Errno 28] No space left on device").with("pods", "p", pod);
        assert_advice(cluster, "/dev/shm has 64 MiB", "the volume is full").await;
    }
}

#[tokio::test]
async fn only_a_status_about_credentials_is_put_down_to_authentication() {
    for (code, expected, misleading) in
        [(400, "scheme", "authentication"), (401, "without authentication", "scheme")]
    {
        let unready = pod(json!({"ready": false, "state": {"running": {"startedAt": EARLIER}}}));
        let cluster = logging("")
            .with(
                "pods",
                "p",
                with(unready, "readinessProbe", json!({"httpGet": {"port": 443, "path": "/"}})),
            )
            .with("events", "e", event("Unhealthy", &format!("Readiness probe failed: statuscode: {code}")));
        assert_advice(cluster, expected, misleading).await;
    }
}

#[tokio::test]
async fn a_rollout_is_deadlocked_if_only_the_old_pod_on_the_claim_explains_a_crash() {
    for (image, is_reconfigured, expected) in [
        ("web:1", false, "RolloutDeadlock"),
        ("web:2", false, "CrashLoopBackOff"),
        ("web:1", true, "CrashLoopBackOff"),
    ] {
        let mut new = with(claim_user(), "envFrom", json!([{"configMapRef": {"name": "m"}}]));
        let mut old = new.clone();
        old["status"] = running()["status"].clone();
        new["metadata"]["ownerReferences"] = owner("apps/v1", "ReplicaSet", "new");
        let started = if is_reconfigured { EARLIER } else { JUST_NOW };
        old["metadata"] =
            json!({"ownerReferences": owner("apps/v1", "ReplicaSet", "old"), "creationTimestamp": started});
        let set = |image: &str| {
            let template = json!({"spec": {"containers": [{"name": "c", "image": image}]}});
            json!({"metadata": {"ownerReferences": owner("apps/v1", "Deployment", "web")}, "spec": {"template": template}})
        };
        let changes = vec![update("configmaps", "m", "data.a", 7)];
        let cluster =
            Cluster { changes, ..logging("BlockingIOError: [Errno 11] Resource temporarily unavailable") }
                .with("replicasets", "old", set("web:1"))
                .with("replicasets", "new", set(image))
                .with("configmaps", "m", json!({}))
                .with("persistentvolumeclaims", "data", json!({}))
                .with("pods", "holder", old)
                .with("pods", "p", new);
        let cause = cluster.explain("Pod", "p").await;
        assert_eq!(cause.because.first().unwrap_or(&cause).reason, expected, "{cause}");
        assert!(cause.to_string().contains("old Pod holder"), "{cause}");
    }
}

#[tokio::test]
async fn a_log_shipper_is_listed_only_for_errors_about_its_own_settings() {
    let relayed = "ERROR dial tcp: lookup db: no such host";
    for (volume, is_read_only, error, is_listed) in [
        (json!({"hostPath": {"path": "/var/log/pods"}}), false, relayed, false),
        (json!({"emptyDir": {}}), true, relayed, false),
        (json!({"emptyDir": {}}), false, relayed, true),
        (json!({"emptyDir": {}}), true, "ERROR dial tcp: lookup loki: no such host", true),
    ] {
        let mut pod =
            with(mounting(volume, "/logs"), "env", json!([{"name": "URL", "value": "http://loki:3100"}]));
        pod["spec"]["containers"][0]["volumeMounts"][0]["readOnly"] = is_read_only.into();
        pod["status"] = running()["status"].clone();
        let log = [1, 2, 3, 4, 5].map(|tens| format!("2026-01-01T11:59:{tens}5Z {error}\n")).concat();
        let reasons = logging(&log).with("pods", "p", pod).reasons().await;
        assert_eq!(!reasons.is_empty(), is_listed, "{error}: {reasons:?}");
    }
}

#[tokio::test]
async fn a_service_for_a_role_that_no_pod_has_is_a_problem_only_for_its_clients() {
    for (role, log, is_listed) in [
        ("replica", "", false),
        ("replica", "ERROR dial tcp store-ro:6379: connection refused", true),
        ("primray", "", true),
    ] {
        let selector = json!({"app": "store", "role": role});
        let spec = json!({"clusterIP": "10.96.0.6", "selector": selector, "ports": [{"port": 6379, "targetPort": 6379}]});
        let mut cluster = client_and_server(log).with("services", "store-ro", json!({"spec": spec}));
        cluster.object("server")["metadata"]["labels"]["role"] = "primary".into();
        let reasons = cluster.reasons().await;
        assert_eq!(
            reasons.iter().any(|reason| reason == "SelectorMismatch"),
            is_listed,
            "{role} {log}: {reasons:?}"
        );
        let named = cluster.explain("Service", "store-ro").await.to_string();
        assert_eq!(named.contains("set selector"), role == "primray", "{named}");
    }
}
