//! HTTP connection pools on top of the client crate's TLS, proxy and failover support.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use client::Session;
use futures::future::BoxFuture;
use http::Uri;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tonic::codegen::{Service, StdError};

use super::failover::Failover;

pub(crate) type Body = UnsyncBoxBody<Bytes, StdError>;
pub(super) type Pool = Client<Connector, Body>;
type Protocols = &'static [&'static [u8]];

pub(super) const HTTP1: Protocols = &[b"http/1.1"];
pub(super) const HTTP2: Protocols = &[b"h2"];
pub(super) const NEGOTIATED: Protocols = &[b"h2", b"http/1.1"];

pub(crate) fn body(content: impl Into<Bytes>) -> Body {
    Full::new(content.into()).map_err(|never| match never {}).boxed_unsync()
}

pub(super) fn pool(session: &Session, failover: Option<&Failover>, protocols: Protocols) -> Pool {
    Client::builder(TokioExecutor::new())
        .timer(TokioTimer::new())
        .http2_keep_alive_interval(Duration::from_secs(30))
        .build(Connector { session: session.clone(), failover: failover.cloned(), protocols })
}

#[derive(Clone)]
pub(super) struct Connector {
    session: Session,
    failover: Option<Failover>,
    protocols: Protocols,
}

impl Service<Uri> for Connector {
    type Response = Socket;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Socket>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let Self { session, failover, protocols } = self.clone();
        Box::pin(async move {
            let client::Connection { stream, is_http2 } = match failover {
                Some(failover) => failover.connect(&session, &server, protocols).await?,
                None => session.connect(&server, protocols).await?,
            };
            Ok(Socket { stream: TokioIo::new(stream), is_http2 })
        })
    }
}

pub(super) struct Socket {
    stream: TokioIo<Box<dyn client::Stream>>,
    is_http2: bool,
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        if self.is_http2 { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}

impl Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl Write for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
