//! The built-in resource metrics API (`metrics.k8s.io`), from the kubelets' stats. It replaces
//! metrics-server unless an APIService names one.
//!
//! Only the nodes in question are asked, at most once in [`FRESH`] each.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::{Object, Quantity, Status};
use daemon::Clock;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use jiff::Timestamp;
use parking_lot::Mutex;
use resources::Descriptor;
use serde_json::{Value, json};
use wire::node::StatsRequest;

use crate::egress::Kubelets;
use crate::registry::VirtualResource;
use crate::storage::stored::Stored;
use crate::storage::watch_cache::{Selected, WatchCache};

/// How old figures may be. Autoscalers ask every fifteen seconds.
const FRESH: Duration = Duration::from_secs(10);
/// How long a node may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Nodes that are asked at the same time.
const AT_ONCE: usize = 64;
/// The time over which kubelets measure the use of processors.
const WINDOW: &str = "10s";

/// The figures of nodes and pods.
pub(crate) struct ResourceMetrics {
    cache: Arc<WatchCache>,
    kubelets: Arc<Kubelets>,
    clock: Arc<dyn Clock>,
    /// What nodes said last, and when.
    said: Mutex<HashMap<String, (Timestamp, Arc<Value>)>>,
}

impl ResourceMetrics {
    pub(crate) fn new(cache: Arc<WatchCache>, kubelets: Arc<Kubelets>, clock: Arc<dyn Clock>) -> Self {
        Self { cache, kubelets, clock, said: Mutex::default() }
    }

    /// The summaries of the nodes that answer.
    async fn summaries(&self, nodes: BTreeSet<String>) -> HashMap<String, Arc<Value>> {
        let asked = nodes.into_iter().map(|node| async {
            let summary = self.summary(&node).await;
            summary
                .inspect_err(|error| tracing::debug!(node, %error, "cannot read a node's resource metrics"))
                .ok()
                .map(|summary| (node, summary))
        });
        futures::stream::iter(asked).buffer_unordered(AT_ONCE).filter_map(|one| async { one }).collect().await
    }

    async fn summary(&self, node: &str) -> Result<Arc<Value>, Status> {
        let now = self.clock.now();
        if let Some((at, summary)) = self.said.lock().get(node)
            && now.duration_since(*at).unsigned_abs() < FRESH
        {
            return Ok(Arc::clone(summary));
        }
        let mut kubelet = self.kubelets.node(&self.cache, node)?;
        let answer = tokio::time::timeout(PATIENCE, kubelet.stats(StatsRequest {})).await;
        let answer = answer.map_err(|_| Status::unavailable("the kubelet timed out"))?;
        let bytes = answer.map_err(Status::internal)?.into_inner().data;
        let summary: Arc<Value> = Arc::new(serde_json::from_slice(&bytes).map_err(Status::internal)?);
        let mut said = self.said.lock();
        said.retain(|_, (at, _)| now.duration_since(*at).unsigned_abs() < FRESH);
        said.insert(node.to_owned(), (now, Arc::clone(&summary)));
        Ok(summary)
    }

    async fn nodes(&self, selected: &Selected) -> Vec<Object> {
        let (nodes, _) = self.cache.resource("", "nodes").list(selected, 0, None);
        let names = nodes.iter().map(|node| node.name().to_owned()).collect();
        let said = self.summaries(names).await;
        nodes.iter().filter_map(|node| node_metrics(node, said.get(node.name())?)).collect()
    }

    async fn pods(&self, selected: &Selected) -> Vec<Object> {
        let (pods, _) = self.cache.resource("", "pods").list(selected, 0, None);
        let node =
            |pod: &Arc<Stored>| pod.field("spec.nodeName").filter(|node| !node.is_empty()).map(str::to_owned);
        let names = pods.iter().filter_map(node).collect();
        let said = self.summaries(names).await;
        let figures = said.values().flat_map(|summary| summary["pods"].as_array().into_iter().flatten());
        let by_uid: HashMap<&str, &Value> =
            figures.filter_map(|pod| Some((pod["podRef"]["uid"].as_str()?, pod))).collect();
        pods.iter().filter_map(|pod| pod_metrics(pod, by_uid.get(pod.uid())?)).collect()
    }
}

