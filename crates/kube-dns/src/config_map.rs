//! The `kube-dns` ConfigMap: stub domains, upstream servers, hosts, rewrites and the query log. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use hickory_proto::rr::Name;

/// The default port of name servers.
pub(crate) const DNS_PORT: u16 = 53;

/// An invalid entry of the ConfigMap.
#[derive(Debug, thiserror::Error)]
#[error("{key:?}: {reason}")]
pub struct ConfigError {
    key: String,
    reason: String,
}

/// The parsed ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DnsConfig {
    pub(crate) stub_domains: BTreeMap<Name, Vec<SocketAddr>>,
    pub(crate) upstreams: Vec<SocketAddr>,
    pub(crate) hosts: BTreeMap<Name, Vec<IpAddr>>,
    rewrites: Vec<(Name, Name)>,
    pub(crate) logs_queries: bool,
}

impl DnsConfig {
    /// Parses the `data` of the ConfigMap.
    ///
    /// # Errors
    /// The first unknown key or invalid value.
    pub fn parse(data: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let mut config = Self::default();
        for (key, text) in data {
            let parsed = config.set(key, text.trim_start_matches('\u{feff}'));
            parsed.map_err(|reason| ConfigError { key: key.clone(), reason })?;
        }
        Ok(config)
    }

    /// The name to resolve instead of `name`, by the first rewrite that matches.
    pub(crate) fn rewrite(&self, name: &Name) -> Option<Name> {
        let matches =
            |from: &Name| from == name || (from.is_wildcard() && from.base_name().zone_of(&name.base_name()));
        let (from, to) = self.rewrites.iter().find(|(from, _)| matches(from))?;
        if !to.is_wildcard() {
            return Some(to.clone());
        }
        let prefix = name.iter().take((name.iter().len() + 1).saturating_sub(from.iter().len()));
        Name::from_labels(prefix.chain(to.iter().skip(1))).ok()
    }

    fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        let servers =
            |texts: Vec<String>| texts.iter().map(|text| parse_server(text)).collect::<Result<Vec<_>, _>>();
        match key {
            "stubDomains" => {
                for (domain, listed) in parse_yaml::<BTreeMap<String, Vec<String>>>(text)? {
                    if listed.is_empty() {
                        return Err(format!("{domain:?} has no name server"));
                    }
                    self.stub_domains.insert(parse_name(&domain)?, servers(listed)?);
                }
            }
            "upstreamNameservers" => self.upstreams = servers(parse_yaml(text)?)?,
            "hosts" => for_each_line(text, |words| self.add_host(words))?,
            "rewrites" => for_each_line(text, |words| self.add_rewrite(words))?,
            "logQueries" => self.logs_queries = parse_yaml(text)?,
            _ => {
                return Err(
                    "unknown key; expected stubDomains, upstreamNameservers, hosts, rewrites or logQueries"
                        .to_owned(),
                );
            }
        }
        Ok(())
    }

    fn add_host(&mut self, words: &[&str]) -> Result<(), String> {
        let [address, _, ..] = words else { return Err("expected ADDRESS NAME...".to_owned()) };
        let address: IpAddr =
            address.parse().map_err(|_| format!("{address:?} is not a valid IP address"))?;
        for name in &words[1..] {
            self.hosts.entry(parse_name(name)?).or_default().push(address);
        }
        Ok(())
    }

    fn add_rewrite(&mut self, words: &[&str]) -> Result<(), String> {
        let [from, to] = words else { return Err("expected NAME REPLACEMENT".to_owned()) };
        let pattern = |text: &str| match text.strip_prefix("*.") {
            Some(suffix) => parse_name(suffix)?.prepend_label("*").map_err(|error| error.to_string()),
            None => parse_name(text),
        };
        let (from, to) = (pattern(from)?, pattern(to)?);
        if to.is_wildcard() && !from.is_wildcard() {
            return Err("a replacement may start with \"*.\" only if the name does".to_owned());
        }
        self.rewrites.push((from, to));
        Ok(())
    }
}

