//! The kubeconfig file: which server, which CA, which credentials.
//!
//! Files that it names are read again at each new connection, so that rotated
//! certificates and tokens are used without a restart.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::material::Material;
use crate::proxy::Route;
pub use crate::session::{Impersonation, Session};
use crate::trust::Trust;

/// Why a kubeconfig cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// The file cannot be read.
    #[error("read kubeconfig {path}")]
    Read {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// The file is not a kubeconfig.
    #[error("parse kubeconfig {path}")]
    Parse {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: Box<api::yaml::YamlError>,
    },
    /// The file's content is not a kubeconfig.
    #[error("kubeconfig {path} has a field of the wrong type")]
    Shape {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: serde_json::Error,
    },
    /// It names something that it does not have.
    #[error("kubeconfig has no {what} named {name:?}")]
    Missing {
        /// `context`, `cluster` or `user`.
        what: &'static str,
        /// The name.
        name: String,
    },
    /// A field holds something that cannot be used.
    #[error("kubeconfig field {field}: {why}")]
    Field {
        /// The field.
        field: &'static str,
        /// What is wrong.
        why: String,
    },
}

/// The file's content; fields that are not known are kept.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Kubeconfig {
    /// `v1`.
    #[serde(rename = "apiVersion")]
    pub api_version: String,
    /// `Config`.
    pub kind: String,
    /// The context in use.
    pub current_context: String,
    /// The clusters.
    pub clusters: Vec<NamedCluster>,
    /// The users.
    pub users: Vec<NamedUser>,
    /// The contexts.
    pub contexts: Vec<NamedContext>,
    /// Everything else.
    #[serde(flatten)]
    pub other: serde_json::Map<String, Value>,
}

/// A cluster with its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NamedCluster {
    /// The name.
    #[serde(default)]
    pub name: String,
    /// The cluster.
    #[serde(default)]
    pub cluster: Cluster,
}

/// Where a cluster is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Cluster {
    /// URL of the API server.
    pub server: String,
    /// CA file, PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority: Option<PathBuf>,
    /// CA, base64 of PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_authority_data: Option<String>,
    /// The name in the server's certificate, where it differs from the URL's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_server_name: Option<String>,
    /// Whether verification of the server's certificate is skipped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub insecure_skip_tls_verify: bool,
    /// The proxy that is asked to connect to the server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub proxy_url: Option<String>,
    /// Everything else.
    #[serde(flatten)]
    pub other: serde_json::Map<String, Value>,
}

/// A user with its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NamedUser {
    /// The name.
    #[serde(default)]
    pub name: String,
    /// The user.
    #[serde(default)]
    pub user: User,
}

/// A user's credentials.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct User {
    /// Certificate file, PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<PathBuf>,
    /// Certificate, base64 of PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_certificate_data: Option<String>,
    /// Key file, PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_key: Option<PathBuf>,
    /// Key, base64 of PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_key_data: Option<String>,
    /// Bearer token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// File with a bearer token.
    #[serde(rename = "tokenFile", skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// The user to act as, in the flattened fields `as`, `as-uid` and so on.
    #[serde(flatten)]
    pub impersonation: Impersonation,
    /// Everything else.
    #[serde(flatten)]
    pub other: serde_json::Map<String, Value>,
}

impl User {
    /// The client certificate and its key, if both are given.
    ///
    /// # Errors
    /// Inline data that is not base64.
    pub fn identity(&self) -> Result<Option<(Material, Material)>, KubeconfigError> {
        let certificate =
            material("client-certificate-data", &self.client_certificate, &self.client_certificate_data)?;
        Ok(certificate.zip(material("client-key-data", &self.client_key, &self.client_key_data)?))
    }

    /// The inline token, or else the token file.
    #[must_use]
    pub fn bearer_token(&self) -> Option<Material> {
        let inline = self.token.clone().map(|token| Material::Bytes(token.into_bytes()));
        inline.or_else(|| self.token_file.clone().map(Material::File))
    }
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Keys and tokens must not get into logs.
        f.debug_struct("User").finish_non_exhaustive()
    }
}

/// A context with its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NamedContext {
    /// The name.
    #[serde(default)]
    pub name: String,
    /// The context.
    #[serde(default)]
    pub context: Context,
}

/// A cluster, a user, and the namespace to work in.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Context {
    /// The cluster's name.
    pub cluster: String,
    /// The user's name.
    pub user: String,
    /// The namespace; empty for `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Everything else.
    #[serde(flatten)]
    pub other: serde_json::Map<String, Value>,
}

impl Cluster {
    fn route(&self) -> Result<Route, KubeconfigError> {
        let url = self.proxy_url.as_deref().filter(|url| !url.is_empty());
        let through = |url| {
            Route::through(url)
                .map_err(|why| KubeconfigError::Field { field: "proxy-url", why: why.to_owned() })
        };
        url.map_or(Ok(Route::Straight), through)
    }

