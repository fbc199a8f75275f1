//! `proxy`: an HTTP request passed on to a pod, a service's pod, or a kubelet.
//!
//! Pods are reached through their node's port-forward stream, so that the API
//! server needs no route into the pod network.

use std::sync::Arc;

use api::text::chain;
use api::{Reason, Status};
use futures::{StreamExt as _, stream};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use outbound::{Alpn, Connection, TlsConfig, round_trip};
use serde_json::Value;
use wire::node::HttpRequest;

use super::links::Links;
use super::{Connector, Located};
use crate::egress::NodeClient;
use crate::egress::tunnel::tunnel;
use crate::request::body::{HttpResponse, pieces, read_body};
use crate::request::{Address, Target};
use crate::service::ApiService;

/// The largest page in which links are looked for.
const MAX_PAGE: usize = 32 << 20;

/// Headers that concern one connection only (RFC 9110), and our own credentials.
const HOP: [HeaderName; 7] = [
    header::CONNECTION,
    header::AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::PROXY_AUTHORIZATION,
];

/// `scheme:name:port`, `name:port` or `name`.
pub(super) fn split_name(text: &str) -> (&str, &str, &str) {
    let parts: Vec<&str> = text.split(':').collect();
    match parts.as_slice() {
        [scheme, name, port] => (scheme, name, port),
        [name, port] => ("", name, port),
        _ => ("", text, ""),
    }
}

/// What is asked of a pod.
struct ProxyRequest {
    /// Path and query.
    path: String,
    /// The path under which clients see the pod's own.
    prefix: String,
    /// Whether it speaks TLS.
    is_tls: bool,
}

/// Leads to the same address with a slash behind it, from which relative links work.
fn into_folder(asked: &http::Uri) -> Result<Response<HttpResponse>, Status> {
    let query = asked.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut response = Response::new(pieces(stream::empty()));
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    let place = HeaderValue::try_from(format!("{}/{query}", asked.path())).map_err(Status::internal)?;
    response.headers_mut().insert(header::LOCATION, place);
    Ok(response)
}

pub(super) async fn answer(
    connector: &Connector,
    api_service: &Arc<ApiService>,
    address: &Address,
    target: &Target,
    rest: &str,
    request: Request<Incoming>,
) -> Result<Response<HttpResponse>, Status> {
    let (scheme, name, port) = split_name(&target.name);
    let mut address = address.clone();
    name.clone_into(&mut address.name);
    let seen = request.uri().path();
    if rest.is_empty() && !seen.ends_with('/') && matches!(*request.method(), Method::GET | Method::HEAD) {
        return into_folder(request.uri());
    }
    let mut path = if rest.is_empty() { "/".to_owned() } else { rest.to_owned() };
    if let Some(query) = request.uri().query() {
        path = format!("{path}?{query}");
    }
    // Before `/proxy` are the API's version, maybe a namespace, the resource and the name.
    let slashes = if address.kind.namespaced { 7 } else { 5 };
    let prefix = seen.match_indices('/').nth(slashes).map_or(seen, |(at, _)| &seen[..at]).to_owned();
    let onward = ProxyRequest { path, prefix, is_tls: scheme == "https" };
    match target.resource.as_str() {
        "nodes" => {
            let node = connector.kubelets().node(api_service.registry().cache(), name)?;
            to_kubelet(node, onward.path, request).await
        }
        "services" => {
            let (pod, port) = pick_endpoint(api_service, &address, port)?;
            to_pod(connector.locate(api_service, &pod).await?, port, onward, request).await
        }
        _ => {
            let located = connector.locate(api_service, &address).await?;
            let port = pod_port(&located, port)?;
            to_pod(located, port, onward, request).await
        }
    }
}

fn pod_port(located: &Located, port: &str) -> Result<u32, Status> {
    if let Ok(number) = port.parse() {
        return Ok(number);
    }
    let containers = located.pod.at(&["spec", "containers"]).and_then(Value::as_array);
    let ports = containers.into_iter().flatten().filter_map(|one| one["ports"].as_array()).flatten();
    let number = |one: &Value| one["containerPort"].as_u64().and_then(|port| u32::try_from(port).ok());
    let found = if port.is_empty() {
        ports.filter_map(number).next().or(Some(80))
    } else {
        ports.filter(|one| one["name"] == port).find_map(number)
    };
    found.ok_or_else(|| Status::bad_request(format!("pod {} has no port named {port:?}", located.pod.name())))
}

