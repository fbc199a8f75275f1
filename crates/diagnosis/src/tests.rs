//! States that are hard to plant in a real cluster. `tests/diagnosis` has the others.

mod advice;
mod general;
mod origins;
mod remedies;
mod removals;
mod root_causes;
mod surroundings;
mod tenant_text;
mod textbook;
mod trash;

use api::json::Fields as _;
use api::{Reason, Status};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::command::kubectl;
use crate::object_list::ObjectList;
use crate::{Cause, Health, ObjectRef, Report, Source};

const NOW: &str = "2026-01-01T12:00:00Z";
const JUST_NOW: &str = "2026-01-01T11:59:55Z";
const EARLIER: &str = "2026-01-01T10:00:00Z";

#[derive(Default)]
struct Cluster {
    objects: Vec<(&'static str, Value)>,
    forbidden: &'static str,
    log: String,
    metrics: String,
    /// The port that is open on the loopback address of every Pod. Without one, no port can be tested.
    open_port: Option<u16>,
    /// The history. Only the changes of Pods, ConfigMaps and claims are blamed.
    changes: Vec<Value>,
    requests: Mutex<Vec<String>>,
}

impl Source for Cluster {
    fn get<'a>(&'a self, path: &'a str, _: &'a str) -> BoxFuture<'a, Result<Bytes, Status>> {
        self.requests.lock().push(path.to_owned());
        let of =
            |resource| self.objects.iter().filter(move |(own, _)| *own == resource).map(|(_, object)| object);
        let segments: Vec<_> = path.split('?').next().unwrap().rsplit('/').collect();
        let body = match segments[..] {
            ["members", "store", ..] => Ok("{}".to_owned()),
            ["changes", "v1", "history", ..] => {
                let is_wanted = |change: &&Value| {
                    let name = path.split(['?', '&']).find_map(|part| part.strip_prefix("name="));
                    (!path.contains("resource=")
                        || path.contains(&format!("resource={}", change.text("resource"))))
                        && name.is_none_or(|name| name == change.text("name"))
                };
                let items = Vec::from_iter(self.changes.iter().filter(is_wanted));
                Ok(json!({"kind": "ChangeList", "items": items}).to_string())
            }
            ["v1", "api", ""] if !self.changes.is_empty() => {
                let pods = json!({
                    "name": "pods", "singularName": "pod", "kind": "Pod", "namespaced": true, "verbs": ["watch"],
                });
                let maps = json!({
                    "name": "configmaps", "singularName": "", "kind": "ConfigMap", "namespaced": true, "verbs": [],
                });
                let claims = json!({
                    "name": "persistentvolumeclaims", "singularName": "", "kind": "PersistentVolumeClaim",
                    "namespaced": true, "verbs": [],
                });
                Ok(json!({"groupVersion": "v1", "resources": [pods, maps, claims]}).to_string())
            }
            ["version", ""] => Ok(json!({"gitVersion": "v1.36.0"}).to_string()),
            ["apis", ""] => {
                Ok(json!({"groups": [{"name": "a.test", "preferredVersion": {"groupVersion": "a.test/v1"}}]})
                    .to_string())
            }
            ["v1", "a.test", ..] => {
                let widgets = json!({
                    "name": "widgets", "singularName": "widget", "kind": "Widget", "namespaced": true, "verbs": ["watch"],
                });
                Ok(json!({"groupVersion": "a.test/v1", "resources": [widgets]}).to_string())
            }
            _ if segments[..2].contains(&self.forbidden) => Err(Status::new(Reason::Forbidden, "forbidden")),
            ["cadvisor", ..] => Ok(self.metrics.clone()),
            ["log", ..] => Ok(self.log.clone()),
            [resource, "v1" | "v2", ..] | [resource, _, "namespaces", ..] => {
                Ok(json!({"items": Vec::from_iter(of(resource))}).to_string())
            }
            _ => of(segments[1])
                .find(|object| object["metadata"].text("name") == segments[0])
                .map(Value::to_string)
                .ok_or_else(Status::no_such_resource),
        };
        Box::pin(async { body.map(Bytes::from) })
    }

    fn is_listening<'a>(&'a self, _: &'a ObjectRef, port: u16) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move { self.open_port.map(|open| open == port) })
    }
}

