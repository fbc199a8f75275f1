//! The response body of a gRPC watch.
//!
//! tonic copies each message into a buffer of its stream, which keeps its largest size until the stream
//! ends. So a watch frames its messages itself, and the watchers of a feed send the same bytes.

use std::convert::Infallible;
use std::io::Write as _;
use std::sync::Arc;

use api::Status;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use http::{HeaderMap, HeaderValue, Response};
use http_body_util::StreamBody;
use hyper::body::Frame;
use parking_lot::Mutex;
use prost::Message as _;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use wire::objects as pb;
use wire::objects::watch_event::Type;

use crate::registry::{Beat, PacedWatch, View, WatchBatch, WatchItem};
use crate::service::ApiService;
use crate::storage::watch_cache::ChangeKind;

/// A gRPC message begins with a flag for compression and its length.
const PREFIX: usize = 5;

/// A watch as the messages that a client reads.
pub(super) struct WatchMessages {
    pub(super) watch: PacedWatch,
    pub(super) view: View,
    pub(super) api_service: Arc<ApiService>,
    pub(super) accepts_gzip: bool,
}

/// The response extension by which the generated service hands a watch to [`install`].
#[derive(Clone)]
pub(super) struct WatchBody(Arc<Mutex<Option<Box<WatchMessages>>>>);

impl WatchBody {
    pub(super) fn new(messages: WatchMessages) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::new(messages)))))
    }

    /// The same watch as a stream of the generated service, for a caller that does not [`install`] it.
    pub(super) fn batches(self) -> BoxStream<'static, Result<pb::WatchBatch, tonic::Status>> {
        stream::once(async move { self.0.lock().take() })
            .filter_map(std::future::ready)
            .flat_map(|messages| until_error(Box::new(WatchMessages { accepts_gzip: false, ..*messages })))
            .map(|message| {
                pb::WatchBatch::decode(message.slice(PREFIX..))
                    .map_err(|error| tonic::Status::internal(error.to_string()))
            })
            .boxed()
    }
}

/// Replaces the body of a response that has a `WatchBody`.
pub(crate) fn install(mut response: Response<Body>) -> Response<Body> {
    let Some(WatchBody(slot)) = response.extensions_mut().remove::<WatchBody>() else { return response };
    let Some(messages) = slot.lock().take() else { return response };
    if messages.accepts_gzip {
        response.headers_mut().insert("grpc-encoding", HeaderValue::from_static("gzip"));
    }
    let trailers = stream::once(async {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from_static("0"));
        Frame::<Bytes>::trailers(trailers)
    });
    let frames = until_error(messages).map(Frame::data).chain(trailers).map(Ok::<_, Infallible>);
    response.map(|_| Body::new(StreamBody::new(frames)))
}

pub(super) fn accepts_gzip(metadata: &MetadataMap) -> bool {
    let accepted = metadata.get("grpc-accept-encoding").and_then(|value| value.to_str().ok());
    accepted.is_some_and(|list| list.split(',').any(|encoding| encoding.trim() == "gzip"))
}

/// An error becomes the last event.
fn until_error(messages: Box<WatchMessages>) -> BoxStream<'static, Bytes> {
    stream::unfold(Some(messages), |state| async move {
        let mut state = state?;
        match state.next().await? {
            Ok(message) => Some((message, Some(state))),
            Err(status) => Some((error_message(&status), None)),
        }
    })
    .boxed()
}

impl WatchMessages {
    async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        Some(match self.watch.next().await? {
            Ok(Beat::Changes(batch)) => self.changes(&batch),
            Ok(Beat::Bookmark(revision)) => Ok(encode(vec![self.bookmark(revision, false)])),
            Err(status) => Err(status),
        })
    }

    fn changes(&mut self, batch: &WatchBatch) -> Result<Bytes, Status> {
        if let Some(feed) = self.watch.feed().filter(|_| !batch.initial_end) {
            // A feed's objects are sent as they are.
            let message = feed.message(batch.items.iter().map(|item| (item.kind, &item.object)), || {
                encode(batch.items.iter().map(|item| event(item, item.object.json.clone())).collect())
            });
            return Ok(if self.accepts_gzip { message.smallest(compress) } else { message.plain() });
        }
        let mut events = Vec::with_capacity(batch.items.len() + 1);
        for item in &batch.items {
            events.push(event(item, self.view.object(self.api_service.registry(), &item.object)?));
        }
        if batch.initial_end {
            events.push(self.bookmark(batch.revision, true));
        }
        Ok(encode(events))
    }

    fn bookmark(&self, revision: u64, initial_end: bool) -> pb::WatchEvent {
        let json = self.view.bookmark(revision, initial_end);
        pb::WatchEvent { r#type: Type::Bookmark.into(), json, revision }
    }
}

fn event(item: &WatchItem, json: Bytes) -> pb::WatchEvent {
    let kind = match item.kind {
        ChangeKind::Added => Type::Added,
        ChangeKind::Modified => Type::Modified,
        ChangeKind::Deleted => Type::Deleted,
    };
    pb::WatchEvent { r#type: kind.into(), json, revision: item.object.revision }
}

fn error_message(status: &Status) -> Bytes {
    encode(vec![pb::WatchEvent { r#type: Type::Error.into(), json: status.to_bytes().into(), revision: 0 }])
}

fn encode(events: Vec<pb::WatchEvent>) -> Bytes {
    let batch = pb::WatchBatch { events };
    let mut message = Vec::with_capacity(PREFIX + batch.encoded_len());
    message.extend_from_slice(&[0; PREFIX]);
    batch.encode(&mut message).expect("a vector grows as needed");
    with_length(message)
}

/// The compressed form of what [`encode`] made.
fn compress(message: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(vec![1, 0, 0, 0, 0], Compression::new(3));
    encoder.write_all(message.get(PREFIX..)?).ok()?;
    encoder.finish().ok().map(with_length)
}

fn with_length(mut message: Vec<u8>) -> Bytes {
    let length = u32::try_from(message.len() - PREFIX).unwrap_or(u32::MAX);
    message[1..PREFIX].copy_from_slice(&length.to_be_bytes());
    message.into()
}
