//! Host, Origin and token checks against DNS rebinding, cross-site requests and other local users.
//!
//! The token is never a cookie, because browsers send cookies to every port of a host.

use api::{Reason, Status};
use base64::Engine as _;
use http::header::{AUTHORIZATION, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderName};
use subtle::ConstantTimeEq as _;

/// Browsers cannot set headers on a WebSocket, so the token is offered as a subprotocol.
const TOKEN_PROTOCOL: &str = "token.";

pub(crate) fn generate_token() -> String {
    base64::prelude::BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 24]>())
}

/// Accepts any port in Host, because an SSH tunnel may use another one.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), Status> {
    let host = header(headers, HOST);
    let name =
        host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    if !["127.0.0.1", "localhost", "[::1]"].contains(&name) {
        return Err(Status::new(Reason::Forbidden, "the Host header must be 127.0.0.1 or localhost"));
    }
    if headers.contains_key(ORIGIN) && header(headers, ORIGIN).strip_prefix("http://") != Some(host) {
        return Err(Status::new(Reason::Forbidden, "cross-origin requests are not allowed"));
    }
    Ok(())
}

pub(crate) fn check_token(headers: &HeaderMap, token: &str) -> Result<(), Status> {
    let offered = header(headers, AUTHORIZATION)
        .strip_prefix("Bearer ")
        .or_else(|| subprotocols(headers).find_map(|protocol| protocol.strip_prefix(TOKEN_PROTOCOL)));
    if offered.is_some_and(|offered| offered.as_bytes().ct_eq(token.as_bytes()).into()) {
        return Ok(());
    }
    Err(Status::new(
        Reason::Unauthorized,
        "missing or invalid token; open the URL that kubectl console printed",
    ))
}

/// The first WebSocket subprotocol that is not the token.
pub(crate) fn subprotocol(headers: &HeaderMap) -> Option<http::HeaderValue> {
    subprotocols(headers).find(|protocol| !protocol.starts_with(TOKEN_PROTOCOL))?.parse().ok()
}

fn subprotocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    header(headers, SEC_WEBSOCKET_PROTOCOL).split_terminator(',').map(str::trim)
}

fn header(headers: &HeaderMap, name: HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers<const N: usize>(pairs: [(HeaderName, &str); N]) -> HeaderMap {
        let present = pairs.into_iter().filter(|(_, value)| !value.is_empty());
        present.map(|(name, value)| (name, value.parse().unwrap())).collect()
    }

    #[test]
    fn only_same_origin_requests_to_loopback_pass() {
        for (host, origin, passes) in [
            ("127.0.0.1:9000", "", true),
            ("localhost:9000", "http://localhost:9000", true),
            ("[::1]", "http://[::1]", true),
            ("", "", false),
            ("localhost.example:9000", "", false),
            ("localhost:9000@site.example", "", false),
            ("site.example:9000", "http://site.example:9000", false),
            ("127.0.0.1:9000", "http://127.0.0.1:9001", false),
            ("127.0.0.1:9000", "null", false),
        ] {
            assert_eq!(
                check_origin(&headers([(HOST, host), (ORIGIN, origin)])).is_ok(),
                passes,
                "{host} {origin}"
            );
        }
    }

    #[test]
    fn the_whole_token_is_required() {
        for (name, value, passes) in [
            (AUTHORIZATION, "Bearer secret", true),
            (AUTHORIZATION, "Bearer secre", false),
            (AUTHORIZATION, "", false),
            (SEC_WEBSOCKET_PROTOCOL, "chat, token.secret", true),
            (SEC_WEBSOCKET_PROTOCOL, "chat, token.", false),
        ] {
            assert_eq!(check_token(&headers([(name, value)]), "secret").is_ok(), passes, "{value}");
        }
    }

    #[test]
    fn the_token_is_not_forwarded_as_a_subprotocol() {
        assert_eq!(subprotocol(&headers([(SEC_WEBSOCKET_PROTOCOL, "token.secret, chat")])).unwrap(), "chat");
        assert_eq!(subprotocol(&HeaderMap::new()), None);
    }
}
