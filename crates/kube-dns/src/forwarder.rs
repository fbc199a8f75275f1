//! Forwards queries to upstream servers over UDP, over TCP after a truncated response, and without
//! EDNS to a server that does not know it.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use daemon::{Clock, tasks};
use hickory_proto::op::{Edns, Header, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};
use prometheus_client::metrics::gauge::Gauge;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use crate::cache::{ResponseCache, entry_type};
use crate::metrics::ForwardMetrics;

/// The timeout of one exchange.
const TIMEOUT: Duration = Duration::from_secs(2);
const HEALTH_CHECK_PERIOD: Duration = Duration::from_millis(500);
const MAX_CONCURRENT: usize = 1000;
/// The EDNS payload size offered to upstream servers.
const PAYLOAD: u16 = 1232;

/// A query that could not be forwarded.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    /// There is no upstream server.
    #[error("no upstream name servers are configured")]
    NoServers,
    /// The concurrency limit is reached.
    #[error("too many concurrent queries")]
    Busy,
    /// Every server failed; the last error.
    #[error("no upstream name server answered: {0}")]
    Failed(String),
}

/// A list of upstream servers, with a cache of their responses.
pub struct Forwarder {
    upstreams: Vec<Arc<Upstream>>,
    pub(crate) cache: ResponseCache,
    permits: Semaphore,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: ForwardMetrics,
}

struct Upstream {
    address: SocketAddr,
    /// 0 from a failure until a health check passes.
    healthy: Gauge,
}

impl Forwarder {
    /// A forwarder that tries the healthy servers in order, then the others.
    #[must_use]
    pub fn new(servers: Vec<SocketAddr>, clock: Arc<dyn Clock>) -> Self {
        Self::with_metrics(&servers, clock, ForwardMetrics::default())
    }

    pub(crate) fn with_metrics(
        servers: &[SocketAddr],
        clock: Arc<dyn Clock>,
        metrics: ForwardMetrics,
    ) -> Self {
        let upstream = |address: &SocketAddr| {
            let healthy = metrics.healthy.get_or_create(&[("server", address.to_string())]).clone();
            healthy.set(1);
            Arc::new(Upstream { address: *address, healthy })
        };
        let upstreams = servers.iter().map(upstream).collect();
        Self {
            upstreams,
            cache: ResponseCache::default(),
            permits: Semaphore::new(MAX_CONCURRENT),
            clock,
            metrics,
        }
    }

    /// Resolves a name from the cache or upstream. `signed` is the DO bit.
    ///
    /// # Errors
    /// No server responds.
    pub async fn ask(&self, name: &Name, kind: RecordType, signed: bool) -> Result<Message, ForwardError> {
        let key = (name.to_lowercase(), kind, signed);
        if let Some(message) = self.cache.get(&key, self.clock.monotonic()) {
            self.metrics.cache_hits.get_or_create(&[("type", entry_type(&message))]).inc();
            return Ok(message);
        }
        self.metrics.cache_misses.inc();
        let _permit = self.permits.try_acquire().map_err(|_| ForwardError::Busy)?;
        let (healthy, unhealthy): (Vec<_>, Vec<_>) =
            self.upstreams.iter().partition(|upstream| upstream.healthy.get() == 1);
        let mut last = ForwardError::NoServers;
        for upstream in healthy.iter().chain(&unhealthy).chain(&healthy) {
            match exchange(upstream.address, name, kind, signed).await {
                Ok(message) => {
                    self.cache.keep(key, &message, self.clock.monotonic());
                    return Ok(message);
                }
                Err(error) => {
                    self.metrics.failures.inc();
                    if upstream.healthy.set(0) == 1 {
                        tracing::warn!(server = %upstream.address, %error, "upstream name server is unhealthy");
                        tasks::spawn("upstream-health", check_until_healthy(Arc::downgrade(upstream)));
                    }
                    last = ForwardError::Failed(format!("{}: {error}", upstream.address));
                }
            }
        }
        Err(last)
    }
}

