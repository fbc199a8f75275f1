//! Nodes without kubelets: one watch of all pods says when each has a node, and, where it
//! is wanted, does what kubelets would: says that pods run, and lets them go.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use api::types::core::v1::{Node, Pod};
use client::reflector::{Step, Watched, follow};
use client::verbs::target;
use client::{Client, DeleteOptions, Patch};
use daemon::{Clock as _, SystemClock, tasks};
use serde_json::{Value, json};
use tokio::sync::mpsc;

/// Writes under way.
const AT_ONCE: usize = 64;

/// What happened to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    Placed,
    Running,
    Gone,
}

/// The pods as the watch shows them.
pub(super) struct Hollow {
    turns: mpsc::UnboundedReceiver<(Turn, String, Instant)>,
}

/// A node that is ready and has room for a hundred pods.
pub(super) fn node(number: usize) -> anyhow::Result<Node> {
    let name = format!("hollow-{number}");
    let labels = json!({"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": format!("zone-{}", number % 3)});
    let room = json!({"cpu": "32", "memory": "128Gi", "pods": "110"});
    let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "",
        "lastHeartbeatTime": null, "lastTransitionTime": null});
    let node = json!({
        "metadata": {"name": name, "labels": labels},
        "status": {"allocatable": room, "capacity": room, "conditions": [ready]},
    });
    Ok(serde_json::from_value(node)?)
}

impl Hollow {
    /// Follows all pods; `serves`: does what kubelets would.
    pub(super) fn follow(client: &Client, serves: bool) -> Self {
        let watched = Watched { target: target::<Pod>("", ""), labels: String::new(), fields: String::new() };
        let (sender, turns) = mpsc::unbounded_channel();
        let (work, waiting) = mpsc::unbounded_channel();
        if serves {
            tasks::spawn("kubelets", serve(client.clone(), waiting));
        }
        let client = client.clone();
        tasks::spawn("pods", async move {
            let mut placed = std::collections::HashSet::new();
            follow(&client, &watched, |step| {
                let now = SystemClock.monotonic();
                match step {
                    Step::Applied { json, .. } => {
                        let pod: Value = serde_json::from_slice(&json).unwrap_or_default();
                        let name = pod["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                        let is_new = !pod["spec"]["nodeName"].is_null() && placed.insert(name.clone());
                        let turn = match pod["status"]["phase"].as_str() {
                            Some("Running") => Some(Turn::Running),
                            _ if is_new => Some(Turn::Placed),
                            _ => None,
                        };
                        let is_told = turn.is_none_or(|turn| sender.send((turn, name, now)).is_ok());
                        // Nobody takes it where nobody serves.
                        let _ = work.send(pod);
                        is_told
                    }
                    Step::Deleted { json, .. } => {
                        let pod: Value = serde_json::from_slice(&json).unwrap_or_default();
                        let name = pod["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                        sender.send((Turn::Gone, name, now)).is_ok()
                    }
                    _ => true,
                }
            })
            .await;
        });
        Self { turns }
    }

    /// Waits until so many pods whose names start so have nodes: when the first had one, or another pod
    /// had made way for them, and when the last had one.
    pub(super) async fn placed(
        &mut self,
        prefix: &str,
        count: usize,
        patience: Duration,
    ) -> anyhow::Result<(Instant, Instant)> {
        self.wait(Turn::Placed, prefix, count, patience).await
    }

    /// Waits until so many pods run.
    pub(super) async fn running(
        &mut self,
        count: usize,
        patience: Duration,
    ) -> anyhow::Result<(Instant, Instant)> {
        self.wait(Turn::Running, "", count, patience).await
    }

    /// Waits until so many pods are gone.
    pub(super) async fn gone(&mut self, count: usize, patience: Duration) -> anyhow::Result<Instant> {
        Ok(self.wait(Turn::Gone, "", count, patience).await?.1)
    }

    async fn wait(
        &mut self,
        wanted: Turn,
        prefix: &str,
        count: usize,
        patience: Duration,
    ) -> anyhow::Result<(Instant, Instant)> {
        let mut seen = std::collections::HashSet::new();
        let mut first = None;
        loop {
            let next = tokio::time::timeout(patience, self.turns.recv()).await;
            let next = next.with_context(|| format!("only {} of {count} pods are {wanted:?}", seen.len()))?;
            let (turn, name, at) = next.context("the watch ended")?;
            if wanted == Turn::Placed && turn == Turn::Gone {
                first.get_or_insert(at);
            }
            if turn != wanted || !name.starts_with(prefix) || !seen.insert(name) {
                continue;
            }
            let first = *first.get_or_insert(at);
            if seen.len() == count {
                return Ok((first, at));
            }
        }
    }
}

/// Does what kubelets would with each pod that changes.
async fn serve(client: Client, mut pods: mpsc::UnboundedReceiver<Value>) {
    let room = std::sync::Arc::new(tokio::sync::Semaphore::new(AT_ONCE));
    while let Some(pod) = pods.recv().await {
        let is_leaving = !pod["metadata"]["deletionTimestamp"].is_null();
        let is_waiting = !pod["spec"]["nodeName"].is_null() && pod["status"]["phase"] == "Pending";
        if !is_leaving && !is_waiting {
            continue;
        }
        let Ok(place) = std::sync::Arc::clone(&room).acquire_owned().await else { return };
        let client = client.clone();
        tasks::spawn("kubelet", async move {
            let text = |field: &str| pod["metadata"][field].as_str().unwrap_or_default().to_owned();
            let (namespace, name) = (text("namespace"), text("name"));
            let outcome = if is_leaving {
                let options =
                    DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::of_uid(text("uid")) };
                client.delete::<Pod>(&namespace, &name, &options).await
            } else {
                let ready = |kind: &str| json!({"type": kind, "status": "True", "lastProbeTime": null, "lastTransitionTime": null});
                let conditions = json!([ready("Ready"), ready("ContainersReady"), ready("Initialized")]);
                let status = json!({"phase": "Running", "podIP": "10.0.0.1", "conditions": conditions});
                let patch = Patch::Strategic(json!({"metadata": {"uid": text("uid")}, "status": status}));
                client.patch_status::<Pod>(&namespace, &name, &patch).await.map(drop)
            };
            // A pod that went meanwhile needs nothing.
            drop((outcome, place));
        });
    }
}
