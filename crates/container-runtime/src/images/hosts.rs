//! containerd's registry host configuration (`hosts.toml`): mirrors, their capabilities and TLS.
//!
//! The directory has one folder per registry (`registry.example:5000` or `registry.example_5000_`) and
//! `_default` for the others. A folder without `hosts.toml` may hold certificates in Docker's layout.

use std::path::{Path, PathBuf};
use std::time::Duration;

use toml_edit::{DocumentMut, Item, TableLike};

/// A `hosts.toml` that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HostsError {
    /// It cannot be read.
    #[error("read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// It says something that cannot be followed.
    #[error("{}: {why}", path.display())]
    Unfit {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
}

/// One address that serves a registry's images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Plain HTTP instead of HTTPS.
    pub is_plain: bool,
    /// Host, port and path; `/v2` follows.
    pub address: String,
    /// May be asked what a tag means.
    pub resolves: bool,
    /// May be asked for manifests by digest, and for blobs.
    pub pulls: bool,
    /// Its certificate is not verified.
    pub skips_verification: bool,
    /// Files of authorities to trust besides the machine's.
    pub authorities: Vec<PathBuf>,
    /// Files of client certificates and their keys.
    pub client_certificates: Vec<(PathBuf, PathBuf)>,
    /// The address is the API root; `/v2` is not appended.
    pub overrides_path: bool,
    /// Extra request headers.
    pub headers: Vec<(String, String)>,
    /// Connection timeout.
    pub dial_timeout: Duration,
}

impl Host {
    /// An address that may be asked for everything.
    #[must_use]
    pub fn new(address: impl Into<String>, is_plain: bool) -> Self {
        Self {
            is_plain,
            address: address.into(),
            resolves: true,
            pulls: true,
            skips_verification: false,
            authorities: Vec::new(),
            client_certificates: Vec::new(),
            overrides_path: false,
            headers: Vec::new(),
            dial_timeout: Duration::from_secs(30),
        }
    }

    fn has_tls_settings(&self) -> bool {
        self.skips_verification || !self.authorities.is_empty() || !self.client_certificates.is_empty()
    }
}

/// How a registry is reached by the files of a directory, in the order to try;
/// nothing if they do not speak of it.
///
/// # Errors
/// When there is a file that cannot be used.
pub fn read(directory: &Path, registry: &str) -> Result<Option<Vec<Host>>, HostsError> {
    read_for(directory, registry, false)
}

/// Like [`read`]. A registry that `is_plain` stays on HTTP unless a file names a `server`, or its own folder
/// has TLS settings for it.
pub(super) fn read_for(
    directory: &Path,
    registry: &str,
    is_plain: bool,
) -> Result<Option<Vec<Host>>, HostsError> {
    let underscored = registry.rsplit_once(':').map(|(host, port)| format!("{host}_{port}_"));
    for name in [Some(registry.to_owned()), underscored, Some("_default".to_owned())].into_iter().flatten() {
        let (folder, is_default) = (&directory.join(&name), name == "_default");
        let path = folder.join("hosts.toml");
        match api::yaml::read_text(&path) {
            Ok(text) => {
                let mut hosts = parse(&text, registry, folder);
                let server = hosts.as_ref().ok().and_then(|hosts| hosts.last());
                if is_plain && (is_default || !server.is_some_and(Host::has_tls_settings)) {
                    hosts = parse(&text, &format!("http://{registry}"), folder);
                }
                return hosts.map(Some).map_err(|why| HostsError::Unfit { path: path.clone(), why });
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                if let Some(host) = from_certificate_files(folder, registry) {
                    return Ok(Some(vec![Host { is_plain: is_plain && is_default, ..host }]));
                }
            }
            Err(source) => return Err(HostsError::Read { path, source }),
        }
    }
    Ok(None)
}

