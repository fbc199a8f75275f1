//! HTTP request and response bodies.

use std::time::Duration;

use api::Status;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};

/// The largest body, as upstream.
pub const MAX_BODY: usize = 3 << 20;

/// An error inside an answer that is under way.
pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The body of an answer.
pub type HttpResponse = UnsyncBoxBody<Bytes, BodyError>;

/// The timeout that a watch has asked for, as an extension of its response.
#[derive(Clone, Copy)]
pub(crate) struct WatchTimeout(pub(crate) Duration);

/// A body that is there already.
pub fn full(bytes: impl Into<Bytes>) -> HttpResponse {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// A body that comes in pieces.
pub fn pieces(stream: impl Stream<Item = Bytes> + Send + 'static) -> HttpResponse {
    StreamBody::new(stream.map(|bytes| Ok(Frame::data(bytes)))).boxed_unsync()
}

/// The body of another server's response. An error aborts it, so that the client sees that it was cut.
pub(crate) fn relayed(body: BoxStream<'static, Result<Bytes, outbound::Error>>) -> HttpResponse {
    StreamBody::new(body.map(|piece| piece.map(Frame::data).map_err(BodyError::from))).boxed_unsync()
}

/// Reads a body of bounded size.
pub(crate) async fn read_body(body: Incoming) -> Result<Bytes, Status> {
    match Limited::new(body, MAX_BODY).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(Status::too_large(MAX_BODY)),
        Err(error) => Err(Status::bad_request(format!("cannot read the request's body: {error}"))),
    }
}