impl Cluster {
    fn new(node_ready: &str) -> Self {
        let status = json!({"allocatable": {"cpu": "2", "pods": "9"}, "conditions": ready(node_ready)});
        Self {
            objects: vec![("nodes", json!({"metadata": {"name": "n"}, "status": status}))],
            ..Self::default()
        }
    }

    fn with(mut self, resource: &'static str, name: &str, mut object: Value) -> Self {
        for (field, value) in [("name", name), ("uid", name), ("namespace", "ns")] {
            object["metadata"][field] = value.into();
        }
        self.objects.push((resource, object));
        self
    }

    async fn scan(&self) -> Report {
        fn sendable<F: Send>(future: F) -> F {
            future
        }
        sendable(crate::scan(self, None, NOW.parse().unwrap())).await.unwrap()
    }

    async fn reasons(&self) -> Vec<String> {
        self.scan().await.problems.into_iter().map(|problem| problem.cause.reason).collect()
    }

    async fn explain(&self, kind: &str, name: &str) -> Cause {
        self.explain_in("v1", kind, name).await
    }

    async fn explain_in(&self, api_version: &str, kind: &str, name: &str) -> Cause {
        let object = ObjectRef::of_kind(api_version, kind, "ns", name);
        crate::explain(self, &object, NOW.parse().unwrap()).await.unwrap()
    }

    fn object(&mut self, name: &str) -> &mut Value {
        &mut self.objects.iter_mut().find(|(_, own)| own["metadata"]["name"] == name).unwrap().1
    }
}

fn ready(status: &str) -> Value {
    json!([{"type": "Ready", "status": status}])
}

fn owner(api_version: &str, kind: &str, name: &str) -> Value {
    json!([{"apiVersion": api_version, "kind": kind, "name": name, "uid": name, "controller": true}])
}

fn pod(mut container: Value) -> Value {
    container["name"] = "c".into();
    let conditions = ready(if container["ready"] == true { "True" } else { "False" });
    json!({
        "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "a.test/web:1"}]},
        "status": {"phase": "Running", "conditions": conditions, "containerStatuses": [container]},
    })
}

fn running() -> Value {
    pod(json!({"ready": true, "state": {"running": {"startedAt": EARLIER}}}))
}

fn crashing() -> Value {
    pod(json!({"restartCount": 3, "state": {"terminated": {"exitCode": 2}}}))
}

#[tokio::test]
async fn a_lost_node_is_one_problem() {
    let report =
        Cluster::new("Unknown").with("pods", "a", crashing()).with("pods", "b", crashing()).scan().await;
    let [problem] = &report.problems[..] else { panic!("{report:?}") };
    assert_eq!((&*problem.cause.about[0], problem.affected.len()), ("node/n", 2));
}

#[tokio::test]
async fn replicas_are_counted_without_reading_every_log() {
    let mut replica = crashing();
    replica["metadata"]["ownerReferences"] = owner("apps/v1", "ReplicaSet", "web");
    let cluster = (0..600).fold(Cluster::new("True"), |cluster, index| {
        cluster.with("pods", &format!("web-{index}"), replica.clone())
    });
    let report = cluster.scan().await;
    assert_eq!(Vec::from_iter(report.problems.iter().map(|problem| problem.cause.objects.len())), [600]);
    assert_eq!(cluster.requests.lock().iter().filter(|path| path.contains("/log?")).count(), 3);
}

