//! A connection that another task can close, also after an HTTP upgrade has taken it from the server.
//! It also closes by itself when a write stalls for longer than its last response allows.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::stall::{Delivery, Stall};

#[derive(Debug, Default)]
pub(crate) struct CloseSignal {
    is_closed: AtomicBool,
    /// The reader and the writer, which may be different tasks.
    waiting: Mutex<[Option<Waker>; 2]>,
}

impl CloseSignal {
    fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().flatten().for_each(Waker::wake);
    }
}

/// Closes one connection. It does not keep the connection open.
#[derive(Clone, Debug)]
pub struct CloseHandle(pub(crate) Weak<CloseSignal>);

impl CloseHandle {
    /// Fails every further read and write, which ends the connection's requests and streams.
    pub fn close(&self) {
        if let Some(signal) = self.0.upgrade() {
            signal.close();
        }
    }

    /// Whether the connection still exists.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.strong_count() > 0
    }
}

pub(crate) struct Closable<T> {
    stream: T,
    signal: Arc<CloseSignal>,
    pub(crate) delivery: Arc<Delivery>,
    stall: Option<Stall>,
}

const READER: usize = 0;
const WRITER: usize = 1;

impl<T: Unpin> Closable<T> {
    pub(crate) fn new(stream: T, signal: Arc<CloseSignal>) -> Self {
        Self { stream, signal, delivery: Arc::default(), stall: None }
    }

    fn unless_closed<R>(
        &mut self,
        side: usize,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut T>, &mut Context<'_>) -> Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if !self.signal.is_closed.load(Ordering::Acquire) {
            let polled = poll(Pin::new(&mut self.stream), context);
            if polled.is_ready() {
                if side == WRITER {
                    self.stall = None;
                }
                return polled;
            }
            if side == WRITER && self.delivery.gives_up(&mut self.stall, context) {
                self.signal.close();
            }
            self.signal.waiting.lock()[side] = Some(context.waker().clone());
            // A close before the waker was stored has woken nobody.
            if !self.signal.is_closed.load(Ordering::Acquire) {
                return Poll::Pending;
            }
        }
        Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Closable<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().unless_closed(READER, context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Closable<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().unless_closed(WRITER, context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .unless_closed(WRITER, context, |stream, context| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().unless_closed(WRITER, context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().unless_closed(WRITER, context, AsyncWrite::poll_shutdown)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn closing_ends_a_read_that_waits() {
        let (stream, _client) = tokio::io::duplex(8);
        let mut stream = Closable::new(stream, Arc::default());
        let handle = CloseHandle(Arc::downgrade(&stream.signal));
        let reader = crate::tasks::spawn("reader", async move {
            (stream.read_u8().await.is_err(), stream.write_u8(1).await.is_err())
        });
        tokio::task::yield_now().await;
        handle.close();
        assert_eq!(reader.await.unwrap(), (true, true));
        assert!(!handle.is_open());
    }
}
