//! The store as a client of an etcd v3 cluster that somebody else runs.
//!
//! The same [`Store`] interface as the embedded one, held to the same contract. etcd keeps all of
//! history until it is told to forget; so this client looks after the window itself.

mod convert;
mod watch;

use crate::types::{
    LeaseId, LeaseStatus, RangeRequest, RangeResponse, Txn, TxnResponse, WatchRequest, WatchStream,
};
use crate::{Reply, Store, StoreError};
use convert::{failed, signed, unsigned};
use daemon::Clock;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use wire::etcd::etcdserverpb as pb;
use wire::etcd::etcdserverpb::kv_client::KvClient;
use wire::etcd::etcdserverpb::lease_client::LeaseClient;
use wire::etcd::etcdserverpb::watch_client::WatchClient;

/// How often the age of history is looked at: this part of the window.
const LOOKS_PER_WINDOW: u32 = 20;
/// The first key that etcd can have.
const FIRST_KEY: &[u8] = &[0];

/// A store kept by an etcd cluster.
pub struct External {
    client: Client,
    closed: CancellationToken,
}

#[derive(Clone)]
struct Client {
    channel: Channel,
    /// The last compaction that this client heard of.
    compacted: Arc<AtomicU64>,
    /// The newest revision that this client heard of.
    newest: Arc<AtomicU64>,
}

impl External {
    /// Uses the cluster behind `channel`, and lets it forget what is older than `history`; zero keeps
    /// everything.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn connect(
        channel: Channel,
        history: Duration,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, StoreError> {
        let client = Client { channel, compacted: Arc::default(), newest: Arc::default() };
        client.revision().await?;
        let closed = CancellationToken::new();
        if !history.is_zero() {
            let forgetting = client.clone().forget(history, clock);
            daemon::tasks::spawn("etcd compaction", closed.clone().run_until_cancelled_owned(forgetting));
        }
        Ok(Self { client, closed })
    }

    fn check_open(&self) -> Result<&Client, StoreError> {
        if self.closed.is_cancelled() { Err(StoreError::Closed) } else { Ok(&self.client) }
    }
}

impl Drop for External {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl Client {
    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX)
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, StoreError> {
        let requested = request.revision;
        let found = self.kv().range(convert::range(&request)).await;
        let found = found.map_err(|status| self.explain(&status, requested, false))?.into_inner();
        Ok(convert::found(found, requested))
    }

    async fn txn(&self, txn: Txn) -> Result<TxnResponse, StoreError> {
        let request = convert::txn(&txn);
        let response = self.kv().txn(request).await.map_err(|status| self.explain(&status, 0, true))?;
        Ok(convert::txn_response(response.into_inner(), &txn))
    }

    /// The newest revision, confirmed by the cluster's leader.
    async fn revision(&self) -> Result<u64, StoreError> {
        let nothing =
            pb::RangeRequest { key: FIRST_KEY.into(), count_only: true, ..pb::RangeRequest::default() };
        let answer = self.kv().range(nothing).await.map_err(|status| self.explain(&status, 0, false))?;
        let revision = answer.into_inner().header.map_or(0, |header| unsigned(header.revision));
        self.newest.fetch_max(revision, Ordering::Relaxed);
        Ok(revision)
    }

    async fn compact(&self, revision: u64) -> Result<(), StoreError> {
        let request = pb::CompactionRequest { revision: signed(revision), physical: false };
        self.kv().compact(request).await.map_err(|status| self.explain(&status, revision, true))?;
        self.compacted.fetch_max(revision, Ordering::Relaxed);
        Ok(())
    }

    fn explain(&self, status: &tonic::Status, requested: u64, changes: bool) -> StoreError {
        let error = failed(status, changes);
        match error {
            StoreError::Compacted { .. } => {
                StoreError::Compacted { requested, compacted: self.compacted.load(Ordering::Relaxed) }
            }
            StoreError::FutureRevision { .. } => {
                StoreError::FutureRevision { requested, current: self.newest.load(Ordering::Relaxed) }
            }
            error => error,
        }
    }

