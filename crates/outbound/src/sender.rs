//! A kept connection with streamed request bodies and upgrades, on hyper's most tolerant settings.

use http::{Uri, header};
use hyper::body::{Body, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};

use crate::connection::Connection;
use crate::error::Error;

/// Go's limit on the size of a response's headers, in bytes.
pub(crate) const MAX_HEADER_BYTES: u32 = 10 << 20;
/// hyper allocates room for this many headers for each response.
const MAX_HEADERS: usize = 1000;

/// Sends requests in the HTTP version that was negotiated.
pub struct Sender<B>(Version<B>);

enum Version<B> {
    Http1(http1::SendRequest<B>),
    Http2(http2::SendRequest<B>),
}

impl<B> Sender<B>
where
    B: Body + Send + Unpin + 'static,
    B::Data: Send,
    B::Error: std::error::Error + Send + Sync + 'static,
{
    /// Starts a task that serves the connection until the sender and its responses are dropped.
    ///
    /// # Errors
    /// The HTTP/2 preface cannot be sent.
    pub async fn handshake(connection: Connection) -> Result<Self, Error> {
        if connection.is_http2 {
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.max_header_list_size(MAX_HEADER_BYTES);
            let (sender, driver) = builder.handshake::<_, B>(TokioIo::new(connection)).await?;
            drive(driver);
            return Ok(Self(Version::Http2(sender)));
        }
        let mut builder = http1::Builder::new();
        builder
            .title_case_headers(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .max_headers(MAX_HEADERS)
            .max_buf_size(MAX_HEADER_BYTES as usize);
        let (sender, driver) = builder.handshake::<_, B>(TokioIo::new(connection)).await?;
        drive(driver.with_upgrades());
        Ok(Self(Version::Http1(sender)))
    }

    /// Whether the connection has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        match &self.0 {
            Version::Http1(sender) => sender.is_closed(),
            Version::Http2(sender) => sender.is_closed(),
        }
    }

    /// Sends a request that has a `Host` header and a URI without scheme and authority.
    ///
    /// # Errors
    /// The connection fails, or the response is malformed.
    pub async fn send(&mut self, mut request: http::Request<B>) -> Result<http::Response<Incoming>, Error> {
        match &mut self.0 {
            Version::Http1(sender) => {
                sender.ready().await?;
                Ok(sender.send_request(request).await?)
            }
            Version::Http2(sender) => {
                let host = request.headers_mut().remove(header::HOST);
                let authority = host.as_ref().map_or(b"".as_slice(), |host| host.as_bytes());
                let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
                let uri =
                    Uri::builder().scheme("https").authority(authority).path_and_query(target).build()?;
                *request.uri_mut() = uri;
                sender.ready().await?;
                Ok(sender.send_request(request).await?)
            }
        }
    }
}

fn drive(driver: impl Future<Output = hyper::Result<()>> + Send + 'static) {
    daemon::tasks::spawn_contained("outbound-connection", async move {
        if let Err(error) = driver.await {
            tracing::debug!(%error, "an outbound connection ended");
        }
    });
}
