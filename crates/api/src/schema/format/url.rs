//! URLs as Go's `net/url` splits and checks them. The WHATWG rules of the `url` crate differ widely.

use std::net::{IpAddr, Ipv6Addr};

use super::split_while;
use crate::field::quote;

/// The parts of a URL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Url {
    /// In lower case.
    pub scheme: String,
    /// With its port, and unescaped.
    pub host: String,
    /// As it was written; its escapes are valid.
    pub raw_path: String,
    /// As it was written, without the `?`.
    pub raw_query: String,
}

impl Url {
    /// An absolute URL or an absolute path, as `url.ParseRequestURI` reads it. `#` starts no fragment.
    ///
    /// # Errors
    /// Go's message.
    pub fn parse_request_uri(text: &str) -> Result<Self, String> {
        Self::split(text, true).map_err(|why| format!("parse {}: {why}", quote(text)))
    }

    /// Any URL reference, as `url.Parse` reads it.
    ///
    /// # Errors
    /// Go's message.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let url = Self::split(before, false).map_err(|why| format!("parse {}: {why}", quote(before)))?;
        unescape(fragment, Component::Other).map_err(|why| format!("parse {}: {why}", quote(text)))?;
        Ok(url)
    }

    fn split(text: &str, is_request: bool) -> Result<Self, String> {
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        match text {
            "" if is_request => return Err("empty url".to_owned()),
            "*" => return Ok(Self { raw_path: text.to_owned(), ..Self::default() }),
            _ if text.starts_with(':') => return Err("missing protocol scheme".to_owned()),
            _ => {}
        }
        let (scheme, rest) = split_while(text, |c| c.is_ascii_alphanumeric() || "+-.".contains(c));
        let rest = rest.strip_prefix(':').filter(|_| scheme.starts_with(|c: char| c.is_ascii_alphabetic()));
        let (scheme, rest) = rest.map_or(("", text), |rest| (scheme, rest));
        let (mut path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url =
            Self { scheme: scheme.to_ascii_lowercase(), raw_query: query.to_owned(), ..Self::default() };
        if !path.starts_with('/') {
            if !scheme.is_empty() {
                // An opaque URL, such as `mailto:a@b`, has no path.
                return Ok(url);
            } else if is_request {
                return Err("invalid URI for request".to_owned());
            } else if split_while(path, |c| c != '/').0.contains(':') {
                return Err("first path segment in URL cannot contain colon".to_owned());
            }
        }
        if let Some(rest) = path.strip_prefix("//")
            && (!scheme.is_empty() || !is_request && !rest.starts_with('/'))
        {
            let authority;
            (authority, path) = split_while(rest, |c| c != '/');
            let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
            url.host = parse_host(&url.scheme, host)?;
            if !user.chars().all(|c| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c)) {
                return Err("net/url: invalid userinfo".to_owned());
            }
            unescape(user, Component::Other)?;
        }
        unescape(path, Component::Other)?;
        url.raw_path = path.to_owned();
        Ok(url)
    }
}

fn parse_host(scheme: &str, host: &str) -> Result<String, String> {
    let check_port = |port: &str| match port.strip_prefix(':') {
        Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => Ok(()),
        None if port.is_empty() => Ok(()),
        _ => Err(format!("invalid port {} after host", quote(port))),
    };
    if host.rfind('[').is_some_and(|bracket| bracket > 0) {
        return Err("invalid IP-literal".to_owned());
    }
    let Some(literal) = host.strip_prefix('[') else {
        // Other schemes may list several hosts, each with its port.
        let colon = if matches!(scheme, "http" | "https") { host.find(':') } else { host.rfind(':') };
        check_port(colon.map_or("", |colon| &host[colon..]))?;
        return unescape(host, Component::Host);
    };
    let (literal, port) = literal.rsplit_once(']').ok_or("missing ']' in host")?;
    check_port(port)?;
    let (address, zone) = literal.split_at(literal.find("%25").unwrap_or(literal.len()));
    let (address, zone) = (unescape(address, Component::Host)?, unescape(zone, Component::Zone)?);
    if address.parse::<Ipv6Addr>().is_ok() && zone != "%" {
        Ok(format!("[{address}{zone}]{port}"))
    } else if address.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv4()) {
        Err("invalid IP-literal".to_owned())
    } else {
        Err(format!("invalid host: ParseAddr({}): unable to parse IP", quote(&(address + &zone))))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Component {
    Host,
    Zone,
    Other,
}

fn unescape(text: &str, component: Component) -> Result<String, String> {
    let is_host_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~!$&'()*+,;=:[]<>\"".contains(&byte);
    let (mut unescaped, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    while let Some((&byte, after)) = rest.split_first() {
        if byte != b'%' {
            if component != Component::Other && byte.is_ascii() && !is_host_byte(byte) {
                return Err(format!(
                    "invalid character {} in host name",
                    quote(&char::from(byte).to_string())
                ));
            }
            unescaped.push(byte);
            rest = after;
            continue;
        }
        let digit = |index: usize| u8::try_from(char::from(*after.get(index)?).to_digit(16)?).ok();
        let decoded =
            digit(0).zip(digit(1)).map(|(high, low)| high << 4 | low).filter(|decoded| match component {
                Component::Host => *decoded == b'%' || !decoded.is_ascii(),
                Component::Zone => b"% ".contains(decoded) || is_host_byte(*decoded),
                Component::Other => true,
            });
        let (escape, after) = rest.split_at(rest.len().min(3));
        unescaped.push(
            decoded
                .ok_or_else(|| format!("invalid URL escape {}", quote(&String::from_utf8_lossy(escape))))?,
        );
        rest = after;
    }
    Ok(String::from_utf8_lossy(&unescaped).into_owned())
}
