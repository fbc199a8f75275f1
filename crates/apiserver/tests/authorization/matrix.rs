//! Identity × verb × resource × subresource × name × namespace, as real requests (writes as dry
//! runs). REST and gRPC must refuse exactly what upstream's kube-apiserver refuses, and leave the
//! same audit events.
//!
//! `matrix.txt` records upstream's answers; `tests/authorization/run` asks it again.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Target, of_grpc};
use http::Method;
use resources::{Catalogue, Descriptor};
use serde_json::{Value, json};
use testkit::{ApiServers, ControlPlane, KUBEADM_FLAGS, ProcessControlPlane, Rest, eventually, minimal};
use wire::node::{self, exec_input, port_forward_data};
use wire::objects as pb;

use super::{audit_events, create_all};

const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/authorization/matrix.txt");
const NODE: &str = "system:node:mine";
const USERS: [&str; 8] = ["anonymous", "named", "reader", "patcher", "subresources", "owner", "editor", NODE];
const KINDS: [&str; 13] = [
    "Namespace",
    "Node",
    "ServiceAccount",
    "Secret",
    "Pod",
    "Service",
    "Deployment",
    "Lease",
    "Role",
    "PersistentVolumeClaim",
    "PersistentVolume",
    "VolumeAttachment",
    "CSINode",
];
/// Objects that exist; `absent` does not.
const NAMES: [&str; 2] = ["mine", "other"];
const STREAMS: [&str; 3] = ["exec", "attach", "portforward"];

#[derive(Clone)]
struct Case {
    kind: Arc<Descriptor>,
    verb: String,
    subresource: String,
    namespace: &'static str,
    /// For a collection verb, the name in the field selector.
    name: &'static str,
}

