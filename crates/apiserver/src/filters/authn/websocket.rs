//! A bearer token in a WebSocket subprotocol: the only way for a browser to send one.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{SEC_WEBSOCKET_PROTOCOL, UPGRADE};
use http::{HeaderMap, HeaderValue};

const PREFIX: &[u8] = b"base64url.bearer.authorization.k8s.io.";

/// Whether a subprotocol carries a token.
pub(super) fn has_token(headers: &HeaderMap) -> bool {
    protocols(headers).any(|protocol| protocol.starts_with(PREFIX))
}

/// Removes every token from the subprotocols, so that none is echoed or forwarded whichever credential
/// authenticates the request. Returns the token of a WebSocket request, or why it is malformed.
pub(super) fn take_token(headers: &mut HeaderMap) -> Result<Option<String>, &'static str> {
    if !has_token(headers) {
        return Ok(None);
    }
    let (mut tokens, mut others) = (Vec::new(), Vec::new());
    for protocol in protocols(headers) {
        match protocol.strip_prefix(PREFIX) {
            Some(encoded) => tokens.push(URL_SAFE_NO_PAD.decode(encoded).ok()),
            None => others.push(protocol),
        }
    }
    let others: Vec<u8> = others.join(&b',');
    headers.remove(SEC_WEBSOCKET_PROTOCOL);
    if let Some(value) = HeaderValue::from_bytes(&others).ok().filter(|value| !value.is_empty()) {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, value);
    }
    if !headers.get(UPGRADE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"websocket")) {
        return Ok(None);
    }
    if tokens.len() > 1 {
        return Err("multiple tokens in the subprotocols");
    }
    let token = tokens.pop().flatten().and_then(|bytes| String::from_utf8(bytes).ok());
    match token {
        None => Err("invalid encoding of the token in a subprotocol"),
        Some(token) if token.is_empty() => Ok(None),
        // A browser fails unless the server echoes one of the subprotocols that it has offered.
        Some(_) if others.is_empty() => Err("missing additional subprotocol"),
        token => Ok(token),
    }
}

/// As bytes, because a value that is not text may still hold a token.
fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(SEC_WEBSOCKET_PROTOCOL).into_iter();
    let all = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    all.map(<[u8]>::trim_ascii).filter(|protocol| !protocol.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_always_removed() {
        for (upgrade, offered, expected, left) in [
            ("websocket", "a, TOKEN.dG9rZW4, b", Ok(Some("token")), Some("a,b")),
            ("websocket", "a, b", Ok(None), Some("a, b")),
            ("websocket", "TOKEN.dG9rZW4", Err(()), None),
            ("websocket", "TOKEN.dG9rZW4=, a", Err(()), Some("a")),
            ("websocket", "TOKEN._w, a", Err(()), Some("a")),
            ("websocket", "TOKEN.dG9rZW4, TOKEN.dG9rZW4, a", Err(()), Some("a")),
            ("SPDY/3.1", "TOKEN.dG9rZW4, a", Ok(None), Some("a")),
        ] {
            let offered = offered.replace("TOKEN", "base64url.bearer.authorization.k8s.io");
            let mut headers = HeaderMap::new();
            headers.insert(UPGRADE, HeaderValue::from_static(upgrade));
            headers.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_str(&offered).unwrap());
            let token = take_token(&mut headers);
            assert_eq!(token.as_ref().map(Option::as_deref).map_err(|_| ()), expected, "{offered}");
            assert_eq!(headers.get(SEC_WEBSOCKET_PROTOCOL).map(|value| value.to_str().unwrap()), left);
        }
    }
}
