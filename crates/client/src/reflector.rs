//! The reflector: lists, then watches. It resumes from the last resource version after a lost
//! connection, and relists only when that version is compacted or the server keeps failing the watch.
//! With a [checkpoint](crate::checkpoint), it saves each update before its sink sees it.

use std::time::Duration;

use api::{Reason, Status};
use bytes::Bytes;
use tonic::codec::CompressionEncoding;
use tonic::metadata::AsciiMetadataValue;
use wire::objects::watch_event::Type;
use wire::objects::{Form, ListRequest, Target, WatchRequest};

use crate::checkpoint::{Checkpoint, REPLAYED_REVISION};
use crate::field_set::FIELDS_METADATA;
use crate::metrics::observed;
use crate::relist::Relist;
use crate::verbs::{Client, of_grpc};

/// An update from the reflector.
#[derive(Debug)]
pub enum Step {
    /// The complete state at a revision; what is not in it is gone.
    Listed {
        /// The JSON of every object.
        items: Vec<Bytes>,
        /// The revision of the list.
        revision: u64,
    },
    /// An object was added or changed.
    Applied {
        /// The object's JSON.
        json: Bytes,
        /// The revision of the change.
        revision: u64,
    },
    /// An object is gone, or no longer matches.
    Deleted {
        /// The object's last JSON.
        json: Bytes,
        /// The revision of the change.
        revision: u64,
    },
    /// Nothing relevant happened up to this revision.
    Progress {
        /// The revision.
        revision: u64,
    },
}

/// The resource and selectors of a watch.
#[derive(Clone, Debug)]
pub struct Watched {
    /// The resource, and the namespace if one.
    pub target: Target,
    /// Query syntax.
    pub labels: String,
    /// Query syntax.
    pub fields: String,
}

impl Watched {
    /// The name of its list in a checkpoint.
    #[must_use]
    pub fn list_name(&self) -> String {
        let Target { group, version, namespace, resource, .. } = &self.target;
        format!("{group}/{version}/{namespace}/{resource}?labels={}&fields={}", self.labels, self.fields)
    }
}

/// The gRPC metadata or HTTP header by which a list or watch asks for objects without
/// `metadata.managedFields`. A server may ignore it.
pub const OMIT_MANAGED_FIELDS: &str = "corten-omit-managed-fields";

/// The part of each object that a [`Sink`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Projection {
    /// Everything.
    Whole,
    /// Everything but `metadata.managedFields`.
    WithoutManagedFields,
    /// `metadata`, without `managedFields`.
    Metadata,
}

/// What a reflector asks for.
struct Query<'a> {
    watched: &'a Watched,
    projection: Projection,
    /// The value of [`FIELDS_METADATA`].
    paths: Option<AsciiMetadataValue>,
}

impl Query<'_> {
    fn request<T>(&self, message: impl FnOnce(i32) -> T) -> tonic::Request<T> {
        let form = if self.projection == Projection::Metadata { Form::Metadata } else { Form::Object };
        let mut request = tonic::Request::new(message(form.into()));
        if self.projection != Projection::Whole {
            request.metadata_mut().insert(OMIT_MANAGED_FIELDS, AsciiMetadataValue::from_static("true"));
        }
        if let Some(paths) = &self.paths {
            request.metadata_mut().insert(FIELDS_METADATA, paths.clone());
        }
        request
    }
}

/// The receiver of a reflector's updates. Returning `false` stops the reflector.
pub trait Sink {
    /// A decoded item of a list.
    type Item;
    /// The fields to ask the server for.
    const PROJECTION: Projection;

    /// Decodes an item as it arrives, so that the JSON of a large list is never in memory at once.
    fn decode(&self, json: Bytes) -> Option<Self::Item>;
    /// Takes the complete state at a revision.
    fn replace(&mut self, items: Vec<Self::Item>, revision: u64) -> bool;
    /// Takes a watch event.
    fn apply(&mut self, step: Step) -> bool;
}

impl<F: FnMut(Step) -> bool> Sink for F {
    type Item = Bytes;
    const PROJECTION: Projection = Projection::Whole;

    fn decode(&self, json: Bytes) -> Option<Bytes> {
        Some(json)
    }

    fn replace(&mut self, items: Vec<Bytes>, revision: u64) -> bool {
        self(Step::Listed { items, revision })
    }

    fn apply(&mut self, step: Step) -> bool {
        self(step)
    }
}

const FIRST_DELAY: Duration = Duration::from_millis(50);
const LONGEST_DELAY: Duration = Duration::from_secs(5);

