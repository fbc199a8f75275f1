//! HTTP request and response bodies.

use std::time::Duration;

use api::Status;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};

/// The largest body, as upstream.
pub const MAX_BODY: usize = 3 << 20;
/// The largest unread body that is drained to keep an HTTP/1 connection, as in Go's server.
const MAX_DRAINED: usize = 256 << 10;
/// How long a response waits for such a body.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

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

/// A request's body, kept beside its handler so that an unread one can be drained.
///
/// hyper closes an HTTP/1 connection without notice when a body is dropped unread, and the client's next
/// request fails. Go's server reads a small one, and otherwise answers with `Connection: close`.
pub(crate) struct RequestBody {
    /// `None` once it is read or handed over.
    unread: Option<Incoming>,
    /// Whether the connection is HTTP/1 and may still have bytes of the body.
    blocks_connection: bool,
    /// The client sends the body only after `100 Continue`.
    expects_continue: bool,
}

impl RequestBody {
    /// Separates a request from its body.
    pub(crate) fn split(request: Request<Incoming>) -> (Request<()>, Self) {
        let (head, body) = request.into_parts();
        let blocks_connection = head.version < Version::HTTP_2 && !body.is_end_stream();
        let expects_continue = blocks_connection && head.headers.contains_key(header::EXPECT);
        (Request::from_parts(head, ()), Self { unread: Some(body), blocks_connection, expects_continue })
    }

    /// Reads it, up to [`MAX_BODY`].
    pub(crate) async fn read(&mut self) -> Result<Bytes, Status> {
        let bytes = read_body(self.take()?).await?;
        self.blocks_connection = false;
        Ok(bytes)
    }

    /// Hands it over to a handler that relays it.
    pub(crate) fn attach(&mut self, request: Request<()>) -> Result<Request<Incoming>, Status> {
        let body = self.take()?;
        Ok(request.map(|()| body))
    }

    fn take(&mut self) -> Result<Incoming, Status> {
        self.unread.take().ok_or_else(|| Status::internal("the request's body was already read"))
    }

    /// Makes the connection ready for the next request, or tells the client that it will be closed.
    pub(crate) async fn finish(self, response: &mut Response<HttpResponse>) {
        if !self.blocks_connection || response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        let is_reusable = match self.unread {
            Some(body) => !self.expects_continue && Box::pin(drain(body)).await,
            // A handler that failed may have stopped anywhere in the body.
            None => response.status().as_u16() < 400,
        };
        if !is_reusable {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

/// Discards a small body; false if it is too large or too slow.
async fn drain(body: Incoming) -> bool {
    if body.size_hint().lower() > MAX_DRAINED as u64 {
        return false;
    }
    let mut body = Limited::new(body, MAX_DRAINED);
    let discarding = async move {
        while let Some(frame) = body.frame().await {
            if frame.is_err() {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(DRAIN_TIMEOUT, discarding).await.unwrap_or(false)
}

/// Reads a body of bounded size.
pub(crate) async fn read_body(body: Incoming) -> Result<Bytes, Status> {
    match Limited::new(body, MAX_BODY).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<http_body_util::LengthLimitError>() => Err(Status::too_large(MAX_BODY)),
        Err(error) => Err(Status::bad_request(format!("cannot read the request's body: {error}"))),
    }
}
