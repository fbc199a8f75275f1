//! The transport over gRPC: one stream for each receiver, opened again after a failure.
//!
//! A message larger than a frame is sent in parts. The queue to a receiver is bounded; what does
//! not fit is dropped, as raft allows.

use super::{Inbound, LateInbound, Transport};
use crate::{MemberId, Peer};
use bytes::{Bytes, BytesMut};
use daemon::metrics::{Counters, Histograms};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};
use wire::raft::raft_transport_client::RaftTransportClient;
use wire::raft::raft_transport_server::RaftTransport;
use wire::raft::{RaftBatch, RaftSummary};

const QUEUE: usize = 4096;
const MOST_PER_BATCH: usize = 1 << 20;
const PART: usize = 1 << 20;
/// No message is larger: the largest are several proposals of a follower.
const MOST_ASSEMBLED: usize = 64 << 20;
const RETRY: Duration = Duration::from_millis(200);
/// While a member was heard from one address this recently, it cannot move to another.
const INCUMBENCY: Duration = Duration::from_secs(2);
const PROBE_EVERY: Duration = Duration::from_secs(30);

static ROUND_TRIP: Histograms<1> = Histograms::seconds(
    "etcd_network_peer_round_trip_time_seconds",
    "Round-trip time to a store member",
    ["To"],
);
static SENT: Counters<1> =
    Counters::new("etcd_network_peer_sent_bytes", "Bytes sent to a store member", ["To"]);
static RECEIVED: Counters<1> =
    Counters::new("etcd_network_peer_received_bytes", "Bytes received from a store member", ["From"]);
static SEND_FAILURES: Counters<1> =
    Counters::new("etcd_network_peer_sent_failures", "Failed attempts to send to a store member", ["To"]);

/// Opens a channel to a peer. The process that owns certificates brings its own.
pub type Connect = Arc<dyn Fn(&Peer) -> BoxFuture<'static, Result<Channel, ConnectError>> + Send + Sync>;

/// Why there is no channel.
pub type ConnectError = Box<dyn std::error::Error + Send + Sync>;

/// Connects without TLS: for tests and loopback.
pub fn connect_plain() -> Connect {
    Arc::new(|peer| {
        let endpoint = Endpoint::from_shared(format!("http://{}", peer.address));
        Box::pin(async move {
            // Without an answer for so long, what was sent is as good as lost.
            let endpoint = endpoint?.http2_keep_alive_interval(RETRY * 5).keep_alive_timeout(RETRY * 10);
            Ok(endpoint.connect_timeout(RETRY * 10).tcp_nodelay(true).connect().await?)
        })
    })
}

/// Sends messages over gRPC.
pub struct GrpcTransport {
    shared: Arc<Shared>,
}

struct Shared {
    connect: Connect,
    runtime: tokio::runtime::Handle,
    peers: Mutex<Peers>,
    inbound: LateInbound,
}

#[derive(Default)]
struct Peers {
    /// What waits to be sent to each, and where that is.
    senders: HashMap<MemberId, (String, mpsc::Sender<Bytes>)>,
    /// Where members said that they are, which is newer than what the store knows.
    heard: HashMap<MemberId, String>,
    /// The address of each member's open stream, and when it was last used.
    speaking: HashMap<MemberId, (String, Instant)>,
}

impl GrpcTransport {
    /// Starts one sender task for each peer; must be called on a tokio runtime.
    pub fn new(peers: &[Peer], connect: &Connect) -> Self {
        let shared = Arc::new(Shared {
            connect: connect.clone(),
            runtime: tokio::runtime::Handle::current(),
            peers: Mutex::default(),
            inbound: LateInbound::default(),
        });
        shared.set_peers(peers.to_vec());
        Self { shared }
    }

    /// The service that receives what peers send; serve it as
    /// `wire::raft::raft_transport_server::RaftTransportServer`.
    pub fn service(&self) -> RaftService {
        RaftService { shared: self.shared.clone() }
    }
}

impl Shared {
    fn set_peers(&self, wanted: Vec<Peer>) {
        let mut peers = self.peers.lock();
        peers.senders.retain(|id, _| wanted.iter().any(|peer| peer.id == *id));
        for peer in wanted {
            let address = peers.heard.get(&peer.id).cloned().unwrap_or(peer.address);
            self.reach(&mut peers, Peer { id: peer.id, address });
        }
    }

