//! Authentication: front proxy headers, client certificates, ServiceAccount tokens, bootstrap tokens,
//! OIDC and the token webhook.

mod bootstrap_token;
mod flags;
mod front_proxy;
mod jwt;
mod revocation;
mod service_account;
pub(crate) mod token_file;
mod token_keys;
mod token_lifetimes;
mod webhook;
mod websocket;
mod x509;

use std::sync::Arc;
use std::time::Duration;

use api::Status;
use daemon::Clock;
use daemon::server::Peer;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use tokio::time::Instant;

pub use crate::request::user::{ANONYMOUS, MASTERS, NODES, UNAUTHENTICATED, User};
pub use bootstrap_token::{BootstrapTokenError, BootstrapTokens};
pub use flags::AuthenticationFlags;
pub use front_proxy::FrontProxyFlags;
pub use jwt::{Anonymous, Issuer, JwtError};
pub(crate) use revocation::Revocations;
pub use service_account::{Bindings, Bound, IssuedToken, Issuing, TokenError, Tokens};
pub(crate) use service_account::{LAST_USED, Used};
pub use token_keys::VerifyingKey;
pub(crate) use token_lifetimes::TokenLifetimes;
pub use webhook::{TokenWebhook, WebhookTokenError};
pub(crate) use x509::is_certified_for;

/// The group of everybody who proved who they are.
pub const AUTHENTICATED: &str = "system:authenticated";
/// Names the credential in a user's extra facts.
pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";
/// The group in the client certificate with which API servers replicate the store.
pub(crate) const STORE_MEMBERS: &str = "corten:store-members";

/// The namespace and name of the service account that a user name is.
#[must_use]
pub fn service_account_of(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    let is_one = api::names::dns_label(namespace, false).is_empty()
        && api::names::dns_subdomain(name, false).is_empty();
    is_one.then_some((namespace, name))
}

