//! Serves Raft peers on the API port until the store has quorum and the API server starts.
//!
//! A member needs its peers before it can read the store, so a server with peers opens the port early.
//! Raft messages and members' reports pass at once; other requests wait until the server is ready.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::Status;
use client::cluster_id;
use client::membership::REPORT_PATH;
use daemon::Shutdown;
use daemon::server::{Peer, Service};
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::sync::watch;

use super::Router;
use crate::backend::peers::{PeerService, refused};
use crate::backend::{EtcdServices, MEMBERS};
use crate::filters::authn::is_certified_for;
use crate::request::body::{HttpResponse, RequestBody};

/// Where members send to.
const RAFT: &str = "/corten.raft.v1.RaftTransport/";
/// How long others wait for the server to stand.
const PATIENCE: Duration = Duration::from_secs(30);
const OTHER_CLUSTER: &str = "this API server belongs to another cluster than the client's node, which keeps its \
    Pods. Restore the node's cluster; or, to move the node into this one, delete its file cluster-id, which is \
    in /var/cache/kubernetes or in the kubelet's directory";

/// What stands behind the port.
pub(crate) struct StartupListener {
    pub(crate) peers: PeerService,
    front: watch::Sender<Option<Arc<Router>>>,
    /// The ID by which nodes know this cluster.
    cluster_id: OnceLock<HeaderValue>,
}

impl StartupListener {
    pub(crate) fn new(shutdown: Shutdown) -> Arc<Self> {
        Arc::new(Self {
            peers: PeerService::new(shutdown),
            front: watch::Sender::new(None),
            cluster_id: OnceLock::new(),
        })
    }

    /// Lets everybody in.
    pub(crate) fn open(&self, front: Arc<Router>, cluster_id: Option<HeaderValue>) {
        if let Some(id) = cluster_id {
            self.cluster_id.get_or_init(|| id);
        }
        self.front.send_replace(Some(front));
        self.peers.port_needed.notify_one();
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
        self.peers.answer(request).await
    }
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
async fn unavailable(request: Request<Incoming>, status: &Status) -> Response<HttpResponse> {
    let (request, unread) = RequestBody::split(request);
    let content_type = request.headers().get(http::header::CONTENT_TYPE);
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
    unread.finish(&mut response).await;
    response
}

impl Service for StartupListener {
    type Body = HttpResponse;

    async fn answer(self: Arc<Self>, request: Request<Incoming>, peer: Arc<Peer>) -> Response<HttpResponse> {
        if request.uri().path().starts_with(RAFT) {
            return Box::pin(self.member(request, &peer)).await;
        }
        if self.peers.is_superseded() {
            peer.go_away();
            let why =
                "a restore or a recovery has replaced this API server's cluster; it is joining the successor";
            return Box::pin(unavailable(request, &Status::unavailable(why))).await;
        }
        let patience = if request.uri().path() == "/readyz" { Duration::ZERO } else { PATIENCE };
        let Ok(Some(front)) = tokio::time::timeout(patience, self.standing()).await else {
            peer.drain();
            return Box::pin(unavailable(request, &Status::unavailable("the API server is starting"))).await;
        };
        let own = self.cluster_id.get();
        if own.zip(request.headers().get(cluster_id::HEADER)).is_some_and(|(own, wanted)| own != wanted) {
            peer.go_away();
            return Box::pin(unavailable(request, &Status::unavailable(OTHER_CLUSTER))).await;
        }
        if let Some(health) = self.peers.health()
            && !works_without_quorum(request.uri().path())
            && let Err(status) = health.admit(&peer, is_watch(request.uri())).await
        {
            return Box::pin(unavailable(request, &status)).await;
        }
        // On the heap: a request is deep enough on the stack.
        let is_version = request.uri().path() == "/version";
        let mut response = Box::pin(front.answer(request, peer)).await;
        if let Some(own) = own.filter(|_| is_version) {
            response.headers_mut().insert(cluster_id::HEADER, own.clone());
        }
        response
    }
}