    /// Notes where a member says that it is. Refuses a copy of a member that is speaking from another address.
    fn hear(&self, id: MemberId, address: &str) -> Result<(), Status> {
        if address.is_empty() {
            return Ok(());
        }
        let (mut peers, now) = (self.peers.lock(), Instant::now());
        match peers.speaking.get_mut(&id) {
            Some((known, last)) if known == address => *last = now,
            Some((known, last)) if now.duration_since(*last) < INCUMBENCY => {
                return Err(Status::already_exists(format!("member {id:x} is running at {known}")));
            }
            _ => drop(peers.speaking.insert(id, (address.to_owned(), now))),
        }
        if peers.senders.get(&id).is_none_or(|(known, _)| known != address) {
            peers.heard.insert(id, address.to_owned());
            self.reach(&mut peers, Peer { id, address: address.to_owned() });
        }
        Ok(())
    }

    /// Ends a member's stream. False if the member has moved to another address since.
    fn end_stream(&self, id: MemberId, address: &str) -> bool {
        let mut peers = self.peers.lock();
        let is_current = peers.speaking.get(&id).is_none_or(|(known, _)| known == address);
        if is_current {
            peers.speaking.remove(&id);
        }
        is_current
    }

    /// Sends to a peer at its address from now on.
    fn reach(&self, peers: &mut Peers, peer: Peer) {
        if peers.senders.get(&peer.id).is_some_and(|(address, _)| *address == peer.address) {
            return;
        }
        let (queue, messages) = mpsc::channel(QUEUE);
        let (id, address) = (peer.id, peer.address.clone());
        let sender = Sender { peer, connect: self.connect.clone(), inbound: self.inbound.clone() };
        let _runtime = self.runtime.enter();
        daemon::tasks::spawn("raft sender", sender.run(messages));
        peers.senders.insert(id, (address, queue));
    }
}

impl Transport for GrpcTransport {
    fn send(&self, to: MemberId, message: Bytes) {
        let peers = self.shared.peers.lock();
        let Some((_, queue)) = peers.senders.get(&to) else { return };
        if let Err(mpsc::error::TrySendError::Full(_)) = queue.try_send(message)
            && let Some(inbound) = self.shared.inbound.get()
        {
            inbound.unreachable(to);
        }
    }

    fn set_peers(&self, peers: Vec<Peer>) {
        self.shared.set_peers(peers);
    }

    fn attach(&self, inbound: Inbound) {
        // A transport belongs to one store; a second attachment changes nothing.
        let _ = self.shared.inbound.set(inbound);
    }
}

struct Sender {
    peer: Peer,
    connect: Connect,
    inbound: Arc<OnceLock<Inbound>>,
}