#[tokio::test]
async fn a_running_container_is_reported_only_while_it_keeps_restarting() {
    for (restarts, started, expected) in
        [(5, JUST_NOW, &["CrashLoopBackOff"][..]), (1, JUST_NOW, &[]), (5, EARLIER, &[])]
    {
        let last = json!({"terminated": {"exitCode": 1, "startedAt": started, "finishedAt": started}});
        let state = json!({"running": {"startedAt": started}});
        let pod = pod(json!({"ready": true, "restartCount": restarts, "state": state, "lastState": last}));
        assert_eq!(Cluster::new("True").with("pods", "p", pod).reasons().await, expected);
    }
}

#[tokio::test]
async fn only_the_latest_job_of_a_cron_job_counts() {
    let job = |created: &str, outcome: &str| {
        json!({
            "metadata": {"creationTimestamp": created, "ownerReferences": owner("batch/v1", "CronJob", "c")},
            "status": {"conditions": [{"type": outcome, "status": "True"}]},
        })
    };
    let cluster =
        Cluster::new("True").with("cronjobs", "c", json!({})).with("jobs", "old", job(EARLIER, "Failed"));
    assert_eq!(cluster.reasons().await, ["Failed"]);
    assert!(cluster.with("jobs", "new", job(JUST_NOW, "Complete")).reasons().await.is_empty());
}

#[tokio::test]
async fn an_expired_lease_explains_an_unscheduled_pod() {
    for (renewed, reason) in [(EARLIER, "LeaseExpired"), (JUST_NOW, "Pending")] {
        let mut cluster = Cluster::new("True").with("pods", "p", json!({}));
        let metadata = json!({"name": "kube-scheduler", "namespace": "kube-system"});
        cluster.objects.push(("leases", json!({"metadata": metadata, "spec": {"renewTime": renewed}})));
        assert_eq!(cluster.reasons().await, [reason]);
        assert_eq!(
            cluster.explain("Pod", "p").await.says.ends_with("the cause is unknown"),
            reason == "Pending"
        );
    }
}

#[tokio::test]
async fn free_resources_exclude_other_pods() {
    let mut other = running();
    other["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1500m"}});
    let status = json!({"conditions": [{"type": "PodScheduled", "status": "False"}]});
    let pending = json!({"spec": {"containers": other["spec"]["containers"]}, "status": status});
    let cause = Cluster::new("True")
        .with("pods", "other", other)
        .with("pods", "p", pending)
        .explain("Pod", "p")
        .await;
    assert!(cause.says.ends_with("Insufficient cpu: requests 1500m, 500m of 2 free"), "{cause}");
}

#[tokio::test]
async fn a_terminating_pod_names_its_missing_csi_driver() {
    let mut pod = running();
    pod["metadata"] = json!({"deletionTimestamp": EARLIER, "deletionGracePeriodSeconds": 30});
    let event = json!({
        "involvedObject": {"kind": "Pod", "name": "p", "uid": "p"}, "type": "Warning", "reason": "FailedUnmount",
        "message": "driver name disk.test not found in the list of registered CSI drivers",
    });
    let cluster = Cluster::new("True").with("pods", "p", pod).with("events", "e", event);
    let report = cluster.explain("Pod", "p").await.to_string();
    assert!(report.contains("disk.test") && report.contains("reinstall the CSI driver"), "{report}");
}

#[tokio::test]
async fn a_missing_volume_directory_is_blamed_until_a_container_starts() {
    let event = json!({
        "involvedObject": {"kind": "Pod", "name": "p", "uid": "p"}, "type": "Warning", "reason": "FailedMount",
        "lastTimestamp": "2026-01-01T11:00:00Z",
        "message": "MountVolume.SetUp failed for volume \"pvc-1\" : path \"/data/pvc-1_ns_db\" does not exist; mount",
    });
    for (started, is_blamed) in [(EARLIER, true), (JUST_NOW, false)] {
        let mut pod = pod(json!({"state": {"terminated": {"exitCode": 255, "startedAt": started}}}));
        pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "db"}}]);
        let cluster = Cluster::new("True").with("pods", "p", pod).with("events", "e", event.clone());
        let report = cluster.explain("Pod", "p").await.to_string();
        assert_eq!(report.contains("/data/pvc-1_ns_db"), is_blamed, "{report}");
        assert_eq!(report.contains("data is missing"), is_blamed, "{report}");
    }
}

