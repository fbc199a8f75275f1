//! Closes responses whose clients have stopped reading.
//!
//! A response is stalled from the moment that its client takes no more bytes, until it takes some again.
//! It is closed after its [`StallPolicy`]'s timeout, or earlier if the stalled responses together exceed
//! their [`StallBudget`]. On HTTP/2 only its stream is reset; otherwise the connection is closed.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::Sleep;

use crate::metrics::Counters;

/// Bytes that the HTTP library buffers for one response.
pub(crate) const SEND_BUFFER: usize = 256 << 10;
/// Larger frames are split, so that a slow client shows progress.
const PIECE: usize = 64 << 10;

static CLOSED: Counters<1> = Counters::new(
    "stalled_responses_closed",
    "Responses closed because their client did not read",
    ["reason"],
);

tokio::task_local! {
    static STREAM: Arc<Delivery>;
}

/// The limits of a response, as one of its extensions. A response without them may stall for ever.
#[derive(Clone, Debug)]
pub struct StallPolicy {
    /// The budget that it shares with other responses.
    pub budget: Arc<StallBudget>,
    /// How long its client may take no bytes.
    pub timeout: Duration,
    /// Bytes that its source buffers meanwhile, such as the receive window of a relayed stream.
    pub source_buffer: usize,
}

/// Limits the bytes that stalled responses hold together. The longest stall is closed first, so a
/// client that reads is the last.
#[derive(Debug)]
pub struct StallBudget {
    limit: usize,
    stalls: Mutex<Stalls>,
}

#[derive(Debug, Default)]
struct Stalls {
    next_ticket: u64,
    bytes: usize,
    by_ticket: BTreeMap<u64, (usize, Waker)>,
}

impl StallBudget {
    /// A budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, stalls: Mutex::default() })
    }

    /// Registers a stall and returns its ticket. Older ones lose theirs, and are woken.
    fn charge(&self, bytes: usize, waker: &Waker) -> u64 {
        // A single response may be larger than the budget.
        let bytes = bytes.min(self.limit / 2);
        let mut evicted = Vec::new();
        let mut stalls = self.stalls.lock();
        stalls.bytes += bytes;
        while stalls.bytes > self.limit
            && let Some((_, (freed, oldest))) = stalls.by_ticket.pop_first()
        {
            stalls.bytes -= freed;
            evicted.push(oldest);
        }
        let ticket = stalls.next_ticket;
        stalls.next_ticket += 1;
        stalls.by_ticket.insert(ticket, (bytes, waker.clone()));
        drop(stalls);
        evicted.into_iter().for_each(Waker::wake);
        ticket
    }
}

/// A wait for the client. Dropping it returns its bytes to the budget.
pub(crate) struct Stall {
    budget: Arc<StallBudget>,
    ticket: u64,
    deadline: Pin<Box<Sleep>>,
}

impl Stall {
    /// Whether the response must be closed now. If not, the task is woken when it must.
    fn is_over(&mut self, context: &mut Context<'_>) -> bool {
        let mut stalls = self.budget.stalls.lock();
        let own = stalls.by_ticket.get_mut(&self.ticket);
        let is_evicted = own.map(|(_, waker)| waker.clone_from(context.waker())).is_none();
        drop(stalls);
        let is_over = is_evicted || self.deadline.as_mut().poll(context).is_ready();
        if is_over {
            CLOSED.with([if is_evicted { "memory" } else { "timeout" }]).inc();
        }
        is_over
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        let mut stalls = self.budget.stalls.lock();
        if let Some((bytes, _)) = stalls.by_ticket.remove(&self.ticket) {
            stalls.bytes -= bytes;
        }
    }
}

/// The response that an HTTP/2 stream or a connection is sending.
#[derive(Debug, Default)]
pub(crate) struct Delivery(Mutex<Progress>);

#[derive(Debug, Default)]
struct Progress {
    policy: Option<StallPolicy>,
    /// The size of the body's current frame.
    frame: usize,
    /// Pieces that the HTTP library has taken.
    pieces: u64,
    /// The library has not asked for another piece since the last one.
    is_blocked: bool,
}

impl Delivery {
    /// Begins or continues the wait in `stall`, and returns whether the response must be closed.
    pub(crate) fn gives_up(&self, stall: &mut Option<Stall>, context: &mut Context<'_>) -> bool {
        if stall.is_none() {
            let progress = self.0.lock();
            *stall = progress.policy.as_ref().map(|policy| {
                // Buffered pieces may keep the previous frame alive too.
                let bytes = SEND_BUFFER + 2 * progress.frame + policy.source_buffer;
                Stall {
                    budget: Arc::clone(&policy.budget),
                    ticket: policy.budget.charge(bytes, context.waker()),
                    deadline: Box::pin(tokio::time::sleep(policy.timeout)),
                }
            });
        }
        stall.as_mut().is_some_and(|stall| stall.is_over(context))
    }
}

/// Runs the task of an HTTP/2 stream. Ending it early resets the stream.
pub(crate) fn guard_stream<F: Future>(stream: F) -> impl Future<Output = ()> {
    let delivery = Arc::<Delivery>::default();
    let mut stream = Box::pin(STREAM.scope(Arc::clone(&delivery), stream));
    let (mut stall, mut pieces) = (None, 0);
    std::future::poll_fn(move |context| {
        if stream.as_mut().poll(context).is_ready() {
            return Poll::Ready(());
        }
        let progress = delivery.0.lock();
        let (is_blocked, taken) = (progress.is_blocked, progress.pieces);
        drop(progress);
        if std::mem::replace(&mut pieces, taken) != taken || !is_blocked {
            stall = None;
        }
        if is_blocked && delivery.gives_up(&mut stall, context) { Poll::Ready(()) } else { Poll::Pending }
    })
}

