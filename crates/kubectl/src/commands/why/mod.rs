//! `why`: follows an unhealthy object to the root cause.
//!
//! Each kind has a pure function from the object and its [`Evidence`] to a [`Finding`], which names
//! the objects to examine next. This module fetches them and avoids cycles.

mod claim;
mod evidence;
mod finding;
mod namespace;
mod node;
mod other;
mod pod;
mod service;
#[cfg(test)]
mod tests;
mod verdict;
mod workload;

use api::openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use api::types::core::v1::{Event, Pod};
use futures::TryStreamExt as _;
use std::collections::BTreeSet;
use std::pin::Pin;

use api::Object;
use clap::Args;
use serde_json::{Value, json};
use wire::node::LogsRequest;

use super::Verb;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers::{self, Format};
use crate::related::{Query, Related};
use crate::resource_builder::{self, Selection};
use crate::resource_info::Info;
use crate::typed::{at, decode, text};
use evidence::Evidence;
use finding::{Cause, Finding, Next};

const MAX_DEPTH: usize = 8;
/// Objects examined for one finding.
const MAX_OBJECTS: usize = 5;
/// Log lines shown for a crashed container.
const LOG_LINES: i64 = 5;

#[derive(Args)]
pub(crate) struct Why {
    /// TYPE/NAME, or TYPE NAME
    #[arg(required = true)]
    words: Vec<String>,
    /// Output format: json, yaml, kyaml, name, jsonpath=TEMPLATE or go-template=TEMPLATE
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
}

/// The related objects that a diagnosis needs, and the diagnosis.
type Diagnosis = (Vec<Query>, Box<dyn FnOnce(&Evidence) -> Finding>);

fn diagnosis(group: &str, kind: &str, object: &Value) -> Diagnosis {
    fn typed<K: serde::de::DeserializeOwned + 'static>(
        object: &Value,
        related: fn(&K) -> Vec<Query>,
        explain: fn(&K, &Evidence) -> Finding,
    ) -> Option<Diagnosis> {
        let object = decode(object)?;
        Some((related(&object), Box::new(move |evidence| explain(&object, evidence))))
    }
    let specific = match (group, kind) {
        ("", "Pod") => typed(object, pod::related, pod::explain),
        ("", "Service") => typed(object, service::related, service::explain),
        ("", "PersistentVolumeClaim") => typed(object, claim::related, claim::explain),
        ("", "Namespace") => typed(object, |_| vec![Query::of::<APIService>("")], namespace::explain),
        ("", "Node") => typed(object, |_| Vec::new(), node::explain),
        ("apps", "Deployment") => typed(object, workload::replica_sets, workload::explain_deployment),
        ("", "ReplicationController")
        | ("apps", "ReplicaSet" | "StatefulSet" | "DaemonSet")
        | ("batch", "Job") => typed(object, workload::related, workload::explain),
        _ => None,
    };
    specific.unwrap_or_else(|| {
        let object = other::AnyObject::new(object);
        (Vec::new(), Box::new(move |evidence| other::explain(&object, evidence)))
    })
}

impl Verb for Why {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let format = Format::parse(&self.output)?;
        let files = Files::default();
        let infos = resource_builder::resolve(kube, &Selection::new(&self.words, &files)).await?;
        let mut causes = Vec::new();
        for info in infos {
            let object = kube.get(info.target()).await?;
            let mut walk = Walk { kube, seen: BTreeSet::new() };
            causes.push(walk.explain(info, object, 0).await?);
        }
        if format.is_table() {
            let text: Vec<String> = causes.iter().map(Cause::text).collect();
            return printers::write(&printers::escape(&text.join("\n")));
        }
        let value = match causes.as_slice() {
            [one] => one.value(),
            several => {
                json!({"kind": "CauseList", "items": several.iter().map(Cause::value).collect::<Vec<_>>()})
            }
        };
        printers::write(&format.print(&value, true)?)
    }
}

/// One chain, and the objects that it has come by.
struct Walk<'a> {
    kube: &'a Kube,
    seen: BTreeSet<String>,
}