impl VirtualResource for ResourceMetrics {
    fn makes(&self, kind: &Descriptor) -> bool {
        kind.group == "metrics.k8s.io"
    }

    fn make<'a>(
        &'a self,
        kind: &'a Descriptor,
        selected: &'a Selected,
    ) -> BoxFuture<'a, Result<Vec<Object>, Status>> {
        Box::pin(async move {
            Ok(if kind.namespaced { self.pods(selected).await } else { self.nodes(selected).await })
        })
    }
}

/// What is used, by `cpu` and `memory` of a summary; nothing while one of them is unknown.
fn usage(figures: &Value) -> Option<Value> {
    let cpu = Quantity::from_nanos(figures["cpu"]["usageNanoCores"].as_i64()?);
    let memory = Quantity::from_bytes(figures["memory"]["workingSetBytes"].as_i64()?);
    Some(json!({"cpu": cpu.to_string(), "memory": memory.to_string()}))
}

fn node_metrics(node: &Stored, summary: &Value) -> Option<Object> {
    let figures = &summary["node"];
    metrics("NodeMetrics", node, &figures["cpu"]["time"], ("usage", usage(figures)?))
}

fn pod_metrics(pod: &Stored, figures: &Value) -> Option<Object> {
    let containers = figures["containers"].as_array()?.iter();
    let used = containers.map(|one| Some(json!({"name": one["name"], "usage": usage(one)?})));
    let used: Vec<Value> = used.collect::<Option<_>>()?;
    metrics("PodMetrics", pod, &figures["cpu"]["time"], ("containers", used.into()))
}

/// An object of the API, with the name and the labels of what it is about.
fn metrics(kind: &str, of: &Stored, time: &Value, (field, figures): (&str, Value)) -> Option<Object> {
    let labels: serde_json::Map<String, Value> =
        of.labels().map(|(name, value)| (name.to_owned(), value.into())).collect();
    let mut metadata = json!({"name": of.name(), "creationTimestamp": time});
    if !of.namespace().is_empty() {
        metadata["namespace"] = of.namespace().into();
    }
    if !labels.is_empty() {
        metadata["labels"] = labels.into();
    }
    let object = json!({
        "kind": kind, "apiVersion": "metrics.k8s.io/v1beta1", "metadata": metadata,
        "timestamp": time, "window": WINDOW, field: figures,
    });
    Object::from_value(object).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(object: Value) -> Arc<Stored> {
        let object = Object::from_value(object).expect("an object");
        Stored::read(b"key", &crate::storage::stored::encode(&object, &[]), 1).expect("reads")
    }

    #[test]
    fn a_pod_uses_what_its_containers_use() {
        let pod = stored(json!({"metadata": {"name": "web", "namespace": "a", "labels": {"app": "web"}}}));
        let container =
            json!({"name": "c", "cpu": {"usageNanoCores": 1_500_000}, "memory": {"workingSetBytes": 4096}});
        let mut figures = json!({"cpu": {"time": "2026-01-01T00:00:00Z"}, "containers": [container]});
        let object = pod_metrics(&pod, &figures).expect("measured");
        assert_eq!(
            object.into_value(),
            json!({
                "kind": "PodMetrics", "apiVersion": "metrics.k8s.io/v1beta1",
                "metadata": {"name": "web", "namespace": "a", "labels": {"app": "web"}, "creationTimestamp": "2026-01-01T00:00:00Z"},
                "timestamp": "2026-01-01T00:00:00Z", "window": "10s",
                "containers": [{"name": "c", "usage": {"cpu": "1500u", "memory": "4Ki"}}],
            })
        );
        figures["containers"][0]["cpu"] = json!({});
        assert!(pod_metrics(&pod, &figures).is_none(), "a container that was not measured yet hides its pod");
    }
}
