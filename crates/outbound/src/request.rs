//! One request on a connection of its own.

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, Method, StatusCode, header};
use http_body_util::{BodyDataStream, Full};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::io::AsyncWriteExt as _;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::Connection;
use crate::error::Error;
use crate::http1;
use crate::sender::Sender;

/// Characters that Go sends unescaped in a query, and that `http::Uri` rejects.
const NOT_IN_URI: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

/// A request. Unlike `http::Request`, it can hold every target that Go sends.
#[derive(Debug)]
pub struct Request {
    /// The method.
    pub method: Method,
    /// The `Host` header.
    pub host: String,
    /// Path and query.
    pub target: String,
    /// Further headers. `Host` and the headers that frame a body are ignored.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// A response. Dropping its body closes the connection.
pub struct Response {
    /// The final status.
    pub status: StatusCode,
    /// The headers, without those whose name contains a space.
    pub headers: HeaderMap,
    /// The body, as it arrives.
    pub body: BoxStream<'static, Result<Bytes, Error>>,
}

/// Sends a request and reads the head of the response.
///
/// # Errors
/// The connection fails, or Go would reject the response.
pub async fn round_trip(connection: Connection, mut request: Request) -> Result<Response, Error> {
    for name in [header::HOST, header::CONTENT_LENGTH, header::TRANSFER_ENCODING, header::TRAILER] {
        request.headers.remove(name);
    }
    if connection.is_http2 {
        return round_trip_http2(connection, request).await;
    }
    let Request { method, host, target, headers, body } = request;
    let head = http1::request_head(&method, &host, &target, &headers, body.len());
    let (reader, mut writer) = tokio::io::split(connection);
    writer.write_all(&head).await?;
    writer.flush().await?;
    // A server may respond before it has read the body. The response reports a broken connection.
    let upload = (!body.is_empty()).then(|| {
        AbortOnDropHandle::new(daemon::tasks::spawn_contained("request-body", async move {
            writer.write_all(&body).await?;
            writer.flush().await
        }))
    });
    let (status, headers, body) = http1::read_response(Box::new(reader), method == Method::HEAD).await?;
    let body = futures::stream::try_unfold((body, upload), |(mut body, upload)| async move {
        Ok::<_, Error>(body.read().await?.map(|data| (data, (body, upload))))
    });
    Ok(Response { status, headers, body: body.boxed() })
}

async fn round_trip_http2(connection: Connection, request: Request) -> Result<Response, Error> {
    let mut translated = http::Request::builder()
        .method(request.method)
        .uri(utf8_percent_encode(&request.target, NOT_IN_URI).to_string())
        .header(header::HOST, request.host)
        .body(Full::new(request.body))?;
    translated.headers_mut().extend(request.headers);
    let mut sender = Sender::<Full<Bytes>>::handshake(connection).await?;
    let (parts, body) = sender.send(translated).await?.into_parts();
    let body = BodyDataStream::new(body).map_err(Error::Protocol).boxed();
    Ok(Response { status: parts.status, headers: parts.headers, body })
}
