//! Bound ServiceAccount tokens: issuing, and authentication while the bound objects exist.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use api::selector::Labels as _;
use daemon::Clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::sync::mpsc;

use super::token_keys::{TokenKeys, VerifyingKey};
use super::token_lifetimes::{self, TokenLifetimes};
use super::{AUTHENTICATED, User};
use crate::storage::stored::Stored;
use crate::storage::watch_cache::WatchCache;

/// The type of secrets that keep tokens.
const KEPT: &str = "kubernetes.io/service-account-token";
/// Verified signatures remembered, by the token's digest.
const REMEMBERED: usize = 4096;
/// How long a token outlives the `deletionTimestamp` of an object that it is bound to, as upstream.
const DELETION_LEEWAY: jiff::SignedDuration = jiff::SignedDuration::from_mins(1);

/// Why a token is refused; for the log only.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// It is not signed by us, or not for us, or expired.
    #[error("verify the token")]
    Invalid(#[from] jsonwebtoken::errors::Error),
    /// It has expired.
    #[error("the token expired at Unix time {0}")]
    Expired(i64),
    /// It is not meant for this server.
    #[error("the token's audiences are {0:?}")]
    Audience(Vec<String>),
    /// What it is bound to is gone.
    #[error("the token is bound to {what} {name:?}, which does not exist any more")]
    Unbound {
        /// The kind.
        what: &'static str,
        /// The name.
        name: String,
    },
    /// It was not used for long, and is on its way out.
    #[error("the token in secret {0} has been marked invalid by its label {INVALID_SINCE}")]
    Retired(String),
}

/// Since when a token that is kept in a secret is not taken any more.
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// On which day it was last used.
pub(crate) const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";

/// A secret whose token was used: its namespace and name.
pub(crate) type Used = (String, String);

/// What a token is bound to besides its service account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bound {
    /// The object's name.
    pub name: String,
    /// The object's uid.
    pub uid: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Claims {
    aud: Vec<String>,
    exp: i64,
    iat: i64,
    iss: String,
    jti: String,
    nbf: i64,
    sub: String,
    #[serde(rename = "kubernetes.io")]
    kubernetes: Kubernetes,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Kubernetes {
    namespace: String,
    serviceaccount: Bound,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pod: Option<Bound>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    secret: Option<Bound>,
    #[serde(skip_serializing_if = "Option::is_none", default)]
    node: Option<Bound>,
    /// The requested expiration of an extended token, in Unix time.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    warnafter: Option<i64>,
}

/// What a token is worth nothing without, besides its service account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bindings {
    /// A pod.
    pub pod: Option<Bound>,
    /// A secret.
    pub secret: Option<Bound>,
    /// A node: that of the pod, or the node itself.
    pub node: Option<Bound>,
}

/// A token just made.
#[derive(Debug)]
pub struct IssuedToken {
    /// The token itself.
    pub token: String,
    /// The requested expiration, by which a kubelet renews it. An extended token is valid for longer.
    pub expires: jiff::Timestamp,
}

/// Who issues tokens, and for whom.
#[derive(Clone, Debug)]
pub struct Issuing {
    /// The first is written into tokens; those of all are taken.
    pub issuers: Vec<String>,
    /// Where verifiers elsewhere find the public keys.
    pub keys_url: String,
    /// What this server is called in tokens that are meant for it.
    pub audiences: Vec<String>,
}

/// Signs and verifies.
pub struct Tokens {
    issuing: Issuing,
    keys: TokenKeys,
    lifetimes: TokenLifetimes,
    cache: Arc<WatchCache>,
    clock: Arc<dyn Clock>,
    verified: Mutex<HashMap<[u8; 32], Arc<Claims>>>,
    /// Who notes which kept tokens are used.
    uses: OnceLock<mpsc::Sender<Used>>,
}

impl Tokens {
    /// Tokens signed by the key in `private`, and verified by any of those in `public`.
    ///
    /// # Errors
    /// A file that cannot be read, is no key, or does not fit.
    pub fn load(
        (private, public): (&Path, &[PathBuf]),
        issuing: Issuing,
        cache: Arc<WatchCache>,
        clock: Arc<dyn Clock>,
    ) -> anyhow::Result<Self> {
        let keys = TokenKeys::load(private, public)?;
        anyhow::ensure!(!issuing.issuers.is_empty(), "service account tokens have no issuer");
        let lifetimes = TokenLifetimes::default();
        Ok(Self { issuing, keys, lifetimes, cache, clock, verified: Mutex::default(), uses: OnceLock::new() })
    }

