//! Uncached API reads (the `scale` subresource, metrics). The response requeues the key that asked.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::{ObjectKey, Reason, Status};
use client::{Client, ListOptions, Target};
use daemon::Clock;
use jiff::Timestamp;
use parking_lot::Mutex;
use reconcile::wiring::Waker;
use serde_json::{Value, json};

/// Answers older than this are forgotten.
const KEPT: Duration = Duration::from_secs(600);

/// The time that the server may take.
const PATIENCE: Duration = Duration::from_secs(30);

const CUSTOM_METRICS: &str = "custom.metrics.k8s.io";
/// Both have the fields that the HPA controller reads.
const CUSTOM_METRICS_VERSIONS: [&str; 2] = ["v1beta2", "v1beta1"];
/// How long the discovered version of the custom metrics API is used.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(15);

/// The server's answer to a question, as JSON, or why there is none.
pub type Answer = Arc<Result<Value, Status>>;

/// What is asked for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Question {
    /// An object.
    Get(Target),
    /// The objects of a collection that are selected.
    List(Target, Selection),
}

/// What is selected of a collection, in query syntax; empty: all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Selection {
    /// By the objects' labels.
    pub labels: String,
    /// Of metrics, by their own.
    pub metric_labels: String,
}

#[derive(Clone, Debug)]
enum Known {
    /// Asked, not answered.
    Pending,
    Answered {
        answer: Answer,
        at: Timestamp,
    },
}

/// What is at a place of a simulated server.
#[cfg(test)]
pub(crate) type Oracle = Box<dyn Fn(&Target) -> Result<Value, Status> + Send + Sync>;

/// The questions of one loop, each asked for a key, and the answers.
pub struct LiveQueries {
    client: Option<Client>,
    /// Answers at once, in simulations.
    #[cfg(test)]
    oracle: Option<Oracle>,
    clock: Arc<dyn Clock>,
    waker: OnceLock<Waker>,
    known: Mutex<HashMap<(ObjectKey, Question), Known>>,
    /// The version of the custom metrics API, and when it was discovered.
    custom_metrics: tokio::sync::Mutex<Option<(Timestamp, Option<&'static str>)>>,
}

impl LiveQueries {
    /// Nothing asked yet. Without a client nothing is ever answered.
    #[must_use]
    pub fn of(client: Option<Client>, clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self {
            client,
            #[cfg(test)]
            oracle: None,
            clock,
            waker: OnceLock::new(),
            known: Mutex::default(),
            custom_metrics: tokio::sync::Mutex::default(),
        })
    }

    /// Answers that a simulation gives.
    #[cfg(test)]
    pub(crate) fn by(oracle: Oracle, clock: Arc<dyn Clock>) -> Arc<Self> {
        let (waker, known) = (OnceLock::new(), Mutex::default());
        let custom_metrics = tokio::sync::Mutex::default();
        Arc::new(Self { client: None, oracle: Some(oracle), clock, waker, known, custom_metrics })
    }

    /// Says what answers wake; the first to say so is heard.
    pub fn wake_with(&self, waker: Waker) {
        // A second loop on the same answers would be a mistake in the wiring.
        let _ = self.waker.set(waker);
    }

    /// What is at a place, if that is known not longer ago than `fresh`; otherwise it is asked,
    /// and the key is woken when the answer is there.
    pub fn get(self: &Arc<Self>, place: &Target, fresh: Duration, key: &ObjectKey) -> Option<Answer> {
        self.ask(Question::Get(place.clone()), fresh, key)
    }

    /// As [`Self::get`], the `items` of a collection. Custom metrics are read in the version that
    /// discovery prefers, whichever `place` names.
    pub fn list(
        self: &Arc<Self>,
        place: &Target,
        selection: &Selection,
        fresh: Duration,
        key: &ObjectKey,
    ) -> Option<Answer> {
        self.ask(Question::List(place.clone(), selection.clone()), fresh, key)
    }

    /// Forgets what was answered for a key, so that all is asked anew.
    pub fn forget(&self, key: &ObjectKey) {
        self.known.lock().retain(|(asker, _), one| asker != key || matches!(one, Known::Pending));
    }

