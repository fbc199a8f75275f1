//! Watching an etcd cluster.
//!
//! A consistent read waits until a watch has reached the store's revision, so a watch must report
//! revisions that changed other keys too. etcd's progress notifications cannot be used for that: before
//! 3.4.31 and 3.5.13 they overtake events. Every revision changes some key, so this watches all keys and
//! filters them here, which also exposes any gap.

use super::convert::{bounds, event, failed, signed, unsigned};
use crate::types::in_range;
use crate::{StoreError, WatchBatch, WatchRequest, WatchStream};
use futures::{StreamExt as _, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use wire::etcd::etcdserverpb as pb;
use wire::etcd::etcdserverpb::watch_client::WatchClient;
use wire::etcd::etcdserverpb::watch_request::RequestUnion;

struct Watcher {
    /// Keeps the request stream open.
    _requests: mpsc::Sender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    closed: CancellationToken,
    request: WatchRequest,
    /// All changes up to here were delivered.
    reached: u64,
}

/// Begins to watch; returns when the cluster has taken note.
pub(super) async fn open(
    mut client: WatchClient<Channel>,
    request: WatchRequest,
    closed: CancellationToken,
) -> Result<WatchStream, StoreError> {
    let (key, range_end) = bounds(&bytes::Bytes::new(), &bytes::Bytes::new());
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: signed(request.from_revision),
        prev_kv: request.previous,
        ..pb::WatchCreateRequest::default()
    };
    let (requests, outgoing) = mpsc::channel(4);
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // The channel was just made and has room.
    let _ = requests.try_send(create);
    let mut call = tonic::Request::new(ReceiverStream::new(outgoing));
    // A member that loses its leader then ends the watch instead of falling silent.
    call.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    let responses = client.watch(call).await;
    let mut responses = responses.map_err(|status| failed(&status, false))?.into_inner();
    let created = responses.message().await.map_err(|status| failed(&status, false))?;
    if let Some(refusal) = created.as_ref().filter(|created| created.canceled) {
        return Err(ended(refusal, request.from_revision));
    }
    let now = created.and_then(|created| created.header).map_or(0, |header| unsigned(header.revision));
    let from = request.from_revision;
    // Revision 1 is the empty store and has no event.
    let reached = if from == 0 { now } else { (from - 1).max(1) };
    let watcher = Watcher { _requests: requests, responses, closed, request, reached };
    let batches = stream::unfold(Some(watcher), |watcher| async move {
        let mut watcher = watcher?;
        match watcher.next_batch().await {
            Ok(batch) => Some((Ok(batch), Some(watcher))),
            Err(error) => Some((Err(error), None)),
        }
    });
    Ok(WatchStream::new(batches.boxed()))
}

impl Watcher {
    async fn next_batch(&mut self) -> Result<WatchBatch, StoreError> {
        loop {
            let closed = self.closed.clone();
            let response = tokio::select! {
                () = closed.cancelled() => return Err(StoreError::Closed),
                response = self.responses.message() => response.map_err(|status| failed(&status, false))?,
            };
            let response =
                response.ok_or_else(|| StoreError::Unavailable("etcd ended the watch".to_owned()))?;
            if response.canceled {
                return Err(ended(&response, self.reached + 1));
            }
            let mut events: Vec<_> = response.events.into_iter().filter_map(event).collect();
            let Some((first, last)) = events.first().zip(events.last()) else { continue };
            if first.kv.mod_revision > self.reached + 1 {
                // Compaction removed a deletion at its own revision.
                return Err(StoreError::Compacted {
                    requested: self.reached + 1,
                    compacted: first.kv.mod_revision,
                });
            }
            self.reached = last.kv.mod_revision;
            events.retain(|event| in_range(&event.kv.key, &self.request.start, &self.request.end));
            return Ok(WatchBatch { events, revision: self.reached });
        }
    }
}

fn ended(response: &pb::WatchResponse, requested: u64) -> StoreError {
    match unsigned(response.compact_revision) {
        0 => StoreError::Unavailable(format!("etcd cancelled the watch: {}", response.cancel_reason)),
        compacted => StoreError::Compacted { requested, compacted },
    }
}
