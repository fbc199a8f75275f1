//! What other members reach on the API port: Raft messages and the exchange of reports.
//!
//! The port opens before the store does, so each part is set when it exists.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Status;
use client::membership::{EXCHANGE_PATH, Report};
use client::to_grpc;
use daemon::Shutdown;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use store::transport::RaftService;
use tokio::sync::Notify;
use tower_service::Service as _;
use wire::raft::raft_transport_server::RaftTransportServer;

use super::health::StoreHealth;
use super::membership::Membership;
use crate::request::body::{HttpResponse, full, read_body};
use crate::storage::quota::StoreQuota;
use crate::storage::watch_cache::WatchCache;

/// How long members are heard after the server was told to stop: another must take over the lead.
const FAREWELL: Duration = Duration::from_millis(500);

/// Serves the other members, and tells the listener whether this one can serve API requests.
pub(crate) struct PeerService {
    members: OnceLock<RaftTransportServer<RaftService>>,
    membership: OnceLock<Arc<Membership>>,
    health: OnceLock<Arc<StoreHealth>>,
    /// The file with the ID of this host's cluster.
    pub(super) cluster_record: OnceLock<PathBuf>,
    /// Notified when the store has a peer or the server is ready.
    pub(crate) port_needed: Arc<Notify>,
    shutdown: Shutdown,
}

impl PeerService {
    pub(crate) fn new(shutdown: Shutdown) -> Self {
        Self {
            members: OnceLock::new(),
            membership: OnceLock::new(),
            health: OnceLock::new(),
            cluster_record: OnceLock::new(),
            port_needed: Arc::default(),
            shutdown,
        }
    }

    /// Lets members of the store in.
    pub(super) fn serve_members(&self, service: RaftTransportServer<RaftService>) {
        // There is one store.
        let _ = self.members.set(service);
    }

    /// Answers members' reports, and refuses API requests once the cluster has a successor.
    pub(super) fn serve_reports(&self, membership: Arc<Membership>) {
        self.membership.get_or_init(|| membership);
    }

    /// The membership, if the store is embedded.
    pub(super) fn membership(&self) -> Option<Arc<Membership>> {
        self.membership.get().cloned()
    }

    /// See [`Membership::report_quota`].
    pub(super) fn report_quota(&self, quota: &Arc<StoreQuota>) {
        if let Some(membership) = self.membership.get() {
            membership.report_quota(quota);
        }
    }

    /// See [`Membership::announce`].
    pub(super) async fn announce(&self, cache: &Arc<WatchCache>) -> anyhow::Result<bool> {
        let Some(membership) = self.membership.get() else { return Ok(false) };
        // Superseded members connect to join as soon as they have heard of this one.
        self.port_needed.notify_one();
        membership.announce(cache).await
    }

    /// Refuses API requests whenever `health` says so.
    pub(super) fn guard_with(&self, health: Arc<StoreHealth>) {
        self.health.get_or_init(|| health);
    }

    /// The health of the store, once it is checked.
    pub(crate) fn health(&self) -> Option<&Arc<StoreHealth>> {
        self.health.get()
    }

    /// Whether a restore or a recovery has replaced this member's cluster.
    pub(crate) fn is_superseded(&self) -> bool {
        self.membership.get().is_some_and(|membership| membership.is_superseded())
    }

    /// Returns when this server has had its time to say goodbye to the other members.
    async fn is_left(&self) {
        self.shutdown.begun().await;
        tokio::time::sleep(FAREWELL).await;
    }

    /// Answers a member that the listener has authenticated.
    pub(crate) async fn answer(&self, request: Request<Incoming>) -> Response<HttpResponse> {
        if let Some(membership) = self.membership.get().filter(|_| request.uri().path() == EXCHANGE_PATH) {
            return exchange(membership, request.into_body()).await.unwrap_or_else(|status| refused(&status));
        }
        let Some(service) = self.members.get() else {
            return refused(&Status::unavailable("this API server has no open store member"));
        };
        // The generated services never fail: errors are answers.
        let mut service = service.clone();
        let served = tokio::select! {
            served = service.call(request.map(tonic::body::Body::new)) => served,
            () = self.is_left() => return refused(&Status::unavailable("the API server is stopping")),
        };
        match served {
            Ok(response) => response.map(|body| body.map_err(Into::into).boxed_unsync()),
            Err(never) => match never {},
        }
    }
}

async fn exchange(membership: &Membership, body: Incoming) -> Result<Response<HttpResponse>, Status> {
    let body = read_body(body).await?;
    let other: Report =
        serde_json::from_slice(&body).map_err(|error| Status::bad_request(error.to_string()))?;
    let own = membership.receive(&other).await;
    Ok(Response::new(full(serde_json::to_vec(&own).map_err(Status::internal)?)))
}

/// A gRPC error response.
pub(crate) fn refused(status: &Status) -> Response<HttpResponse> {
    to_grpc(status).into_http::<tonic::body::Body>().map(|body| body.map_err(Into::into).boxed_unsync())
}