/// Docker's layout: CAs in `*.crt`, client certificates in `*.cert` with `*.key`.
fn from_certificate_files(folder: &Path, registry: &str) -> Option<Host> {
    let mut host = Host::new(registry, false);
    for path in std::fs::read_dir(folder).ok()?.flatten().map(|entry| entry.path()) {
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("crt") => host.authorities.push(path),
            Some("cert") => {
                let key = Some(path.with_extension("key")).filter(|key| key.exists());
                host.client_certificates.push((path.clone(), key.unwrap_or(path)));
            }
            _ => {}
        }
    }
    (host != Host::new(registry, false)).then_some(host)
}

/// The hosts of a file: those that it lists, then the registry's own server.
fn parse(text: &str, registry: &str, folder: &Path) -> Result<Vec<Host>, String> {
    let document: DocumentMut = text.parse().map_err(|error| format!("{error}"))?;
    let mut hosts = Vec::new();
    if let Some(listed) = document.get("host") {
        let listed = listed.as_table_like().ok_or("host is not a table")?;
        for (url, settings) in listed.iter() {
            let settings = settings.as_table_like().ok_or_else(|| format!("host {url:?} is not a table"))?;
            hosts.push(host(url, settings, folder, &[])?);
        }
    }
    let server = match document.get("server").filter(|server| server.as_str() != Some("")) {
        Some(server) => server.as_str().ok_or("server is not a string")?.to_owned(),
        None => registry.to_owned(),
    };
    hosts.push(host(&server, document.as_table(), folder, &["server", "host"])?);
    Ok(hosts)
}

fn host(url: &str, settings: &dyn TableLike, folder: &Path, others: &[&str]) -> Result<Host, String> {
    let (is_plain, rest) = match url.split_once("://") {
        None => (false, url),
        Some(("https", rest)) => (false, rest),
        Some(("http", rest)) => (true, rest),
        Some((scheme, _)) => return Err(format!("{url}: unknown scheme {scheme}")),
    };
    let mut host = Host::new(rest.trim_end_matches('/'), is_plain);
    for (key, value) in settings.iter().filter(|(key, _)| !others.contains(key)) {
        apply(&mut host, key, value, folder).map_err(|why| format!("{url}: {why}"))?;
    }
    if !host.overrides_path {
        host.address = host.address.trim_end_matches("/v2").to_owned();
    }
    if host.address.is_empty() {
        return Err(format!("{url:?} has no host name"));
    }
    Ok(host)
}

fn apply(host: &mut Host, key: &str, value: &Item, folder: &Path) -> Result<(), String> {
    let expected = |what: &str| format!("{key} is not {what}");
    match key {
        "capabilities" => {
            let list = strings(value).ok_or_else(|| expected("a list"))?;
            (host.resolves, host.pulls) = (list.is_empty(), list.is_empty());
            for capability in list {
                match capability.to_lowercase().as_str() {
                    "resolve" => host.resolves = true,
                    "pull" => host.pulls = true,
                    "push" | "referrers" => {}
                    _ => return Err(format!("unknown capability {capability:?}")),
                }
            }
        }
        "skip_verify" => host.skips_verification = value.as_bool().ok_or_else(|| expected("a boolean"))?,
        "override_path" => host.overrides_path = value.as_bool().ok_or_else(|| expected("a boolean"))?,
        "ca" => {
            let files = strings(value).ok_or_else(|| expected("a file or a list of files"))?;
            host.authorities = files.into_iter().map(|file| folder.join(file)).collect();
        }
        "client" => {
            host.client_certificates =
                key_pairs(value, folder).ok_or_else(|| expected("a file or a list of [certificate, key]"))?;
        }
        "header" => {
            for (name, values) in value.as_table_like().ok_or_else(|| expected("a table"))?.iter() {
                let values = strings(values).ok_or_else(|| expected("a table of strings"))?;
                host.headers.extend(values.into_iter().map(|value| (name.to_owned(), value)));
            }
        }
        "dial_timeout" => {
            let timeout = value
                .as_str()
                .and_then(api::duration::parse)
                .ok_or_else(|| expected("a duration such as \"5s\""))?;
            if !timeout.is_zero() {
                host.dial_timeout = timeout;
            }
        }
        _ => tracing::warn!(folder = %folder.display(), key, "ignoring an unknown key in hosts.toml"),
    }
    Ok(())
}

