//! Resolves the server, credentials and namespace from kubeconfig files and global flags.

use std::path::PathBuf;

use api::json::Fields as _;
use client::Route;
use client::kubeconfig::{
    Cluster, Context, Impersonation, Kubeconfig, KubeconfigError, NamedCluster, NamedContext, NamedUser, User,
};

use super::credentials::{Credentials, Source};
use super::exec_plugin::Plugin;
use super::failover::Failover;
use super::oidc::OidcProvider;
use crate::error::Error;

/// The global flags that select or override parts of the kubeconfig.
#[derive(Default)]
pub(crate) struct ConfigFlags {
    pub(crate) kubeconfig: Option<String>,
    pub(crate) kuberc: Option<String>,
    pub(crate) context: Option<String>,
    pub(crate) cluster: Option<String>,
    pub(crate) user: Option<String>,
    pub(crate) namespace: Option<String>,
    pub(crate) server: Option<String>,
    pub(crate) certificate_authority: Option<String>,
    pub(crate) tls_server_name: Option<String>,
    pub(crate) insecure_skip_tls_verify: bool,
    pub(crate) token: Option<String>,
    pub(crate) client_certificate: Option<String>,
    pub(crate) client_key: Option<String>,
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) impersonation: Impersonation,
}

impl ConfigFlags {
    /// The kubeconfig files: `--kubeconfig`, else `$KUBECONFIG`, else `~/.kube/config`.
    pub(crate) fn paths(&self) -> Vec<PathBuf> {
        if let Some(path) = &self.kubeconfig {
            return vec![path.into()];
        }
        let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
        let listed: Vec<_> =
            std::env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty()).collect();
        if listed.is_empty() {
            vec![std::env::home_dir().unwrap_or_default().join(".kube/config")]
        } else {
            listed
        }
    }

    /// The merged files, in which the first entry of each name counts.
    pub(crate) fn load(&self) -> Result<Kubeconfig, Error> {
        let mut merged = Kubeconfig::default();
        for path in self.paths() {
            let config = match Kubeconfig::load(&path) {
                Ok(config) => config,
                Err(KubeconfigError::Read { source, .. })
                    if source.kind() == std::io::ErrorKind::NotFound =>
                {
                    if self.kubeconfig.is_none() || self.server.is_some() {
                        continue;
                    }
                    return Err(Error::message(format!(
                        "stat {}: no such file or directory",
                        path.display()
                    )));
                }
                Err(error) => {
                    let cause = std::error::Error::source(&error).unwrap_or(&error);
                    return Err(Error::message(format!(
                        "error loading config file {path:?}: {}",
                        api::text::chain(cause)
                    )));
                }
            };
            if !["", "v1"].contains(&config.api_version.as_str()) {
                return Err(Error::message(format!(
                    "error loading config file {path:?}: unsupported apiVersion {:?}",
                    config.api_version
                )));
            }
            for duplicate in duplicate_names(&config) {
                eprintln!("Warning: {} has more than one {duplicate}; the first is used", path.display());
            }
            if merged.current_context.is_empty() {
                merged.current_context = config.current_context;
            }
            merged.clusters.extend(config.clusters);
            merged.users.extend(config.users);
            merged.contexts.extend(config.contexts);
        }
        Ok(merged)
    }

    /// The Pod's ServiceAccount, if kubectl runs in a Pod and no server is configured.
    pub(crate) fn in_cluster(&self, files: &Kubeconfig) -> Option<Kubeconfig> {
        Kubeconfig::in_cluster().filter(|_| files.clusters.is_empty() && self.server.is_none())
    }

    /// The selected context, with overrides.
    pub(crate) fn context(&self, config: &Kubeconfig) -> Result<Context, Error> {
        let name = self.context.as_ref().unwrap_or(&config.current_context);
        let mut context = match config.contexts.iter().find(|entry| entry.name == *name) {
            Some(entry) => entry.context.clone(),
            None if name.is_empty() => Context::default(),
            None => {
                return Err(Error::Bare(format!(
                    "Error in configuration: context was not found for specified context: {name}"
                )));
            }
        };
        context.cluster = self.cluster.clone().unwrap_or(context.cluster);
        context.user = self.user.clone().unwrap_or(context.user);
        Ok(context)
    }

    pub(crate) fn credentials(&self, config: &Kubeconfig) -> Result<Credentials, Error> {
        let context = self.context(config)?;
        let (cluster, mut user) =
            (self.cluster(config, &context.cluster)?, self.user(config, &context.user)?);
        if cluster.server.to_ascii_lowercase().starts_with("http:") {
            // Credentials are sent only over TLS.
            user = User { impersonation: user.impersonation, ..User::default() };
        }
        let source = self.source(&context.user, &user, &cluster)?;
        // `source` runs the credential plugin, which a session would refuse.
        user.other.clear();
        let failover =
            Failover::of(&cluster, std::env::home_dir().as_deref()).filter(|_| self.server.is_none());
        let selected = Kubeconfig {
            clusters: vec![NamedCluster { name: String::new(), cluster }],
            users: vec![NamedUser { name: String::new(), user }],
            contexts: vec![NamedContext::default()],
            ..Kubeconfig::default()
        };
        let mut session = selected.session(None)?;
        if matches!(session.route, Route::Straight) {
            session.route = Route::of_environment();
        }
        session.servers_file.take_if(|_| self.server.is_some());
        Ok(Credentials { session, source, failover })
    }

    fn cluster(&self, config: &Kubeconfig, name: &str) -> Result<Cluster, Error> {
        let entry = config.clusters.iter().find(|entry| entry.name == name);
        let mut cluster = entry.map(|entry| entry.cluster.clone()).unwrap_or_default();
        cluster.server = self.server.clone().unwrap_or(cluster.server);
        cluster.tls_server_name = self.tls_server_name.clone().or(cluster.tls_server_name);
        if cluster.server.is_empty() {
            return Err(Error::message(match name {
                "" => format!(
                    "no current context in {:?}; set KUBECONFIG, or run \"kubectl config use-context\"",
                    self.paths()[0]
                ),
                _ => format!("no server found for cluster {name:?}"),
            }));
        }
        if self.insecure_skip_tls_verify && self.certificate_authority.is_some() {
            return Err(Error::message(
                "specifying a root certificates file with the insecure flag is not allowed",
            ));
        }
        if self.insecure_skip_tls_verify || self.certificate_authority.is_some() {
            cluster.insecure_skip_tls_verify = self.insecure_skip_tls_verify;
            cluster.certificate_authority = self.certificate_authority.as_ref().map(PathBuf::from);
            cluster.certificate_authority_data = None;
        }
        if !cluster.server.contains("://") {
            let uses_tls = cluster.insecure_skip_tls_verify
                || cluster.certificate_authority.is_some()
                || cluster.certificate_authority_data.is_some();
            cluster.server.insert_str(0, if uses_tls { "https://" } else { "http://" });
        }
        Ok(cluster)
    }

    fn user(&self, config: &Kubeconfig, name: &str) -> Result<User, Error> {
        let mut user = match config.users.iter().find(|entry| entry.name == name) {
            Some(entry) => entry.user.clone(),
            None if self.user.is_none() => User::default(),
            None => return Err(Error::message(format!("auth info {name:?} does not exist"))),
        };
        user.token = self.token.clone().or(user.token);
        if let Some(path) = &self.client_certificate {
            (user.client_certificate, user.client_certificate_data) = (Some(path.into()), None);
        }
        if let Some(path) = &self.client_key {
            (user.client_key, user.client_key_data) = (Some(path.into()), None);
        }
        let has_certificate = user.client_certificate.is_some() || user.client_certificate_data.is_some();
        if has_certificate && user.client_key.is_none() && user.client_key_data.is_none() {
            return Err(Error::message(format!(
                "client-key-data or client-key must be specified for {name} to use the clientCert authentication method."
            )));
        }
        for (field, value) in [("username", &self.username), ("password", &self.password)] {
            user.other.extend(value.as_deref().map(|value| (field.to_owned(), value.into())));
        }
        if self.impersonation != Impersonation::default() {
            let configured = std::mem::replace(&mut user.impersonation, self.impersonation.clone());
            if user.impersonation.user.is_empty() {
                user.impersonation.user = configured.user;
            }
        }
        if user.impersonation.user.is_empty() && user.impersonation != Impersonation::default() {
            return Err(Error::message(format!(
                "requesting uid, groups or user-extra for {name} without impersonating a user"
            )));
        }
        Ok(user)
    }

    fn source(&self, name: &str, user: &User, cluster: &Cluster) -> Result<Source, Error> {
        if let username = user.other.text("username")
            && !username.is_empty()
        {
            return Ok(Source::Basic {
                username: username.to_owned(),
                password: user.other.text("password").to_owned(),
            });
        }
        if let Some(exec) = user.other.get("exec") {
            let mut plugin = Plugin::parse(exec, name)?;
            let extension = cluster
                .other
                .list("extensions")
                .iter()
                .find(|entry| entry["name"] == "client.authentication.k8s.io/exec");
            plugin.cluster_config = extension.map(|entry| entry["extension"].clone());
            return Ok(Source::Exec(Box::new(plugin), self.kuberc.clone()));
        }
        match user.other.field("auth-provider").text("name") {
            "" => Ok(Source::Static),
            "oidc" => Ok(Source::Oidc(OidcProvider { kubeconfigs: self.paths(), user: name.to_owned() })),
            other => Err(Error::message(format!(
                "no Auth Provider found for name {other:?}; use an exec credential plugin"
            ))),
        }
    }
}

/// Entries of one file that an earlier one hides. Upstream refuses such a file; earlier releases took it.
fn duplicate_names(config: &Kubeconfig) -> Vec<String> {
    let clusters = config.clusters.iter().map(|entry| ("cluster", &entry.name));
    let users = config.users.iter().map(|entry| ("user", &entry.name));
    let contexts = config.contexts.iter().map(|entry| ("context", &entry.name));
    let mut seen = std::collections::HashSet::new();
    let duplicates = clusters.chain(users).chain(contexts).filter(|entry| !seen.insert(*entry));
    duplicates.map(|(kind, name)| format!("{kind} named {name:?}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_entry_of_a_name_wins() {
        let merged = "current-context: a\ncontexts: [{name: a, context: {cluster: one}}, {name: a, context: {cluster: two}}]";
        let config = api::yaml::from_value(api::yaml::parse(merged).expect("YAML")).expect("a kubeconfig");
        assert_eq!(ConfigFlags::default().context(&config).expect("a context").cluster, "one");
        assert_eq!(duplicate_names(&config), ["context named \"a\""]);
    }
}
