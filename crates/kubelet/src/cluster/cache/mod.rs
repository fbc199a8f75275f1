//! The API objects that this node's Pods use, kept so that restarts need no API server.
//!
//! ConfigMaps, Secrets and RuntimeClasses are watched one by one, as in upstream's watch-based
//! manager. Claims, volumes, tokens and the rest are requested at each use, and their last known
//! version serves during an outage. An object is dropped with the last Pod that needs it.

mod object_watch;
pub(super) mod references;
mod store;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use api::types::authentication::v1::TokenRequest;
use api::types::core::v1::{Pod, ServiceAccount};
use api::{Reason, Status};
use bytes::Bytes;
use client::verbs::target;
use client::{Client, WriteOptions};
use container_runtime::pod;
use parking_lot::Mutex;
use tokio::time::Instant;
use wire::objects::Target;

use self::object_watch::ObjectWatch;
use self::references::Key;
use self::store::{Object, Store};
use crate::cluster::{PodChange, token_request};

/// How long a lookup waits for a newer version than the known one.
const FRESHNESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The API server allows 1,000 streams on a connection, and requests beyond that wait.
const WATCHES_PER_CONNECTION: usize = 250;

pub(super) struct ObjectCache {
    client: Client,
    /// Each watch holds a reference to its connection.
    connections: Mutex<Vec<Arc<Client>>>,
    store: Arc<Mutex<Store>>,
    watches: Mutex<HashMap<Key, ObjectWatch>>,
}

impl ObjectCache {
    pub(super) fn new(client: &Client) -> Self {
        let store = Arc::new(Mutex::new(Store::new(client.checkpoint().cloned())));
        // The store saves its objects itself, because it knows when they are no longer needed.
        let client = client.clone().with_checkpoint(None);
        let connections = Mutex::new(vec![Arc::new(client.clone())]);
        Self { client, connections, store, watches: Mutex::default() }
    }

    /// Counts the references of Pods. Each object is brought up to `revision`, at which the Pods
    /// were seen, when a Pod first refers to it.
    pub(super) fn update(&self, changes: &[PodChange], revision: u64) {
        // Deletions apart, so that a Pod of the same name does not inherit a claim that was replaced too.
        let deletions = changes.iter().take_while(|change| matches!(change, PodChange::Gone(_))).count();
        let (deletions, rest) = changes.split_at(deletions);
        self.apply(deletions, revision);
        self.apply(rest, revision);
    }

    fn apply(&self, changes: &[PodChange], revision: u64) {
        let Some(added) = self.count_references(changes) else { return };
        let mut watches = self.watches.lock();
        let all: BTreeSet<Key> = self.store.lock().pods.values().flatten().cloned().collect();
        watches.retain(|key, _| all.contains(key));
        let deadline = Instant::now() + FRESHNESS_TIMEOUT;
        for key in added {
            let Some(target) = key.watch_target() else { continue };
            let start = |key: &Key| {
                ObjectWatch::start(key.clone(), target, self.connection(), Arc::clone(&self.store))
            };
            watches.entry(key).or_insert_with_key(start).require(revision, deadline);
        }
    }

    /// Returns the new references, or `None` if nothing changed.
    fn count_references(&self, changes: &[PodChange]) -> Option<BTreeSet<Key>> {
        let mut store = self.store.lock();
        let (mut is_changed, mut added) = (false, BTreeSet::new());
        for change in changes {
            match change {
                PodChange::Gone(id) => is_changed |= store.pods.remove(&id.uid).is_some(),
                PodChange::Set(pod) if !needs_objects(pod) => {
                    is_changed |= store.pods.remove(&pod::id(pod).uid).is_some();
                }
                PodChange::Set(pod) => {
                    let (uid, new) = (pod::id(pod).uid, references::of_pod(pod));
                    let old = store.pods.remove(&uid);
                    is_changed |= old.as_ref() != Some(&new);
                    added.extend(new.difference(&old.unwrap_or_default()).cloned());
                    store.pods.insert(uid, new);
                }
                PodChange::Synced(_) => is_changed = true,
            }
        }
        if !is_changed {
            return None;
        }
        store.prune();
        Some(added)
    }

    fn connection(&self) -> Arc<Client> {
        let mut connections = self.connections.lock();
        if let Some(free) = connections.iter().find(|one| Arc::strong_count(one) <= WATCHES_PER_CONNECTION) {
            return Arc::clone(free);
        }
        // It fails only for a session that `client` could not have been made from.
        let new = Arc::new(self.client.with_new_connection().unwrap_or_else(|_| self.client.clone()));
        connections.push(Arc::clone(&new));
        new
    }