    fn trust(&self) -> Result<Trust, KubeconfigError> {
        let authority = material(
            "certificate-authority-data",
            &self.certificate_authority,
            &self.certificate_authority_data,
        )?;
        if !self.insecure_skip_tls_verify {
            return Ok(Trust::of(authority));
        }
        if authority.is_some() {
            let why = "cannot be combined with a certificate authority".to_owned();
            return Err(KubeconfigError::Field { field: "insecure-skip-tls-verify", why });
        }
        Ok(Trust::Anybody)
    }
}

/// Where a container finds its pod's service account.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

impl Kubeconfig {
    /// What a program in a pod uses that has no file: the pod's service account, at the server
    /// that the environment names. `None` outside of pods.
    #[must_use]
    pub fn in_cluster() -> Option<Self> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (host, port) = (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let folder = Path::new(SERVICE_ACCOUNT);
        folder.join("token").exists().then(|| {
            let mounted = || std::fs::read_to_string(folder.join("namespace")).ok();
            Self::of_service_account(folder, &host, &port, variable("POD_NAMESPACE").or_else(mounted))
        })
    }

    fn of_service_account(folder: &Path, host: &str, port: &str, namespace: Option<String>) -> Self {
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let ca = Some(folder.join("ca.crt")).filter(|file| file.exists());
        let cluster = Cluster {
            server: format!("https://{host}:{port}"),
            certificate_authority: ca,
            ..Cluster::default()
        };
        let user = User { token_file: Some(folder.join("token")), ..User::default() };
        let name = "in-cluster".to_owned();
        let context = Context {
            cluster: name.clone(),
            user: name.clone(),
            namespace: namespace.unwrap_or_default().trim().to_owned(),
            ..Context::default()
        };
        Self {
            current_context: name.clone(),
            clusters: vec![NamedCluster { name: name.clone(), cluster }],
            users: vec![NamedUser { name: name.clone(), user }],
            contexts: vec![NamedContext { name, context }],
            ..Self::default()
        }
    }

    /// Reads a file.
    ///
    /// # Errors
    /// The file cannot be read or is not a valid kubeconfig.
    pub fn load(path: &Path) -> Result<Self, KubeconfigError> {
        let text = api::yaml::read_text(path)
            .map_err(|source| KubeconfigError::Read { path: path.to_owned(), source })?;
        let mut value = api::yaml::parse(&text)
            .map_err(|source| KubeconfigError::Parse { path: path.to_owned(), source: Box::new(source) })?;
        if value.is_null() {
            return Ok(Self::default());
        }
        drop_unset(&mut value);
        let mut config: Self = serde_json::from_value(value)
            .map_err(|source| KubeconfigError::Shape { path: path.to_owned(), source })?;
        config.resolve_paths(path.parent().unwrap_or(Path::new("")));
        Ok(config)
    }

    /// Relative paths are relative to the file.
    fn resolve_paths(&mut self, folder: &Path) {
        let absolute = |path: &mut Option<PathBuf>| {
            if let Some(path) = path {
                *path = folder.join(&*path);
            }
        };
        for cluster in &mut self.clusters {
            absolute(&mut cluster.cluster.certificate_authority);
        }
        for user in &mut self.users {
            absolute(&mut user.user.client_certificate);
            absolute(&mut user.user.client_key);
            absolute(&mut user.user.token_file);
            // A bare command name is looked up in $PATH.
            if let Some(Value::String(command)) =
                user.user.other.get_mut("exec").and_then(|exec| exec.get_mut("command"))
                && command.contains('/')
            {
                *command = folder.join(&*command).to_string_lossy().into_owned();
            }
        }
    }

    /// The session of a context, or of the current one.
    ///
    /// # Errors
    /// A name that is not there, data that cannot be read, or a user with only a credential plugin.
    pub fn session(&self, context: Option<&str>) -> Result<Session, KubeconfigError> {
        let name = context.unwrap_or(&self.current_context);
        let missing = |what, name: &str| KubeconfigError::Missing { what, name: name.to_owned() };
        let context = &self
            .contexts
            .iter()
            .find(|entry| entry.name == name)
            .ok_or_else(|| missing("context", name))?
            .context;
        let cluster = &self
            .clusters
            .iter()
            .find(|entry| entry.name == context.cluster)
            .ok_or_else(|| missing("cluster", &context.cluster))?
            .cluster;
        let anonymous = User::default();
        let user = match self.users.iter().find(|entry| entry.name == context.user) {
            Some(named) => &named.user,
            None if context.user.is_empty() => &anonymous,
            None => return Err(missing("user", &context.user)),
        };
        let (identity, token) = (user.identity()?, user.bearer_token());
        // A session runs no plugins, and would be anonymous.
        let plugin = ["exec", "auth-provider"].into_iter().find(|field| user.other.contains_key(*field));
        if let Some(field) = plugin.filter(|_| identity.is_none() && token.is_none()) {
            let why = "only kubectl runs credential plugins; use a client certificate, token or tokenFile";
            return Err(KubeconfigError::Field { field, why: why.to_owned() });
        }
        Ok(Session {
            server: cluster.server.clone(),
            servers_file: crate::server_list::file(cluster.other.get("extensions")),
            route: cluster.route()?,
            trust: cluster.trust()?,
            server_name: cluster.tls_server_name.clone(),
            identity,
            token,
            impersonation: user.impersonation.clone(),
            namespace: if context.namespace.is_empty() {
                "default".into()
            } else {
                context.namespace.clone()
            },
        })
    }
}

