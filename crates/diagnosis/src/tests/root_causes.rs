//! Root causes that lie one step behind the first error, and the advice for them.

use serde_json::{Value, json};

use super::{Cluster, EARLIER, JUST_NOW, crashing, owner, pod, running};

pub(super) fn logging(log: &str) -> Cluster {
    Cluster { log: log.to_owned(), ..Cluster::new("True") }
}

pub(super) fn with(mut pod: Value, field: &str, value: Value) -> Value {
    pod["spec"]["containers"][0][field] = value;
    pod
}

pub(super) fn mounting(mut volume: Value, path: &str) -> Value {
    let mut pod = with(crashing(), "volumeMounts", json!([{"name": "v", "mountPath": path}]));
    volume["name"] = "v".into();
    pod["spec"]["volumes"] = json!([volume]);
    pod
}

pub(super) fn event(reason: &str, message: &str) -> Value {
    json!({
        "involvedObject": {"kind": "Pod", "name": "p", "uid": "p"}, "type": "Warning", "reason": reason,
        "message": message, "lastTimestamp": JUST_NOW,
    })
}

pub(super) fn update(resource: &str, name: &str, path: &str, revision: u64) -> Value {
    json!({
        "revision": revision, "operation": "Update", "resource": resource, "namespace": "ns", "name": name,
        "time": "2026-01-01T11:00:00Z", "fields": [{"path": path, "before": "1", "after": "2"}],
    })
}

pub(super) async fn assert_reports(cluster: Cluster, expected: &str) {
    let report = cluster.explain("Pod", "p").await.to_string();
    assert!(report.contains(expected), "no {expected:?} in {report}");
}

/// A crashing client `p`, and the Pod `server` behind the Service `store`.
pub(super) fn client_and_server(log: &str) -> Cluster {
    let mut server = with(running(), "ports", json!([{"containerPort": 6379}]));
    server["metadata"]["labels"] = json!({"app": "store"});
    let ports = json!([{"port": 6379, "targetPort": 6379}]);
    let service = json!({"spec": {"clusterIP": "10.96.0.5", "selector": {"app": "store"}, "ports": ports}});
    let slice = json!({
        "metadata": {"labels": {"kubernetes.io/service-name": "store"}}, "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.244.0.3"], "targetRef": {"name": "server"}}],
    });
    logging(log)
        .with("pods", "p", crashing())
        .with("pods", "server", server)
        .with("services", "store", service)
        .with("endpointslices", "slice", slice)
}

#[tokio::test]
async fn a_server_that_is_reached_is_blamed_for_its_answers() {
    for (log, changed, expected) in [
        ("ERROR Pool(host='store', port=6379): Read timed out", "", "ServerTimeout"),
        ("ERROR Pool(host='store', port=6379): Read timed out", "p", "CrashLoopBackOff"),
        ("ERROR GET http://store:6379/: status 503", "", "ServerErrors"),
        ("ERROR OOM command not allowed when used memory > 'maxmemory'", "", "ServerErrors"),
        ("ERROR NOAUTH Authentication required", "server", "ServerRejectsLogin"),
        ("ERROR NOAUTH Authentication required", "", "CrashLoopBackOff"),
        ("ERROR GET https://pay.example.test/: Read timed out", "server", "CrashLoopBackOff"),
        ("ERROR invalid timeout for http://store:6379/", "", "CrashLoopBackOff"),
    ] {
        let changes = vec![update("pods", changed, "spec.containers[c].env[A].value", 7)];
        assert_eq!(Cluster { changes, ..client_and_server(log) }.reasons().await, [expected], "{log}");
    }
}