    /// Compacts what is older than the window, as long as the store is open.
    async fn forget(self, history: Duration, clock: Arc<dyn Clock>) {
        let mut seen: VecDeque<(Instant, u64)> = VecDeque::new();
        let mut ticks = tokio::time::interval(history / LOOKS_PER_WINDOW);
        loop {
            ticks.tick().await;
            let now = clock.monotonic();
            let Ok(revision) = self.revision().await else { continue };
            seen.push_back((now, revision));
            let mut old = None;
            while seen.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) >= history) {
                old = seen.pop_front().map(|(_, revision)| revision);
            }
            if let Some(old) = old {
                match self.compact(old).await {
                    // Another server of the cluster was quicker.
                    Ok(()) | Err(StoreError::Compacted { .. }) => {}
                    Err(error) => {
                        tracing::warn!(error = &error as &dyn std::error::Error, "cannot compact etcd");
                    }
                }
            }
        }
    }

    async fn time_to_live(&self, lease: LeaseId) -> Result<LeaseStatus, StoreError> {
        let request = pb::LeaseTimeToLiveRequest { id: signed(lease), keys: true };
        let answer = LeaseClient::new(self.channel.clone()).lease_time_to_live(request).await;
        let answer = answer.map_err(|status| self.explain(&status, 0, false))?.into_inner();
        let remaining = u64::try_from(answer.ttl).map_err(|_| StoreError::LeaseNotFound(lease))?;
        let mut keys = answer.keys;
        keys.sort_unstable();
        Ok(LeaseStatus {
            id: lease,
            granted: Duration::from_secs(unsigned(answer.granted_ttl)),
            remaining: Duration::from_secs(remaining),
            keys,
        })
    }

    async fn keep_alive(&self, lease: LeaseId) -> Result<LeaseStatus, StoreError> {
        let request = tokio_stream::once(pb::LeaseKeepAliveRequest { id: signed(lease) });
        let explain = |status: tonic::Status| self.explain(&status, 0, false);
        let mut client = LeaseClient::new(self.channel.clone());
        let mut answers = client.lease_keep_alive(request).await.map_err(explain)?.into_inner();
        let answer = answers.message().await.map_err(explain)?;
        let ttl = answer.map_or(0, |answer| unsigned(answer.ttl));
        if ttl == 0 {
            return Err(StoreError::LeaseNotFound(lease));
        }
        let granted = Duration::from_secs(ttl);
        Ok(LeaseStatus { id: lease, granted, remaining: granted, keys: Vec::new() })
    }
}

impl Store for External {
    fn range(&self, request: RangeRequest) -> Reply<'_, RangeResponse> {
        Box::pin(async move {
            crate::embedded::check_range(&request)?;
            self.check_open()?.range(request).await
        })
    }

    fn txn(&self, txn: Txn) -> Reply<'_, TxnResponse> {
        Box::pin(async move {
            crate::embedded::check_txn(&txn)?;
            self.check_open()?.txn(txn).await
        })
    }

    fn watch(&self, request: WatchRequest) -> Reply<'_, WatchStream> {
        Box::pin(async move {
            let client = self.check_open()?;
            let stream = WatchClient::new(client.channel.clone()).max_decoding_message_size(usize::MAX);
            watch::open(stream, request, self.closed.clone()).await
        })
    }

    fn read_revision(&self) -> Reply<'_, u64> {
        Box::pin(async move { self.check_open()?.revision().await })
    }

    fn compact(&self, revision: u64) -> Reply<'_, ()> {
        Box::pin(async move { self.check_open()?.compact(revision).await })
    }

    fn compacted_revision(&self) -> u64 {
        self.client.compacted.load(Ordering::Relaxed)
    }

    fn lease_grant(&self, ttl: Duration) -> Reply<'_, LeaseStatus> {
        Box::pin(async move {
            let client = self.check_open()?;
            if ttl.as_secs() == 0 {
                return Err(StoreError::Invalid("a lease's TTL must be at least one second"));
            }
            let request = pb::LeaseGrantRequest { ttl: signed(ttl.as_secs()), id: 0 };
            let answer = LeaseClient::new(client.channel.clone()).lease_grant(request).await;
            let answer = answer.map_err(|status| client.explain(&status, 0, true))?.into_inner();
            let granted = Duration::from_secs(unsigned(answer.ttl));
            Ok(LeaseStatus { id: unsigned(answer.id), granted, remaining: granted, keys: Vec::new() })
        })
    }

    fn lease_keep_alive(&self, lease: LeaseId) -> Reply<'_, LeaseStatus> {
        Box::pin(async move { self.check_open()?.keep_alive(lease).await })
    }

    fn lease_revoke(&self, lease: LeaseId) -> Reply<'_, ()> {
        Box::pin(async move {
            let client = self.check_open()?;
            let request = pb::LeaseRevokeRequest { id: signed(lease) };
            let answer = LeaseClient::new(client.channel.clone()).lease_revoke(request).await;
            match answer.map_err(|status| client.explain(&status, 0, true)) {
                Err(StoreError::LeaseNotFound(_)) => Err(StoreError::LeaseNotFound(lease)),
                answer => answer.map(drop),
            }
        })
    }

    fn lease_time_to_live(&self, lease: LeaseId) -> Reply<'_, LeaseStatus> {
        Box::pin(async move { self.check_open()?.time_to_live(lease).await })
    }

    fn close(&self) -> Reply<'_, ()> {
        self.closed.cancel();
        Box::pin(async { Ok(()) })
    }
}
