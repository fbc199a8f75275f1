//! The endpoints with which a kubelet opens its tunnel: see [`client::failover::tunnel`].

use std::sync::Arc;

use api::Status;
use bytes::Bytes;
use client::failover::tunnel::{PATH, PROBE_PATH, PROTOCOL};
use daemon::server::Peer;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;

use super::Rest;
use crate::filters::authn::{NODES, User, is_certified_for};
use crate::filters::{audit, authz};
use crate::request::RequestAttributes;
use crate::request::body::{HttpResponse, full};

pub(super) fn handles(path: &str) -> bool {
    [PATH, PROBE_PATH].contains(&path)
}

/// The request names no node. It is for the node of the client certificate, so no role, token or
/// impersonation lets one node answer for another.
pub(super) async fn answer(
    rest: &Rest,
    mut request: Request<Incoming>,
    peer: &Peer,
    user: &Arc<User>,
    attributes: &RequestAttributes,
) -> Result<Response<HttpResponse>, Status> {
    audit::begin(user, attributes).await?;
    let Some(node) = user.node().filter(|_| is_certified_for(peer, NODES)) else {
        return Err(Status::forbidden("", "", "", "a tunnel needs a node's client certificate"));
    };
    audit::annotate("authorization.k8s.io/decision", || "allow".to_owned());
    authz::request::record_allowed(user, attributes);
    let mut response = Response::new(full(Bytes::new()));
    if attributes.path == PROBE_PATH {
        let probe = rest.connector.kubelets().can_dial(rest.api_service.registry().cache(), node);
        if probe.await.map_err(|status| Status::unavailable(status.message))? {
            *response.status_mut() = StatusCode::NO_CONTENT;
        }
        return Ok(response);
    }
    if request.headers().get(header::UPGRADE).is_none_or(|protocol| protocol != PROTOCOL) {
        return Err(Status::bad_request(format!("the request must upgrade to {PROTOCOL}")));
    }
    let upgrade = hyper::upgrade::on(&mut request);
    let (kubelets, shutdown) = (Arc::clone(rest.connector.kubelets()), rest.shutdown.clone());
    let node = node.to_owned();
    daemon::tasks::spawn_contained("kubelet-tunnel", async move {
        let Ok(connection) = upgrade.await else { return };
        tokio::select! {
            () = kubelets.tunnels().offer(&node, Box::new(TokioIo::new(connection))) => {}
            () = shutdown.begun() => {}
        }
    });
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    response.headers_mut().insert(header::UPGRADE, HeaderValue::from_static(PROTOCOL));
    Ok(response)
}
