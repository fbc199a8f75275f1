//! Write coalescing for HTTP/2 connections.
//!
//! `h2` flushes after every DATA frame, so an event for 25 watches on one connection would take 25
//! TLS records and system calls. Here a flush is deferred until the other ready tasks have run, and
//! completed by the next read. That suits only a protocol that always has a read pending.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Buffered bytes at which a write no longer waits.
const CAPACITY: usize = 48 << 10;

pub(crate) struct Coalesced<T> {
    stream: T,
    /// If not, every flush completes before it returns.
    defers: bool,
    buffer: BytesMut,
    flush: Option<Arc<DeferredFlush>>,
}

/// Tells the scheduler's deferred wake-up from any other wake-up of the connection.
struct DeferredFlush {
    is_due: AtomicBool,
    connection: Waker,
}

impl Wake for DeferredFlush {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::Release);
        self.connection.wake_by_ref();
    }
}

impl<T: AsyncWrite + Unpin> Coalesced<T> {
    pub(crate) fn new(stream: T, defers: bool) -> Self {
        Self { stream, defers, buffer: BytesMut::new(), flush: None }
    }

    fn poll_write_buffer(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.buffer))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffer.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_flush_now(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffer(context))?;
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        // Thousands of idle connections must not keep their buffers.
        (self.buffer, self.flush) = (BytesMut::new(), None);
        Poll::Ready(Ok(()))
    }

    /// A full socket is no error here: it has registered the waker, and the flush stays due.
    fn flush_if_due(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let is_due = self.flush.as_ref().is_some_and(|flush| flush.is_due.load(Ordering::Acquire));
        if is_due && let Poll::Ready(result) = self.poll_flush_now(context) { result } else { Ok(()) }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesced<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.flush_if_due(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Coalesced<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.defers {
            return Pin::new(&mut self.stream).poll_write(context, bytes);
        }
        if self.buffer.len() >= CAPACITY {
            ready!(self.poll_write_buffer(context))?;
        }
        let taken = bytes.len().min(CAPACITY - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.defers {
            return self.poll_flush_now(context);
        }
        if self.flush.is_none() && !self.buffer.is_empty() {
            let flush = Arc::new(DeferredFlush {
                is_due: AtomicBool::new(false),
                connection: context.waker().clone(),
            });
            let waker = Waker::from(Arc::clone(&flush));
            if pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker)).is_ready() {
                waker.wake();
            }
            self.flush = Some(flush);
        }
        Poll::Ready(self.flush_if_due(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_flush_now(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn flushed_bytes_arrive_while_the_writer_only_reads() {
        for size in [3, CAPACITY, 5 * CAPACITY + 1] {
            let sent: Vec<u8> = (0..=250).cycle().take(size).collect();
            let (near, mut far) = tokio::io::duplex(1000);
            let mut near = Coalesced::new(near, true);
            let server = async {
                for frame in sent.chunks(700) {
                    near.write_all(frame).await?;
                    near.flush().await?;
                }
                assert!(!near.buffer.is_empty(), "the last flush is deferred");
                let reply = near.read_u8().await?;
                near.write_u8(reply).await?;
                near.shutdown().await
            };
            let client = async {
                let mut received = vec![0; size];
                far.read_exact(&mut received).await?;
                far.write_u8(7).await?;
                Ok((received, far.read_u8().await?))
            };
            assert_eq!(tokio::try_join!(server, client).unwrap().1, (sent, 7));
        }
    }
}
