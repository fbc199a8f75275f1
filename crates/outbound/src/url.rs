//! URLs as Go's `net/url` parses, escapes and resolves them.
//!
//! The `url` crate follows browsers instead: it rewrites backslashes, dot segments and numeric hosts.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::error::Error;

/// The characters that are escaped in a path.
const PATH: &AsciiSet = &NON_ALPHANUMERIC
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
/// A path with no other punctuation than this counts as escaped already.
const ESCAPED_PATH: &[u8] = b"-_.~$&+,/:;=@!'()*[]%";

/// An HTTP or HTTPS URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is HTTPS.
    pub is_https: bool,
    host: String,
    port: Option<u16>,
    /// Escaped.
    path: String,
    query: Option<String>,
}

/// The destination of a redirect that stays on the host.
#[derive(Debug)]
pub struct Redirect {
    /// The resolved URL.
    pub url: Url,
    /// Whether the location had no scheme, so that a custom `Host` header still applies.
    pub is_relative: bool,
}

/// A URL reference (RFC 3986), without user information and fragment.
struct Reference<'a> {
    scheme: Option<&'a str>,
    authority: Option<(&'a str, Option<u16>)>,
    /// Escaped.
    path: String,
    query: Option<&'a str>,
}

impl Url {
    /// The URL of an `HTTPGetAction`. Its `path` is parsed as a URL, of which path and query are used;
    /// if that fails, all of it is a literal path.
    #[must_use]
    pub fn new(is_https: bool, host: &str, port: u16, path: &str) -> Self {
        let (path, query) = match Reference::parse(path).filter(|reference| !reference.is_opaque()) {
            Some(reference) => (reference.path, reference.query.map(str::to_owned)),
            None => (percent_encode(path.as_bytes(), PATH).to_string(), None),
        };
        let path = if path.is_empty() || path.starts_with('/') { path } else { format!("/{path}") };
        Self { is_https, host: host.to_owned(), port: Some(port), path, query }
    }

    /// The host, without brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port to dial.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port.unwrap_or(if self.is_https { 443 } else { 80 })
    }

    /// The default `Host` header.
    #[must_use]
    pub fn authority(&self) -> String {
        let host = if self.host.contains(':') { format!("[{}]", self.host) } else { self.host.clone() };
        match self.port {
            Some(port) => format!("{host}:{port}"),
            None => host,
        }
    }

    /// Path and query for the request line.
    #[must_use]
    pub fn target(&self) -> String {
        let path = if self.path.is_empty() { "/" } else { self.path.as_str() };
        self.query.as_ref().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"))
    }

    /// Resolves a `Location` header; `None` if it is empty or names another host.
    ///
    /// # Errors
    /// It is not a URL, or not one of HTTP or HTTPS.
    pub fn redirect(&self, location: &[u8]) -> Result<Option<Redirect>, Error> {
        let location = String::from_utf8_lossy(location);
        let reference = Reference::parse(&location).ok_or_else(|| Error::Location(location.to_string()))?;
        let is_relative = reference.scheme.is_none();
        let stays = reference.authority.map_or(is_relative, |(host, _)| host == self.host);
        if location.is_empty() || !stays {
            return Ok(None);
        }
        let mut url = self.clone();
        match reference.scheme.map(str::to_ascii_lowercase).as_deref() {
            None => {}
            Some("http") => url.is_https = false,
            Some("https") => url.is_https = true,
            Some(other) => return Err(Error::Scheme(other.to_owned())),
        }
        url.query = reference.query.map(str::to_owned);
        let path = if let Some((_, port)) = reference.authority {
            url.port = port;
            reference.path
        } else if reference.path.is_empty() {
            url.query = url.query.or_else(|| self.query.clone());
            self.path.clone()
        } else if reference.path.starts_with('/') {
            reference.path
        } else {
            let directory = self.path.rsplit_once('/').map_or("", |(directory, _)| directory);
            format!("{directory}/{}", reference.path)
        };
        url.path = remove_dot_segments(&path);
        Ok(Some(Redirect { url, is_relative }))
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority(), self.path)?;
        self.query.as_ref().map_or(Ok(()), |query| write!(f, "?{query}"))
    }
}

