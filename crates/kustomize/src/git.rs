//! Folders in git repositories, as `resources` names them.

use std::time::Duration;

use reqwest::Url;

/// How long one command of git may take.
const TIMEOUT: Duration = Duration::from_secs(27);

const SCHEMES: [&str; 4] = ["ssh://", "https://", "http://", "file://"];

/// A folder in a repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Remote {
    /// As it was named.
    pub(crate) raw: String,
    host: String,
    path: String,
    /// Within the repository.
    pub(crate) folder: String,
    /// A branch, a tag, or a commit; empty for the newest.
    pub(crate) reference: String,
    pub(crate) submodules: bool,
    pub(crate) timeout: Duration,
}

impl Remote {
    /// Reads an address.
    ///
    /// # Errors
    /// What is no address of a repository.
    pub(crate) fn parse(raw: &str) -> Result<Self, String> {
        if raw.starts_with('/') {
            return Err(format!("uri looks like abs path: {raw}"));
        }
        let (address, query) = raw.split_once('?').unwrap_or((raw, ""));
        let (host, rest) = host(address)?;
        let (path, folder) =
            divide(rest, host.starts_with("file://")).ok_or("failed to parse repo path segment")?;
        let folder = folder.strip_prefix('/').unwrap_or(folder);
        if super::paths::clean(folder.trim_start_matches('/')).starts_with("..") {
            return Err(format!("url path exits repo: {rest}"));
        }
        let mut remote = Self {
            raw: raw.into(),
            host,
            path: path.into(),
            folder: folder.into(),
            reference: String::new(),
            submodules: true,
            timeout: TIMEOUT,
        };
        remote.read_query(query);
        Ok(remote)
    }

    /// What git is to fetch from.
    pub(crate) fn repository(&self) -> String {
        format!("{}{}", self.host, self.path)
    }

    fn read_query(&mut self, query: &str) {
        let Ok(url) = Url::parse(&format!("x://x?{query}")) else { return };
        let value = |name: &str| {
            let found = url.query_pairs().find(|(key, _)| key == name);
            found.map(|(_, value)| value.into_owned()).filter(|value| !value.is_empty())
        };
        self.reference = value("ref").or_else(|| value("version")).unwrap_or_default();
        if let Some(text) = value("timeout") {
            let duration = text.parse().map(Duration::from_secs).ok().or_else(|| api::duration::parse(&text));
            self.timeout = duration.filter(|duration| !duration.is_zero()).unwrap_or(TIMEOUT);
        }
        match value("submodules").as_deref() {
            Some("1" | "t" | "T" | "true" | "TRUE" | "True") => self.submodules = true,
            Some("0" | "f" | "F" | "false" | "FALSE" | "False") => self.submodules = false,
            _ => {}
        }
    }
}

fn without<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let start = text.get(..prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then(|| &text[prefix.len()..])
}

/// The part of an address up to the repository's path, and the rest.
fn host(address: &str) -> Result<(String, &str), String> {
    let address = without(address, "git::").unwrap_or(address);
    let (scheme, rest) =
        SCHEMES.iter().find_map(|scheme| Some((*scheme, without(address, scheme)?))).unwrap_or(("", address));
    let is_user = |user: &str| {
        user.starts_with(|c: char| c.is_ascii_alphabetic())
            && user.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let (user, rest) = match rest.split_once('@') {
        Some((user, _)) if is_user(user) => rest.split_at(user.len() + 1),
        _ => ("", rest),
    };
    let on_github = without(rest, "github.com/").or_else(|| without(rest, "github.com:")).is_some();
    let is_short = scheme.is_empty() && (!user.is_empty() || on_github);
    if scheme.is_empty() && !is_short {
        return Err("failed to parse scheme".to_owned());
    }
    if scheme == "file://" {
        return Ok((scheme.to_owned(), rest));
    }
    let slash = rest.find('/');
    let colon = rest.find(':').filter(|at| is_short && *at > 0 && slash.is_none_or(|slash| *at < slash));
    let (host, path) = colon.or(slash).map_or((rest, ""), |at| rest.split_at(at + 1));
    if host.is_empty() {
        return Err("failed to parse host segment".to_owned());
    }
    Ok(match (on_github, scheme == "ssh://" || !user.is_empty()) {
        (true, true) => (format!("{user}github.com:"), path),
        (true, false) => ("https://github.com/".to_owned(), path),
        _ => (format!("{scheme}{user}{host}"), path),
    })
}

/// The path of the repository, and that of the folder in it.
fn divide(path: &str, is_local: bool) -> Option<(&str, &str)> {
    let (repository, folder) = if let Some(at) = path.find("_git/") {
        let end = path[at + 5..].find('/').map_or(path.len(), |length| at + 5 + length);
        path.split_at(end)
    } else if let Some(at) = path.find("//") {
        (&path[..at], &path[at + 2..])
    } else if let Some(at) = path.find(".git") {
        path.split_at(at + 4)
    } else if is_local {
        (path, "")
    } else {
        let mut slashes = path.match_indices('/').map(|(at, _)| at);
        slashes.next()?;
        slashes.next().map_or((path, ""), |at| path.split_at(at))
    };
    (!repository.is_empty()).then_some((repository, folder))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_repositories_are_read() {
        for (address, repository, folder, reference) in [
            ("github.com/a/b", "https://github.com/a/b", "", ""),
            ("https://github.com/a/b/c/d?ref=v1", "https://github.com/a/b", "c/d", "v1"),
            ("git@github.com:a/b.git/c?version=v2", "git@github.com:a/b.git", "c", "v2"),
            ("ssh://git@example.com/a/b//c", "ssh://git@example.com/a/b", "c", ""),
            ("https://example.com/x/y/z.git//c/d", "https://example.com/x/y/z.git", "c/d", ""),
            ("https://dev.azure.com/o/p/_git/r/c", "https://dev.azure.com/o/p/_git/r", "c", ""),
            ("file:///tmp/r.git/c", "file:///tmp/r.git", "c", ""),
            ("file:///tmp/r", "file:///tmp/r", "", ""),
        ] {
            let remote = Remote::parse(address).unwrap_or_else(|why| panic!("{address}: {why}"));
            assert_eq!(
                (remote.repository().as_str(), remote.folder.as_str(), remote.reference.as_str()),
                (repository, folder, reference),
                "{address}"
            );
        }
        let remote = Remote::parse("github.com/a/b?timeout=2m&submodules=false").expect("read");
        assert_eq!((remote.timeout, remote.submodules), (Duration::from_secs(120), false));
    }

    #[test]
    fn paths_are_no_repositories() {
        for path in ["/a", "../a", "a/b.yaml", "base", "https://example.com/x.yaml", "github.com/a/b//../c"] {
            assert!(Remote::parse(path).is_err(), "{path}");
        }
    }
}
