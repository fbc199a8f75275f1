//! The credentials of a kubeconfig user: static, from an exec plugin, or from an OIDC provider.

use base64::Engine as _;
use client::{Material, Session};
use jiff::Timestamp;

use super::exec_plugin::Plugin;
use super::failover::Failover;
use super::oidc::OidcProvider;
use crate::error::Error;

pub(crate) struct Credentials {
    /// With the token and client certificate that are configured directly.
    pub(crate) session: Session,
    pub(super) source: Source,
    pub(super) failover: Option<Failover>,
}

pub(super) enum Source {
    Static,
    Basic {
        username: String,
        password: String,
    },
    /// With the kuberc file whose policy decides whether the plugin may run.
    Exec(Box<Plugin>, Option<String>),
    Oidc(OidcProvider),
}

impl From<Session> for Credentials {
    fn from(session: Session) -> Self {
        Self { session, source: Source::Static, failover: None }
    }
}

impl Credentials {
    /// The session with current credentials, and their expiry.
    pub(super) async fn obtain(&self) -> Result<(Session, Option<Timestamp>), Error> {
        let session = self.session.clone();
        match &self.source {
            Source::Exec(plugin, kuberc) => {
                plugin.complete(session, |command| crate::kuberc::check_plugin(kuberc.as_deref(), command))
            }
            Source::Oidc(provider) if session.token.is_none() => {
                let (token, expires) = provider.id_token().await?;
                Ok((Session { token: Some(Material::Bytes(token.into_bytes())), ..session }, expires))
            }
            _ => Ok((session, None)),
        }
    }

    /// The `Authorization` header. A token file is read for every request, since it may rotate.
    pub(super) fn authorization(&self, session: &Session) -> Result<Option<String>, Error> {
        Ok(match (&session.token, &self.source) {
            (Some(token), _) => Some(format!("Bearer {}", api::yaml::decode_text(&token.read()?).trim())),
            (None, Source::Basic { username, password }) => Some(format!(
                "Basic {}",
                base64::prelude::BASE64_STANDARD.encode(format!("{username}:{password}"))
            )),
            (None, _) => None,
        })
    }
}