impl<'a> Reference<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
        if text.contains(|one: char| one.is_ascii_control()) || !has_valid_escapes(fragment) {
            return None;
        }
        let (text, query) = text.split_once('?').map_or((text, None), |(text, query)| (text, Some(query)));
        let (scheme, rest) = match text.split_once(':') {
            Some((scheme, rest)) if is_scheme(scheme) => (Some(scheme), rest),
            Some((segment, _)) if !segment.contains('/') => return None,
            _ => (None, text),
        };
        let (authority, path) = match rest.strip_prefix("//") {
            Some(rest) if scheme.is_some() || !rest.starts_with('/') => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                (Some(parse_authority(authority)?), path)
            }
            _ => (None, rest),
        };
        Some(Self { scheme, authority, path: escape_path(path)?, query })
    }

    /// Like `mailto:name`.
    fn is_opaque(&self) -> bool {
        self.scheme.is_some() && self.authority.is_none() && !self.path.starts_with('/')
    }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|one: char| one.is_ascii_alphabetic())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

fn parse_authority(text: &str) -> Option<(&str, Option<u16>)> {
    let text = text.rsplit_once('@').map_or(text, |(_, rest)| rest);
    let (host, port) = match text.strip_prefix('[') {
        Some(text) => text.split_once(']')?,
        None => text.split_at(text.rfind(':').unwrap_or(text.len())),
    };
    let port = match port {
        "" | ":" => None,
        port => Some(port.strip_prefix(':')?.parse::<u16>().ok()?),
    };
    (!host.contains([' ', '\\', '^', '`', '{', '|', '}'])).then_some((host, port))
}

/// A validly escaped path is kept. Any other is decoded and escaped anew.
fn escape_path(path: &str) -> Option<String> {
    if !has_valid_escapes(path) {
        return None;
    }
    if path.bytes().all(|byte| byte.is_ascii_alphanumeric() || ESCAPED_PATH.contains(&byte)) {
        return Some(path.to_owned());
    }
    let decoded: Vec<u8> = percent_decode_str(path).collect();
    Some(percent_encode(&decoded, PATH).to_string())
}

fn has_valid_escapes(text: &str) -> bool {
    let starts_with_hex = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    text.split('%').skip(1).all(starts_with_hex)
}

fn remove_dot_segments(path: &str) -> String {
    let Some(path) = path.strip_prefix('/') else { return path.to_owned() };
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match segment {
            "." => {}
            ".." => kept.truncate(kept.len().saturating_sub(1)),
            segment => kept.push(segment),
        }
    }
    if matches!(path.rsplit('/').next(), Some("." | "..")) {
        kept.push("");
    }
    format!("/{}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_escaped_as_in_go() {
        for (path, target) in [
            ("", "/"),
            ("healthz", "/healthz"),
            ("/health check", "/health%20check"),
            ("/a%20b%2Fc", "/a%20b%2Fc"),
            ("/a b%2Fc(d)", "/a%20b/c%28d%29"),
            ("/a(b)[c]*", "/a(b)[c]*"),
            ("/é\"<>\\^`{|}", "/%C3%A9%22%3C%3E%5C%5E%60%7B%7C%7D"),
            ("/100%?a", "/100%25%3Fa"),
            ("/a\r\nb", "/a%0D%0Ab"),
            ("/a?b={\"c\":1}&d=<%>", "/a?b={\"c\":1}&d=<%>"),
            ("/a?", "/a?"),
            ("?a=b", "/?a=b"),
            ("/a#b?c", "/a"),
            ("/a/../b//c", "/a/../b//c"),
            ("//host/a", "/a"),
            ("///a", "///a"),
            ("http://localhost:81/a?b", "/a?b"),
            (":8080/a", "/:8080/a"),
        ] {
            assert_eq!(Url::new(false, "h", 80, path).target(), target, "{path}");
        }
    }

    #[test]
    fn redirects_are_resolved_as_in_go() {
        let from = Url::new(false, "::1", 8080, "/a/b?c");
        for (location, expected) in [
            ("/x?y", "http://[::1]:8080/x?y"),
            ("x y", "http://[::1]:8080/a/x%20y"),
            ("../../x/./y/..", "http://[::1]:8080/x/"),
            ("?d", "http://[::1]:8080/a/b?d"),
            ("#d", "http://[::1]:8080/a/b?c"),
            ("/login?next=http://example.com/", "http://[::1]:8080/login?next=http://example.com/"),
            ("//[::1]:81/x", "http://[::1]:81/x"),
            ("HTTPS://user@[::1]/x#y", "https://[::1]/x"),
            ("//example.com/x", "not followed"),
            ("http://example.com:81", "not followed"),
            ("mailto:a", "not followed"),
            ("", "not followed"),
            ("ftp://[::1]/x", "unsupported protocol scheme \"ftp\""),
            ("/%zz", "failed to parse Location header \"/%zz\""),
        ] {
            let found = match from.redirect(location.as_bytes()) {
                Ok(Some(redirect)) => redirect.url.to_string(),
                Ok(None) => "not followed".to_owned(),
                Err(error) => error.to_string(),
            };
            assert_eq!(found, expected, "{location}");
        }
    }
}
