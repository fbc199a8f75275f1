use std::collections::HashMap;

use api::{Reason, Status};
use bytes::Bytes;
use futures::future::BoxFuture;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{ObjectRef, Report, Source};

const NOW: Timestamp = Timestamp::constant(1_767_225_600, 0);
const NODES: &str = "/api/v1/nodes";
const MEMBERS: &str = "/store/members";
const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const EXPIRY: &str = "corten.dev/certificates-expire";
const VERSION: &str = "v1.36.0+corten-0.3.0";

/// Answers by path. Other lists are empty, and other objects do not exist.
struct Server {
    answers: HashMap<String, Result<Value, Status>>,
    client_certificate: Option<String>,
}

impl Source for Server {
    fn get<'a>(&'a self, path: &'a str, _: &'a str) -> BoxFuture<'a, Result<Bytes, Status>> {
        let segments: Vec<&str> = path.split('?').next().unwrap().rsplit('/').collect();
        let answer = match (self.answers.get(path), &segments[..]) {
            (Some(answer), _) => answer.clone(),
            (None, [_, "v1" | "v2", ..]) => Ok(json!({"items": []})),
            (None, _) => Err(Status::no_such_resource()),
        };
        Box::pin(async move { answer.map(|value| Bytes::from(value.to_string())) })
    }

    fn client_certificate(&self) -> Option<Vec<u8>> {
        self.client_certificate.clone().map(String::into_bytes)
    }
}

impl Server {
    /// One healthy control plane.
    fn new() -> Self {
        Self { answers: HashMap::new(), client_certificate: None }
            .with("/readyz", json!("ok"))
            .with("/version", json!({"gitVersion": VERSION}))
            .with(MEMBERS, store(&["Healthy"]))
            .with_node(|_| {})
    }

    fn with(mut self, path: &str, answer: Value) -> Self {
        self.answers.insert(path.to_owned(), Ok(answer));
        self
    }

    fn failing(mut self, path: &str, reason: Reason, message: &str) -> Self {
        self.answers.insert(path.to_owned(), Err(Status::new(reason, message)));
        self
    }

    fn with_node(self, change: impl FnOnce(&mut Value)) -> Self {
        let mut node = node("host1");
        change(&mut node);
        self.with(NODES, json!({"items": [node]})).with("/api/v1/nodes/host1", node)
    }

    fn with_map(self, name: &str, data: Value) -> Self {
        let map = json!({"metadata": {"name": name, "namespace": "kube-system"}, "data": data});
        self.with(&format!("{MAPS}/{name}"), map)
    }

    async fn scan(&self) -> Report {
        crate::scan(self, None, NOW).await.unwrap()
    }

    async fn outage(&self) -> Report {
        crate::explain_outage(self, NOW).await.unwrap_or_default()
    }
}

fn node(name: &str) -> Value {
    let status = json!({
        "conditions": [{"type": "Ready", "status": "True"}], "nodeInfo": {"kubeletVersion": "v1.36.0-corten.0.3.0"},
    });
    json!({"metadata": {"name": name}, "status": status})
}

/// The report of the first member, which leads if it is healthy.
fn store(health: &[&str]) -> Value {
    let mut report = json!({"member": 1, "leader": u8::from(health[0] == "Healthy")});
    let mut members = Vec::new();
    for (id, health) in (1_u8..).zip(health) {
        members.push(json!({"id": id, "name": format!("host{id}"), "address": format!("192.0.2.{id}:6443")}));
        report["health"][id.to_string()] = json!(health);
        if *health != "Unreachable" {
            report["hosts"][id.to_string()] = json!({"version": VERSION});
        }
    }
    report["cluster"] = json!({"members": members});
    report
}

fn in_days(days: i64) -> String {
    api::time::format(api::time::add_seconds(NOW, days * 86_400))
}

/// A certificate that is valid from the start of a year until a day.
fn certificate(from: i32, (year, month, day): (i32, u8, u8)) -> String {
    let mut params = rcgen::CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(from, 1, 1);
    params.not_after = rcgen::date_time_ymd(year, month, day);
    params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem()
}