    pub(crate) fn with_lifetimes(self, lifetimes: TokenLifetimes) -> Self {
        Self { lifetimes, ..self }
    }

    pub(crate) const fn lifetimes(&self) -> TokenLifetimes {
        self.lifetimes
    }

    /// The audiences that this server is.
    #[must_use]
    pub fn audiences(&self) -> &[String] {
        &self.issuing.audiences
    }

    /// The time by which tokens are judged.
    #[must_use]
    pub fn now(&self) -> jiff::Timestamp {
        self.clock.now()
    }

    /// The issuer's name.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuing.issuers[0]
    }

    /// Where the public keys are served.
    #[must_use]
    pub fn keys_url(&self) -> &str {
        &self.issuing.keys_url
    }

    /// The keys that verify.
    #[must_use]
    pub fn verifying_keys(&self) -> &[VerifyingKey] {
        &self.keys.verifying
    }

    /// Makes a token for a service account.
    ///
    /// # Errors
    /// The signature cannot be made.
    pub fn issue(
        &self,
        namespace: &str,
        account: Bound,
        bound: Bindings,
        audiences: Vec<String>,
        seconds: i64,
    ) -> Result<IssuedToken, TokenError> {
        let now = self.clock.now().as_second();
        let is_for_api_server = audiences.iter().all(|one| self.issuing.audiences.contains(one));
        let extended = self.lifetimes.extension(seconds).filter(|_| bound.pod.is_some() && is_for_api_server);
        let claims = Claims {
            aud: if audiences.is_empty() { self.issuing.audiences.clone() } else { audiences },
            exp: now + extended.unwrap_or(seconds),
            iat: now,
            iss: self.issuer().to_owned(),
            jti: uuid::Uuid::new_v4().to_string(),
            nbf: now,
            sub: format!("system:serviceaccount:{namespace}:{}", account.name),
            kubernetes: Kubernetes {
                namespace: namespace.to_owned(),
                serviceaccount: account,
                pod: bound.pod,
                secret: bound.secret,
                node: bound.node,
                warnafter: extended.is_some().then_some(now + seconds),
            },
        };
        let token = self.keys.sign(&claims)?;
        let expires = jiff::Timestamp::from_second(now + seconds).unwrap_or(jiff::Timestamp::MAX);
        Ok(IssuedToken { token, expires })
    }

    /// The user of a token that is meant for one of `audiences` (none given:
    /// for this server).
    ///
    /// # Errors
    /// Why the token is not valid.
    pub async fn authenticate(&self, token: &str, audiences: &[String]) -> Result<Arc<User>, TokenError> {
        let claims = self.verify(token)?;
        let now = self.clock.now().as_second();
        if claims.exp <= now {
            return Err(TokenError::Expired(claims.exp));
        }
        let wanted = if audiences.is_empty() { &*self.issuing.audiences } else { audiences };
        if !claims.aud.iter().any(|one| wanted.contains(one)) {
            return Err(TokenError::Audience(claims.aud.clone()));
        }
        if self.bindings(&claims).is_err() {
            // It may have been made a moment ago: look again before refusing.
            if let Err(error) = self.cache.refreshed().await {
                tracing::warn!(%error, "cannot look up a token's bound object");
            }
            self.bindings(&claims)?;
        }
        if let Some(secret) = &claims.kubernetes.secret {
            self.kept(&claims.kubernetes.namespace, &secret.name)?;
        }
        if let Some(warn_after) = claims.kubernetes.warnafter.filter(|time| *time != 0) {
            token_lifetimes::record_use(&claims.sub, warn_after, now);
        }
        Ok(Arc::new(user(&claims)))
    }

    /// Tells `uses` from now on which secrets' tokens are used, once a day or more often.
    pub(crate) fn tell(&self, uses: mpsc::Sender<Used>) {
        // There is one who notes them.
        let _ = self.uses.set(uses);
    }

    /// Whether a token that is kept in a secret may still be used.
    fn kept(&self, namespace: &str, name: &str) -> Result<(), TokenError> {
        let found = self.cache.resource("", "secrets").get(namespace, name);
        let Some(secret) = found.filter(|one| one.field("type") == Some(KEPT)) else { return Ok(()) };
        let today = self.clock.now().strftime("%Y-%m-%d").to_string();
        if secret.label(LAST_USED).is_none_or(|day| day < today.as_str())
            && let Some(uses) = self.uses.get()
        {
            // Where many wait, a later use is noted.
            let _ = uses.try_send((namespace.to_owned(), name.to_owned()));
        }
        match secret.label(INVALID_SINCE) {
            None | Some("") => Ok(()),
            Some(_) => Err(TokenError::Retired(format!("{namespace}/{name}"))),
        }
    }

    fn verify(&self, token: &str) -> Result<Arc<Claims>, TokenError> {
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        if let Some(claims) = self.verified.lock().get(&digest) {
            return Ok(Arc::clone(claims));
        }
        let claims = Arc::new(self.keys.verify::<Claims>(token, &self.issuing.issuers)?);
        let mut verified = self.verified.lock();
        if verified.len() >= REMEMBERED {
            verified.clear();
        }
        verified.insert(digest, Arc::clone(&claims));
        Ok(claims)
    }

    fn bindings(&self, claims: &Claims) -> Result<(), TokenError> {
        let of = &claims.kubernetes;
        let now = self.clock.now();
        let check = |what: &'static str, resource: &str, bound: &Bound| {
            let found = self.cache.resource("", resource).get(&of.namespace, &bound.name);
            if found.is_some_and(|object| object.uid() == bound.uid && !is_deleted(&object, now)) {
                Ok(())
            } else {
                Err(TokenError::Unbound { what, name: format!("{}/{}", of.namespace, bound.name) })
            }
        };
        check("service account", "serviceaccounts", &of.serviceaccount)?;
        of.pod.iter().try_for_each(|pod| check("pod", "pods", pod))?;
        // A pod's token is good as long as its pod; one of a node alone, as long as the node.
        if let (None, Some(node)) = (&of.pod, &of.node) {
            let found = self.cache.resource("", "nodes").get("", &node.name);
            if found.is_none_or(|object| object.uid() != node.uid || is_deleted(&object, now)) {
                return Err(TokenError::Unbound { what: "node", name: node.name.clone() });
            }
        }
        of.secret.iter().try_for_each(|secret| check("secret", "secrets", secret))
    }
}

