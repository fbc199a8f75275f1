//! The endpoint and credentials of S3-compatible storage, from flags.
//!
//! Credentials come from a file, the cluster's Secret or the environment. No metadata service is asked.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use rusty_s3::Credentials;

use crate::cluster::backup::S3Access;

const DEFAULT_REGION: &str = "us-east-1";

/// The `--s3-*` flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Options {
    /// The server's URL; by default Amazon's for the region.
    pub endpoint: Option<String>,
    /// The region that requests are signed for.
    pub region: Option<String>,
    /// A file with `aws_access_key_id` and `aws_secret_access_key`.
    pub credentials_file: Option<PathBuf>,
    /// The CA bundle that the server's certificate chains to.
    pub ca_file: Option<PathBuf>,
}

impl S3Options {
    /// Completes the flags with the cluster's settings, unless those are for another server.
    pub(super) fn resolve(&self, stored: Option<&S3Access>) -> anyhow::Result<S3Access> {
        let endpoint = self.endpoint.as_deref().map(|url| url.trim_end_matches('/'));
        let stored = stored.filter(|stored| endpoint.is_none_or(|url| url == stored.endpoint));
        let credentials = match (&self.credentials_file, stored) {
            (Some(path), _) => parse_credentials(&read(path)?).with_context(|| {
                format!("{} has no default aws_access_key_id and aws_secret_access_key", path.display())
            })?,
            (None, Some(stored)) => credentials(stored),
            (None, None) => Credentials::from_env().context(
                "S3 needs credentials; give --s3-credentials-file, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            )?,
        };
        let region = self.region.as_deref().or(stored.map(|stored| stored.region.as_str()));
        let region = region.unwrap_or(DEFAULT_REGION);
        let own_server = stored.filter(|stored| stored.endpoint != amazon(&stored.region));
        let endpoint = endpoint.or(own_server.map(|stored| stored.endpoint.as_str()));
        let endpoint = endpoint.map_or_else(|| amazon(region), str::to_owned);
        ensure!(
            (endpoint.starts_with("https://") || endpoint.starts_with("http://"))
                && endpoint.matches('/').count() == 2
                && !endpoint.contains(['@', '?', '#']),
            "--s3-endpoint must be https://HOST[:PORT] or http://HOST[:PORT]"
        );
        Ok(S3Access {
            endpoint,
            region: region.to_owned(),
            access_key_id: credentials.key().to_owned(),
            secret_access_key: credentials.secret().to_owned(),
            session_token: credentials.token().map(str::to_owned),
            ca: self.ca_file.as_deref().map(read).transpose()?.or_else(|| stored?.ca.clone()),
        })
    }
}

pub(super) fn credentials(access: &S3Access) -> Credentials {
    let (key, secret) = (access.access_key_id.as_str(), access.secret_access_key.as_str());
    match &access.session_token {
        Some(token) => Credentials::new_with_token(key, secret, token.as_str()),
        None => Credentials::new(key, secret),
    }
}

fn amazon(region: &str) -> String {
    format!("https://s3.{region}.amazonaws.com")
}

fn read(path: &Path) -> anyhow::Result<String> {
    api::yaml::read_text(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Reads the default profile of an AWS credentials file, or shell variables.
fn parse_credentials(text: &str) -> Option<Credentials> {
    let find = |wanted: &str| {
        let mut is_default = true;
        text.lines().map(str::trim).find_map(|line| {
            if line.starts_with('[') {
                is_default = line == "[default]";
            }
            let (name, value) = line.trim_start_matches("export ").split_once('=')?;
            let value = value.trim().trim_matches(['"', '\'']);
            (is_default && name.trim().eq_ignore_ascii_case(wanted) && !value.is_empty()).then_some(value)
        })
    };
    let (key, secret) = (find("aws_access_key_id")?, find("aws_secret_access_key")?);
    Some(match find("aws_session_token") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_from_a_profile_or_from_variables() {
        for (text, is_valid) in [
            (
                "[other]\naws_access_key_id=x\n[default]\naws_access_key_id = id\r\naws_secret_access_key = a=b",
                true,
            ),
            ("export AWS_ACCESS_KEY_ID='id'\nAWS_SECRET_ACCESS_KEY=\"a=b\"\n", true),
            ("[other]\naws_access_key_id=id\naws_secret_access_key=a=b\n", false),
            // With an empty key, restic would ask the metadata service.
            ("aws_access_key_id=\naws_secret_access_key=a=b\n", false),
        ] {
            assert_eq!(parse_credentials(text), is_valid.then(|| Credentials::new("id", "a=b")), "{text}");
        }
    }

    #[test]
    fn stored_settings_apply_only_to_their_own_server() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "aws_access_key_id=id\naws_secret_access_key=secret\n").unwrap();
        let flags = |endpoint: &str| S3Options {
            endpoint: Some(endpoint.to_owned()),
            credentials_file: Some(file.path().to_owned()),
            ..S3Options::default()
        };
        let stored =
            S3Access { region: "rack".to_owned(), ..flags("http://one:9000/").resolve(None).unwrap() };
        assert!(S3Options::default().resolve(Some(&stored)).unwrap() == stored);
        assert_eq!(flags("http://one:9000").resolve(Some(&stored)).unwrap().region, "rack");
        assert_eq!(flags("http://two:9000").resolve(Some(&stored)).unwrap().region, DEFAULT_REGION);
        for endpoint in ["one:9000", "http://one/bucket", "http://id:secret@one"] {
            assert!(flags(endpoint).resolve(None).is_err(), "{endpoint}");
        }
    }
}