/// [`Client::relist`] stops waiting for an informer whose backoff has grown to this: its resource
/// may belong to an aggregated API that is down. Throttling (429) does not count: it passes.
const RELIST_BACKOFF: Duration = Duration::from_secs(1);

impl Client {
    /// Has reflectors and informers save their objects in a checkpoint, and start from it if the
    /// API server cannot be reached.
    #[must_use]
    pub fn with_checkpoint(mut self, checkpoint: Option<Checkpoint>) -> Self {
        self.checkpoint = checkpoint;
        self
    }

    /// The checkpoint, if there is one.
    #[must_use]
    pub const fn checkpoint(&self) -> Option<&Checkpoint> {
        self.checkpoint.as_ref()
    }

    /// Brings every informer of this client and its clones up to date, and waits for that. Cached
    /// objects stay, and subscribers see only the differences.
    pub async fn relist(&self) {
        self.relists.request().await;
    }
}

/// Follows until `take` returns `false`, reporting every step in order. Errors
/// are logged and retried for ever.
pub async fn follow(client: &Client, watched: &Watched, take: impl FnMut(Step) -> bool) {
    reflect(client, watched, take).await;
}

/// [`follow`] for any [`Sink`].
pub async fn reflect(client: &Client, watched: &Watched, sink: impl Sink) {
    reflect_fields(client, watched, &[], sink).await;
}

/// [`reflect`] that asks only for some field paths; none: whole objects.
pub(crate) async fn reflect_fields<S: Sink>(client: &Client, watched: &Watched, paths: &[&str], mut sink: S) {
    let paths: Option<AsciiMetadataValue> =
        if paths.is_empty() { None } else { paths.join(",").parse().ok() };
    let query = Query { watched, projection: S::PROJECTION, paths };
    let mut relists = client.relists.subscribe();
    let mut pending = None;
    loop {
        tokio::select! {
            () = list_and_watch(client, &query, pending.take(), &mut sink) => return,
            request = relists.recv() => pending = request.ok(),
            saved = replay(client, watched) => {
                tracing::warn!(
                    resource = %watched.target.resource, "no list from the API server; starting from the checkpoint"
                );
                let items = saved.into_iter().filter_map(|json| sink.decode(json)).collect();
                if !sink.replace(items, REPLAYED_REVISION) {
                    return;
                }
            }
        }
    }
}

async fn replay(client: &Client, watched: &Watched) -> Vec<Bytes> {
    match client.checkpoint() {
        Some(checkpoint) => checkpoint.replay(&watched.list_name()).await,
        None => std::future::pending().await,
    }
}

async fn list_and_watch(
    client: &Client,
    query: &Query<'_>,
    mut pending: Option<Relist>,
    sink: &mut impl Sink,
) {
    let watched = query.watched;
    let mut revision = None;
    let mut delay = FIRST_DELAY;
    loop {
        let progressed = || delay = FIRST_DELAY;
        let outcome = Box::pin(once(client, query, &mut revision, &mut pending, sink, progressed)).await;
        match outcome {
            Ok(Ended::ByUs) => return,
            Ok(Ended::ByServer) => {}
            Err(status) => {
                if is_revision_unavailable(&status) {
                    tracing::info!(resource = %watched.target.resource, "watch expired, listing again");
                    revision = None;
                } else {
                    tracing::warn!(
                        resource = %watched.target.resource, error = %status, retry_in = ?delay, "watch failed"
                    );
                }
                // Spread the herd: between half and all of the delay.
                tokio::time::sleep(delay.mul_f64(rand::random_range(0.5..1.0))).await;
                delay = (delay * 2).min(LONGEST_DELAY);
                if is_stuck(&status, delay) {
                    revision = None;
                }
                if delay >= RELIST_BACKOFF && status.reason != Reason::TooManyRequests {
                    pending = None;
                }
            }
        }
    }
}

/// Whether the watch's revision is compacted, or lies ahead of a store that was restored from a backup.
fn is_revision_unavailable(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    matches!(status.reason, Reason::Expired | Reason::Gone)
        || causes.any(|cause| cause.reason == "ResourceVersionTooLarge")
}

/// Whether a watch may never get past its revision, for example at an event that cannot be converted.
/// A server that is away or busy does not count, so that its return brings no storm of lists.
fn is_stuck(status: &Status, backoff: Duration) -> bool {
    use Reason::{ServerTimeout, ServiceUnavailable, Timeout, TooManyRequests, Unknown};
    backoff == LONGEST_DELAY
        && !matches!(status.reason, ServerTimeout | ServiceUnavailable | Timeout | TooManyRequests | Unknown)
}