    /// An object's JSON.
    pub(super) async fn get(&self, target: Target) -> Result<Bytes, Status> {
        let key = Key::new(&target.resource, &target.namespace, &target.name);
        let caught_up = self.watches.lock().get(&key).map(ObjectWatch::caught_up);
        if let Some(caught_up) = caught_up {
            caught_up.await;
            let known = self.store.lock().get(&key);
            // Without a first list, a request tells why it failed.
            return match known {
                Some(object) => found(object),
                None => self.client.get_json(target).await.map(|object| object.json),
            };
        }
        let client = self.client.clone();
        self.read_through(key, async move { client.get_json(target).await.map(|object| object.json) }).await
    }

    /// The JSON of a completed TokenRequest. During an outage it is the previous one, even if that
    /// has expired: the Pod may have no use for it, and could not start without.
    pub(super) async fn token(
        &self,
        namespace: &str,
        account: &str,
        request: &TokenRequest,
    ) -> Result<Bytes, Status> {
        let target =
            Target { subresource: "token".to_owned(), ..target::<ServiceAccount>(namespace, account) };
        let (client, body) = (self.client.clone(), serde_json::to_vec(request).map_err(Status::internal)?);
        let create = async move {
            client.create_json(target, body.into(), &WriteOptions::default()).await.map(|object| object.json)
        };
        self.read_through(Key::of_token(request), create).await
    }

    /// Requests the tokens of a Pod that an earlier kubelet started. Its volumes ask for none
    /// until renewal, which may fall into an outage.
    pub(super) async fn prefetch_tokens(&self, pod: &Pod) {
        let has_started = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
        if !has_started || !needs_objects(pod) {
            return;
        }
        let (id, account) =
            (pod::id(pod), pod::spec(pod).service_account_name.as_deref().unwrap_or("default"));
        for request in projected_tokens(pod) {
            let is_known = self.store.lock().get(&Key::of_token(&request)).is_some();
            if !is_known && let Err(error) = self.token(&id.namespace, account, &request).await {
                tracing::debug!(pod = %id, %error, "cannot prefetch a ServiceAccount token");
            }
        }
    }

    /// Sends a request, and falls back on its last response if the API server is away or slow.
    pub(super) async fn read_through(
        &self,
        key: Key,
        request: impl Future<Output = Result<Bytes, Status>> + Send + 'static,
    ) -> Result<Bytes, Status> {
        let known = self.store.lock().get(&key);
        let store = Arc::clone(&self.store);
        let refresh = Box::pin(async move {
            let response = request.await;
            match &response {
                Ok(json) => store.lock().put(&key, Some(&json[..])),
                Err(status) if status.reason == Reason::NotFound => store.lock().put(&key, None),
                Err(_) => {}
            }
            response
        });
        let Some(known) = known else { return refresh.await };
        // In a task, so that a slow response still serves the next lookup.
        match tokio::time::timeout(FRESHNESS_TIMEOUT, daemon::tasks::spawn("refresh-object", refresh)).await {
            Ok(Ok(Ok(json))) => Ok(json),
            Ok(Ok(Err(status))) if is_refusal(&status) => Err(status),
            _ => found(known),
        }
    }
}

fn needs_objects(pod: &Pod) -> bool {
    !pod::is_over(pod) && !pod::is_mirror(pod)
}

fn projected_tokens(pod: &Pod) -> Vec<TokenRequest> {
    let volumes = pod::spec(pod).volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref());
    let sources = volumes.flat_map(|projected| projected.sources.iter().flatten());
    sources
        .filter_map(|source| source.service_account_token.as_ref())
        .map(|token| {
            let audiences = token.audience.iter().filter(|audience| !audience.is_empty()).cloned().collect();
            token_request(pod, audiences, token.expiration_seconds)
        })
        .collect()
}

fn found(object: Object) -> Result<Bytes, Status> {
    object.ok_or_else(|| Status::new(Reason::NotFound, "not found"))
}

/// Whether a working API server has judged the request.
fn is_refusal(status: &Status) -> bool {
    use Reason::{BadRequest, Conflict, Forbidden, Invalid, NotFound};
    matches!(status.reason, BadRequest | Conflict | Forbidden | Invalid | NotFound)
}