    fn ask(self: &Arc<Self>, question: Question, fresh: Duration, key: &ObjectKey) -> Option<Answer> {
        #[cfg(test)]
        if let Some(oracle) = &self.oracle {
            let (Question::Get(place) | Question::List(place, _)) = &question;
            return Some(Arc::new(oracle(place)));
        }
        let now = self.clock.now();
        let is_older = |at: Timestamp, than: Duration| now.duration_since(at).unsigned_abs() > than;
        let mut known = self.known.lock();
        let asked = (key.clone(), question);
        match known.get(&asked) {
            Some(Known::Answered { answer, at }) if !is_older(*at, fresh) => return Some(Arc::clone(answer)),
            Some(Known::Pending) => return None,
            _ => {}
        }
        known.retain(|_, one| !matches!(one, Known::Answered { at, .. } if is_older(*at, KEPT)));
        let client = self.client.clone()?;
        known.insert(asked.clone(), Known::Pending);
        drop(known);
        let this = Arc::clone(self);
        daemon::tasks::spawn("answer", async move {
            let found = tokio::time::timeout(PATIENCE, this.fetch(&client, &asked.1)).await;
            let late =
                || Status::new(Reason::Timeout, format!("timed out after {} seconds", PATIENCE.as_secs()));
            let answer = found.unwrap_or_else(|_| Err(late()));
            let at = this.clock.now();
            let key = asked.0.clone();
            this.known.lock().insert(asked, Known::Answered { answer: Arc::new(answer), at });
            if let Some(waker) = this.waker.get() {
                waker.wake(key);
            }
        });
        None
    }

    async fn fetch(&self, client: &Client, question: &Question) -> Result<Value, Status> {
        let read = |json: &[u8]| serde_json::from_slice::<Value>(json).map_err(Status::internal);
        match question {
            Question::Get(place) => read(&client.get_json(place.clone()).await?.json),
            Question::List(place, selection) => {
                let mut target = place.clone();
                if target.group == CUSTOM_METRICS {
                    self.custom_metrics_version(client).await?.clone_into(&mut target.version);
                }
                let options = ListOptions {
                    namespace: place.namespace.clone(),
                    labels: selection.labels.clone(),
                    metric_labels: selection.metric_labels.clone(),
                    ..ListOptions::default()
                };
                let list = client.list_json(target, &options).await?;
                let items =
                    list.items.iter().map(|json| read(json)).collect::<Result<Vec<Value>, Status>>()?;
                Ok(json!({"items": items}))
            }
        }
    }

    /// Concurrent callers share one discovery request.
    async fn custom_metrics_version(&self, client: &Client) -> Result<&'static str, Status> {
        let mut cached = self.custom_metrics.lock().await;
        let now = self.clock.now();
        let version = match *cached {
            Some((at, version)) if now.duration_since(at).unsigned_abs() < DISCOVERY_PERIOD => version,
            _ => {
                let version = preferred_custom_metrics(&client.discover().await?.into_value());
                *cached = Some((now, version));
                version
            }
        };
        version.ok_or_else(|| {
            Status::new(Reason::NotFound, format!("no custom metrics API ({CUSTOM_METRICS}) registered"))
        })
    }
}

/// The known version of the custom metrics API that aggregated discovery lists first. An available
/// one wins over a stale one.
fn preferred_custom_metrics(discovery: &Value) -> Option<&'static str> {
    let group =
        discovery["items"].as_array()?.iter().find(|group| group["metadata"]["name"] == CUSTOM_METRICS)?;
    let known = group["versions"].as_array()?.iter().filter_map(|listed| {
        let version = CUSTOM_METRICS_VERSIONS.into_iter().find(|version| listed["version"] == *version)?;
        Some((listed["freshness"] == "Stale", version))
    });
    known.min_by_key(|(is_stale, _)| *is_stale).map(|(_, version)| version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_custom_metrics_comes_from_discovery() {
        for (versions, expected) in [
            (json!([{"version": "v1beta1"}]), Some("v1beta1")),
            (json!([{"version": "v1beta2"}, {"version": "v1beta1"}]), Some("v1beta2")),
            (json!([{"version": "v9"}, {"version": "v1beta1"}, {"version": "v1beta2"}]), Some("v1beta1")),
            (json!([{"version": "v1beta2", "freshness": "Stale"}, {"version": "v1beta1"}]), Some("v1beta1")),
            (json!([{"version": "v9"}]), None),
        ] {
            let discovery = json!({"items": [
                {"metadata": {"name": "other.example.com"}, "versions": [{"version": "v1beta2"}]},
                {"metadata": {"name": CUSTOM_METRICS}, "versions": versions},
            ]});
            assert_eq!(preferred_custom_metrics(&discovery), expected, "{versions}");
        }
    }
}