#[tokio::test(flavor = "multi_thread")]
async fn rest_and_grpc_refuse_what_upstream_refuses() -> anyhow::Result<()> {
    let cases = cases();
    assert!(cases.len() * USERS.len() >= 5_000, "{} requests", cases.len());
    if let Some(program) = std::env::var_os("STOCK_KUBE_APISERVER") {
        std::fs::write(RECORD, ask_upstream(Path::new(&program), &cases).await?)?;
    }
    let record = std::fs::read_to_string(RECORD)?;
    let lines: Vec<&str> = record.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(lines.len(), cases.len(), "run tests/authorization/run");
    let mut plane = ControlPlane::start_with(audit_events::flags).await?;
    let clients = populate(&plane).await?;
    let (mut wrong, mut differences) = (Vec::new(), 0);
    for (case, line) in cases.iter().zip(lines) {
        let marks = line.strip_suffix(&case.to_string()).expect("the record has the same cases");
        let asking = clients
            .iter()
            .map(|(rest, grpc)| futures::future::join(case.over_rest(rest), case.over_grpc(grpc)));
        let answers = futures::future::join_all(asking).await;
        for ((user, mark), (rest, grpc)) in USERS.iter().zip(marks.chars()).zip(answers) {
            let (rest, upstream) = (rest.expect("an answer"), mark == '+');
            let expected = known_difference(user, case).unwrap_or(upstream);
            differences += usize::from(expected != upstream);
            if [rest, grpc].iter().any(|code| is_allowed(*code) != expected) {
                wrong.push(format!("{user} {case}: REST {rest}, gRPC {grpc}, upstream {mark}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    eprintln!("{} cases, {differences} known differences", cases.len() * USERS.len());
    drop(clients);
    plane.stop().await?;
    audit_events::assert_equal(plane.folder())
}

/// Whether Corten allows a request on which it differs from the recorded version.
fn known_difference(user: &str, case: &Case) -> Option<bool> {
    match (user, case.verb.as_str(), case.kind.kind.as_str()) {
        // Since Kubernetes 1.35 these need `create` as well.
        ("reader", "get", "Pod") if STREAMS.contains(&case.subresource.as_str()) => Some(false),
        // Corten's kubelet relies on NotFound.
        (NODE, "get", "Pod" | "VolumeAttachment") if case.name == "absent" => Some(true),
        // Upstream refuses another Node in admission, which an absent one does not reach.
        (NODE, "update", "Node") if case.name == "absent" => Some(false),
        // The body lacks the Node's taint. Upstream refuses that; Corten ignores the spec here.
        (NODE, "update", "Node") if case.name == "mine" && case.subresource == "status" => Some(true),
        _ => None,
    }
}

const fn is_allowed(code: u16) -> bool {
    !matches!(code, 401 | 403)
}

fn kinds() -> [Arc<Descriptor>; KINDS.len()] {
    let catalogue = Catalogue::built_in();
    KINDS.map(|name| Arc::clone(catalogue.iter().find(|kind| kind.kind == name).expect("built in")))
}

const fn namespaces(kind: &Descriptor) -> &'static [&'static str] {
    if kind.namespaced { &["mine", "kube-node-lease"] } else { &[""] }
}

fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for kind in kinds() {
        let mut add = |verb: &str, subresource: &str, namespaces: &[&'static str], names: &[&'static str]| {
            for &namespace in namespaces {
                let case = |&name| Case {
                    kind: Arc::clone(&kind),
                    verb: verb.to_owned(),
                    subresource: subresource.to_owned(),
                    namespace,
                    name,
                };
                cases.extend(names.iter().map(case));
            }
        };
        for verb in kind.verbs.iter().map(String::as_str).chain(["apply"]) {
            let names: &[&str] = match verb {
                "list" | "watch" | "deletecollection" => &["", "mine"],
                "get" | "update" | "apply" => &["mine", "other", "absent"],
                _ => &NAMES,
            };
            add(verb, "", namespaces(&kind), names);
            if kind.namespaced && matches!(verb, "list" | "watch") {
                add(verb, "", &[""], names);
            }
        }
        for subresource in &kind.subresources {
            for verb in &subresource.verbs {
                add(verb, &subresource.name, namespaces(&kind), &NAMES);
            }
        }
    }
    cases
}

/// Creates the objects, and returns the clients of each user. No Node or Pod has an address, so
/// an allowed exec or proxy request connects to nothing.
async fn populate(plane: &ControlPlane) -> anyhow::Result<Vec<(Rest, Client)>> {
    let admin = plane.rest()?;
    create_all(&admin, include_str!("matrix.yaml")).await;
    let mut documents = Vec::new();
    for kind in kinds() {
        for namespace in namespaces(&kind) {
            documents.extend(NAMES.map(|name| {
                json!({"kind": kind.kind, "metadata": {"namespace": namespace, "name": name}}).to_string()
            }));
        }
    }
    create_all(&admin, &documents.join("\n---\n")).await;
    let clients = USERS.iter().map(|user| {
        let session = match *user {
            "anonymous" => plane.session_with(None, None),
            NODE => plane.session(user, &["system:nodes"])?,
            _ => plane.session(user, &[])?,
        };
        Ok((Rest::new(&session)?, Client::new(&session, "matrix")?))
    });
    clients.collect()
}

/// Upstream's answers, in the format of the record.
async fn ask_upstream(program: &Path, cases: &[Case]) -> anyhow::Result<String> {
    let etcd = testkit::tool("etcd")?.join("etcd");
    // A watch must not wait for the cache to catch up.
    let flags = [&KUBEADM_FLAGS[..], &["--watch-cache=false"]].concat();
    let servers = ApiServers { program, etcd: Some(&etcd), count: 1, flags: &flags };
    let plane = ProcessControlPlane::start(servers, &std::env::temp_dir()).await?;
    let clients = populate(&plane).await?;
    let (node, _) = &clients[USERS.len() - 1];
    let is_synced = || async {
        node.get("/apis/storage.k8s.io/v1/volumeattachments/mine")
            .await
            .is_ok_and(|answer| answer.code == 200)
    };
    eventually("the Node authorizer's graph", is_synced).await?;
    let version = node.get("/version").await?.json();
    let mut record = format!(
        "# Written by tests/authorization/run from kube-apiserver {}.\n# Allowed (+) or refused (-) for: {}\n",
        version["gitVersion"].as_str().unwrap_or_default(),
        USERS.join(", ")
    );
    for case in cases {
        // Upstream sends GOAWAY after each anonymous request, which can fail the next one.
        let ask = |rest| {
            testkit::poll("an answer", Duration::from_secs(30), async move || case.over_rest(rest).await)
        };
        let codes = futures::future::try_join_all(clients.iter().map(|(rest, _)| ask(rest))).await?;
        record.extend(codes.into_iter().map(|code| if is_allowed(code) { '+' } else { '-' }));
        record.push_str(&format!(" {case}\n"));
    }
    Ok(record)
}

impl Case {
    fn is_collection(&self) -> bool {
        matches!(self.verb.as_str(), "list" | "watch" | "deletecollection")
    }

    /// The name in the URL.
    fn path_name(&self) -> &str {
        if self.is_collection() || self.verb == "create" && self.subresource.is_empty() {
            ""
        } else {
            self.name
        }
    }

    fn field_selector(&self) -> String {
        if self.is_collection() && !self.name.is_empty() {
            format!("metadata.name={}", self.name)
        } else {
            String::new()
        }
    }

    fn body(&self) -> String {
        let mut body: Value = match (self.verb.as_str(), self.subresource.as_str()) {
            ("get" | "list" | "watch", _) => return String::new(),
            ("delete" | "deletecollection", _) => return json!({"dryRun": ["All"]}).to_string(),
            ("patch", _) => return "{}".to_owned(),
            (_, "eviction") => json!({"apiVersion": "policy/v1", "kind": "Eviction"}),
            (_, "scale" | "token" | "binding") => json!({}),
            _ => {
                let mut object = minimal::body_of(&self.kind);
                api::patch::merge_patch(
                    &mut object,
                    json!({"apiVersion": self.kind.api_version(), "kind": self.kind.kind}),
                );
                object
            }
        };
        body["metadata"] = json!({"name": self.name});
        body.to_string()
    }

    async fn over_rest(&self, rest: &Rest) -> anyhow::Result<u16> {
        let json = "application/json";
        let (method, media, query) = match self.verb.as_str() {
            "get" | "list" => (Method::GET, json, ""),
            "watch" => (Method::GET, json, "watch=true"),
            "create" => (Method::POST, json, "dryRun=All"),
            "update" => (Method::PUT, json, "dryRun=All"),
            "patch" => (Method::PATCH, "application/merge-patch+json", "dryRun=All&fieldManager=matrix"),
            "apply" => (Method::PATCH, "application/apply-patch+yaml", "dryRun=All&fieldManager=matrix"),
            _ => (Method::DELETE, json, "dryRun=All"),
        };
        let path = format!(
            "{}/{}/{}",
            minimal::collection_in(&self.kind, self.namespace),
            self.path_name(),
            self.subresource
        );
        let selector = format!("fieldSelector={}", self.field_selector().replace('=', "%3D"));
        // The options of the gRPC call, sorted as client-go sorts them.
        let mut parameters: Vec<&str> = match self.subresource.as_str() {
            "exec" | "attach" => vec!["command=true", "container=c"],
            "portforward" => vec!["ports=80"],
            "log" => vec!["container=c"],
            _ => query.split('&').chain([selector.as_str()]).collect(),
        };
        parameters.retain(|parameter| !parameter.is_empty() && !parameter.ends_with('='));
        parameters.sort_unstable();
        let url = format!("{}?{}", path.trim_end_matches('/'), parameters.join("&"));
        let url = url.trim_end_matches('?');
        let headers = [("content-type", media)];
        if self.verb == "watch" {
            return Ok(rest.open(method, url, &headers, "").await?.status().as_u16());
        }
        Ok(rest.send(method, url, &headers, self.body()).await?.code)
    }

    async fn over_grpc(&self, client: &Client) -> u16 {
        let pod = Some(node::PodRef {
            namespace: self.namespace.into(),
            name: self.name.into(),
            container: "c".into(),
            ..Default::default()
        });
        let start = exec_input::Input::Start(node::ExecStart {
            pod: pod.clone(),
            command: vec!["true".into()],
            ..Default::default()
        });
        let exec = tokio_stream::once(node::ExecInput { input: Some(start) });
        let outcome = match self.subresource.as_str() {
            "log" => client.node().logs(node::LogsRequest { pod, ..Default::default() }).await.map(drop),
            "exec" => client.node().exec(exec).await.map(drop),
            "attach" => client.node().attach(exec).await.map(drop),
            "portforward" => {
                let message =
                    Some(port_forward_data::Message::Start(node::PortForwardStart { pod, port: 80 }));
                client
                    .node()
                    .port_forward(tokio_stream::once(node::PortForwardData { message }))
                    .await
                    .map(drop)
            }
            _ => self.call_objects(client).await,
        };
        outcome.map_or_else(|status| of_grpc(&status).code, |()| 200)
    }

    async fn call_objects(&self, client: &Client) -> Result<(), tonic::Status> {
        use pb::patch_request::Type;
        let target = Some(Target {
            group: self.kind.group.clone(),
            version: self.kind.version.clone(),
            resource: self.kind.resource.clone(),
            subresource: self.subresource.clone(),
            namespace: self.namespace.to_owned(),
            // Only gRPC can name an object beside a collection verb. That must grant nothing.
            name: if self.is_collection() { "mine" } else { self.path_name() }.to_owned(),
        });
        let (json, field_selector, dry_run) = (self.body().into(), self.field_selector(), true);
        let mut objects = client.objects();
        match self.verb.as_str() {
            "get" => objects.get(pb::GetRequest { target, ..Default::default() }).await.map(drop),
            "list" => {
                objects.list(pb::ListRequest { target, field_selector, ..Default::default() }).await.map(drop)
            }
            "watch" => objects
                .watch(pb::WatchRequest { target, field_selector, ..Default::default() })
                .await
                .map(drop),
            "create" => objects
                .create(pb::CreateRequest { target, json, dry_run, ..Default::default() })
                .await
                .map(drop),
            "update" => objects
                .update(pb::UpdateRequest { target, json, dry_run, ..Default::default() })
                .await
                .map(drop),
            "delete" => objects.delete(pb::DeleteRequest { target, options: json }).await.map(drop),
            "deletecollection" => {
                let request = pb::DeleteCollectionRequest {
                    target,
                    field_selector,
                    options: json,
                    ..Default::default()
                };
                objects.delete_collection(request).await.map(drop)
            }
            verb => {
                let r#type = if verb == "apply" { Type::Apply } else { Type::Merge }.into();
                let request = pb::PatchRequest {
                    target,
                    r#type,
                    patch: json,
                    dry_run,
                    field_manager: "matrix".into(),
                    ..Default::default()
                };
                objects.patch(request).await.map(drop)
            }
        }
    }
}

impl std::fmt::Display for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let resource = format!("{}/{}", self.kind.resource, self.subresource);
        write!(f, "{} {} {}/{}", self.verb, resource.trim_end_matches('/'), self.namespace, self.name)
    }
}
