//! Watches and logs over WebSockets. Browsers open only six HTTP/1.1 connections to a server across all
//! tabs, and long-running responses would use them up.

use api::Status;
use base64::Engine as _;
use http::header::{
    ACCEPT, CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use sha1::{Digest as _, Sha1};
use streaming::websocket::{Sender, channels};

use crate::backend::{Backend, Body};

/// The framing of exec, so that the pages need one WebSocket client.
const PROTOCOL: &str = "v4.channel.k8s.io";
const STDOUT: u8 = 1;
const STATUS: u8 = 3;
const MEDIA_TYPES: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json,*/*";
/// From RFC 6455.
const HANDSHAKE_GUID: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// Accepts a WebSocket, and relays the response to a GET of `path` over it.
pub(crate) async fn open(
    backend: &impl Backend,
    path: &str,
    request: Request<Incoming>,
) -> Result<Response<Body>, Status> {
    let key = request
        .headers()
        .get(SEC_WEBSOCKET_KEY)
        .ok_or_else(|| Status::bad_request("expected a WebSocket handshake"))?;
    let digest = Sha1::new().chain_update(key).chain_update(HANDSHAKE_GUID).finalize();
    let mut get = Request::new(Body::default());
    get.headers_mut().insert(ACCEPT, HeaderValue::from_static(MEDIA_TYPES));
    // Failures go over the socket too: scripts cannot read the response to a refused handshake.
    client::spawn_task(relay(hyper::upgrade::on(request), backend.forward(path, get).await));
    Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "websocket")
        .header(SEC_WEBSOCKET_PROTOCOL, PROTOCOL)
        .header(SEC_WEBSOCKET_ACCEPT, base64::prelude::BASE64_STANDARD.encode(digest))
        .body(Body::default())
        .map_err(Status::internal)
}

async fn relay(upgrade: OnUpgrade, response: Result<Response<Body>, Status>) {
    let Ok(connection) = upgrade.await else { return };
    let (mut sender, mut receiver) = channels(connection, PROTOCOL).await;
    let outcome = tokio::select! {
        outcome = async { send_body(response?, &mut sender).await } => outcome,
        _ = receiver.next() => Ok(()),
    };
    if let Err(status) = outcome {
        sender.send(STATUS, &status.to_bytes()).await;
    }
    sender.close().await;
}

async fn send_body(response: Response<Body>, sender: &mut Sender) -> Result<(), Status> {
    let channel = if response.status().is_success() { STDOUT } else { STATUS };
    let mut body = response.into_body();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            Status::unavailable(format!("lost the connection to the API server: {error}"))
        })?;
        if let Some(data) = frame.data_ref()
            && !sender.send(channel, data).await
        {
            break;
        }
    }
    Ok(())
}