fn user(claims: &Claims) -> User {
    let of = &claims.kubernetes;
    let mut extra = BTreeMap::new();
    extra.insert(super::CREDENTIAL_ID.to_owned(), vec![format!("JTI={}", claims.jti)]);
    if let Some(pod) = &of.pod {
        extra.insert("authentication.kubernetes.io/pod-name".to_owned(), vec![pod.name.clone()]);
        extra.insert("authentication.kubernetes.io/pod-uid".to_owned(), vec![pod.uid.clone()]);
    }
    if let Some(node) = &of.node {
        extra.insert("authentication.kubernetes.io/node-name".to_owned(), vec![node.name.clone()]);
        // The node of a pod may not have been known.
        if !node.uid.is_empty() {
            extra.insert("authentication.kubernetes.io/node-uid".to_owned(), vec![node.uid.clone()]);
        }
    }
    User {
        name: claims.sub.clone(),
        uid: of.serviceaccount.uid.clone(),
        groups: vec![
            "system:serviceaccounts".to_owned(),
            format!("system:serviceaccounts:{}", of.namespace),
            AUTHENTICATED.to_owned(),
        ],
        extra,
    }
}

/// Whether only finalizers keep an object, so that its tokens are no longer valid.
fn is_deleted(object: &Stored, now: jiff::Timestamp) -> bool {
    // Every request comes here: decode only an object that may be terminating.
    if std::str::from_utf8(&object.json).is_ok_and(|json| !json.contains("\"deletionTimestamp\"")) {
        return false;
    }
    let deleted = object.object().ok().and_then(|object| api::time::parse(object.deletion_timestamp()?));
    deleted.is_some_and(|at| now.duration_since(at) > DELETION_LEEWAY)
}