/// A ready endpoint of a service, and the number of the port there.
fn pick_endpoint(api_service: &ApiService, service: &Address, port: &str) -> Result<(Address, u32), Status> {
    let unavailable = || {
        Status::new(
            Reason::ServiceUnavailable,
            format!("no endpoints available for service {:?}", service.name),
        )
    };
    let pods = api_service.registry().kinds().find("", "v1", "pods").ok_or_else(Status::no_such_resource)?;
    let slices = api_service.registry().cache().resource("discovery.k8s.io", "endpointslices");
    let selected = crate::storage::watch_cache::Selected {
        namespace: service.namespace.clone(),
        labels: api::LabelSelector::from_requirements(vec![api::selector::Requirement {
            key: "kubernetes.io/service-name".to_owned(),
            test: api::selector::Test::In(vec![service.name.clone()]),
        }]),
        ..Default::default()
    };
    let found =
        api_service.registry().cache().resource("", "services").get(&service.namespace, &service.name);
    let spec = found.ok_or_else(|| service.not_found())?.object().map_err(Status::internal)?;
    let service_ports = spec.at(&["spec", "ports"]).and_then(Value::as_array).cloned().unwrap_or_default();
    let wanted = service_ports
        .iter()
        .find(|one| port.is_empty() || one["name"] == port || one["port"] == port)
        .ok_or_else(|| Status::bad_request(format!("service {:?} has no port {port:?}", service.name)))?;
    let mut candidates = Vec::new();
    for slice in slices.list(&selected, 0, None).0 {
        let slice = slice.object().map_err(Status::internal)?;
        let ports = slice.get("ports").and_then(Value::as_array).cloned().unwrap_or_default();
        let Some(number) = ports
            .iter()
            .find(|one| {
                one["name"].as_str().unwrap_or_default() == wanted["name"].as_str().unwrap_or_default()
            })
            .and_then(|one| one["port"].as_u64())
        else {
            continue;
        };
        for endpoint in slice.get("endpoints").and_then(Value::as_array).into_iter().flatten() {
            let ready = endpoint["conditions"]["ready"].as_bool().unwrap_or(true);
            if let (true, Some(name)) = (ready, endpoint["targetRef"]["name"].as_str()) {
                candidates.push((name.to_owned(), number));
            }
        }
    }
    if candidates.is_empty() {
        return Err(unavailable());
    }
    let (name, port) = candidates.swap_remove(rand::random_range(0..candidates.len()));
    let address = Address { kind: pods, namespace: service.namespace.clone(), name };
    Ok((address, u32::try_from(port).map_err(Status::internal)?))
}

async fn to_kubelet(
    mut node: NodeClient,
    path: String,
    request: Request<Incoming>,
) -> Result<Response<HttpResponse>, Status> {
    let method = request.method().to_string();
    let body = read_body(request.into_body()).await?;
    let request = HttpRequest { method, path, body };
    let mut chunks = node.http(request).await.map_err(|status| client::of_grpc(&status))?.into_inner();
    let first = chunks
        .message()
        .await
        .map_err(|status| client::of_grpc(&status))?
        .ok_or_else(|| Status::internal("the kubelet sent no response"))?;
    let code = u16::try_from(first.status).ok().and_then(|code| StatusCode::from_u16(code).ok());
    let headers = first.headers.clone();
    let rest = chunks.filter_map(|chunk| async { chunk.ok().map(|chunk| chunk.body) });
    let mut response = Response::new(pieces(stream::iter([first.body]).chain(rest)));
    *response.status_mut() = code.unwrap_or(StatusCode::BAD_GATEWAY);
    for (name, value) in headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            response.headers_mut().insert(name, value);
        }
    }
    Ok(response)
}

async fn to_pod(
    located: Located,
    port: u32,
    onward: ProxyRequest,
    request: Request<Incoming>,
) -> Result<Response<HttpResponse>, Status> {
    let refused = |error: String| {
        Status::new(Reason::ServiceUnavailable, format!("error trying to reach service: {error}"))
    };
    let reference = located.reference("");
    let host = format!("{}:{port}", located.pod.name());
    let stream = tunnel(located.node, reference, port).await?;
    let failed = |error: outbound::Error| refused(chain(&error));
    let connection = if onward.is_tls {
        // Upstream dials the Pod's IP, so it sends no server name either.
        TlsConfig::insecure().connect(Box::new(stream), "", Alpn::Any).await.map_err(failed)?
    } else {
        Connection::plain(stream)
    };
    let (mut parts, body) = request.into_parts();
    let body = read_body(body).await?;
    HOP.iter().for_each(|name| drop(parts.headers.remove(name)));
    // Links could not be found in what is compressed.
    parts.headers.remove(header::ACCEPT_ENCODING);
    let path = &onward.path;
    let uri: http::Uri =
        path.parse().map_err(|error| Status::bad_request(format!("path {path:?}: {error}")))?;
    let request = outbound::Request {
        method: parts.method,
        host: host.clone(),
        target: uri.to_string(),
        headers: parts.headers,
        body,
    };
    let outbound::Response { status, headers, mut body } =
        round_trip(connection, request).await.map_err(failed)?;
    let (mut parts, ()) = Response::new(()).into_parts();
    parts.status = status;
    parts.headers = headers;
    HOP.iter().for_each(|name| drop(parts.headers.remove(name)));
    let links = Links { prefix: &onward.prefix, host: &host };
    let text = |name: HeaderName| parts.headers.get(name).and_then(|value| value.to_str().ok());
    if let Some(moved) = text(header::LOCATION).and_then(|place| links.moved(place)) {
        parts.headers.insert(header::LOCATION, HeaderValue::try_from(moved).map_err(Status::internal)?);
    } else if text(header::CONTENT_TYPE).is_some_and(|kind| kind.trim_start().starts_with("text/html"))
        && text(header::CONTENT_ENCODING).is_none()
    {
        let mut page: Vec<u8> = Vec::new();
        while let Some(data) = body.next().await {
            page.extend_from_slice(&data.map_err(failed)?);
            if page.len() > MAX_PAGE {
                return Err(refused("length limit exceeded".to_owned()));
            }
        }
        let page = bytes::Bytes::from(page);
        let page = match str::from_utf8(&page) {
            Ok(text) => links.in_page(text).into(),
            Err(_) => page,
        };
        // The length is another one now; that of an answer to HEAD is not known.
        parts.headers.remove(header::CONTENT_LENGTH);
        return Ok(Response::from_parts(parts, pieces(stream::iter([page]))));
    }
    let data = stream::unfold(body, |mut body| async move {
        let data = body.next().await?.ok()?;
        Some((data, body))
    });
    Ok(Response::from_parts(parts, pieces(data)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        assert_eq!(split_name("p"), ("", "p", ""));
        assert_eq!(split_name("p:80"), ("", "p", "80"));
        assert_eq!(split_name("https:p:web"), ("https", "p", "web"));
    }
}