impl Session {
    /// The session of a kubeconfig file's current context.
    ///
    /// # Errors
    /// As [`Kubeconfig::load`] and [`Kubeconfig::session`].
    pub fn from_file(path: &Path) -> Result<Self, KubeconfigError> {
        Kubeconfig::load(path)?.session(None)
    }
}

/// Removes nulls and empty strings, which Go reads as unset fields.
fn drop_unset(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null() && field != "");
            fields
                .iter_mut()
                .filter(|(name, _)| !["extension", "env"].contains(&name.as_str()))
                .for_each(|(_, field)| drop_unset(field));
        }
        Value::Array(items) => {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(drop_unset);
        }
        _ => {}
    }
}

fn material(
    field: &'static str,
    file: &Option<PathBuf>,
    data: &Option<String>,
) -> Result<Option<Material>, KubeconfigError> {
    use base64::Engine as _;
    match (data, file) {
        (Some(data), _) if !data.is_empty() => base64::engine::general_purpose::STANDARD
            .decode(data.replace(char::is_whitespace, ""))
            .map(|bytes| Some(Material::Bytes(bytes)))
            .map_err(|error| KubeconfigError::Field { field, why: error.to_string() }),
        (_, Some(path)) => Ok(Some(Material::File(path.clone()))),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_uses_its_service_account() {
        let folder = tempfile::tempdir().expect("a folder");
        std::fs::write(folder.path().join("ca.crt"), "").expect("write");
        let session = |host: &str, namespace: Option<&str>| {
            Kubeconfig::of_service_account(folder.path(), host, "443", namespace.map(str::to_owned))
                .session(None)
                .expect("a session")
        };
        let found = session("fd00::1", Some("work\n"));
        assert_eq!((found.server.as_str(), found.namespace.as_str()), ("https://[fd00::1]:443", "work"));
        assert!(matches!(found.trust, Trust::Authority(_)));
        assert!(matches!(found.token, Some(Material::File(path)) if path == folder.path().join("token")));
        assert_eq!(session("10.0.0.1", None).namespace, "default");
    }

    #[test]
    fn files_load_as_in_client_go() {
        let folder = tempfile::tempdir().expect("a folder");
        let load = |bytes: &[u8]| {
            std::fs::write(folder.path().join("config"), bytes).expect("write");
            Kubeconfig::load(&folder.path().join("config")).expect("a kubeconfig")
        };
        assert!(load(b"").clusters.is_empty());
        let text = "\u{feff}users: null\ncurrent-context: a\n\
            contexts: [{name: b, context: null}, {name: a, context: {cluster: c, namespace: null}}]\n\
            clusters: [{name: c, cluster: {certificate-authority-data: \"YWJj\\nZGVm\"}}]";
        let session = load(&text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
            .session(None)
            .expect("a session");
        assert_eq!(session.namespace, "default");
        assert_eq!(session.trust.authority().expect("a CA").read().expect("bytes"), b"abcdef");
        let config = load(b"users: [{name: u, user: {exec: {command: bin/login}}}]");
        assert_eq!(
            config.users[0].user.other["exec"]["command"].as_str(),
            folder.path().join("bin/login").to_str()
        );
    }

    #[test]
    fn a_cluster_behind_a_proxy() {
        let route = |url: serde_json::Value| {
            serde_json::from_value::<Cluster>(serde_json::json!({"proxy-url": url}))
                .expect("a cluster")
                .route()
        };
        assert!(matches!(route("http://proxy:3128".into()), Ok(Route::Proxy(_))));
        assert!(matches!(route("".into()), Ok(Route::Straight)));
        assert!(route("proxy".into()).expect_err("no URL").to_string().contains("proxy-url"));
    }

    #[test]
    fn no_authority_beside_none() {
        let trust = |cluster: serde_json::Value| {
            serde_json::from_value::<Cluster>(cluster).expect("a cluster").trust()
        };
        let any = serde_json::json!({"insecure-skip-tls-verify": true});
        assert!(matches!(trust(any), Ok(Trust::Anybody)));
        let both = serde_json::json!({"insecure-skip-tls-verify": true, "certificate-authority": "ca.crt"});
        assert!(trust(both).is_err());
        assert!(matches!(trust(serde_json::json!({})), Ok(Trust::System)));
    }

    #[test]
    fn a_user_with_only_a_credential_plugin_is_refused() {
        let session = |user: Value| {
            let config = serde_json::json!({"clusters": [{"name": "c"}], "users": [{"name": "u", "user": user}],
                "contexts": [{"name": "", "context": {"cluster": "c", "user": "u"}}]});
            serde_json::from_value::<Kubeconfig>(config).expect("a kubeconfig").session(None)
        };
        for field in ["exec", "auth-provider"] {
            let refused = session(serde_json::json!({field: {}}));
            assert!(matches!(refused, Err(KubeconfigError::Field { field: named, .. }) if named == field));
            assert!(session(serde_json::json!({field: {}, "token": "t"})).is_ok());
        }
    }
}