/// Parses `ADDRESS` or `ADDRESS:PORT`.
pub(crate) fn parse_server(text: &str) -> Result<SocketAddr, String> {
    let server =
        text.parse::<IpAddr>().map(|address| SocketAddr::new(address, DNS_PORT)).or_else(|_| text.parse());
    server
        .ok()
        .filter(|server| server.port() > 0)
        .ok_or_else(|| format!("{text:?} is not a valid ADDRESS or ADDRESS:PORT"))
}

/// Parses a domain name, with or without its final dot.
pub(crate) fn parse_name(text: &str) -> Result<Name, String> {
    let name = Name::from_ascii(format!("{}.", text.strip_suffix('.').unwrap_or(text))).ok();
    name.filter(|name| !name.is_root() && !text.contains('*'))
        .ok_or_else(|| format!("{text:?} is not a valid domain name"))
}

fn parse_yaml<T: Default + serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    let value = api::yaml::parse(text).map_err(|error| api::text::chain(&error))?;
    serde_json::from_value::<Option<T>>(value)
        .map(Option::unwrap_or_default)
        .map_err(|error| error.to_string())
}

fn for_each_line(text: &str, mut add: impl FnMut(&[&str]) -> Result<(), String>) -> Result<(), String> {
    for (number, line) in (1..).zip(text.lines().flat_map(|line| line.split('\r'))) {
        let words: Vec<&str> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
        if !words.is_empty() {
            add(&words).map_err(|reason| format!("line {number}: {reason}"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(key: &str, text: &str) -> Result<DnsConfig, ConfigError> {
        DnsConfig::parse(&[(key.to_owned(), text.to_owned())].into())
    }

    #[test]
    fn errors_name_the_key_and_the_line() {
        for (key, text, expected) in [
            ("Corefile", "", "unknown key"),
            ("hosts", "# comment\n10.0.0.300 a", "line 2: \"10.0.0.300\" is not a valid IP"),
            ("hosts", "10.0.0.1", "expected ADDRESS NAME"),
            ("hosts", "10.0.0.1 *.a", "not a valid domain name"),
            ("hosts", "10.0.0.1 a..b", "not a valid domain name"),
            ("rewrites", "a *.b", "only if the name does"),
            ("stubDomains", "corp: []", "no name server"),
            ("stubDomains", "corp: [ns.corp]", "not a valid ADDRESS"),
            ("upstreamNameservers", "10.0.0.1", "expected a sequence"),
            ("logQueries", "maybe", "expected a boolean"),
        ] {
            let error = parse(key, text).expect_err(text).to_string();
            assert!(error.contains(key) && error.contains(expected), "{error}");
        }
    }

    #[test]
    fn spellings_of_the_same_settings_are_equal() {
        for (key, clean, other) in [
            ("hosts", "10.0.0.1 a.corp", "\u{feff}10.0.0.1\tA.corp. # note\r\n\r\n"),
            ("stubDomains", r#"{"corp": ["10.0.0.1"]}"#, "corp.:\r\n- 10.0.0.1:53\r\n"),
            ("hosts", "10.0.0.1 a.corp\n10.0.0.2 b.corp", "# note\r10.0.0.1 a.corp\r10.0.0.2 b.corp\r"),
            ("rewrites", "a.corp b.corp", "# note\ra.corp b.corp"),
            ("stubDomains", "{}", ""),
        ] {
            assert_eq!(parse(key, clean).expect(clean), parse(key, other).expect(other));
        }
    }

    #[test]
    fn the_first_matching_rewrite_wins() {
        let config = parse("rewrites", "db.corp db.ns.svc\n*.apps.corp ingress.svc\n*.corp *.default.svc")
            .expect("valid");
        for (name, expected) in [
            ("DB.corp", "db.ns.svc."),
            ("a.b.apps.corp", "ingress.svc."),
            ("a.b.corp", "a.b.default.svc."),
            ("corp", ""),
            ("a.notcorp", ""),
        ] {
            let rewritten = config.rewrite(&parse_name(name).expect("a name"));
            assert_eq!(rewritten.map(|name| name.to_ascii()).unwrap_or_default(), expected, "{name}");
        }
    }
}
