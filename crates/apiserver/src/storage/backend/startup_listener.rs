//! Serves Raft peers on the API port until the store has quorum and the API server starts.
//!
//! A member needs its peers before it can read the store, so a server with peers opens the port early.
//! Raft messages and members' reports pass at once; other requests wait until the server is ready.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Status;
use client::membership::{EXCHANGE_PATH, REPORT_PATH, Report};
use client::to_grpc;
use daemon::Shutdown;
use daemon::server::{Peer, Service};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use store::transport::RaftService;
use tokio::sync::{Notify, watch};
use tower_service::Service as _;
use wire::raft::raft_transport_server::RaftTransportServer;

use super::health::StoreHealth;
use super::membership::Membership;
use super::{EtcdServices, MEMBERS};
use crate::filters::authn::is_certified_for;
use crate::request::body::{HttpResponse, full, read_body};
use crate::server::Router;
use crate::storage::quota::StoreQuota;
use crate::storage::watch_cache::WatchCache;

/// Where members send to.
const RAFT: &str = "/corten.raft.v1.RaftTransport/";
/// How long members are heard after the server was told to stop: another must take over the lead.
const FAREWELL: Duration = Duration::from_millis(500);
/// How long others wait for the server to stand.
const PATIENCE: Duration = Duration::from_secs(30);

/// What stands behind the port.
pub(crate) struct StartupListener {
    members: OnceLock<RaftTransportServer<RaftService>>,
    membership: OnceLock<Arc<Membership>>,
    front: watch::Sender<Option<Arc<Router>>>,
    health: OnceLock<Arc<StoreHealth>>,
    /// Notified when the store has a peer or the server is ready.
    pub(crate) port_needed: Arc<Notify>,
    shutdown: Shutdown,
}

impl StartupListener {
    pub(crate) fn new(shutdown: Shutdown) -> Arc<Self> {
        Arc::new(Self {
            members: OnceLock::new(),
            membership: OnceLock::new(),
            front: watch::Sender::new(None),
            health: OnceLock::new(),
            port_needed: Arc::default(),
            shutdown,
        })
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

    /// Lets everybody in.
    pub(crate) fn open(&self, front: Arc<Router>) {
        self.front.send_replace(Some(front));
        self.port_needed.notify_one();
    }

    /// Returns when this server has had its time to say goodbye to the other members.
    async fn is_left(&self) {
        self.shutdown.begun().await;
        tokio::time::sleep(FAREWELL).await;
    }

    /// The fronts, once they stand.
    async fn standing(&self) -> Option<Arc<Router>> {
        let mut front = self.front.subscribe();
        let standing = front.wait_for(Option::is_some).await.ok()?;
        standing.clone()
    }

    async fn member(&self, request: Request<Incoming>, peer: &Peer) -> Response<HttpResponse> {
        // The list is in the store, so a server that is still starting cannot know it.
        let is_revoked = self.front.borrow().as_ref().is_some_and(|front| front.is_revoked(peer));
        if is_revoked || peer.refused.is_some() {
            // Only a new connection brings the member's renewed certificate.
            peer.go_away();
        }
        if is_revoked || !is_certified_for(peer, MEMBERS) {
            return refused(&Status::unauthorized());
        }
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

fn refused(status: &Status) -> Response<HttpResponse> {
    to_grpc(status).into_http::<tonic::body::Body>().map(|body| body.map_err(Into::into).boxed_unsync())
}

/// Whether a path is served without a quorum: what an operator needs to diagnose and recover.
fn works_without_quorum(path: &str) -> bool {
    let first = path.split('/').nth(1).unwrap_or_default();
    ["livez", "readyz", "healthz", "metrics", "version"].contains(&first)
        || path == REPORT_PATH
        || EtcdServices::is_administration(path)
}

fn is_watch(uri: &http::Uri) -> bool {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    uri.path().ends_with("/Watch")
        || uri.path().contains("/watch/")
        || parameters.any(|one| one.starts_with("watch="))
}

/// A 503 in the protocol of the request.
fn unavailable(request: &http::HeaderMap, status: &Status) -> Response<HttpResponse> {
    let content_type = request.get(http::header::CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return refused(status);
    }
    let body = http_body_util::Full::new(bytes::Bytes::from(status.to_bytes()));
    let mut response = Response::new(body.map_err(|never| match never {}).boxed_unsync());
    *response.status_mut() = http::StatusCode::SERVICE_UNAVAILABLE;
    response
        .headers_mut()
        .insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    response.headers_mut().insert(http::header::RETRY_AFTER, http::HeaderValue::from_static("1"));
    response
}

impl Service for StartupListener {
    type Body = HttpResponse;

    async fn answer(self: Arc<Self>, request: Request<Incoming>, peer: Arc<Peer>) -> Response<HttpResponse> {
        if request.uri().path().starts_with(RAFT) {
            return Box::pin(self.member(request, &peer)).await;
        }
        if self.membership.get().is_some_and(|membership| membership.is_superseded()) {
            peer.go_away();
            let why =
                "a restore or a recovery has replaced this API server's cluster; it is joining the successor";
            return unavailable(request.headers(), &Status::unavailable(why));
        }
        let patience = if request.uri().path() == "/readyz" { Duration::ZERO } else { PATIENCE };
        let Ok(Some(front)) = tokio::time::timeout(patience, self.standing()).await else {
            peer.drain();
            return unavailable(request.headers(), &Status::unavailable("the API server is starting"));
        };
        if let Some(health) = self.health.get()
            && !works_without_quorum(request.uri().path())
            && let Err(status) = health.admit(&peer, is_watch(request.uri())).await
        {
            return unavailable(request.headers(), &status);
        }
        // On the heap: a request is deep enough on the stack.
        Box::pin(front.answer(request, peer)).await
    }
}