#[tokio::test]
async fn pull_errors_are_told_apart() {
    for (message, expected) in [
        ("pull access denied", "create secret docker-registry p-registry --docker-server=a.test"),
        ("invalid peer certificate: UnknownIssuer", "certificate is not trusted"),
        ("no match for platform in manifest: not found", "Node's architecture"),
        ("something new", "not recognised"),
    ] {
        let pod = pod(json!({"state": {"waiting": {"reason": "ErrImagePull", "message": message}}}));
        let cause = Cluster::new("True").with("pods", "p", pod).explain("Pod", "p").await;
        assert!(cause.to_string().contains(expected), "{cause}");
    }
}

#[tokio::test]
async fn a_forbidden_read_is_a_gap_and_not_a_fault() {
    let cluster =
        Cluster { forbidden: "endpointslices", ..Cluster::new("True") }.with("services", "s", json!({}));
    let (report, cause) = (cluster.scan().await, cluster.explain("Service", "s").await);
    assert_eq!(
        (report.problems.len(), &*report.unreadable.concat()),
        (0, "not allowed to list endpointslices")
    );
    assert_eq!(
        (cause.health, &*cause.says),
        (Health::Unknown, "cannot be diagnosed: not allowed to list endpointslices")
    );
}

#[tokio::test]
async fn a_log_yields_only_specific_permissions_for_its_own_account() {
    for (account, verb, problems) in [("default", "list", 1), ("other", "list", 0), ("default", "*", 0)] {
        let user = format!("system:serviceaccount:ns:{account}");
        let log = format!(r#"User \"{user}\" cannot {verb} resource \"pods\" in API group \"\""#);
        assert_eq!(
            Cluster { log, ..Cluster::new("True") }.with("pods", "p", running()).reasons().await.len(),
            problems
        );
    }
}

#[tokio::test]
async fn json_keeps_the_released_fields() {
    let cause = json!(Cluster::new("Unknown").with("pods", "p", running()).explain("Pod", "p").await);
    assert_eq!((&cause["kind"], &cause["about"]), (&json!("Cause"), &json!(["pod/p"])));
    assert_eq!(cause["says"], "is on Node n, which is NotReady");
    assert!(cause["because"][0]["remedy"].is_string());
}

#[test]
fn a_shell_reads_each_value_as_one_word() {
    for value in ["", "a b", "it's", "$(echo x)", "`echo x`", "*", "~", "a;b", "<size>", "\\", "a\nb"] {
        let line = kubectl!("", "get", value).line(&[format!("--context={value}")]);
        let script = format!("kubectl() {{ printf '[%s]' \"$@\"; }}; {line}");
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), format!("[--context={value}][get][{value}]"));
    }
}

