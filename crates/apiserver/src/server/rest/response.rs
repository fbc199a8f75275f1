//! HTTP responses in JSON, YAML, protobuf or text, with gzip for large ones.

use std::io::Write as _;

use api::Status;
use bytes::Bytes;
use futures::Stream;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use serde::Serialize;

use super::negotiate::Accept;
use super::{field_order, protobuf};
use crate::filters::audit;
use crate::filters::flow_control::{Busy, Flow, TOO_MANY};
use crate::registry::{MediaType, Registry, Shape, View};
use crate::request::body::{HttpResponse, full, pieces};

/// Answers above this size are compressed for clients that can read that.
pub(super) const COMPRESS_ABOVE: usize = 128 << 10;
pub(super) const JSON: &str = "application/json";

pub(crate) fn respond(code: u16, content_type: &'static str, body: HttpResponse) -> Response<HttpResponse> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}

/// A JSON answer of a value.
pub fn json<T: Serialize>(code: u16, value: &T) -> Response<HttpResponse> {
    match serde_json::to_vec(value) {
        Ok(bytes) => respond(code, JSON, full(bytes)),
        Err(error) => failure(&Status::internal(error)),
    }
}

/// An answer of text.
pub(crate) fn text(code: u16, text: String) -> Response<HttpResponse> {
    respond(code, "text/plain; charset=utf-8", full(text))
}

/// An answer of JSON bytes, in the encoding that the client wants.
pub(crate) fn encoded(code: u16, accept: &Accept, bytes: Bytes) -> Response<HttpResponse> {
    let made = match accept.media {
        MediaType::Json => Ok((JSON, bytes)),
        MediaType::Protobuf => protobuf::sealed(&bytes).map(|sealed| (protobuf::MEDIA_TYPE, sealed.bytes)),
        MediaType::Yaml => yaml(&bytes).map(|text| ("application/yaml", text.into())),
    };
    match made {
        Ok((media, bytes)) => whole(code, media, accept.gzip, bytes),
        Err(status) => failure(&status),
    }
}

/// An answer of one object or Status. Its JSON has upstream's first fields and final newline.
pub(super) fn object(code: u16, accept: &Accept, json: Bytes) -> Response<HttpResponse> {
    if accept.media != MediaType::Json {
        return encoded(code, accept, json);
    }
    let mut line = Vec::with_capacity(json.len() + 1);
    field_order::append(&mut line, &json);
    line.push(b'\n');
    whole(code, JSON, accept.gzip, line.into())
}

/// A subresource of another kind than its parent, such as a Scale, in the shape that the client wants.
pub(super) fn transform_subresource(
    view: &View,
    shape: Shape,
    registry: &Registry,
    json: &Bytes,
) -> Result<Bytes, Status> {
    // The result of a binding or an eviction.
    let is_status = json.starts_with(br#"{"kind":"Status","#);
    match shape {
        Shape::Metadata(_) if !is_status => view.written(registry, json),
        _ => Ok(view.subresource(json.clone())),
    }
}

fn yaml(json: &[u8]) -> Result<String, Status> {
    let value = api::nesting::decode(json).map_err(Status::internal)?;
    api::yaml::format(&value).map_err(Status::internal)
}

/// An answer of bytes, compressed if it is long and the client can read that.
pub(crate) fn whole(code: u16, media: &'static str, gzip: bool, bytes: Bytes) -> Response<HttpResponse> {
    if !gzip || bytes.len() <= COMPRESS_ABOVE {
        return respond(code, media, full(bytes));
    }
    let mut encoder =
        flate2::write::GzEncoder::new(Vec::with_capacity(bytes.len() / 8), flate2::Compression::fast());
    let written = encoder.write_all(&bytes).and_then(|()| encoder.finish());
    match written {
        Ok(small) => marked_gzip(respond(code, media, full(small))),
        Err(error) => failure(&Status::internal(error)),
    }
}

pub(super) fn marked_gzip(mut response: Response<HttpResponse>) -> Response<HttpResponse> {
    response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

/// A streamed answer.
pub(crate) fn streamed(
    content_type: &'static str,
    stream: impl Stream<Item = Bytes> + Send + 'static,
) -> Response<HttpResponse> {
    respond(200, content_type, pieces(stream))
}

/// A status as an answer.
pub fn failure(status: &Status) -> Response<HttpResponse> {
    failure_in(MediaType::Json, status)
}

/// A status as an answer, in an encoding that the client reads.
pub(crate) fn failure_in(media: MediaType, status: &Status) -> Response<HttpResponse> {
    audit::failed(status);
    let mut response = object(status.code, &Accept { media, ..Accept::default() }, status.to_bytes().into());
    let retry = status.details.as_ref().map_or(0, |details| details.retry_after_seconds);
    if retry > 0 {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(retry));
    }
    response
}

/// The answer to a request that ran out of time. As upstream's, its Status has no `kind`, so client-go
/// tells the user that the request may still be processed.
pub(super) fn timed_out(status: &Status) -> Response<HttpResponse> {
    audit::failed(status);
    let mut body = status.to_json();
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|name, _| name != "kind" && name != "apiVersion");
    }
    respond(status.code, JSON, full(format!("{body}\n")))
}

/// The answer to a request for which there is no room, as upstream has it: text.
pub(crate) fn busy(busy: &Busy) -> Response<HttpResponse> {
    let mut response = text(429, format!("{TOO_MANY}\n"));
    response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(busy.retry_after));
    if busy.flow != Flow::default() {
        tell_flow(&mut response, &busy.flow);
    }
    response
}

/// Says in an answer to which flow its request belonged.
pub(crate) fn tell_flow(response: &mut Response<HttpResponse>, flow: &Flow) {
    for (name, uid) in
        [("x-kubernetes-pf-flowschema-uid", &flow.schema), ("x-kubernetes-pf-prioritylevel-uid", &flow.level)]
    {
        if let Ok(value) = HeaderValue::from_str(uid) {
            response.headers_mut().insert(HeaderName::from_static(name), value);
        }
    }
}

/// Puts warnings on an answer, as RFC 7234 and client-go have them.
pub(crate) fn warn(response: &mut Response<HttpResponse>, warnings: &[String]) {
    for warning in warnings {
        let quoted = warning.replace('\\', "\\\\").replace('"', "\\\"").replace(['\r', '\n'], " ");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{quoted}\""))
            && !response.headers().get_all(header::WARNING).iter().any(|known| *known == value)
        {
            response.headers_mut().append(header::WARNING, value);
        }
    }
}
