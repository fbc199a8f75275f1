//! The REST front of the API server, with the kubeconfig's identity: for
//! `--raw` and for `proxy`, whose other side speaks HTTP itself.

use std::time::Duration;

use api::{Reason, Status};
use bytes::Bytes;
use client::kubeconfig::Session;
use client::route::Connector;
use client::{Material, client_tls};
use http::header::{AUTHORIZATION, HOST};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri, Version};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use crate::resource_builder::Files;

/// What a request or an answer carries.
pub(crate) type Body = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

pub(crate) struct Rest {
    client: Client<HttpsConnector<Connector>, Body>,
    /// Scheme and host of the server.
    server: String,
    /// The path in the server's address, without a slash at its end.
    pub(crate) folder: String,
    token: Option<Material>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl Rest {
    /// Connections are made when they are wanted, and kept.
    ///
    /// # Errors
    /// A certificate authority that is no certificate, or an address that is none.
    pub(crate) fn new(session: &Session, keepalive: Duration) -> Result<Self, Error> {
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_nodelay(true);
        http.set_keepalive((!keepalive.is_zero()).then_some(keepalive));
        let connector = Connector { route: session.route.clone(), straight: http };
        let builder =
            HttpsConnectorBuilder::new().with_tls_config(client_tls(&session.files(), &[])?).https_or_http();
        let builder = match &session.server_name {
            Some(name) => {
                let name = rustls::pki_types::ServerName::try_from(name.clone())
                    .map_err(|_| Error::message(format!("{name:?} is no name of a server")))?;
                builder.with_server_name_resolver(FixedServerNameResolver::new(name))
            }
            None => builder,
        };
        let bad = |error: &dyn std::fmt::Display| {
            Error::message(format!("server address {:?}: {error}", session.server))
        };
        let address: Uri = session.server.parse::<Uri>().map_err(|error| bad(&error))?;
        let host = address.authority().ok_or_else(|| bad(&"no host"))?;
        let mut headers = Vec::new();
        for (name, value) in session.impersonation.headers() {
            let name = HeaderName::try_from(name).map_err(|error| bad(&error))?;
            headers.push((name, HeaderValue::try_from(value).map_err(|error| bad(&error))?));
        }
        Ok(Self {
            client: Client::builder(TokioExecutor::new())
                .build(builder.enable_http1().wrap_connector(connector)),
            server: format!("{}://{host}", address.scheme_str().unwrap_or("https")),
            folder: address.path().trim_end_matches('/').to_owned(),
            token: session.token.clone(),
            headers,
        })
    }

    /// Sends a request to a path of the server, as the kubeconfig's user.
    ///
    /// # Errors
    /// No connection, or a path that is none.
    pub(crate) async fn send(
        &self,
        path: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Error> {
        let slash = if path.starts_with('/') { "" } else { "/" };
        let address = format!("{}{slash}{path}", self.server);
        *request.uri_mut() =
            address.parse::<Uri>().map_err(|error| Error::message(format!("{path:?}: {error}")))?;
        *request.version_mut() = Version::HTTP_11;
        self.sign(request.headers_mut())?;
        self.client.request(request).await.map_err(|error| Error::message(api::text::chain(&error)))
    }

    /// Puts into a request's headers who asks; its host is no longer the one that it came to.
    ///
    /// # Errors
    /// A token that cannot be read.
    pub(crate) fn sign(&self, headers: &mut HeaderMap) -> Result<(), Error> {
        headers.remove(HOST);
        for (name, value) in &self.headers {
            headers.append(name, value.clone());
        }
        if let Some(token) = &self.token
            && !headers.contains_key(AUTHORIZATION)
        {
            let token = token.read()?;
            let value = format!("Bearer {}", String::from_utf8_lossy(&token).trim());
            let value = HeaderValue::try_from(value).map_err(|_| Error::message("the token is no text"))?;
            headers.insert(AUTHORIZATION, value);
        }
        Ok(())
    }
}

/// A body that is there already.
pub(crate) fn body(content: impl Into<Bytes>) -> Body {
    Full::new(content.into()).map_err(|never| match never {}).boxed_unsync()
}

/// `--raw`: sends what one file says to a path, and prints the answer as it comes.
///
/// # Errors
/// The server's refusal, or more than one file.
pub(crate) async fn raw(kube: &Kube, method: Method, path: &str, files: &Files) -> Result<(), Error> {
    if !path.starts_with('/') {
        return Err(Error::message(format!(
            "--raw must be a path of the server, such as /version, not {path:?}"
        )));
    }
    let content = match files.filenames.as_slice() {
        [] => Vec::new(),
        [name] if kustomize::download::is_url(name) => {
            return Err(Error::message("--raw can only use a single local file or stdin"));
        }
        [name] if name == "-" => {
            let mut content = Vec::new();
            std::io::Read::read_to_end(&mut std::io::stdin(), &mut content)?;
            content
        }
        [name] => std::fs::read(name).map_err(|error| Error::message(format!("open {name}: {error}")))?,
        _ => return Err(Error::message("--raw can only use a single local file or stdin")),
    };
    let rest = Rest::new(&kube.signed_session()?, Duration::ZERO)?;
    let mut request = Request::new(body(content));
    *request.method_mut() = method;
    request.headers_mut().insert("accept", HeaderValue::from_static("application/json, */*"));
    let answer = rest.send(&format!("{}{path}", rest.folder), request).await?;
    let code = answer.status();
    let mut content = answer.into_body();
    let broken = |error: hyper::Error| Error::message(api::text::chain(&error));
    if !code.is_success() {
        let content = content.collect().await.map_err(broken)?.to_bytes();
        return Err(refusal(code.as_u16(), &content).into());
    }
    while let Some(frame) = content.frame().await {
        if let Ok(data) = frame.map_err(broken)?.into_data() {
            printers::write_bytes(&data)?;
        }
    }
    Ok(())
}

/// What the server says of a failure, or what its code means.
fn refusal(code: u16, content: &[u8]) -> Status {
    let said = serde_json::from_slice(content).ok().and_then(|value| Status::from_json(&value));
    said.unwrap_or_else(|| match code {
        401 => Status::unauthorized(),
        404 => Status::no_such_resource(),
        503 => Status::unavailable("the server is currently unable to handle the request"),
        _ => Status::new(Reason::InternalError, String::from_utf8_lossy(content).trim().to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_told_as_the_server_tells_them() {
        let status = Status::not_found("", "pods", "a");
        assert_eq!(refusal(404, &status.to_bytes()), status);
        assert_eq!(refusal(404, b"404 page not found\n"), Status::no_such_resource());
    }
}
