//! Watches over a WebSocket. Each event is one message: text for JSON, binary for protobuf.

use std::sync::Arc;
use std::time::Duration;

use api::Status;
use bytes::Bytes;
use daemon::server::Peer;
use daemon::tasks;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::{Request, Response};
use streaming::websocket::{self, Receiver, Sender};

use crate::connect::upgrade::{self, Upgrade};
use crate::filters::metrics;
use crate::registry::MediaType;
use crate::request::body::HttpResponse;

/// How long a connection outlives its watch, for the closing handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The bytes of the length that precedes a protobuf event in an HTTP body.
const LENGTH_PREFIX: usize = 4;

/// Upgrades the request, and sends `batches`, which are the pieces of the watch's HTTP body.
pub(super) fn serve(
    mut request: Request<()>,
    media: MediaType,
    batches: BoxStream<'static, Bytes>,
) -> Result<Response<HttpResponse>, Status> {
    let peer = request.extensions_mut().remove::<Arc<Peer>>();
    let peer = peer.ok_or_else(|| Status::bad_request("unable to upgrade: the connection is unknown"))?;
    let Upgrade { response, connection, session, .. } = upgrade::accept_web_socket(&mut request)?;
    let mut active = None;
    metrics::update(|sample| active = sample.active.take());
    tasks::spawn_contained("watch", async move {
        let _until_the_watch_ends = (session, active);
        let upgraded = match connection.await {
            Ok(upgraded) => upgraded,
            Err(error) => return tracing::debug!(%error, "connection upgrade failed"),
        };
        let (mut sender, mut receiver) = websocket::channels(upgraded, "").await;
        tokio::select! {
            () = send_all(&mut sender, media, batches) => {}
            () = discard_all(&mut receiver) => {}
            // A server that has lost its store sends its watchers to another.
            () = peer.drain_begun() => {}
        }
        if tokio::time::timeout(CLOSE_TIMEOUT, sender.shut_down(receiver)).await.is_err() {
            tracing::debug!("a watcher did not close its WebSocket");
        }
    });
    Ok(response)
}

async fn send_all(sender: &mut Sender, media: MediaType, mut batches: BoxStream<'static, Bytes>) {
    while let Some(batch) = batches.next().await {
        let mut rest: &[u8] = &batch;
        while let Some((event, after)) = split_event(media, rest) {
            let is_sent = if media == MediaType::Protobuf {
                sender.send_piece(event).await
            } else {
                sender.send_text(&String::from_utf8_lossy(event)).await
            };
            if !is_sent {
                return;
            }
            rest = after;
        }
    }
}

/// Reading answers pings and notices the client's close.
async fn discard_all(receiver: &mut Receiver) {
    while receiver.next().await.is_some() {}
}

/// The first event of a batch, and the rest. A message has its own length, so protobuf's is left out.
fn split_event(media: MediaType, batch: &[u8]) -> Option<(&[u8], &[u8])> {
    if media != MediaType::Protobuf {
        return batch.split_at_checked(memchr::memchr(b'\n', batch)? + 1);
    }
    let (length, rest) = batch.split_first_chunk::<LENGTH_PREFIX>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}