/// The sorted reasons, separated by spaces.
fn reasons(report: &Report) -> String {
    let mut reasons: Vec<&str> =
        report.problems.iter().map(|problem| problem.cause.reason.as_str()).collect();
    reasons.sort_unstable();
    reasons.join(" ")
}

fn text(report: &Report) -> String {
    report.problems.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn dead_members_use_up_the_fault_tolerance() {
    let (up, down) = ("Healthy", "Unreachable");
    for (health, expected, command) in [
        (vec![up], "", ""),
        (vec![up, up, up], "", ""),
        (vec![up, up, "Unknown"], "", ""),
        (vec![up, up], "NoFaultTolerance", "--print-join-command --control-plane"),
        (vec![up, up, down], "NoFaultTolerance StoreMemberUnreachable", "kubeadm members remove host3"),
        (vec![up, up, up, down], "NoFaultTolerance StoreMemberUnreachable", "kubeadm members remove host4"),
        (vec![up, up, up, up, down], "StoreMemberUnreachable", "kubeadm members remove host5"),
    ] {
        let report = Server::new().with(MEMBERS, store(&health)).scan().await;
        assert_eq!(reasons(&report), expected, "{health:?}");
        assert!(text(&report).contains(command) && report.unreadable.is_empty(), "{report:?}");
    }
}

#[tokio::test]
async fn the_writes_of_a_replaced_rival_are_named() {
    let mut members = store(&["Healthy"]);
    members["cluster"]["epoch"] = json!(5);
    let event = json!({
        "metadata": {"name": "host1.1", "namespace": "default"}, "type": "Warning", "reason": "StoreRivalReplaced",
        "involvedObject": {"kind": "Node", "name": "host1", "uid": "host1"}, "message": "only in store.before-1",
    });
    let events = "/api/v1/events?fieldSelector=type%3DWarning";
    let report = Server::new().with(MEMBERS, members).with(events, json!({"items": [event]})).scan().await;
    assert_eq!(reasons(&report), "StoreRivalReplaced");
}

#[tokio::test]
async fn a_diverged_member_is_named_only_while_it_is_that_member_and_stopped() {
    for (id, health, expected) in [
        (3, "Unreachable", "NoFaultTolerance StoreMemberDiverged"),
        (33, "Unreachable", "NoFaultTolerance StoreMemberUnreachable"),
        (3, "Healthy", ""),
    ] {
        let event = json!({
            "metadata": {"name": "host3.1", "namespace": "default"}, "type": "Warning",
            "reason": "StoreMemberDiverged", "message": format!("the store member {id} has stopped"),
            "involvedObject": {"kind": "Node", "name": "host3", "uid": "host3"},
        });
        let server = Server::new().with(MEMBERS, store(&["Healthy", "Healthy", health]));
        let server = server.with("/api/v1/events?fieldSelector=type%3DWarning", json!({"items": [event]}));
        assert_eq!(reasons(&server.scan().await), expected, "{id} {health}");
    }
}

#[tokio::test]
async fn missing_evidence_is_named_and_is_no_fault() {
    let backups = format!("{MAPS}/corten-backup");
    for (server, gap) in [
        (Server::new().failing(MEMBERS, Reason::Forbidden, ""), "not allowed to get /store/members"),
        (Server::new().failing(MEMBERS, Reason::NotFound, ""), "external etcd"),
        (Server::new().failing(&backups, Reason::Forbidden, ""), "did not examine backups"),
        (
            Server::new().with_map("corten-backup", json!({"schedule": r#"{"version":2}"#})),
            "format version 2",
        ),
        (Server::new().with_map("kubeadm-config", json!({})), "kubeadm backup --schedule"),
        (Server::new().with_map("kubeadm-config", json!({})), "the certificates of host1"),
    ] {
        let report = server.scan().await;
        let gaps = report.unreadable.concat();
        assert!(report.problems.is_empty() && gaps.contains(gap) && !gaps.contains("fetched"), "{report:?}");
    }
}

#[tokio::test]
async fn a_full_disk_explains_the_expired_leases() {
    let metadata = json!({"name": "kube-scheduler", "namespace": "kube-system"});
    let lease = json!({"metadata": metadata, "spec": {"renewTime": "2025-01-01T00:00:00.000000Z"}});
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler";
    for (full, expected) in [("1", "StoreDiskFull"), ("3", "LeaseExpired StoreDiskFull")] {
        let mut members = store(&["Healthy"; 3]);
        members["hosts"][full]["isDiskFull"] = json!(true);
        let report = Server::new().with(MEMBERS, members).with(path, lease.clone()).scan().await;
        assert_eq!(reasons(&report), expected);
        assert!(text(&report).contains(&format!("node/host{full} has a full disk")), "{report:?}");
    }
    let unprivileged = Server::new().failing(MEMBERS, Reason::Forbidden, "");
    let server = unprivileged.failing("/readyz", Reason::InternalError, "[-]store-disk failed");
    assert_eq!(reasons(&server.scan().await), "StoreDiskFull");
    assert_eq!(reasons(&server.outage().await), "");
}

#[tokio::test]
async fn an_exceeded_quota_names_the_largest_namespace() {
    const MIB: u64 = 1 << 20;
    for (limit, expected) in [(0, ""), (200 * MIB + 1, ""), (200 * MIB, "StoreQuotaExceeded")] {
        let mut members = store(&["Healthy"]);
        members["quota"] = json!({"limit": limit, "used": 200 * MIB, "largestNamespace": "loud", "largestNamespaceUsed": 190 * MIB});
        let report = Server::new().with(MEMBERS, members).scan().await;
        assert_eq!(reasons(&report), expected);
        assert_eq!(text(&report).contains("loud, with 190 of 200 MiB"), !expected.is_empty(), "{report:?}");
    }
}

#[tokio::test]
async fn an_outage_is_explained_without_objects() {
    let unready = |message: &str| Server::new().failing("/readyz", Reason::InternalError, message);
    let (failed, recover) = ("[-]etcd failed: reason withheld", "kubeadm members recover");
    let lost = store(&["NoLeader", "Unreachable", "Unreachable"]);
    let expired = Some(certificate(2024, (2025, 1, 1)));
    for (server, expected, words) in [
        (Server::new(), "", ""),
        (unready("connection refused"), "", ""),
        (unready("Unauthorized"), "", ""),
        (unready(failed).with(MEMBERS, lost.clone()), "NoQuorum", recover),
        (unready(failed).with(MEMBERS, lost), "NoQuorum", "host3 at 192.0.2.3:6443"),
        (unready(failed).with(MEMBERS, store(&["NoLeader"; 3])), "NoQuorum", "check the network"),
        (unready(failed), "StoreUnavailable", "stalled"),
        (unready(failed).failing(MEMBERS, Reason::NotFound, ""), "StoreUnavailable", "external etcd"),
        (unready(failed).failing(MEMBERS, Reason::Forbidden, ""), "StoreUnavailable", recover),
        (unready("the API server is starting"), "APIServerStarting", recover),
        (unready("invalid peer certificate: certificate expired"), "CertificateExpired", "certs renew all"),
        (
            Server { client_certificate: expired, ..unready("Unauthorized") },
            "CertificateExpired",
            "admin.conf",
        ),
    ] {
        let report = server.outage().await;
        assert_eq!(reasons(&report), expected, "{words}");
        assert!(text(&report).contains(words), "{report:?}");
    }
}

#[tokio::test]
async fn a_backup_is_failed_or_stale() {
    let schedule = json!({"version": 1, "destination": "s3://b", "volumes": false, "firstRun": in_days(-9)});
    for (run, expected, words) in [
        (json!({"version": 1, "due": in_days(1)}), "", ""),
        (json!({"version": 1, "due": in_days(-1)}), "BackupStale", "kubeadm backup"),
        (
            json!({"version": 1, "due": in_days(-1), "node": "host1", "error": "denied"}),
            "BackupFailed",
            "denied",
        ),
    ] {
        let data = json!({"schedule": schedule.to_string(), "run.shared": run.to_string()});
        let report = Server::new().with_map("corten-backup", data).scan().await;
        assert_eq!(reasons(&report), expected);
        assert!(text(&report).contains(words), "{report:?}");
    }
}

#[tokio::test]
async fn certificates_are_reported_once_their_renewal_is_overdue() {
    let host = |days: i64, ready: &str| {
        Server::new().with_node(|node| {
            node["metadata"]["annotations"] = json!({EXPIRY: in_days(days)});
            node["status"]["conditions"][0]["status"] = json!(ready);
        })
    };
    let authority = |pem: String| Server::new().with_map("kube-root-ca.crt", json!({"ca.crt": pem}));
    let user = |pem: String| Server { client_certificate: Some(pem), ..Server::new() };
    let short_lived = json!({"flags": "--cluster-signing-duration=48h"});
    let old = certificate(2016, (2026, 2, 1));
    for (server, expected, words) in [
        (host(30, "True"), "", ""),
        (host(1, "True"), "CertificateExpiring", "kubeadm certs renew all"),
        (host(1, "True").with_map("kubeadm-config", short_lived), "", ""),
        (host(-1, "Unknown"), "CertificateExpired", "--token"),
        (host(30, "Unknown"), "NodeStatusUnknown", ""),
        (authority(old.clone()), "CertificateExpiring", "kubeadm certs rotate ca"),
        (authority(old + &certificate(2026, (2036, 1, 1))), "", ""),
        (user(certificate(2025, (2026, 1, 3))), "CertificateExpiring", "kubeadm kubeconfig user"),
        (user(certificate(2026, (2026, 1, 3))), "", ""),
    ] {
        let report = server.scan().await;
        assert_eq!(reasons(&report), expected, "{report:?}");
        assert!(text(&report).contains(words), "{report:?}");
    }
}

#[tokio::test]
async fn nodes_of_another_release_are_one_problem() {
    for (version, relation) in [
        ("v1.36.0-corten.0.3.0", ""),
        ("v1.36.0-corten.0.2.0", "older"),
        ("v1.36.0-corten.0.3.0-dev", "older"),
        ("v1.36.0-corten.0.10.0", "newer"),
        ("v1.33.4", ""),
        ("v1.32.9", "older"),
        ("v1.37.0", "newer"),
        ("fake", ""),
    ] {
        let mut nodes = ["a", "b"].map(node);
        for node in &mut nodes {
            node["status"]["nodeInfo"]["kubeletVersion"] = json!(version);
        }
        let report = Server::new().with(NODES, json!({"items": nodes})).scan().await;
        assert_eq!(reasons(&report), if relation.is_empty() { "" } else { "VersionSkew" }, "{version}");
        assert!(text(&report).contains(relation), "{report:?}");
    }
    let mut members = store(&["Healthy"; 3]);
    members["hosts"]["2"] = json!({});
    assert!(
        text(&Server::new().with(MEMBERS, members).scan().await).contains("node/host2 runs an API server")
    );
}

#[tokio::test]
async fn a_named_node_has_the_faults_of_its_host() {
    let mut members = store(&["Healthy", "Healthy", "Unreachable"]);
    members["hosts"]["1"]["isDiskFull"] = json!(true);
    let server = Server::new()
        .with(MEMBERS, members)
        .with_node(|node| node["metadata"]["annotations"] = json!({EXPIRY: in_days(1)}));
    let cause = crate::explain(&server, &ObjectRef::of_kind("v1", "Node", "", "host1"), NOW).await.unwrap();
    let found: Vec<&str> = cause.because.iter().map(|cause| cause.reason.as_str()).collect();
    assert_eq!(found, ["StoreDiskFull", "CertificateExpiring"]);
    assert!(cause.health.is_problem());
}

#[tokio::test]
async fn an_unfinished_rotation_names_its_command() {
    let rotation = json!({"version": 1, "step": {"id": "1", "credential": "ca", "phase": "Switch"}});
    let report =
        Server::new().with_map("kubeadm-rotation", json!({"rotation": rotation.to_string()})).scan().await;
    assert_eq!(reasons(&report), "RotationUnfinished");
    assert!(text(&report).contains("kubeadm certs rotate ca"), "{report:?}");
}

#[tokio::test]
async fn a_member_without_its_files_is_backed_up_before_any_restart() {
    let server = Server::new().with(MEMBERS, store(&["Unreachable"]));
    let report = server.failing("/readyz", Reason::InternalError, "[-]store-files failed").scan().await;
    assert_eq!(reasons(&report), "StoreUnavailable");
    assert!(text(&report).contains("kubeadm backup /root/rescue.backup"), "{report:?}");
}
