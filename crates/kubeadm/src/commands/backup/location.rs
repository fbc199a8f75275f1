//! The places that a command line can name: a path, `-` or `s3://BUCKET/KEY`.

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Location {
    /// Standard output, or standard input.
    Stream,
    Local(PathBuf),
    /// The key has no slash at either end, and may be empty.
    S3 {
        bucket: String,
        key: String,
    },
}

impl Location {
    /// Anything else that looks like a URL is an error: it would silently become a local directory.
    pub(super) fn parse(path: &Path) -> anyhow::Result<Self> {
        let text = path.to_string_lossy();
        if matches!(&*text, "-" | "/dev/stdout" | "/dev/stdin") {
            return Ok(Self::Stream);
        }
        if let Some(rest) = text.strip_prefix("s3://") {
            let rest = rest.trim_end_matches('/');
            let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
            let is_name =
                bucket.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter));
            ensure!(
                is_name && bucket.starts_with(|first: char| first.is_ascii_alphanumeric()),
                "{text} names no bucket; write s3://BUCKET/PREFIX, and give the server as --s3-endpoint"
            );
            ensure!(
                key.is_empty() || key.split('/').all(|segment| !matches!(segment, "" | "." | "..")),
                "{text} has an empty or relative path segment"
            );
            return Ok(Self::S3 { bucket: bucket.to_owned(), key: key.to_owned() });
        }
        if let Some((scheme, rest)) = text.split_once(':')
            && !scheme.contains('/')
            && (rest.is_empty() || rest.starts_with('/') || scheme.eq_ignore_ascii_case("s3"))
        {
            bail!("{text} is not supported; give a local path, - or s3://BUCKET/PREFIX");
        }
        Ok(Self::Local(path.to_owned()))
    }

    /// The directory of a file, and its name.
    pub(super) fn split(&self) -> anyhow::Result<(Self, String)> {
        match self {
            Self::Stream => Ok((Self::Stream, String::new())),
            Self::Local(path) => {
                let name = path.file_name().and_then(|name| name.to_str());
                let name = name.with_context(|| format!("{self} is not a valid file name"))?;
                Ok((Self::Local(path.parent().unwrap_or(path).to_owned()), name.to_owned()))
            }
            Self::S3 { bucket, key } => {
                let (prefix, name) = key.rsplit_once('/').unwrap_or(("", key.as_str()));
                ensure!(!name.is_empty(), "{self} names no object");
                Ok((Self::S3 { bucket: bucket.clone(), key: prefix.to_owned() }, name.to_owned()))
            }
        }
    }

    /// A file in this directory.
    pub(super) fn join(&self, name: &str) -> Self {
        match self {
            Self::Stream => Self::Stream,
            Self::Local(path) => Self::Local(path.join(name)),
            Self::S3 { bucket, key } => {
                let key = if key.is_empty() { name.to_owned() } else { format!("{key}/{name}") };
                Self::S3 { bucket: bucket.clone(), key }
            }
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stream => f.write_str("-"),
            Self::Local(path) => write!(f, "{}", path.display()),
            Self::S3 { bucket, key } if key.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, key } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> anyhow::Result<Location> {
        Location::parse(Path::new(text))
    }

    #[test]
    fn a_url_never_becomes_a_local_path() {
        let urls = "s3:/b/x s3:b S3://b s3:// s3:///x s3://host:9000/b s3://b//x s3://b/../x gs://b https://h/b me@h:/srv";
        for url in urls.split(' ') {
            assert!(parse(url).is_err(), "{url}");
        }
        for path in ["a.backup", "./s3:", "/srv/a:/b", "at-12:00.backup", "./-"] {
            assert_eq!(parse(path).unwrap(), Location::Local(path.into()));
        }
        assert_eq!(parse("-").unwrap(), Location::Stream);
    }

    #[test]
    fn a_file_is_its_directory_and_its_name() {
        for (file, directory) in
            [("s3://b/x", "s3://b"), ("s3://b/p/q/x", "s3://b/p/q"), ("/x", "/"), ("x", "")]
        {
            let (parent, name) = parse(file).unwrap().split().unwrap();
            assert_eq!((parent.to_string().as_str(), name.as_str()), (directory, "x"));
            assert_eq!(parent.join(&name).to_string(), file);
        }
        assert_eq!(parse("s3://b/p/").unwrap(), parse("s3://b/p").unwrap());
        assert!(parse("s3://b/").unwrap().split().is_err());
    }
}
