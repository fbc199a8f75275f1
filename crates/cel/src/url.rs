//! The value of `kubernetes.URL`, with the accessors of Go's `url.URL`.

use std::sync::Arc;

use api::schema::format::Url as Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~')
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b'/')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// An absolute URL, or an absolute path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub(crate) text: Arc<str>,
    pub(crate) parts: Parts,
}

impl Url {
    /// Upstream parses twice: a request URI must be absolute, but has no fragment.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parts = Parts::parse_request_uri(text).and_then(|_| Parts::parse(text));
        let parts = parts.map_err(|why| format!("URL parse error during conversion from string: {why}"))?;
        Ok(Self { text: text.into(), parts })
    }

    pub(crate) fn host_and_port(&self) -> (&str, &str) {
        let whole = self.parts.host.as_str();
        let split = whole.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
        let (host, port) = split.unwrap_or((whole, ""));
        (host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host), port)
    }

    /// The path as it was written if that is a valid encoding, and else encoded anew.
    pub(crate) fn escaped_path(&self) -> String {
        let path = &self.parts.raw_path;
        if path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@!'()*[]%".contains(&byte)) {
            return path.clone();
        }
        percent_encode(&percent_decode_str(path).collect::<Vec<u8>>(), ESCAPED_IN_PATH).to_string()
    }

    /// The decoded parameters, without those that have a semicolon or a bad escape.
    pub(crate) fn query(&self) -> impl Iterator<Item = (String, String)> {
        let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        let pairs = self.parts.raw_query.split('&');
        pairs
            .filter(move |pair| !pair.contains(';') && pair.split('%').skip(1).all(is_escape))
            .flat_map(|pair| form_urlencoded::parse(pair.as_bytes()).into_owned())
    }
}
