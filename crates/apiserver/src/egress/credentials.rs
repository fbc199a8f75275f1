//! The credentials that the API server presents to admission webhooks: the users of a kubeconfig, each
//! named after the hosts that it is for.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use client::kubeconfig::{Kubeconfig, User};
use client::{ClientFiles, Material, Trust};
use http::HeaderValue;
use outbound::TlsConfig;
use parking_lot::Mutex;

/// One user of the kubeconfig.
pub(crate) struct Credential {
    /// Tells connections with different client certificates apart.
    pub(super) id: String,
    /// The client certificate and its key.
    pub(super) identity: Option<(Material, Material)>,
    token_file: Option<Material>,
    /// The `Authorization` header that was last valid.
    authorization: Mutex<Option<HeaderValue>>,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Credential {
    /// A file that cannot be used stops the start, and not the first write.
    fn read(id: String, user: &User) -> anyhow::Result<Self> {
        for field in ["exec", "auth-provider"] {
            ensure!(!user.other.contains_key(field), "{field} is not supported");
        }
        ensure!(user.impersonation == User::default().impersonation, "impersonation is not supported");
        let basic =
            ["username", "password"].map(|field| user.other.get(field).and_then(serde_json::Value::as_str));
        let authorization = match (user.bearer_token(), basic) {
            (None, [None, None]) => None,
            (Some(token), [None, None]) => Some(bearer(&token)?),
            (Some(_), _) => bail!("a token cannot be combined with a username or a password"),
            (None, _) => {
                let pair = basic.map(Option::unwrap_or_default).join(":");
                Some(header("Basic", &base64::engine::general_purpose::STANDARD.encode(pair))?)
            }
        };
        let identity = user.identity()?;
        let has_certificate = user.client_certificate.is_some() || user.client_certificate_data.is_some();
        ensure!(!has_certificate || identity.is_some(), "the client certificate has no key");
        TlsConfig::load(&ClientFiles {
            trust: Trust::Anybody,
            identity: identity.clone(),
            server_name: None,
        })?;
        let token_file = user.token_file.clone().map(Material::File);
        Ok(Self { id, identity, token_file, authorization: Mutex::new(authorization) })
    }

    /// The `Authorization` header. A token file is read each time, so that it can be rotated. While it is
    /// missing or empty the last token is sent, since a failed call may skip the webhook.
    pub(super) fn authorization(&self) -> Option<HeaderValue> {
        match self.token_file.as_ref().map(bearer) {
            Some(Ok(value)) => *self.authorization.lock() = Some(value),
            Some(Err(error)) => tracing::warn!(user = self.id, %error, "cannot reload a webhook token"),
            None => {}
        }
        self.authorization.lock().clone()
    }
}

fn bearer(token: &Material) -> anyhow::Result<HeaderValue> {
    let bytes = token.read()?;
    let token = String::from_utf8_lossy(&bytes);
    ensure!(!token.trim().is_empty(), "the token is empty");
    header("Bearer", token.trim())
}

fn header(scheme: &str, secret: &str) -> anyhow::Result<HeaderValue> {
    let value = HeaderValue::from_str(&format!("{scheme} {secret}"));
    let mut value = value.context("the token is not a valid HTTP header")?;
    value.set_sensitive(true);
    Ok(value)
}

/// The users of a kubeconfig, by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    users: HashMap<String, Arc<Credential>>,
    /// The user of the current context.
    current: Option<String>,
}

impl Credentials {
    /// # Errors
    /// The file cannot be read, or one of its users cannot be used.
    pub(crate) fn load(path: &Path) -> anyhow::Result<Self> {
        let config = Kubeconfig::load(path)?;
        let mut users = HashMap::new();
        for named in &config.users {
            let id = format!("user {:?} of {}", named.name, path.display());
            let credential = Credential::read(id.clone(), &named.user).context(id)?;
            users.insert(named.name.clone(), Arc::new(credential));
        }
        let current = config.contexts.iter().find(|named| named.name == config.current_context);
        Ok(Self { users, current: current.map(|named| named.context.user.clone()) })
    }

