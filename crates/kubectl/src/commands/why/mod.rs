//! `why`: from an object that is not as it should be to the root of it, one cause after
//! the other.
//!
//! Each kind has a file, whose function is pure: it is given the object and what it asked
//! for ([`Ask`]), and says what it finds and which objects to go on with ([`Finding`]).
//! The shell here fetches, follows, and stops where it has been before.

mod claim;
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

use std::collections::BTreeSet;
use std::pin::Pin;

use api::Object;
use clap::Args;
use serde_json::{Value, json};
use wire::node::LogsRequest;

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::{self, Format};
use crate::resource_builder::{self, Files, Selection};
use crate::resource_info::Info;
use finding::{Ask, Cause, Evidence, Finding, Next};

/// How far a chain goes.
const DEEPEST: usize = 8;
/// How many objects of one kind are looked at for one cause.
const MOST: usize = 5;
/// Last lines of a container that crashed.
const LAST_WORDS: i64 = 5;

#[derive(Args)]
pub(crate) struct Why {
    /// TYPE/NAME, or TYPE NAME
    #[arg(required = true)]
    words: Vec<String>,
    /// json or yaml, for machines
    #[arg(short = 'o', long, default_value = "")]
    output: String,
}

/// How a kind is explained.
struct Kind {
    group: &'static str,
    kind: &'static str,
    /// What is needed beside the object.
    asks: fn(&Value) -> Vec<Ask>,
    explain: fn(&Value, &Evidence) -> Finding,
}

const fn kind(
    group: &'static str,
    kind: &'static str,
    asks: fn(&Value) -> Vec<Ask>,
    explain: fn(&Value, &Evidence) -> Finding,
) -> Kind {
    Kind { group, kind, asks, explain }
}

/// The kinds of which more is known than of all.
const KINDS: &[Kind] = &[
    kind("", "Pod", pod::asks, pod::explain),
    kind("", "Service", service::asks, service::explain),
    kind("", "PersistentVolumeClaim", claim::asks, claim::explain),
    kind("", "Namespace", namespace::asks, namespace::explain),
    kind("", "Node", node::asks, node::explain),
    kind("", "ReplicationController", workload::asks, workload::explain),
    kind("apps", "Deployment", workload::asks, workload::explain_deployment),
    kind("apps", "ReplicaSet", workload::asks, workload::explain),
    kind("apps", "StatefulSet", workload::asks, workload::explain),
    kind("apps", "DaemonSet", workload::asks, workload::explain),
    kind("batch", "Job", workload::asks, workload::explain),
];

const OTHERS: Kind = kind("", "", other::asks, other::explain);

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
        let (group, name) = (info.resource.group.as_str(), info.resource.kind.as_str());
        let kind = KINDS.iter().find(|one| one.group == group && one.kind == name).unwrap_or(&OTHERS);
        let mut object = object.into_value();
        object["kind"] = info.resource.kind.clone().into();
        object["apiVersion"] = info.resource.api_version().into();
        let mut evidence = Vec::new();
        for ask in (kind.asks)(&object) {
            evidence.push(self.ask(&object, &ask).await);
        }
        let found = (kind.explain)(&object, &Evidence::new(evidence));
        let mut because = Vec::new();
        if depth < DEEPEST {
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
        let of = |object: Object| Info {
            resource: resource.clone(),
            namespace: namespace.clone(),
            name: object.name().to_owned(),
            object: Some(object),
            source: None,
        };
        Ok(objects.into_iter().take(MOST).map(of).collect())
    }

    /// What is asked for; nothing where the server does not tell.
    async fn ask(&self, object: &Value, ask: &Ask) -> Vec<Value> {
        self.try_to_ask(object, ask).await.unwrap_or_default()
    }

    async fn try_to_ask(&self, object: &Value, ask: &Ask) -> Result<Vec<Value>, Error> {
        let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
        let discovery = self.kube.discovery().await?;
        match ask {
            Ask::Events => {
                let events = discovery.of_kind("v1", "Event")?;
                let fields = format!("involvedObject.uid={}", text("uid"));
                let namespace = text("namespace");
                let found = self.kube.list(events.target(&namespace, ""), "", &fields).await?;
                Ok(found.into_iter().map(Object::into_value).collect())
            }
            Ask::List { api_version, kind, namespace, labels, fields } => {
                let resource = discovery.of_kind(api_version, kind)?;
                let found = self.kube.list(resource.target(namespace, ""), labels, fields).await?;
                Ok(found.into_iter().map(Object::into_value).collect())
            }
            Ask::Verdict => {
                let pods = discovery.of_kind("v1", "Pod")?;
                let mut target = pods.target(&text("namespace"), &text("name"));
                "verdict".clone_into(&mut target.subresource);
                Ok(vec![self.kube.get(target).await?.into_value()])
            }
            Ask::LastWords { container } => {
                self.last_words(&text("namespace"), &text("name"), container).await
            }
        }
    }

    async fn last_words(&self, namespace: &str, pod: &str, container: &str) -> Result<Vec<Value>, Error> {
        let request = LogsRequest {
            pod: Some(wire::node::PodRef {
                namespace: namespace.to_owned(),
                name: pod.to_owned(),
                container: container.to_owned(),
                ..Default::default()
            }),
            previous: true,
            tail_lines: Some(LAST_WORDS),
            ..LogsRequest::default()
        };
        let mut chunks = self.kube.client().await?.node().logs(request).await?.into_inner();
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            bytes.extend_from_slice(&chunk.data);
        }
        Ok(String::from_utf8_lossy(&bytes).lines().map(Value::from).collect())
    }
}