impl Sender {
    async fn run(self, mut messages: mpsc::Receiver<Bytes>) {
        while let Some(first) = messages.recv().await {
            let Some(inbound) = self.inbound.get().cloned() else { continue };
            if let Err(error) = self.stream(&inbound, first, &mut messages).await {
                tracing::debug!(peer = self.peer.id, error, "cannot reach the peer");
                SEND_FAILURES.with([&format!("{:x}", self.peer.id)]).inc();
                // Those that wait are as lost as the one that failed.
                while messages.try_recv().is_ok() {}
                inbound.unreachable(self.peer.id);
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    /// Sends over one stream until it breaks.
    async fn stream(
        &self,
        inbound: &Inbound,
        first: Bytes,
        messages: &mut mpsc::Receiver<Bytes>,
    ) -> Result<(), String> {
        let channel = match (self.connect)(&self.peer).await {
            Ok(channel) => channel,
            Err(error) => return Err(error.to_string()),
        };
        let (batches, stream) = mpsc::channel(16);
        let mut client = RaftTransportClient::new(channel);
        let probe = self.probe(client.clone());
        let sent = SENT.with([&format!("{:x}", self.peer.id)]);
        let count = move |batch: &RaftBatch| _ = sent.inc_by(batch.encoded_len() as u64);
        let call = client.send(futures::StreamExt::inspect(ReceiverStream::new(stream), count));
        let forward = async {
            let mut next = Some(first);
            while let Some(message) = next.take() {
                self.forward(inbound, message, messages, &batches).await?;
                next = messages.recv().await;
            }
            Ok::<(), String>(())
        };
        tokio::select! {
            answer = call => match answer {
                Ok(_) => Err("the peer closed the stream".to_owned()),
                Err(status) => Err(status.to_string()),
            },
            result = forward => result,
            never = probe => match never {},
        }
    }

    /// Measures the round-trip time with calls that carry no message.
    async fn probe(&self, mut client: RaftTransportClient<Channel>) -> std::convert::Infallible {
        loop {
            tokio::time::sleep(PROBE_EVERY).await;
            let started = Instant::now();
            if client.send(futures::stream::empty()).await.is_ok() {
                ROUND_TRIP.with([&format!("{:x}", self.peer.id)]).observe(started.elapsed().as_secs_f64());
            }
        }
    }

    /// Sends one message, and with it those that wait and fit.
    async fn forward(
        &self,
        inbound: &Inbound,
        first: Bytes,
        messages: &mut mpsc::Receiver<Bytes>,
        batches: &mpsc::Sender<RaftBatch>,
    ) -> Result<(), String> {
        let send =
            |batch| async move { batches.send(batch).await.map_err(|_| "the stream broke".to_owned()) };
        let mut batch = self.batch(inbound);
        let mut size = 0;
        let mut next = Some(first);
        while let Some(message) = next.take() {
            if message.len() > PART {
                if !batch.messages.is_empty() {
                    send(std::mem::replace(&mut batch, self.batch(inbound))).await?;
                    size = 0;
                }
                self.send_parts(inbound, message, batches).await?;
            } else {
                size += message.len();
                batch.messages.push(message);
            }
            if size < MOST_PER_BATCH {
                next = messages.try_recv().ok();
            }
        }
        if batch.messages.is_empty() { Ok(()) } else { send(batch).await }
    }

    async fn send_parts(
        &self,
        inbound: &Inbound,
        mut rest: Bytes,
        batches: &mpsc::Sender<RaftBatch>,
    ) -> Result<(), String> {
        while !rest.is_empty() {
            let part = rest.split_to(rest.len().min(PART));
            let batch = RaftBatch { part, is_last_part: rest.is_empty(), ..self.batch(inbound) };
            batches.send(batch).await.map_err(|_| "the stream broke".to_owned())?;
        }
        Ok(())
    }

    fn batch(&self, inbound: &Inbound) -> RaftBatch {
        RaftBatch {
            from: inbound.member(),
            cluster: inbound.cluster(),
            messages: Vec::new(),
            part: Bytes::new(),
            is_last_part: false,
            address: inbound.address.clone(),
        }
    }
}

/// Receives what peers send.
#[derive(Clone)]
pub struct RaftService {
    shared: Arc<Shared>,
}

#[tonic::async_trait]
impl RaftTransport for RaftService {
    async fn send(&self, request: Request<Streaming<RaftBatch>>) -> Result<Response<RaftSummary>, Status> {
        let inbound =
            self.shared.inbound.get().ok_or_else(|| Status::unavailable("the store is starting"))?;
        let mut from = None;
        let ended = receive(&self.shared, inbound, request.into_inner(), &mut from).await;
        if let Some((from, address)) = from
            && self.shared.end_stream(from, &address)
        {
            inbound.lost(from);
        }
        ended.map(|()| Response::new(RaftSummary {}))
    }
}

/// Delivers what a member sends until its stream ends; notes who it is.
async fn receive(
    shared: &Shared,
    inbound: &Inbound,
    mut batches: Streaming<RaftBatch>,
    from: &mut Option<(MemberId, String)>,
) -> Result<(), Status> {
    let mut parts = BytesMut::new();
    while let Some(batch) = batches.message().await? {
        if batch.cluster != inbound.cluster() {
            return Err(Status::permission_denied("the message is for another cluster"));
        }
        RECEIVED.with([&format!("{:x}", batch.from)]).inc_by(batch.encoded_len() as u64);
        shared.hear(batch.from, &batch.address)?;
        from.get_or_insert((batch.from, batch.address));
        for message in batch.messages {
            if !inbound.deliver(batch.from, message) {
                return Err(Status::invalid_argument("a message is not for this member"));
            }
        }
        parts.extend_from_slice(&batch.part);
        if parts.len() > MOST_ASSEMBLED {
            return Err(Status::resource_exhausted("a message is too large"));
        }
        if batch.is_last_part {
            let message = parts.split().freeze();
            if !inbound.deliver(batch.from, message) {
                return Err(Status::invalid_argument("a message is not for this member"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_copy_takes_a_members_address_only_while_that_is_silent() {
        let transport =
            GrpcTransport::new(&[Peer { id: 2, address: "original".to_owned() }], &connect_plain());
        let shared = &transport.shared;
        let address = || shared.peers.lock().senders[&2].0.clone();
        shared.hear(2, "original").unwrap();
        assert!(shared.hear(2, "copy").is_err());
        assert_eq!(address(), "original");

        shared.peers.lock().speaking.values_mut().for_each(|(_, last)| *last -= INCUMBENCY);
        shared.hear(2, "copy").unwrap();
        assert_eq!(address(), "copy");
        assert!(!shared.end_stream(2, "original") && shared.end_stream(2, "copy"));
        shared.hear(2, "original").unwrap();
        assert_eq!(address(), "original", "the original's old stream leads back to it");
    }
}
