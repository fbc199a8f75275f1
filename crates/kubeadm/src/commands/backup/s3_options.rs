//! The endpoint and credentials of S3-compatible storage, from flags, the schedule or `AWS_` variables.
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
    /// Whether the bucket's name is part of the host name, and not of the path.
    pub is_virtual_hosted: Option<bool>,
}

impl S3Options {
    /// Completes the flags with the cluster's settings, or with the environment if those are for another server.
    pub(super) fn resolve(&self, stored: Option<&S3Access>) -> anyhow::Result<S3Access> {
        self.resolve_with(stored, &|name| std::env::var(name).ok())
    }

    fn resolve_with(
        &self,
        stored: Option<&S3Access>,
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> anyhow::Result<S3Access> {
        let endpoint = self.endpoint.as_deref().map(|url| url.trim_end_matches('/'));
        let stored = stored.filter(|stored| endpoint.is_none_or(|url| url == stored.endpoint));
        // A shell that is set up for another provider must not get the schedule's credentials sent there.
        let variable =
            |name: &str| environment(name).filter(|value| stored.is_none() && !value.trim().is_empty());
        let credentials = match (&self.credentials_file, stored) {
            (Some(path), _) => {
                let text = read(path)?;
                credentials_of(&|name| find_in_file(&text, name)).with_context(|| {
                    format!("{} has no default aws_access_key_id and aws_secret_access_key", path.display())
                })?
            }
            (None, Some(stored)) => credentials(stored),
            (None, None) => credentials_of(&variable).context(
                "S3 needs credentials; give --s3-credentials-file, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            )?,
        };
        let region = self.region.clone().or_else(|| Some(stored?.region.clone()));
        let region = region.or_else(|| variable("AWS_REGION")).or_else(|| variable("AWS_DEFAULT_REGION"));
        let region = region.unwrap_or_else(|| DEFAULT_REGION.to_owned());
        let own_server = stored.filter(|stored| stored.endpoint != amazon(&stored.region));
        let endpoint = endpoint.or(own_server.map(|stored| stored.endpoint.as_str())).map(str::to_owned);
        let endpoint =
            endpoint.or_else(|| variable("AWS_ENDPOINT_URL_S3")).or_else(|| variable("AWS_ENDPOINT_URL"));
        let endpoint = endpoint.map_or_else(|| amazon(&region), |url| url.trim_end_matches('/').to_owned());
        let ca_file = self.ca_file.clone().or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from));
        ensure!(
            (endpoint.starts_with("https://") || endpoint.starts_with("http://"))
                && endpoint.matches('/').count() == 2
                && !endpoint.contains(['@', '?', '#']),
            "--s3-endpoint, or $AWS_ENDPOINT_URL, must be https://HOST[:PORT] or http://HOST[:PORT]"
        );
        Ok(S3Access {
            endpoint,
            region,
            access_key_id: credentials.key().to_owned(),
            secret_access_key: credentials.secret().to_owned(),
            session_token: credentials.token().map(str::to_owned),
            ca: ca_file.as_deref().map(read).transpose()?.or_else(|| stored?.ca.clone()),
            is_virtual_hosted: self.is_virtual_hosted.or(stored.map(|stored| stored.is_virtual_hosted))
                == Some(true),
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

fn credentials_of(find: &dyn Fn(&str) -> Option<String>) -> Option<Credentials> {
    let (key, secret) = (find("AWS_ACCESS_KEY_ID")?, find("AWS_SECRET_ACCESS_KEY")?);
    Some(match find("AWS_SESSION_TOKEN") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

/// A value in the default profile of an AWS credentials file, or in a file of shell variables.
fn find_in_file(text: &str, wanted: &str) -> Option<String> {
    let mut is_default = true;
    text.lines().map(str::trim).find_map(|line| {
        if line.starts_with('[') {
            is_default = line.starts_with("[default]");
        }
        let (name, value) = line.trim_start_matches("export ").split_once('=')?;
        let value = without_quotes_and_comment(value);
        (is_default && name.trim().eq_ignore_ascii_case(wanted) && !value.is_empty())
            .then(|| value.to_owned())
    })
}

/// A `#` or `;` begins a comment only after a space, since secrets may contain both.
fn without_quotes_and_comment(value: &str) -> &str {
    let quoted = |quote: char| Some(value.trim_start().strip_prefix(quote)?.split_once(quote)?.0);
    quoted('"').or_else(|| quoted('\'')).unwrap_or_else(|| {
        let mut marks = value.match_indices(['#', ';']).map(|(at, _)| &value[..at]);
        marks.find(|before| before.ends_with(char::is_whitespace)).unwrap_or(value).trim()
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
            (
                "[default] # site\naws_access_key_id = id  # rotated\naws_secret_access_key='a=b' ; old\n",
                true,
            ),
            ("# aws_access_key_id=x\nAWS_ACCESS_KEY_ID=\"id\"\t#x\nAWS_SECRET_ACCESS_KEY=a=b ;x\n", true),
            ("aws_access_key_id= # none\naws_secret_access_key=a=b\n", false),
            // With an empty key, restic would ask the metadata service.
            ("aws_access_key_id=\naws_secret_access_key=a=b\n", false),
        ] {
            let parsed = credentials_of(&|name| find_in_file(text, name));
            assert_eq!(parsed, is_valid.then(|| Credentials::new("id", "a=b")), "{text}");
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
        let stored = S3Access {
            region: "rack".to_owned(),
            ..flags("http://one:9000/").resolve_with(None, &|_| None).unwrap()
        };
        assert!(S3Options::default().resolve(Some(&stored)).unwrap() == stored);
        assert_eq!(flags("http://one:9000").resolve(Some(&stored)).unwrap().region, "rack");
        assert_eq!(
            flags("http://two:9000").resolve_with(Some(&stored), &|_| None).unwrap().region,
            DEFAULT_REGION
        );
        for endpoint in ["one:9000", "http://one/bucket", "http://id:secret@one"] {
            assert!(flags(endpoint).resolve(None).is_err(), "{endpoint}");
        }
    }

    #[test]
    fn the_aws_variables_come_after_the_flags_and_never_redirect_the_schedule() {
        let shell = |extra: &'static str| {
            move |name: &str| {
                find_in_file(&format!("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=a#b\n{extra}"), name)
            }
        };
        let none = S3Options::default();
        for (variables, endpoint, region) in [
            ("AWS_DEFAULT_REGION=a", "https://s3.a.amazonaws.com", "a"),
            ("AWS_DEFAULT_REGION=a\nAWS_REGION=b\nAWS_ENDPOINT_URL=http://all/", "http://all", "b"),
            ("AWS_ENDPOINT_URL=http://all\nAWS_ENDPOINT_URL_S3=http://s3", "http://s3", DEFAULT_REGION),
        ] {
            let access = none.resolve_with(None, &shell(variables)).unwrap();
            assert_eq!(
                [&*access.endpoint, &access.region, &access.secret_access_key],
                [endpoint, region, "a#b"]
            );
            let other = shell("AWS_REGION=other\nAWS_ENDPOINT_URL_S3=http://other");
            assert!(none.resolve_with(Some(&access), &other).unwrap() == access, "{variables}");
            let flags = S3Options { region: Some("flag".to_owned()), ..S3Options::default() };
            assert_eq!(flags.resolve_with(None, &shell(variables)).unwrap().region, "flag");
        }
    }
}
