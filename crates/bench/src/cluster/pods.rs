//! Pods that are started and ended, and how long each took, as a watch shows it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use api::types::core::v1::Pod;
use client::reflector::{Step, Watched, follow};
use client::verbs::target;
use client::{Client, DeleteOptions};
use daemon::{Clock as _, SystemClock};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::IMAGE;

/// How long a pod may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// What happened to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Happening {
    Runs,
    IsGone,
}

/// The pods as a watch shows them.
pub(super) struct Pods {
    client: Client,
    told: mpsc::UnboundedReceiver<(Happening, String, Instant)>,
}

/// A sorted list in one line.
pub(super) fn spread(mut times: Vec<Duration>) -> String {
    times.sort();
    let at = |quantile: f64| times[((times.len() - 1) as f64 * quantile).round() as usize].as_millis();
    format!(
        "min {} ms, median {} ms, p90 {} ms, p99 {} ms, max {} ms",
        at(0.0),
        at(0.5),
        at(0.9),
        at(0.99),
        at(1.0)
    )
}

impl Pods {
    pub(super) fn follow(client: &Client) -> Self {
        let watched =
            Watched { target: target::<Pod>("default", ""), labels: String::new(), fields: String::new() };
        let (sender, told) = mpsc::unbounded_channel();
        let (client, watching) = (client.clone(), client.clone());
        daemon::tasks::spawn("pods", async move {
            follow(&watching, &watched, |step| {
                let (json, is_gone) = match step {
                    Step::Applied { json, .. } => (json, false),
                    Step::Deleted { json, .. } => (json, true),
                    _ => return true,
                };
                let pod: Value = serde_json::from_slice(&json).unwrap_or_default();
                let is_running = !pod["status"]["containerStatuses"][0]["state"]["running"].is_null();
                let happening = if is_gone { Happening::IsGone } else { Happening::Runs };
                let name = pod["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                !(is_gone || is_running) || sender.send((happening, name, SystemClock.monotonic())).is_ok()
            })
            .await;
        });
        Self { client, told }
    }

    /// Creates pods at once; gives the time that each took to run.
    pub(super) async fn start(&mut self, names: &[String]) -> anyhow::Result<Vec<Duration>> {
        self.start_probed(names, &Value::Null).await
    }

    /// The same for pods that a probe looks at every second. They serve on port 8080.
    pub(super) async fn start_probed(
        &mut self,
        names: &[String],
        probe: &Value,
    ) -> anyhow::Result<Vec<Duration>> {
        let serve = if probe.is_null() { "" } else { "httpd -p 8080 -h /etc; " };
        let mut created = BTreeMap::new();
        for name in names {
            let pod: Pod = serde_json::from_value(json!({
                "metadata": {"name": name, "namespace": "default"},
                "spec": {
                    "terminationGracePeriodSeconds": 10,
                    "containers": [{
                        "name": "c", "image": IMAGE, "imagePullPolicy": "IfNotPresent",
                        "command": ["sh", "-c", format!("trap 'exit 0' TERM; {serve}sleep 100000 & wait")],
                        "readinessProbe": probe,
                    }],
                },
            }))?;
            created.insert(name.clone(), SystemClock.monotonic());
            self.client.create(&pod).await.with_context(|| format!("create pod {name}"))?;
        }
        self.all(Happening::Runs, created).await
    }

    /// Deletes pods at once, and waits until they are gone; gives the time that each took.
    pub(super) async fn end(&mut self, names: &[String]) -> anyhow::Result<Vec<Duration>> {
        let mut deleted = BTreeMap::new();
        for name in names {
            deleted.insert(name.clone(), SystemClock.monotonic());
            self.client.delete::<Pod>("default", name, &DeleteOptions::default()).await?;
        }
        self.all(Happening::IsGone, deleted).await
    }

    async fn all(
        &mut self,
        wanted: Happening,
        mut since: BTreeMap<String, Instant>,
    ) -> anyhow::Result<Vec<Duration>> {
        let mut times = Vec::new();
        while !since.is_empty() {
            let next = tokio::time::timeout(PATIENCE, self.told.recv()).await;
            let next = next.with_context(|| format!("waited in vain ({wanted:?}) for {:?}", since.keys()))?;
            let (happening, name, at) = next.context("the watch ended")?;
            if happening == wanted
                && let Some(begun) = since.remove(&name)
            {
                times.push(at.duration_since(begun));
            }
        }
        Ok(times)
    }
}
