//! What every verb is given: the kubeconfig in use, the client, discovery, and
//! the requests that all verbs share.

use crate::clock::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

use api::{Object, Status};
use bytes::Bytes;
use clap::ArgMatches;
use client::kubeconfig::{Impersonation, Kubeconfig, NamedCluster, NamedContext, Session};
use client::{Client, DeleteOptions, ListOptions, Material, Patch, Route, Target, Trust, WriteOptions};
use serde_json::Value;
use tokio::sync::OnceCell;
use tonic::Streaming;
use wire::objects as pb;

use crate::connection::discovery::Discovery;
use crate::connection::exec_plugin::Plugin;
use crate::connection::request_log::{Asked, RequestLog};
use crate::error::Error;
use crate::kuberc;
use crate::schema::Schema;

/// What flags say instead of the kubeconfig.
#[derive(Clone, Debug, Default)]
struct Overrides {
    server: Option<String>,
    cluster: Option<String>,
    user: Option<String>,
    token: Option<String>,
    authority: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    server_name: Option<String>,
    /// Whether any certificate of the server is taken.
    takes_any: bool,
    impersonation: Impersonation,
}

/// The cluster and user of one command line. Nothing is read or connected
/// before it is wanted.
pub(crate) struct Kube {
    kubeconfig: Option<PathBuf>,
    pub(crate) context: Option<String>,
    namespace: Option<String>,
    timeout: Option<String>,
    overrides: Overrides,
    /// The file with preferences that the command line names.
    pub(crate) kuberc: Option<String>,
    log: RequestLog,
    /// The name in managed fields.
    manager: String,
    client: OnceCell<Client>,
    discovery: OnceCell<Discovery>,
}

impl Kube {
    pub(crate) fn from_flags(matches: &ArgMatches) -> Self {
        let own = flags_of_verb(matches);
        let text = |name: &str| {
            matches.get_one::<String>(name).filter(|_| !own.iter().any(|one| one == name)).cloned()
        };
        let is_given = |name: &str| {
            matches.get_one(name).is_some_and(|given| *given) && !own.iter().any(|one| one == name)
        };
        Self {
            kubeconfig: text("kubeconfig").map(PathBuf::from),
            context: text("context"),
            namespace: text("namespace"),
            timeout: text("request-timeout"),
            overrides: Overrides {
                server: text("server"),
                cluster: text("cluster"),
                user: text("user"),
                token: text("token"),
                authority: text("certificate-authority").map(PathBuf::from),
                certificate: text("client-certificate").map(PathBuf::from),
                key: text("client-key").map(PathBuf::from),
                server_name: text("tls-server-name"),
                takes_any: is_given("insecure-skip-tls-verify"),
                impersonation: impersonation_of(matches),
            },
            kuberc: text("kuberc").filter(|path| !path.is_empty()),
            log: RequestLog(matches.get_one("verbosity").copied().unwrap_or_default()),
            manager: text("field-manager").unwrap_or_else(|| manager_of(matches).to_owned()),
            client: OnceCell::new(),
            discovery: OnceCell::new(),
        }
    }

