//! The proxy's request filter.

use regex::Regex;

use super::{METHODS, PATHS, REJECTED};
use crate::error::Error;

/// Patterns for paths, methods and hosts; each list is separated by commas.
pub(super) struct Filter {
    accepted_paths: Vec<Regex>,
    rejected_paths: Vec<Regex>,
    accepted_hosts: Vec<Regex>,
    rejected_methods: Vec<Regex>,
    /// Whether paths and methods are filtered as they are where nothing is said.
    is_usual: bool,
}

/// What the command line says of it.
pub(super) struct Patterns<'a> {
    pub(super) accepted_paths: &'a str,
    pub(super) rejected_paths: &'a str,
    pub(super) accepted_hosts: &'a str,
    pub(super) rejected_methods: &'a str,
}

impl Filter {
    pub(super) fn new(patterns: &Patterns<'_>) -> Result<Self, Error> {
        let read = |list: &str| -> Result<Vec<Regex>, Error> {
            let patterns = list.split(',').filter(|_| !list.is_empty());
            let read = |pattern| {
                Regex::new(pattern).map_err(|error| Error::message(format!("Error compiling re: {error}")))
            };
            patterns.map(read).collect()
        };
        Ok(Self {
            accepted_paths: read(patterns.accepted_paths)?,
            rejected_paths: read(patterns.rejected_paths)?,
            accepted_hosts: read(patterns.accepted_hosts)?,
            rejected_methods: read(patterns.rejected_methods)?,
            is_usual: (patterns.accepted_paths, patterns.rejected_paths, patterns.rejected_methods)
                == (PATHS, REJECTED, METHODS),
        })
    }

    /// Whether a request may pass; the host is as its header has it.
    pub(super) fn accepts(&self, method: &str, path: &str, host: &str) -> bool {
        !any(&self.rejected_paths, path)
            && !any(&self.rejected_methods, method)
            && any(&self.accepted_paths, path)
            && any(&self.accepted_hosts, without_port(host))
    }

    /// Whether a gRPC call may pass. What it asks for is in its body, where patterns of the user's
    /// cannot be looked for: where there are some, none may.
    pub(super) fn accepts_call(&self, path: &str, host: &str) -> bool {
        let enters_container = path.ends_with("/Exec") || path.ends_with("/Attach");
        self.is_usual && !enters_container && any(&self.accepted_hosts, without_port(host))
    }
}

fn any(patterns: &[Regex], text: &str) -> bool {
    patterns.iter().any(|pattern| pattern.is_match(text))
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
            match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                Some(_) => name,
                None if name.contains(':') => host,
                None => name,
            }
        }
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::super::HOSTS;
    use super::*;

    const USUAL: Patterns<'_> = Patterns {
        accepted_paths: PATHS,
        rejected_paths: REJECTED,
        accepted_hosts: HOSTS,
        rejected_methods: METHODS,
    };

    #[test]
    fn calls_pass_where_nothing_else_is_said() {
        let list = "/corten.objects.v1.Objects/List";
        let accepts = |patterns: Patterns<'_>, path: &str, host: &str| {
            Filter::new(&patterns).expect("patterns").accepts_call(path, host)
        };
        assert!(accepts(USUAL, list, "127.0.0.1:8001"));
        assert!(!accepts(USUAL, list, "evil.example.com"));
        assert!(!accepts(USUAL, "/corten.node.v1.Node/Exec", "localhost"));
        assert!(!accepts(Patterns { rejected_methods: "DELETE", ..USUAL }, list, "localhost"));
        assert!(!accepts(Patterns { rejected_paths: "secrets", ..USUAL }, list, "localhost"));
    }

    #[test]
    fn only_local_requests_pass_and_none_into_containers() {
        let filter = Filter::new(&USUAL).expect("patterns");
        for (path, host, passes) in [
            ("/api/v1/pods", "localhost:8001", true),
            ("/api/v1/pods", "127.0.0.1", true),
            ("/", "[::1]:8001", true),
            ("/api/v1/pods", "evil.example.com", false),
            ("/api/v1/namespaces/a/pods/b/exec", "localhost", false),
            ("/api/v1/namespaces/a/pods/b/attach", "localhost", false),
            ("/api/v1/namespaces/a/pods/b/log", "localhost", true),
        ] {
            assert_eq!(filter.accepts("GET", path, host), passes, "{path} {host}");
        }
    }
}