enum Ended {
    ByUs,
    ByServer,
}

async fn list<S: Sink>(
    client: &Client,
    query: &Query<'_>,
    relist: Option<&Relist>,
    sink: &mut S,
) -> Result<(Vec<S::Item>, u64), Status> {
    let watched = query.watched;
    let request = query.request(|form| ListRequest {
        target: Some(watched.target.clone()),
        label_selector: watched.labels.clone(),
        field_selector: watched.fields.clone(),
        form,
        ..Default::default()
    });
    let mut pages = observed(&client.host, "GET", client.objects().list(request)).await?;
    let (mut items, mut saved, mut revision) = (Vec::new(), Vec::new(), 0);
    while let Some(page) = pages.message().await.map_err(|status| of_grpc(&status))? {
        if client.checkpoint().is_some() {
            saved.extend_from_slice(&page.items);
        }
        items.extend(page.items.into_iter().filter_map(|json| sink.decode(json)));
        revision = page.revision.max(revision);
        if let Some(relist) = relist {
            relist.progress();
        }
        // Leader election shares the runtime.
        tokio::task::yield_now().await;
    }
    if let Some(checkpoint) = client.checkpoint() {
        checkpoint.replace(&watched.list_name(), &saved);
    }
    Ok((items, revision))
}

async fn once<S: Sink>(
    client: &Client,
    query: &Query<'_>,
    revision: &mut Option<u64>,
    pending: &mut Option<Relist>,
    sink: &mut S,
    mut progressed: impl FnMut(),
) -> Result<Ended, Status> {
    let from = match *revision {
        Some(from) => from,
        None => {
            let (items, listed_at) = Box::pin(list(client, query, pending.as_ref(), sink)).await?;
            *revision = Some(listed_at);
            if !sink.replace(items, listed_at) {
                return Ok(Ended::ByUs);
            }
            *pending = None;
            progressed();
            listed_at
        }
    };
    let watched = query.watched;
    let request = query.request(|form| WatchRequest {
        target: Some(watched.target.clone()),
        label_selector: watched.labels.clone(),
        field_selector: watched.fields.clone(),
        resource_version: from.to_string(),
        allow_bookmarks: true,
        form,
        ..Default::default()
    });
    // The server compresses only the messages that many watchers share.
    let mut objects = client.objects().accept_compressed(CompressionEncoding::Gzip);
    let mut batches = objects.watch(request).await.map_err(|status| of_grpc(&status))?.into_inner();
    while let Some(batch) = batches.message().await.map_err(|status| of_grpc(&status))? {
        for event in batch.events {
            let step = match event.r#type() {
                Type::Added | Type::Modified => Step::Applied { json: event.json, revision: event.revision },
                Type::Deleted => Step::Deleted { json: event.json, revision: event.revision },
                Type::Bookmark => Step::Progress { revision: event.revision },
                Type::Error | Type::Unspecified => return Err(failure(&event.json)),
            };
            save(client, watched, &step);
            *revision = Some(event.revision);
            progressed();
            if !sink.apply(step) {
                return Ok(Ended::ByUs);
            }
        }
    }
    Ok(Ended::ByServer)
}

fn save(client: &Client, watched: &Watched, step: &Step) {
    let Some(checkpoint) = client.checkpoint() else { return };
    match step {
        Step::Applied { json, .. } => checkpoint.apply(&watched.list_name(), json),
        Step::Deleted { json, .. } => checkpoint.delete(&watched.list_name(), json),
        Step::Listed { .. } | Step::Progress { .. } => {}
    }
}

/// The Status in a watch event of type ERROR.
#[must_use]
pub fn failure(json: &[u8]) -> Status {
    let status = serde_json::from_slice(json).ok().as_ref().and_then(Status::from_json);
    status.unwrap_or_else(|| Status::internal("cannot decode a watch error event"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watch_that_the_server_keeps_failing_is_listed_again() {
        let failed = Status::internal("conversion failed");
        assert!(is_stuck(&failed, LONGEST_DELAY) && !is_stuck(&failed, FIRST_DELAY));
        for outage in [tonic::Status::unavailable("refused"), tonic::Status::unknown("connection reset")] {
            assert!(!is_stuck(&of_grpc(&outage), LONGEST_DELAY));
        }
    }
}