    /// The kubeconfig files: the flag's, `$KUBECONFIG`'s, or `~/.kube/config`.
    pub(crate) fn config_paths(&self) -> Vec<PathBuf> {
        if let Some(path) = &self.kubeconfig {
            return vec![path.clone()];
        }
        let named: Vec<PathBuf> = std::env::var_os("KUBECONFIG")
            .map(|list| std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect())
            .unwrap_or_default();
        if named.is_empty() {
            vec![PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".kube/config")]
        } else {
            named
        }
    }

    /// The kubeconfig; of several files, the first that says something wins,
    /// and files that are not there do not matter if one is.
    pub(crate) fn config(&self) -> Result<Kubeconfig, Error> {
        let paths = self.config_paths();
        let mut found: Option<Kubeconfig> = None;
        let mut missing = None;
        for path in &paths {
            match Kubeconfig::load(path) {
                Ok(config) => match &mut found {
                    None => found = Some(config),
                    Some(first) => add(first, config),
                },
                Err(client::kubeconfig::KubeconfigError::Read { source, path })
                    if source.kind() == std::io::ErrorKind::NotFound =>
                {
                    missing = Some(client::kubeconfig::KubeconfigError::Read { path, source });
                }
                Err(error) => return Err(error.into()),
            }
        }
        match (found, missing) {
            (Some(config), _) => Ok(config),
            (None, Some(error)) => Err(error.into()),
            (None, None) => Err(Error::message("no kubeconfig is named")),
        }
    }

    /// Where the server is, and who asks; without what only a program knows.
    pub(crate) fn session(&self) -> Result<Session, Error> {
        Ok(self.session_and_plugin()?.0)
    }

    /// The same, with the credentials that a program knows, if the kubeconfig names one.
    pub(crate) fn signed_session(&self) -> Result<Session, Error> {
        match self.session_and_plugin()? {
            (session, Some(plugin)) => {
                plugin.complete(session, |command| kuberc::check_plugin(self.kuberc.as_deref(), command))
            }
            (session, None) => Ok(session),
        }
    }

    fn session_and_plugin(&self) -> Result<(Session, Option<Plugin>), Error> {
        let over = &self.overrides;
        let mut config = match self.config() {
            Ok(config) => config,
            // Flags may say all that there is to say.
            Err(_) if over.server.is_some() => Kubeconfig::default(),
            Err(error) => self.of_pod().ok_or(error)?,
        };
        let mut context = self.context.clone();
        if over.cluster.is_some() || over.user.is_some() || config.contexts.is_empty() {
            let name = context.unwrap_or_else(|| config.current_context.clone());
            let mut chosen = config
                .contexts
                .iter()
                .find(|one| one.name == name)
                .map(|one| one.context.clone())
                .unwrap_or_default();
            if let Some(cluster) = &over.cluster {
                chosen.cluster.clone_from(cluster);
            }
            if let Some(user) = &over.user {
                chosen.user.clone_from(user);
            }
            if over.server.is_some() && !config.clusters.iter().any(|one| one.name == chosen.cluster) {
                config
                    .clusters
                    .push(NamedCluster { name: chosen.cluster.clone(), ..NamedCluster::default() });
            }
            // No name of a file's: those are not empty.
            config.contexts.insert(0, NamedContext { name: String::new(), context: chosen });
            context = Some(String::new());
        }
        let mut session = config.session(context.as_deref())?;
        let context = context.as_ref().unwrap_or(&config.current_context);
        let chosen = config.contexts.iter().find(|one| one.name == *context).map(|one| &one.context.user);
        let user = config.users.iter().find(|one| Some(&one.name) == chosen);
        let plugin = user.and_then(|user| user.user.other.get("exec")).map(Plugin::parse).transpose()?;
        if let Some(server) = &over.server {
            session.server.clone_from(server);
        }
        if matches!(session.route, Route::Straight) {
            session.route = Route::of_environment();
        }
        session.trust = match (&over.authority, over.takes_any) {
            (Some(_), true) => {
                return Err(Error::message(
                    "specifying a root certificates file with the insecure flag is not allowed",
                ));
            }
            (Some(path), false) => Trust::Authority(Material::File(path.clone())),
            (None, true) => Trust::Anybody,
            (None, false) => session.trust,
        };
        if let Some(token) = &over.token {
            session.token = Some(Material::Bytes(token.clone().into_bytes()));
        }
        if let (Some(certificate), Some(key)) = (&over.certificate, &over.key) {
            session.identity = Some((Material::File(certificate.clone()), Material::File(key.clone())));
        }
        if over.server_name.is_some() {
            session.server_name.clone_from(&over.server_name);
        }
        if !session.server.contains("://") {
            let scheme = if matches!(session.trust, Trust::System) { "http" } else { "https" };
            session.server = format!("{scheme}://{}", session.server);
        }
        if over.impersonation != Impersonation::default() {
            let wanted = over.impersonation.clone();
            let user = if wanted.user.is_empty() { session.impersonation.user } else { wanted.user.clone() };
            session.impersonation = Impersonation { user, ..wanted };
        }
        if is_plain(&session.server) {
            // Anybody may listen there: no secrets are sent.
            (session.token, session.identity) = (None, None);
            return Ok((session, None));
        }
        Ok((session, plugin))
    }

    /// What a pod's service account may do, where kubectl runs in a pod and no file is named.
    fn of_pod(&self) -> Option<Kubeconfig> {
        Kubeconfig::in_cluster().filter(|_| self.kubeconfig.is_none())
    }

    /// The namespace to work in.
    pub(crate) fn namespace(&self) -> Result<String, Error> {
        match &self.namespace {
            Some(name) => Ok(name.clone()),
            None => Ok(self.session()?.namespace),
        }
    }

    /// Whether the pod's service account is used.
    fn is_in_pod(&self) -> bool {
        self.overrides.server.is_none() && self.config().is_err() && self.of_pod().is_some()
    }

    /// The namespace that the command line demands, if it does.
    pub(crate) fn explicit_namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    pub(crate) async fn client(&self) -> Result<&Client, Error> {
        self.client
            .get_or_try_init(|| async {
                if self.log.is_on() && self.is_in_pod() {
                    self.log.say("Using in-cluster configuration");
                    if self.namespace.is_none() {
                        self.log.say("Using in-cluster namespace");
                    }
                }
                Ok(Client::new(&self.signed_session()?, self.manager.as_str())?)
            })
            .await
    }

    pub(crate) async fn discovery(&self) -> Result<&Discovery, Error> {
        self.discovery
            .get_or_try_init(|| async {
                let client = self.client().await?;
                let list = self.ask(&Asked::new("GET", "/api"), client.discover()).await?;
                Ok(Discovery::parse(&list.into_value()))
            })
            .await
    }

    /// The OpenAPI document of a group version; `None` where it has none.
    pub(crate) async fn schema(&self, group: &str, version: &str) -> Result<Option<Schema>, Error> {
        let request = pb::OpenApiRequest { group: group.to_owned(), version: version.to_owned() };
        let folder = if group.is_empty() { "api".to_owned() } else { format!("apis/{group}") };
        let asked = Asked::new("GET", format!("/openapi/v3/{folder}/{version}"));
        let mut objects = self.client().await?.objects();
        let answer = async { objects.open_api(request).await.map_err(|error| client::of_grpc(&error)) };
        match self.ask(&asked, answer).await {
            Ok(answer) => Ok(Some(Schema::new(serde_json::from_slice(&answer.into_inner().json)?))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Sends a request: bounded by `--request-timeout`, and told as `-v` wants.
    pub(crate) async fn ask<T>(
        &self,
        asked: &Asked,
        request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Error> {
        if !self.log.is_on() {
            return self.in_time(request).await;
        }
        let server = self.session()?.server;
        self.log.asks(&server, asked);
        let (start, mut failure) = (tokio::time::Instant::now(), None);
        let request = async { request.await.inspect_err(|status| failure = Some(status.clone())) };
        let answer = self.in_time(request).await;
        self.log.answered(&server, asked, failure.as_ref(), start.elapsed());
        answer
    }

    /// Follows objects, for as long as the server lets us.
    pub(crate) async fn watch(&self, request: pb::WatchRequest) -> Result<Streaming<pb::WatchBatch>, Error> {
        let asked = Asked::of("GET", request.target.as_ref().unwrap_or(&Target::default())).with(&[
            ("fieldSelector", &request.field_selector),
            ("labelSelector", &request.label_selector),
            ("resourceVersion", &request.resource_version),
            ("watch", "true"),
        ]);
        let mut objects = self.client().await?.objects();
        let batches = async { objects.watch(request).await.map_err(|error| client::of_grpc(&error)) };
        Ok(self.ask(&asked, batches).await?.into_inner())
    }

    async fn in_time<T>(&self, request: impl Future<Output = Result<T, Status>>) -> Result<T, Error> {
        let limit = match self.timeout.as_deref() {
            None => Duration::ZERO,
            Some(text) => parse_duration(text)?,
        };
        if limit.is_zero() {
            return Ok(request.await?);
        }
        match tokio::time::timeout(limit, request).await {
            Ok(answer) => Ok(answer?),
            Err(_) => Err(Error::message(format!("no answer from the server within {limit:?}"))),
        }
    }

    pub(crate) async fn get(&self, target: Target) -> Result<Object, Error> {
        let asked = Asked::of("GET", &target);
        let answer = self.ask(&asked, self.client().await?.get_json(target)).await?;
        Ok(Object::from_slice(&answer.json)?)
    }

    pub(crate) async fn find(&self, target: Target) -> Result<Option<Object>, Error> {
        match self.get(target).await {
            Ok(object) => Ok(Some(object)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn list(
        &self,
        target: Target,
        labels: &str,
        fields: &str,
    ) -> Result<Vec<Object>, Error> {
        let options = ListOptions {
            namespace: target.namespace.clone(),
            labels: labels.to_owned(),
            fields: fields.to_owned(),
            ..ListOptions::default()
        };
        let asked = Asked::of("GET", &target).with(&[("fieldSelector", fields), ("labelSelector", labels)]);
        let list = self.ask(&asked, self.client().await?.list_json(target, &options)).await?;
        list.items.iter().map(|json| Ok(Object::from_slice(json)?)).collect()
    }

    pub(crate) async fn create(
        &self,
        target: Target,
        object: &Object,
        options: &WriteOptions,
    ) -> Result<Object, Error> {
        // An exported object has a resourceVersion, which the server rejects on create.
        let mut object = object.clone();
        object.remove_at(&["metadata", "resourceVersion"]);
        let body = Bytes::from(object.to_vec());
        let asked = Asked::of("POST", &target);
        let answer = self.ask(&asked, self.client().await?.create_json(target, body, options)).await?;
        finish(&answer)
    }

    pub(crate) async fn update(
        &self,
        target: Target,
        object: &Object,
        options: &WriteOptions,
    ) -> Result<Object, Error> {
        let body = Bytes::from(object.to_vec());
        let asked = Asked::of("PUT", &target);
        let answer = self.ask(&asked, self.client().await?.update_json(target, body, options)).await?;
        finish(&answer)
    }

    pub(crate) async fn patch(
        &self,
        target: Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Object, Error> {
        let asked = Asked::of("PATCH", &target);
        let answer = self.ask(&asked, self.client().await?.patch_json(target, patch, options)).await?;
        finish(&answer)
    }

    pub(crate) async fn delete(&self, target: Target, options: &DeleteOptions) -> Result<Value, Error> {
        let asked = Asked::of("DELETE", &target);
        let answer = self.ask(&asked, self.client().await?.delete_json(target, options)).await?;
        Ok(api::nesting::decode(&answer.json)?)
    }
}

/// Whether a server is spoken to without TLS.
fn is_plain(server: &str) -> bool {
    server.parse::<http::Uri>().is_ok_and(|address| address.scheme() == Some(&http::uri::Scheme::HTTP))
}

/// The global flags' names that the verb takes for something else, such as
/// the user whom a role is bound to.
fn flags_of_verb(matches: &ArgMatches) -> Vec<String> {
    let command = crate::command();
    let (mut command, mut matches) = (&command, matches);
    let mut own = Vec::new();
    while let Some((name, below)) = matches.subcommand() {
        let Some(verb) = command.find_subcommand(name) else { break };
        // What is global is not in the verb's list before the command line is built.
        own.extend(verb.get_arguments().map(|flag| flag.get_id().to_string()));
        (command, matches) = (verb, below);
    }
    own
}

/// Whom the flags say to act as.
fn impersonation_of(matches: &ArgMatches) -> Impersonation {
    let all = |name: &str| -> Vec<String> { matches.get_many(name).into_iter().flatten().cloned().collect() };
    let text = |name: &str| matches.get_one::<String>(name).cloned().unwrap_or_default();
    let mut extra = std::collections::BTreeMap::<String, Vec<String>>::new();
    for entry in all("as-user-extra") {
        let (key, value) = entry.split_once('=').unwrap_or((&entry, ""));
        extra.entry(key.to_owned()).or_default().push(value.to_owned());
    }
    Impersonation { user: text("as"), uid: text("as-uid"), groups: all("as-group"), extra }
}

/// What each verb is called in managed fields, as upstream has it.
fn manager_of(matches: &ArgMatches) -> &'static str {
    match matches.subcommand() {
        Some(("apply", flags)) if !flags.get_flag("server_side") => "kubectl-client-side-apply",
        Some((verb, _)) => match verb {
            "annotate" => "kubectl-annotate",
            "autoscale" => "kubectl-autoscale",
            "create" => "kubectl-create",
            "edit" => "kubectl-edit",
            "expose" => "kubectl-expose",
            "label" => "kubectl-label",
            "patch" => "kubectl-patch",
            "replace" => "kubectl-replace",
            "rollout" => "kubectl-rollout",
            "run" => "kubectl-run",
            "set" => "kubectl-set",
            "taint" => "kubectl-taint",
            _ => "kubectl",
        },
        None => "kubectl",
    }
}

/// Adds what a kubeconfig says that one before it does not.
fn add(first: &mut Kubeconfig, more: Kubeconfig) {
    if first.current_context.is_empty() {
        first.current_context = more.current_context;
    }
    for one in more.clusters {
        if !first.clusters.iter().any(|known| known.name == one.name) {
            first.clusters.push(one);
        }
    }
    for one in more.users {
        if !first.users.iter().any(|known| known.name == one.name) {
            first.users.push(one);
        }
    }
    for one in more.contexts {
        if !first.contexts.iter().any(|known| known.name == one.name) {
            first.contexts.push(one);
        }
    }
    for (key, value) in more.other {
        first.other.entry(key).or_insert(value);
    }
}

fn finish(answer: &pb::Object) -> Result<Object, Error> {
    for warning in &answer.warnings {
        eprintln!("Warning: {}", crate::printers::escape(warning));
    }
    Ok(Object::from_slice(&answer.json)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_of_a_flag_counts() {
        let namespace = |line: &[&str]| {
            let kube = Kube::from_flags(&crate::command().try_get_matches_from(line).expect("matches"));
            kube.explicit_namespace().map(str::to_owned)
        };
        assert_eq!(namespace(&["kubectl", "-n", "a", "--namespace=b", "get", "pods"]).as_deref(), Some("b"));
        assert_eq!(namespace(&["kubectl", "-n", "a", "get", "pods", "-n", "c"]).as_deref(), Some("c"));
        let files = ["kubectl", "apply", "-f", "x", "-f", "y", "-o", "name", "-o", "yaml"];
        let matches = crate::command().try_get_matches_from(files).expect("matches");
        let (_, apply) = matches.subcommand().expect("a verb");
        assert_eq!(apply.get_many::<String>("filenames").expect("files").count(), 2, "lists take all");
        assert_eq!(apply.get_one::<String>("output").map(String::as_str), Some("yaml"));
    }

    #[test]
    fn verbs_are_named_in_managed_fields() {
        let manager = |line: &[&str]| Kube::from_flags(&crate::command().get_matches_from(line)).manager;
        assert_eq!(manager(&["kubectl", "apply", "-f", "x"]), "kubectl-client-side-apply");
        assert_eq!(manager(&["kubectl", "apply", "-f", "x", "--server-side"]), "kubectl");
        assert_eq!(manager(&["kubectl", "label", "pod", "p", "a=b"]), "kubectl-label");
        assert_eq!(manager(&["kubectl", "label", "pod", "p", "a=b", "--field-manager", "me"]), "me");
    }

    #[test]
    fn a_verbs_own_flags_are_not_global_ones() {
        let user = |line: &[&str]| {
            let matches = crate::command().get_matches_from(line);
            Kube::from_flags(&matches).overrides.user
        };
        assert_eq!(user(&["kubectl", "get", "pods", "--user", "bob"]).as_deref(), Some("bob"));
        assert_eq!(user(&["kubectl", "create", "rolebinding", "x", "--role", "r", "--user", "bob"]), None);
        assert_eq!(user(&["kubectl", "config", "set-context", "x", "--user", "bob"]), None);
    }

    #[test]
    fn any_certificate_is_taken_where_that_is_said() {
        let session = |flags: &[&str]| {
            let line = ["kubectl", "get", "pods", "--server=https://x", "--kubeconfig=/nowhere"];
            let line = line.iter().chain(flags);
            Kube::from_flags(&crate::command().get_matches_from(line)).session()
        };
        let trust = |flags: &[&str]| session(flags).expect("a session").trust;
        assert!(matches!(trust(&["--insecure-skip-tls-verify"]), Trust::Anybody));
        assert!(matches!(trust(&["--insecure-skip-tls-verify=false"]), Trust::System));
        assert!(matches!(trust(&["--certificate-authority=ca.crt"]), Trust::Authority(_)));
        let both = session(&["--insecure-skip-tls-verify=true", "--certificate-authority=ca.crt"]);
        assert!(both.is_err_and(|error| error.to_string().contains("is not allowed")));
        let line = ["kubectl", "config", "set-cluster", "c", "--insecure-skip-tls-verify"];
        assert!(!Kube::from_flags(&crate::command().get_matches_from(line)).overrides.takes_any);
    }

    #[test]
    fn secrets_are_sent_by_tls_only() {
        for (server, is_sent) in [("https://x", true), ("http://127.0.0.1:8001", false), ("HTTP://x", false)]
        {
            let line = ["kubectl", "get", "pods", "--kubeconfig=/nowhere", "--token=t", "--server", server];
            let session = Kube::from_flags(&crate::command().get_matches_from(line)).session();
            assert_eq!(session.expect("a session").token.is_some(), is_sent, "{server}");
        }
    }

    #[test]
    fn kubeconfigs_are_joined() {
        let config = |text: &str| -> Kubeconfig {
            api::yaml::from_value(api::yaml::parse(text).expect("yaml")).expect("config")
        };
        let mut first = config("contexts: [{name: a, context: {cluster: one}}]");
        add(
            &mut first,
            config("current-context: a\ncontexts: [{name: a, context: {cluster: two}}, {name: b}]"),
        );
        assert_eq!((first.current_context.as_str(), first.contexts.len()), ("a", 2));
        assert_eq!(first.contexts[0].context.cluster, "one");
    }

    #[test]
    fn durations_are_read() {
        for (text, millis) in
            [("30s", 30_000), ("1m30s", 90_000), ("2h", 7_200_000), ("5", 5_000), ("1.5s", 1_500)]
        {
            assert_eq!(parse_duration(text).expect(text).as_millis(), millis);
        }
        assert!(parse_duration("soon").is_err());
        assert!(parse_duration("3y").is_err());
    }
}