#[tokio::test]
async fn an_error_leads_to_the_setting_behind_it() {
    let map = || mounting(json!({"configMap": {"name": "files"}}), "/etc/app");
    let secret = || mounting(json!({"secret": {"secretName": "keys"}}), "/keys");
    let mut user = secret();
    user["spec"]["securityContext"] = json!({"runAsUser": 1000});
    let mut pair = crashing();
    pair["spec"]["containers"].as_array_mut().unwrap().push(json!({"name": "web"}));
    let done = pod(json!({"restartCount": 3, "state": {"terminated": {"exitCode": 0}}}));
    let pool = with(crashing(), "env", json!([{"name": "DB_POOL_SIZE", "value": "2"}]));
    let read_only = with(crashing(), "securityContext", json!({"readOnlyRootFilesystem": true}));
    let full = mounting(json!({"emptyDir": {"sizeLimit": "2Mi"}}), "/data");
    for (pod, log, expected) in [
        (done, "Environment variable MODE_NAME is undefined", "set MODE_NAME"),
        (map(), "sh: /etc/app/a.sh: line 3: syntax error", "/etc/app/a.sh, which comes from configmap/files"),
        (map(), "FATAL bad token in a.sh", "a.sh, which comes from configmap/files"),
        (secret(), "FATAL /keys/tls.crt: certificate has expired", "which comes from secret/keys"),
        (
            pool,
            "ERROR HikariPool-1 - Connection is not available, timed out",
            "related: variable DB_POOL_SIZE",
        ),
        (pair, "bind: Address already in use", "another container of the Pod (web)"),
        (read_only, "mkdir /var/cache/a/b: Read-only file system", r#""mountPath":"/var/cache/a""#),
        (user, "can't open '/keys/key': Permission denied", r#""fsGroup":1000"#),
        (full, "write /data/a: no space left on device", r#""sizeLimit":"<size>""#),
        (with(crashing(), "command", json!(["false"])), "", "command: false"),
    ] {
        let objects = logging(log).with("configmaps", "files", json!({"data": {"a.sh": ""}}));
        assert_reports(objects.with("secrets", "keys", json!({})).with("pods", "p", pod), expected).await;
    }
}

#[tokio::test]
async fn a_near_miss_is_named() {
    let waiting = |reason: &str, message: &str| {
        pod(json!({"state": {"waiting": {"reason": reason, "message": message}}}))
    };
    let key = waiting("CreateContainerConfigError", "couldn't find key smtp-user in Secret ns/mail");
    let line =
        with(waiting("RunContainerError", "exec: \"httpd -f\": not found"), "command", json!(["httpd -f"]));
    let host = with(crashing(), "env", json!([{"name": "DB_HOST", "value": "ordres-db"}]));
    for (pod, expected) in [
        (key, "if it means smtp_user"),
        (line, r#"["httpd","-f"]"#),
        (host, r#""value":"orders-db""#),
        (waiting("ErrImagePull", "connection refused"), "with the tags 2"),
    ] {
        let mut cluster = logging("java.net.UnknownHostException: ordres-db")
            .with("secrets", "mail", json!({"data": {"smtp_user": "eA=="}}))
            .with("services", "orders-db", json!({}));
        cluster.objects[0].1["status"]["images"] = json!([{"names": ["a.test/web:2"]}]);
        assert_reports(cluster.with("pods", "p", pod), expected).await;
    }
}

#[tokio::test]
async fn probe_failures_are_told_apart() {
    let probe = |path: &str| {
        let request = json!({"port": 8080, "path": path});
        json!({"httpGet": request, "periodSeconds": 10, "failureThreshold": 3})
    };
    let killed = pod(json!({"restartCount": 3, "state": {"terminated": {"exitCode": 137}}}));
    let killed = with(with(killed, "livenessProbe", probe("/health")), "readinessProbe", probe("/healthz"));
    for (failure, log, expected) in [
        ("connection refused", "INFO loading 4/5", "startup probe with more time\n"),
        ("connection refused", "", "or correct the port"),
        ("connection refused", "Listening on port 3000", "listens on port 3000"),
        ("connection refused", "Listening on 127.0.0.1:8080", "loopback address only"),
        ("statuscode: 404", "", r#""path":"/healthz""#),
    ] {
        let cluster = logging(log)
            .with("pods", "p", killed.clone())
            .with("events", "a", event("Killing", "Container c failed liveness probe"))
            .with("events", "b", event("Unhealthy", &format!("Liveness probe failed: {failure}")));
        assert_reports(cluster, expected).await;
    }
}

#[tokio::test]
async fn unknown_errors_are_listed_if_they_take_over_or_follow_a_change() {
    let lines = |line: &str| -> String {
        (10..58)
            .step_by(5)
            .map(|second| format!("2026-01-01T11:59:{second}Z {line}\n"))
            .collect::<Vec<_>>()
            .concat()
    };
    let (error, served) = (lines("ERROR order declined"), "INFO served\n");
    for (log, changed, count) in [
        (served.repeat(20) + &error, "", 1),
        (error.clone() + &served.repeat(20), "", 0),
        (error.clone() + &served.repeat(20), "p", 1),
    ] {
        let changes = vec![update("pods", changed, "spec.containers[c].env[A].value", 7)];
        let cluster = Cluster { changes, ..logging(&log) }.with("pods", "p", running());
        assert_eq!(cluster.reasons().await.len(), count, "{log}");
    }
}

#[tokio::test]
async fn errors_that_have_stopped_get_no_remedy() {
    let cluster = logging(&format!("{EARLIER} ERROR connection refused\n{JUST_NOW} INFO served\n"));
    let cause = cluster.with("pods", "p", running()).explain("Pod", "p").await;
    assert_eq!((&*cause.reason, cause.remedy), ("EarlierErrors", None));
}

#[tokio::test]
async fn no_restart_is_advised_while_a_replica_fails_on_the_new_values() {
    let replica = |pod: Value| {
        let mut pod = with(pod, "envFrom", json!([{"configMapRef": {"name": "m"}}]));
        pod["metadata"] =
            json!({"labels": {"app": "a"}, "ownerReferences": owner("apps/v1", "ReplicaSet", "a")});
        pod
    };
    let changes = vec![update("configmaps", "m", "data.SIZE", 7)];
    let cluster = Cluster { changes, ..logging("") }.with("configmaps", "m", json!({})).with(
        "pods",
        "old",
        replica(running()),
    );
    assert_eq!(cluster.reasons().await, ["StaleConfiguration"]);
    assert_eq!(cluster.with("pods", "new", replica(crashing())).reasons().await, ["CrashLoopBackOff"]);
}

#[tokio::test]
async fn a_released_volume_is_the_cause_for_its_recreated_claim() {
    let mut cluster =
        logging("").with("persistentvolumeclaims", "data", json!({"spec": {"volumeName": "v"}}));
    let spec = json!({"claimRef": {"namespace": "ns", "name": "data"}});
    let volume = json!({"metadata": {"name": "v"}, "spec": spec, "status": {"phase": "Released"}});
    cluster.objects.push(("persistentvolumes", volume));
    let cause = cluster.explain("PersistentVolumeClaim", "data").await;
    assert!(
        cause.says.contains("v is Released") && cause.to_string().contains("clear the volume's"),
        "{cause}"
    );
}

#[tokio::test]
async fn a_daemon_set_for_other_nodes_is_no_fault() {
    for (key, expected) in [("accelerator", ""), ("role", "NoMatchingNodes"), ("rolle", "NoMatchingNodes")] {
        let set = json!({"spec": {"template": {"spec": {"containers": [], "nodeSelector": {key: "gpu"}}}}});
        let mut cluster = logging("").with("daemonsets", "d", set);
        cluster.objects[0].1["metadata"]["labels"] = json!({"role": "web"});
        let set = crate::ObjectRef::of_kind("apps/v1", "DaemonSet", "ns", "d");
        let cause = crate::explain(&cluster, &set, JUST_NOW.parse().unwrap()).await.unwrap();
        assert_eq!(cause.reason, expected);
    }
}

#[tokio::test]
async fn a_missing_host_is_removed_from_the_selector() {
    let spec = json!({"containers": [], "nodeSelector": {"kubernetes.io/hostname": "absent"}});
    let pending =
        json!({"spec": spec, "status": {"conditions": [{"type": "PodScheduled", "status": "False"}]}});
    assert_reports(logging("").with("pods", "p", pending), r#""kubernetes.io/hostname":null"#).await;
}

#[tokio::test]
async fn the_dns_patch_removes_the_other_name_servers() {
    let mut client = crashing();
    client["spec"]["dnsPolicy"] = "None".into();
    let mut cluster = logging("getaddrinfo EAI_AGAIN ads").with("pods", "p", client);
    let metadata = json!({"name": "kube-dns", "namespace": "kube-system"});
    cluster.objects.push(("services", json!({"metadata": metadata, "spec": {"clusterIP": "10.96.0.10"}})));
    assert_reports(cluster, r#""nameservers":null"#).await;
}

#[tokio::test]
async fn a_port_that_is_closed_to_every_client_is_one_problem() {
    let spec =
        json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"ports": [{"port": 9090}]}]});
    let mut cluster = client_and_server("ERROR dial tcp store:6379: i/o timeout");
    for (index, (_, pod)) in cluster.objects.iter_mut().filter(|(kind, _)| *kind == "pods").enumerate() {
        pod["status"]["podIP"] = format!("10.244.0.{}", index + 2).into();
    }
    let cluster = cluster.with("networkpolicies", "baseline", json!({"spec": spec}));
    assert_eq!(cluster.reasons().await, ["NetworkPolicyDenied"]);
}

#[tokio::test]
async fn an_error_of_any_kind_leads_to_a_changed_dependency() {
    for (log, changed, expected) in [
        ("ERROR GET http://store:6379/: 429 Too Many Requests", "server", "DependencyChanged"),
        ("ERROR closed calling hello on 'store:6379'", "server", "DependencyChanged"),
        ("ERROR unexpected reply", "server", "DependencyChanged"),
        ("ERROR unexpected reply", "", "CrashLoopBackOff"),
        ("ERROR unknown flag --fast", "server", "CrashLoopBackOff"),
        ("2026-01-01T10:00:00Z ERROR unexpected reply", "server", "CrashLoopBackOff"),
    ] {
        let changes = vec![update("pods", changed, "spec.containers[c].env[A].value", 7)];
        let mut cluster = Cluster { changes, ..client_and_server(log) };
        cluster.objects[1].1["spec"]["containers"][0]["env"] =
            json!([{"name": "URL", "value": "redis://store:6379"}]);
        assert_eq!(cluster.reasons().await, [expected], "{log}");
    }
}

#[tokio::test]
async fn a_change_of_the_pods_comes_before_adapting_their_service() {
    for (changed, expected) in [("server", "PortNotServed"), ("", "TargetPortMismatch")] {
        let mut change = update("pods", changed, "spec.containers[c].ports[0].name", 7);
        change["fields"][0]["before"] = "data".into();
        let mut cluster = Cluster { changes: vec![change], ..client_and_server("") };
        cluster.objects[3].1["spec"]["ports"][0]["targetPort"] = "data".into();
        assert!(cluster.reasons().await.iter().any(|reason| reason == expected), "{expected}");
    }
}

#[tokio::test]
async fn a_waiting_object_leads_to_its_operator() {
    let held = json!({"metadata": {"deletionTimestamp": EARLIER, "finalizers": ["a.test/hold"]}});
    let behind = json!({"metadata": {"generation": 2}, "spec": {}, "status": {"observedGeneration": 1}});
    for (widget, operator, expected) in [
        (&held, "tenant-operator", "ScaledToZero"),
        (&held, "web", "Finalizers"),
        (&behind, "widget-controller", "ScaledToZero"),
        (&behind, "tenant-operator", ""),
    ] {
        let stopped = json!({"spec": {"replicas": 0}});
        let cluster = logging("").with("widgets", "w", widget.clone()).with("deployments", operator, stopped);
        assert_eq!(cluster.reasons().await.concat(), expected, "{operator}");
    }
}

#[tokio::test]
async fn an_autoscaler_at_its_maximum_doubts_its_settings() {
    for (target, current, expected) in [
        (1, 12, "target of 1% is so low"),
        (70, 900, "raise maxReplicas; raise the request only"),
        (70, 95, "the load is real"),
    ] {
        let target = json!({"type": "Utilization", "averageUtilization": target});
        let spec = json!({
            "scaleTargetRef": {"kind": "Other", "name": "web"}, "minReplicas": 1, "maxReplicas": 2,
            "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
        });
        let reading = json!({"name": "cpu", "current": {"averageUtilization": current}});
        let status = json!({
            "desiredReplicas": 2, "currentMetrics": [{"type": "Resource", "resource": reading}],
            "conditions": [{"type": "ScalingLimited", "status": "True", "reason": "TooManyReplicas"}],
        });
        let cluster =
            logging("").with("horizontalpodautoscalers", "h", json!({"spec": spec, "status": status}));
        let report = cluster.scan().await;
        assert!(report.problems[0].cause.to_string().contains(expected), "{report:?}");
    }
}

#[tokio::test]
async fn advice_agrees_with_the_evidence() {
    let script = mounting(json!({"configMap": {"name": "files"}}), "/scripts");
    for (pod, log, expected) in [
        (script, "exec /scripts/a.sh: no such file or directory", "carriage return"),
        (crashing(), "FTL not authorized on shop to execute command", "lacks a permission"),
    ] {
        let objects = logging(log).with("configmaps", "files", json!({"data": {"a.sh": "#!/bin/sh\r\n"}}));
        assert_reports(objects.with("pods", "p", pod), expected).await;
    }
}

#[tokio::test]
async fn an_isolated_pod_is_healthy_unless_it_needs_a_name() {
    for (value, is_problem) in [("fast", false), ("https://a.test/", true)] {
        let mut pod = with(running(), "env", json!([{"name": "A", "value": value}]));
        pod["status"]["podIP"] = "10.244.0.2".into();
        let policy = json!({"spec": {"podSelector": {}, "policyTypes": ["Egress"]}});
        let cluster = logging("").with("pods", "p", pod).with("networkpolicies", "isolate", policy);
        assert_eq!(cluster.explain("Pod", "p").await.health.is_problem(), is_problem, "{value}");
    }
}