/// As in CoreDNS, any response to `. NS` counts as healthy.
async fn check_until_healthy(upstream: Weak<Upstream>) {
    while let Some(upstream) = upstream.upgrade() {
        tokio::time::sleep(HEALTH_CHECK_PERIOD).await;
        if exchange(upstream.address, &Name::root(), RecordType::NS, false).await.is_ok() {
            upstream.healthy.set(1);
            return tracing::info!(server = %upstream.address, "upstream name server is healthy");
        }
    }
}

async fn exchange(
    server: SocketAddr,
    name: &Name,
    kind: RecordType,
    signed: bool,
) -> std::io::Result<Message> {
    let mut query = question(name, kind, signed);
    let mut response = send(server, &query).await?;
    if rejects_edns(&response) {
        (query.edns, query.metadata.id) = (None, rand::random());
        response = send(server, &query).await?;
    }
    // These codes are about our query, which the client did not write. A code above 15 needs EDNS.
    let code = response.metadata.response_code;
    if code == ResponseCode::FormErr || u16::from(code) > 15 {
        response.metadata.response_code = ResponseCode::ServFail;
    }
    Ok(response)
}

/// RFC 6891, section 7. BADVERS and, from old servers, NOTIMP and SERVFAIL mean the same.
fn rejects_edns(response: &Message) -> bool {
    match response.metadata.response_code {
        ResponseCode::FormErr => true,
        ResponseCode::NotImp | ResponseCode::ServFail => response.edns.is_none(),
        code => u16::from(code) == u16::from(ResponseCode::BADVERS),
    }
}

async fn send(server: SocketAddr, query: &Message) -> std::io::Result<Message> {
    let bytes = query.to_vec().map_err(std::io::Error::other)?;
    match within(over_udp(server, &bytes, query)).await? {
        Some(response) => Ok(response),
        None => within(over_tcp(server, &bytes, query)).await,
    }
}

async fn within<T>(work: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    tokio::time::timeout(TIMEOUT, work).await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()))
}

fn question(name: &Name, kind: RecordType, signed: bool) -> Message {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name.clone(), kind));
    let mut edns = Edns::new();
    edns.set_max_payload(PAYLOAD).set_dnssec_ok(signed);
    message.set_edns(edns);
    message
}

/// `None` if the response is incomplete, with or without TC (RFC 2181, section 9). A random source port
/// and ID make responses hard to spoof.
async fn over_udp(server: SocketAddr, bytes: &[u8], question: &Message) -> std::io::Result<Option<Message>> {
    let any: SocketAddr = if server.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(bytes).await?;
    let mut buffer = vec![0; 65_535];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let response = &buffer[..length];
        if is_response_to(response, question) {
            return Ok(Message::from_vec(response).ok().filter(|message| !message.metadata.truncation));
        }
    }
}

async fn over_tcp(server: SocketAddr, bytes: &[u8], question: &Message) -> std::io::Result<Message> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(bytes.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), bytes].concat()).await?;
    let mut buffer = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut buffer).await?;
    if !is_response_to(&buffer, question) {
        return Err(std::io::Error::other("the response does not match the query"));
    }
    Message::from_vec(&buffer).map_err(std::io::Error::other)
}

/// Reads only the header and the question, which a refusal or a truncated response may leave out.
fn is_response_to(bytes: &[u8], question: &Message) -> bool {
    let mut decoder = BinDecoder::new(bytes);
    let Ok(Header { metadata, counts }) = Header::read(&mut decoder) else { return false };
    let has_same_question = match Message::read_queries(&mut decoder, counts.queries.into()) {
        Ok(queries) if !queries.is_empty() => queries == question.queries,
        _ => {
            metadata.truncation
                || !matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain)
        }
    };
    metadata.id == question.metadata.id && metadata.message_type == MessageType::Response && has_same_question
}