/// Certificate and key files. Without a key file, the certificate's file holds both.
fn key_pairs(item: &Item, folder: &Path) -> Option<Vec<(PathBuf, PathBuf)>> {
    let pair = |item: &Item| {
        let files = strings(item).filter(|files| files.len() <= 2)?;
        Some((folder.join(files.first()?), folder.join(files.iter().rfind(|file| !file.is_empty())?)))
    };
    match item.as_array() {
        Some(entries) => entries.iter().map(|entry| pair(&Item::Value(entry.clone()))).collect(),
        None => Some(vec![pair(item)?]),
    }
}

/// A string, or a list of them.
fn strings(item: &Item) -> Option<Vec<String>> {
    if let Some(one) = item.as_str() {
        return Some(vec![one.to_owned()]);
    }
    item.as_array()?.iter().map(|value| value.as_str().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_come_before_the_server() {
        let text = r#"
            server = "https://registry-1.docker.io"
            [host."http://mirror.lab:5000"]
              capabilities = ["pull", "resolve"]
            [host."https://cache.lab/docker/"]
              capabilities = "pull"
              skip_verify = true
              ca = ["a.crt", "/abs/b.crt"]
        "#;
        let hosts = parse(text, "docker.io", Path::new("/etc/certs.d/docker.io")).expect("parses");
        assert_eq!(hosts[0], Host::new("mirror.lab:5000", true));
        let cache = Host {
            resolves: false,
            skips_verification: true,
            authorities: vec!["/etc/certs.d/docker.io/a.crt".into(), "/abs/b.crt".into()],
            ..Host::new("cache.lab/docker", false)
        };
        assert_eq!(hosts[1], cache);
        assert_eq!(hosts[2], Host::new("registry-1.docker.io", false));
        assert_eq!(parse("", "lab:5000", Path::new("")).expect("parses"), [Host::new("lab:5000", false)]);
        let itself = parse("server = 'http://lab:5000'\nskip_verify = true", "lab:5000", Path::new(""));
        assert_eq!(
            itself.expect("parses"),
            [Host { skips_verification: true, ..Host::new("lab:5000", true) }]
        );
    }

    #[test]
    fn what_cannot_be_followed_is_refused() {
        for (text, expected) in [
            ("server = ", "TOML"),
            ("server = 1", "server is not a string"),
            ("server = 'ftp://x'", "unknown scheme"),
            ("[host.'https://x']\nclient = 1", "client is not"),
            ("dial_timeout = '5'", "not a duration"),
            ("[host.'https://x']\ncapabilities = ['fly']", "unknown capability"),
            ("skip_verify = 'yes'", "not a boolean"),
        ] {
            let why = parse(text, "r", Path::new("")).expect_err(text);
            assert!(why.contains(expected), "{text}: {why}");
        }
    }

    #[test]
    fn folders_by_registry() {
        let dir = tempfile::tempdir().expect("temp dir");
        let lay = |folder: &str, server: &str| {
            std::fs::create_dir_all(dir.path().join(folder)).expect("mkdir");
            let text = format!("server = 'http://{server}'");
            std::fs::write(dir.path().join(folder).join("hosts.toml"), text).expect("write");
        };
        let address = |registry: &str| {
            let hosts = read(dir.path(), registry).expect("reads")?;
            hosts.last().map(|host| host.address.clone())
        };
        assert_eq!(address("a:5000"), None);
        lay("_default", "default");
        assert_eq!(address("a:5000").as_deref(), Some("default"));
        lay("a_5000_", "underscored");
        assert_eq!(address("a:5000").as_deref(), Some("underscored"));
        lay("a:5000", "exact");
        assert_eq!(address("a:5000").as_deref(), Some("exact"));
    }
}