    /// The user for `HOST:PORT`. As upstream, the most specific name wins, and port 443 may be left out.
    pub(crate) fn find(&self, authority: &str) -> Option<Arc<Credential>> {
        if self.users.is_empty() {
            return None;
        }
        let targets =
            [Some(authority), authority.strip_suffix(":443").map(|host| host.trim_matches(['[', ']']))];
        let names = targets.into_iter().flatten().flat_map(|target| {
            let wildcards = target.match_indices('.').map(|(dot, _)| format!("*{}", &target[dot..]));
            std::iter::once(target.to_owned()).chain(wildcards)
        });
        let mut names = names.chain(["*".to_owned()]).chain(self.current.clone());
        names.find_map(|name| self.users.get(&name).cloned())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn load(config: &Value) -> Result<Credentials, String> {
        daemon::tls::install_crypto();
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), config.to_string()).expect("writes");
        Credentials::load(file.path()).map_err(|error| format!("{error:#}"))
    }

    fn sent(credentials: &Credentials, authority: &str) -> Option<String> {
        let value = credentials.find(authority)?.authorization()?;
        Some(value.to_str().expect("text").to_owned())
    }

    #[test]
    fn the_most_specific_user_is_chosen() {
        let order =
            ["a.b.svc:443", "*.b.svc:443", "*.svc:443", "a.b.svc", "*.b.svc", "*.svc", "*", "current"];
        for first in 0..order.len() {
            let users: Value = order[first..]
                .iter()
                .rev()
                .map(|name| json!({"name": name, "user": {"token": name}}))
                .collect();
            let contexts = json!([{"name": "c", "context": {"user": "current"}}]);
            let found = load(&json!({"users": users, "contexts": contexts, "current-context": "c"}));
            let expected = format!("Bearer {}", order[first]);
            assert_eq!(sent(&found.expect("loads"), "a.b.svc:443"), Some(expected));
        }
    }

    #[test]
    fn other_hosts_and_ports_get_no_credentials() {
        let basic = json!({"username": "a", "password": "b"});
        let users = json!([{"name": "a.b.svc", "user": basic}, {"name": "*.c.svc", "user": basic}]);
        let found = load(&json!({"users": users})).expect("loads");
        assert_eq!(sent(&found, "a.b.svc:443").as_deref(), Some("Basic YTpi"));
        for authority in ["a.b.svc:8443", "x.a.b.svc:443", "c.svc:443", "xc.svc:443", "a.c.svc.example:443"] {
            assert_eq!(sent(&found, authority), None, "{authority}");
        }
    }

    #[test]
    fn the_last_token_is_sent_while_its_file_is_missing_or_empty() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("token");
        let found = load(&json!({"users": [{"name": "*", "user": {"token": "inline", "tokenFile": path}}]}));
        let found = found.expect("loads");
        for (content, expected) in
            [(None, "inline"), (Some("a\n"), "a"), (Some(""), "a"), (None, "a"), (Some("b"), "b")]
        {
            match content {
                Some(text) => std::fs::write(&path, text).expect("writes"),
                None => drop(std::fs::remove_file(&path)),
            }
            assert_eq!(sent(&found, "hook:443"), Some(format!("Bearer {expected}")));
        }
    }

    #[test]
    fn an_unusable_user_is_refused_by_name() {
        for (user, why) in [
            (json!({"exec": {"command": "x"}}), "exec is not supported"),
            (json!({"as": "root"}), "impersonation is not supported"),
            (json!({"tokenFile": "absent.token"}), "absent.token"),
            (json!({"token": "a\nb"}), "not a valid HTTP header"),
            (json!({"token": "a", "username": "b"}), "cannot be combined"),
            (json!({"client-certificate": "a.crt"}), "has no key"),
            (json!({"client-certificate": "a.crt", "client-key": "a.key"}), "a.crt"),
        ] {
            let error = load(&json!({"users": [{"name": "hook", "user": user}]})).expect_err(why);
            assert!(error.contains("user \"hook\"") && error.contains(why), "{error}");
        }
    }
}