impl Walk<'_> {
    async fn explain(&mut self, info: Info, object: Object, depth: usize) -> Result<Cause, Error> {
        let label = info.label();
        self.seen.insert(format!("{}/{label}", info.namespace));
        let events =
            Query::of::<Event>(object.namespace()).fields(format!("involvedObject.uid={}", object.uid()));
        let object = object.into_value();
        let (mut queries, explain) = diagnosis(&info.resource.group, &info.resource.kind, &object);
        queries.push(events);
        let mut evidence =
            Evidence { related: Related::fetch(self.kube, &queries).await, ..Evidence::default() };
        if info.resource.qualified() == "pods"
            && let Some(pod) = decode(&object)
        {
            self.inspect_pod(&info, &pod, &mut evidence).await;
        }
        let found = explain(&evidence);
        let mut because = Vec::new();
        if depth < MAX_DEPTH {
            for next in &found.next {
                because.extend(self.follow(next, depth + 1).await);
            }
        }
        Ok(Cause::new(label, found, finding::merged(because)))
    }

    /// Explains the objects that a finding leads to; those that cannot be read are left
    /// out, as the finding itself names them.
    async fn follow(&mut self, next: &Next, depth: usize) -> Vec<Cause> {
        let Ok(infos) = self.find(next).await else { return Vec::new() };
        let mut causes = Vec::new();
        for info in infos {
            if self.seen.contains(&format!("{}/{}", info.namespace, info.label())) {
                continue;
            }
            let object = match info.object.clone() {
                Some(object) => object,
                None => match self.kube.get(info.target()).await {
                    Ok(object) => object,
                    Err(_) => continue,
                },
            };
            // Chains may branch: their type must have a size.
            let explaining: Pin<Box<dyn Future<Output = Result<Cause, Error>> + '_>> =
                Box::pin(self.explain(info, object, depth));
            causes.extend(explaining.await);
        }
        causes
    }

    async fn find(&self, next: &Next) -> Result<Vec<Info>, Error> {
        let discovery = self.kube.discovery().await?;
        let (resource, namespace, name) = match next {
            Next::Object { api_version, kind, namespace, name } => {
                (discovery.of_kind(api_version, kind)?, namespace, name.clone())
            }
            Next::AllOf { resource, namespace } => (discovery.find(resource)?, namespace, String::new()),
        };
        let namespace = if resource.namespaced { namespace.clone() } else { String::new() };
        if !name.is_empty() {
            return Ok(vec![Info { resource, namespace, name, object: None, source: None }]);
        }
        let objects = self.kube.list(resource.target(&namespace, ""), "", "").await?;
        let of = |object| Info::new(resource.clone(), object);
        Ok(objects.into_iter().take(MAX_OBJECTS).map(of).collect())
    }

    /// Adds the scheduler's verdict, which only Corten serves, and the log of a crashed container.
    async fn inspect_pod(&self, info: &Info, pod: &Pod, evidence: &mut Evidence) {
        if text(at!(pod.spec.node_name)).is_empty() {
            let verdict =
                self.kube.get(client::Target { subresource: "verdict".into(), ..info.target() }).await;
            evidence.verdict = verdict.ok().and_then(|verdict| decode(&verdict.into_value()));
        }
        if let Some(container) = pod::crashed_container(pod) {
            evidence.log =
                self.previous_log(&info.namespace, &info.name, container).await.unwrap_or_default();
        }
    }

    async fn previous_log(&self, namespace: &str, pod: &str, container: &str) -> Result<Vec<String>, Error> {
        let request = LogsRequest {
            pod: Some(wire::node::PodRef {
                namespace: namespace.to_owned(),
                name: pod.to_owned(),
                container: container.to_owned(),
                ..Default::default()
            }),
            previous: true,
            tail_lines: Some(LOG_LINES),
            ..LogsRequest::default()
        };
        let mut chunks = self.kube.transport().await?.logs(request).await?;
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.try_next().await? {
            bytes.extend_from_slice(&chunk);
        }
        Ok(String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect())
    }
}