/// Why a bearer token is refused; for the log only.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// By the rules of service account tokens.
    #[error(transparent)]
    ServiceAccount(#[from] TokenError),
    /// By the rules of bootstrap tokens.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapTokenError),
    /// By the rules of other issuers.
    #[error(transparent)]
    Issuer(#[from] JwtError),
    /// By a webhook.
    #[error(transparent)]
    Webhook(#[from] WebhookTokenError),
}

/// Authenticates requests.
pub struct Authenticator {
    tokens: Arc<Tokens>,
    clock: Arc<dyn Clock>,
    bootstrap: Option<BootstrapTokens>,
    others: ExternalAuthenticators,
    token_file: Option<token_file::TokenFile>,
    revocations: Option<Arc<Revocations>>,
}

/// What takes the word of others, and who comes without.
pub struct ExternalAuthenticators {
    /// Clients that say who theirs are.
    pub front_proxies: FrontProxyFlags,
    /// Issuers, told apart by their addresses.
    pub issuers: Vec<Issuer>,
    /// The webhook that is asked last.
    pub webhook: Option<TokenWebhook>,
    /// Who may come without saying who they are.
    pub anonymous: Anonymous,
}

impl Authenticator {
    /// An authenticator that takes the given tokens, and certificates that the
    /// TLS layer has verified.
    #[must_use]
    pub const fn new(
        tokens: Arc<Tokens>,
        bootstrap: Option<BootstrapTokens>,
        others: ExternalAuthenticators,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { tokens, clock, bootstrap, others, token_file: None, revocations: None }
    }

    pub(crate) fn with_token_file(self, token_file: Option<token_file::TokenFile>) -> Self {
        Self { token_file, ..self }
    }

    pub(crate) fn with_revocations(self, revocations: Arc<Revocations>) -> Self {
        Self { revocations: Some(revocations), ..self }
    }

    /// The identity in the verified certificate of a client or a front proxy, and the time of its
    /// connection's first request.
    fn connection<'a>(&self, peer: &'a Peer) -> Option<&'a (Option<x509::Identity>, Instant)> {
        let parse = || {
            let chain = peer.certificates.as_ref().or(peer.front_proxy.as_ref())?;
            let identity = x509::identity(chain.first()?)?;
            if let Some(revocations) = &self.revocations {
                revocations.track(&identity.digests, peer.close_handle());
            }
            Some(identity)
        };
        peer.remember(|| (parse(), Instant::now()))
    }

    fn identity<'a>(&self, peer: &'a Peer) -> Option<&'a x509::Identity> {
        self.connection(peer)?.0.as_ref()
    }

    /// Makes a client whose certificate is refused connect again, because only then does it present a
    /// renewed one.
    fn refuse_certificate(&self, peer: &Peer) -> Status {
        // A call that meets the GOAWAY fails with a transport error, which would hide the cause from a command.
        const MIN_AGE: Duration = Duration::from_secs(3);
        if self.connection(peer).is_some_and(|(_, since)| since.elapsed() >= MIN_AGE) {
            peer.go_away();
        }
        Status::unauthorized()
    }

    /// Whether the peer's certificate is revoked. If it is revoked later, the connection is closed.
    pub(crate) fn is_revoked(&self, peer: &Peer) -> bool {
        let known = self.identity(peer).zip(self.revocations.as_ref());
        known.is_some_and(|(identity, revocations)| revocations.contains(&identity.digests))
    }

    /// Whether a user may go on to a path, who may be nobody in particular.
    ///
    /// # Errors
    /// Only who says who they are may.
    pub fn admit(&self, user: &User, path: &str) -> Result<(), Status> {
        let anonymous = &self.others.anonymous;
        let is_for_all = anonymous.enabled
            && (anonymous.conditions.is_empty() || anonymous.conditions.iter().any(|one| one.path == path));
        if user.name == ANONYMOUS && user.is_in(UNAUTHENTICATED) && !is_for_all {
            return Err(Status::unauthorized());
        }
        Ok(())
    }

    /// The user whom a front proxy names, or who is behind a connection's certificate or
    /// a request's bearer token; anonymous where there is nothing of that.
    ///
    /// # Errors
    /// A token that is not valid, or a certificate that is not, without a token.
    pub async fn authenticate(&self, peer: &Peer, headers: &mut HeaderMap) -> Result<Arc<User>, Status> {
        let protocol_token = websocket::take_token(headers);
        let is_revoked = self.is_revoked(peer);
        if let Some(user) =
            self.others.front_proxies.user(peer, headers, self.clock.now()).filter(|_| !is_revoked)
        {
            return Ok(authenticated(Arc::new(user)));
        }
        let shown = self.identity(peer).filter(|_| peer.certificates.is_some());
        if let Some(identity) = shown {
            x509::record_expiration(identity.until.duration_since(self.clock.now()));
        }
        let has_ended = match shown {
            Some(identity) if !is_revoked && identity.until >= self.clock.now() => {
                return Ok(Arc::clone(&identity.user));
            }
            other => other.is_some(),
        };
        let token =
            match (headers.get(AUTHORIZATION).and_then(|value| bearer(value.as_bytes())), &protocol_token) {
                (Some(token), _) => Some(token),
                (None, Ok(token)) => token.as_deref(),
                (None, Err(why)) => {
                    tracing::debug!(%why, "bearer token authentication failed");
                    return Err(Status::unauthorized());
                }
            };
        match token {
            Some(token) => self.token(token, &[]).await.map_err(|why| {
                tracing::debug!(%why, "bearer token authentication failed");
                Status::unauthorized()
            }),
            None if has_ended || peer.refused.is_some() => {
                let why = peer.refused.as_deref().unwrap_or("it has expired or is revoked");
                tracing::debug!(peer = %peer.address, why, "client certificate authentication failed");
                Err(self.refuse_certificate(peer))
            }
            None => Ok(Arc::new(User::anonymous())),
        }
    }

    /// The user of a token that is meant for one of `audiences` (none given: for
    /// this server). Bootstrap tokens are always for this server.
    ///
    /// # Errors
    /// Why the token is not valid.
    pub async fn token(&self, token: &str, audiences: &[String]) -> Result<Arc<User>, Refused> {
        let is_for_us =
            audiences.is_empty() || audiences.iter().any(|one| self.tokens.audiences().contains(one));
        if is_for_us && let Some(user) = self.token_file.as_ref().and_then(|file| file.authenticate(token)) {
            return Ok(authenticated(user));
        }
        let bootstrap = self.bootstrap.as_ref().filter(|_| is_for_us);
        if let Some(judged) = bootstrap.and_then(|known| known.authenticate(token, self.tokens.now())) {
            return Ok(Arc::new(judged?));
        }
        let mut refused: Refused = match self.tokens.authenticate(token, audiences).await {
            Ok(user) => return Ok(user),
            Err(why) => why.into(),
        };
        if is_for_us {
            for issuer in &self.others.issuers {
                match issuer.authenticate(token).await {
                    Some(Ok(user)) => return Ok(authenticated(user)),
                    Some(Err(why)) => refused = why.into(),
                    None => {}
                }
            }
        }
        if let Some(webhook) = &self.others.webhook {
            match webhook.authenticate(token, audiences, self.tokens.audiences()).await {
                Ok(user) => return Ok(authenticated(user)),
                Err(why) => refused = why.into(),
            }
        }
        Err(refused)
    }

    /// The service account tokens.
    #[must_use]
    pub const fn tokens(&self) -> &Arc<Tokens> {
        &self.tokens
    }
}

/// Whether a request brings a bearer token. Ask before authentication, which removes it from a subprotocol.
pub(crate) fn has_token(headers: &HeaderMap) -> bool {
    headers.contains_key(AUTHORIZATION) || websocket::has_token(headers)
}

/// A user whom others vouch for, in the group of all who said who they are.
fn authenticated(user: Arc<User>) -> Arc<User> {
    if user.is_in(AUTHENTICATED) || user.is_in(UNAUTHENTICATED) {
        return user;
    }
    let mut user = User::clone(&user);
    user.groups.push(AUTHENTICATED.to_owned());
    Arc::new(user)
}

/// Percent-decodes the key of a user extra. A malformed key stays as it is.
pub(crate) fn unescape(key: &str) -> String {
    let is_escape = |rest: &str| {
        rest.get(..2).is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
    };
    match percent_encoding::percent_decode_str(key).decode_utf8() {
        Ok(decoded) if key.split('%').skip(1).all(is_escape) => decoded.into_owned(),
        _ => key.to_owned(),
    }
}

fn bearer(header: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(header).ok()?;
    let (scheme, token) = text.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim()).filter(|token| !token.is_empty())
}