#[test]
fn lists_are_parsed_in_any_layout_and_rejected_when_truncated() {
    let list = json!({"a": {"items": [1]}, "items": [{"metadata": {"name": "]}"}}, {}], "kind": "List"});
    for text in [list.to_string(), format!("{list:#}")] {
        let text = Bytes::from(text);
        assert!(ObjectList::parse(&text).unwrap().named("", "]}").is_some());
        assert!((0..text.len()).all(|length| ObjectList::parse(&text.slice(..length)).is_err()));
    }
    assert!(ObjectList::parse(&r#"{"items":null}"#.into()).unwrap().in_namespace("").is_empty());
}

#[tokio::test]
async fn a_nodes_network_fault_has_its_own_remedy() {
    let rejected =
        "container runtime network not ready: kube-proxy cannot program its rules: nft failed: no such map";
    let changed =
        json!({"type": "PodNetworkChanged", "status": "True", "message": "ns/a is on the previous one"});
    for (conditions, expected) in [
        (json!([{"type": "Ready", "status": "False", "message": rejected}]), ["no such map", "nft 1.0.2"]),
        (
            json!([{"type": "Ready", "status": "True"}, changed]),
            ["ns/a", "spec.nodeName=n,spec.hostNetwork=false,status.phase!=Succeeded,status.phase!=Failed"],
        ),
    ] {
        let mut cluster = Cluster::new("True");
        cluster.objects[0].1["status"]["conditions"] = conditions;
        let report = format!("{:?}", cluster.scan().await);
        assert!(expected.iter().all(|part| report.contains(part)) && !report.contains("restart"), "{report}");
    }
}

#[tokio::test]
async fn every_bad_condition_is_reported_and_only_pressure_explains_an_eviction() {
    let evicted = json!({"spec": {"nodeName": "n"}, "status": {"phase": "Failed", "reason": "Evicted"}});
    for (ready, count) in [("True", 2), ("False", 3)] {
        let mut cluster = Cluster::new(ready).with("pods", "p", evicted.clone());
        let conditions = cluster.objects[0].1["status"]["conditions"].as_array_mut().unwrap();
        conditions.extend(
            ["PodNetworkDegraded", "DiskPressure"].map(|name| json!({"type": name, "status": "True"})),
        );
        let problems = cluster.scan().await.problems;
        assert_eq!(problems.len(), count, "{problems:?}");
        for problem in problems {
            assert_eq!(
                problem.affected.len(),
                usize::from(problem.cause.reason == "DiskPressure"),
                "{problem}"
            );
        }
    }
}

/// A cluster with a Service that has a ready endpoint.
fn with_service(namespace: &str, name: &str, mut service: Value) -> Cluster {
    service["metadata"] = json!({"namespace": namespace, "name": name});
    let metadata =
        json!({"namespace": namespace, "name": name, "labels": {"kubernetes.io/service-name": name}});
    let slice =
        json!({"metadata": metadata, "addressType": "IPv4", "endpoints": [{"addresses": ["192.0.2.1"]}]});
    let mut cluster = Cluster::new("True");
    cluster.objects.extend([("services", service), ("endpointslices", slice)]);
    cluster
}

#[tokio::test]
async fn a_service_that_was_left_to_another_load_balancer_needs_a_working_address() {
    for (reason, ingress, is_problem) in [
        ("OtherLoadBalancerInstalled", json!([]), true),
        ("OtherLoadBalancerInstalled", json!([{"ip": "192.0.2.9"}]), false),
        ("OtherLoadBalancerRemoved", json!([{"ip": "192.0.2.9"}]), true),
        ("AddressesOverwritten", json!([]), true),
    ] {
        let condition = json!({
            "type": "corten.dev/NodeLoadBalancer", "status": "False", "reason": reason, "message": "",
            "lastTransitionTime": EARLIER,
        });
        let status = json!({"loadBalancer": {"ingress": ingress}, "conditions": [condition]});
        let cluster = with_service("ns", "s", json!({"spec": {"type": "LoadBalancer"}, "status": status}));
        assert_eq!(cluster.reasons().await.iter().any(|found| found == reason), is_problem, "{status}");
    }
}

#[tokio::test]
async fn a_dns_rule_does_not_match_the_built_in_server_under_another_policy_engine() {
    for (agent, port, is_problem) in [("cilium", 53, true), ("cilium", 10_053, false), ("other", 53, false)] {
        let policy = json!({"spec": {"egress": [{"ports": [{"protocol": "UDP", "port": port}]}]}});
        let mut cluster =
            with_service("kube-system", "kube-dns", json!({"spec": {}})).with("networkpolicies", "p", policy);
        cluster
            .objects
            .push(("daemonsets", json!({"metadata": {"namespace": "kube-system", "name": agent}})));
        assert_eq!(
            cluster.reasons().await.iter().any(|found| found == "DnsBlocked"),
            is_problem,
            "{agent} {port}"
        );
    }
}