/// Applies the response's policy to the current HTTP/2 stream, or else to the connection.
pub(crate) fn track<B>(mut response: Response<B>, connection: &Arc<Delivery>) -> Response<Tracked<B>> {
    let policy = response.extensions_mut().remove::<StallPolicy>();
    let delivery = match STREAM.try_with(Arc::clone) {
        Ok(stream) => {
            // While its socket is full, a connection keeps the data of reset streams, so it is charged
            // too. It needs no timeout, because its keepalive pings have one.
            let mut whole = connection.0.lock();
            if whole.policy.is_none() {
                let untimed = |policy| StallPolicy { timeout: Duration::MAX, source_buffer: 0, ..policy };
                whole.policy = policy.clone().map(untimed);
            }
            stream
        }
        Err(_) => Arc::clone(connection),
    };
    *delivery.0.lock() = Progress { policy, ..Progress::default() };
    response.map(|body| Tracked { body: Box::pin(body), rest: Bytes::new(), delivery })
}

/// A response body that reports its progress.
pub(crate) struct Tracked<B> {
    body: Pin<Box<B>>,
    /// The unsent part of the current frame.
    rest: Bytes,
    delivery: Arc<Delivery>,
}

impl<B: Body<Data = Bytes>> Body for Tracked<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let mut frame = None;
        if this.rest.is_empty() {
            this.delivery.0.lock().is_blocked = false;
            this.rest = match ready!(this.body.as_mut().poll_frame(context)) {
                Some(Ok(next)) => match next.into_data() {
                    Ok(data) => data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            };
            frame = Some(this.rest.len());
        }
        let mut progress = this.delivery.0.lock();
        progress.frame = frame.unwrap_or(progress.frame);
        progress.pieces += 1;
        progress.is_blocked = true;
        drop(progress);
        // An empty remainder of `split_to` might keep the frame's allocation.
        let is_last = this.rest.len() <= PIECE;
        let piece = if is_last { std::mem::take(&mut this.rest) } else { this.rest.split_to(PIECE) };
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let size = self.body.size_hint().exact();
        size.map_or_else(SizeHint::default, |size| SizeHint::with_exact(size + self.rest.len() as u64))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt as _, Full};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::closable::Closable;

    const NEVER: Duration = Duration::from_secs(3600);

    fn response(size: usize, budget: &Arc<StallBudget>, timeout: Duration) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::new(Bytes::from(vec![7; size])));
        response.extensions_mut().insert(StallPolicy {
            budget: Arc::clone(budget),
            timeout,
            source_buffer: 0,
        });
        response
    }

    /// The task of a stream whose client takes one piece.
    fn stalled(budget: &Arc<StallBudget>, timeout: Duration) -> Pin<Box<dyn Future<Output = ()>>> {
        let response = response(2 * PIECE, budget, timeout);
        Box::pin(guard_stream(async move {
            let mut body = track(response, &Arc::default()).into_body();
            body.frame().await.unwrap().unwrap();
            std::future::pending::<()>().await;
        }))
    }

    fn is_closed(stream: &mut Pin<Box<dyn Future<Output = ()>>>) -> bool {
        stream.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[tokio::test]
    async fn the_longest_stall_is_closed_when_the_budget_is_exceeded() {
        let budget = StallBudget::new(3 * (SEND_BUFFER + 4 * PIECE));
        let mut streams: Vec<_> = (0..4).map(|_| stalled(&budget, NEVER)).collect();
        for _ in 0..2 {
            assert!(!streams[..3].iter_mut().any(is_closed), "three fit");
        }
        assert!(!is_closed(&mut streams[3]));
        assert_eq!(streams.iter_mut().map(is_closed).collect::<Vec<_>>(), [true, false, false, false]);
        drop(streams);
        assert_eq!(budget.stalls.lock().bytes, 0);
    }

    #[tokio::test]
    async fn a_stream_ends_at_its_timeout() {
        let stream = stalled(&StallBudget::new(usize::MAX), Duration::from_millis(10));
        tokio::time::timeout(Duration::from_secs(30), stream).await.unwrap();
    }

    #[tokio::test]
    async fn a_client_that_takes_pieces_never_times_out() {
        let response = response(3 * PIECE + 1, &StallBudget::new(usize::MAX), Duration::from_millis(50));
        let mut sizes = Vec::new();
        guard_stream(async {
            let mut body = track(response, &Arc::default()).into_body();
            assert_eq!(body.size_hint().exact(), Some(3 * PIECE as u64 + 1));
            while let Some(frame) = body.frame().await {
                sizes.push(frame.unwrap().into_data().unwrap().len());
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
        })
        .await;
        assert_eq!(sizes, [PIECE, PIECE, PIECE, 1]);
    }

    #[tokio::test]
    async fn an_upgraded_connection_keeps_the_policy_of_its_response() {
        let (stream, _client) = tokio::io::duplex(8);
        let mut stream = Closable::new(stream, Arc::default());
        drop(track(response(0, &StallBudget::new(usize::MAX), Duration::from_millis(10)), &stream.delivery));
        stream.write_all(&[0; 8]).await.unwrap();
        assert!(stream.write_u8(0).await.is_err());
        assert!(stream.read_u8().await.is_err());
    }
}
