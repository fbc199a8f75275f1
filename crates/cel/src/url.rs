//! The value of `kubernetes.URL`.

use std::sync::Arc;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

const ESCAPED_IN_PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// The parts of a URL, as Go's `url.ParseRequestURI` divides it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    pub(crate) text: Arc<str>,
    pub(crate) scheme: String,
    pub(crate) host: String,
    pub(crate) path: String,
    pub(crate) query: String,
}

impl Url {
    /// An absolute URL, or an absolute path.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let bad = |why: &str| format!("URL parse error during conversion from string: parse {text:?}: {why}");
        if text.is_empty() {
            return Err(bad("empty url"));
        }
        if text.chars().any(|c| c.is_ascii_control()) {
            return Err(bad("net/url: invalid control character in URL"));
        }
        let (before, query) = text.split_once('?').unwrap_or((text, ""));
        let scheme_end = before.find(':').filter(|_| !before.starts_with('/'));
        let (scheme, rest) = match scheme_end {
            Some(at) if is_scheme(&before[..at]) => (before[..at].to_ascii_lowercase(), &before[at + 1..]),
            _ if before.starts_with('/') => (String::new(), before),
            _ => return Err(bad("invalid URI for request")),
        };
        let (host, path) = match rest.strip_prefix("//").filter(|_| !scheme.is_empty()) {
            Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
            None => ("", rest),
        };
        let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
        if host.contains([' ', '<', '>', '"', '#']) {
            return Err(bad("invalid character in host name"));
        }
        let after_brackets = host.rsplit_once(']').map_or(host, |(_, rest)| rest);
        let port = after_brackets.rsplit_once(':').map_or("", |(_, port)| port);
        if !port.chars().all(|c| c.is_ascii_digit()) {
            return Err(bad(&format!("invalid port \":{port}\" after host")));
        }
        let is_escape = |rest: &&str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
        if let Some(rest) = path.split('%').skip(1).find(|rest| !is_escape(rest)) {
            return Err(bad(&format!("invalid URL escape \"%{rest:.2}\"")));
        }
        let (path, query) = match path.split_once('#') {
            Some((path, _fragment)) => (path, ""),
            None => (path, query.split('#').next().unwrap_or_default()),
        };
        Ok(Self {
            text: text.into(),
            scheme,
            host: host.to_owned(),
            path: utf8_percent_encode(path, ESCAPED_IN_PATH).to_string(),
            query: query.to_owned(),
        })
    }

    pub(crate) fn host_and_port(&self) -> (&str, &str) {
        if let Some(rest) = self.host.strip_prefix('[')
            && let Some((host, after)) = rest.split_once(']')
        {
            return (host, after.strip_prefix(':').unwrap_or_default());
        }
        self.host.split_once(':').unwrap_or((&self.host, ""))
    }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}
