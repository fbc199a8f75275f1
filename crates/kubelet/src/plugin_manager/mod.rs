//! The plugin manager: registers CSI drivers, device plugins and DRA drivers whose sockets appear in
//! `plugins_registry`.
//!
//! What a kind of plugin is good for is its registrar's business ([`Registrar`]).

mod authority;

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::Channel;
use wire::plugins::registration::registration_client::RegistrationClient;
use wire::plugins::registration::{InfoRequest, PluginInfo, RegistrationStatus};

use crate::host::inotify::{next_event, watch_directory};

/// How often the registry is read without an event.
const AT_LEAST_EVERY: Duration = Duration::from_secs(30);
/// How soon a plugin that could not be registered is tried again.
const RETRY: Duration = Duration::from_secs(2);
/// How long a plugin may take to say what it is.
const LIMIT: Duration = Duration::from_secs(10);

/// A plugin, as it describes itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plugin {
    /// Its name: a driver's, or a resource's.
    pub name: String,
    /// Where it serves.
    pub endpoint: PathBuf,
    /// The versions of its contract that it knows.
    pub versions: Vec<String>,
}

/// Takes plugins of one kind.
pub trait Registrar: Send + Sync + 'static {
    /// Takes a plugin, or one of its name anew; an error is told to it.
    fn register(&self, plugin: Plugin) -> BoxFuture<'_, Result<(), String>>;
    /// Forgets a plugin whose socket is gone.
    fn deregister(&self, name: String) -> BoxFuture<'_, ()>;
}

/// A registrar for each kind that a plugin may name.
pub type Registrars = HashMap<&'static str, Arc<dyn Registrar>>;

/// A socket in the registry, told from another of its name by when it was made.
type Sockets = BTreeMap<PathBuf, i128>;

/// The plugins that were taken, by their sockets, which are told from others as in [`Sockets`].
type Registered = BTreeMap<PathBuf, (i128, PluginInfo)>;

/// Connects to a socket.
///
/// # Errors
/// When nobody listens there.
pub async fn connect(socket: &Path) -> Result<Channel, String> {
    let connecting = containerd_client::connect(socket);
    let connected = tokio::time::timeout(LIMIT, connecting).await;
    connected
        .map_err(|_| format!("timed out connecting to {}", socket.display()))?
        .map_err(|error| format!("connect to {}: {}", socket.display(), api::text::chain(&error)))
}

/// Serves gRPC on a new Unix socket, for ever. Requests may have any `:authority`.
///
/// # Errors
/// When the socket cannot be made.
pub async fn serve<S>(socket: &Path, service: S) -> std::io::Result<()>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
{
    if let Some(directory) = socket.parent() {
        std::fs::create_dir_all(directory)?;
    }
    match std::fs::remove_file(socket) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = tokio::net::UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => authority::without_authority(stream),
            Err(error) => {
                tracing::warn!(socket = %socket.display(), %error, "cannot accept a connection");
                tokio::time::sleep(RETRY).await;
                continue;
            }
        };
        let service = service.clone();
        let answering = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
            service.clone().call(request.map(Body::new))
        });
        daemon::tasks::spawn_contained("local-client", async move {
            let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            if let Err(error) = connection.serve_connection(TokioIo::new(stream), answering).await {
                tracing::debug!(%error, "local gRPC connection closed");
            }
        });
    }
}

/// Lets unprivileged plugins create their sockets although SELinux confines them.
pub(crate) fn label_directories(root: &Path) {
    for path in ["plugins", "plugins_registry"].map(|name| root.join(name)) {
        if let Err(error) = container_runtime::runtime::relabel::share_directory(&path) {
            tracing::warn!(path = %path.display(), %error, "cannot set the SELinux label; unprivileged plugins may fail");
        }
    }
}

/// Follows the registry for ever.
pub async fn follow(directory: PathBuf, registrars: Registrars) {
    let mut registered = Registered::new();
    let mut watch = None;
    loop {
        if watch.is_none() {
            let made = std::fs::create_dir_all(&directory).and_then(|()| watch_directory(&directory));
            watch = made
                .inspect_err(
                    |error| tracing::warn!(path = %directory.display(), %error, "cannot watch the plugin directory"),
                )
                .ok();
        }
        let found = sockets(&directory);
        let gone: Vec<PathBuf> =
            registered.keys().filter(|path| !found.contains_key(*path)).cloned().collect();
        for path in gone {
            let Some((_, info)) = registered.remove(&path) else { continue };
            tracing::info!(plugin = info.name, socket = %path.display(), "plugin deregistered");
            match other_of(&registered, &info) {
                // While a plugin is updated there are two of its name. The one that stays registers anew.
                Some(other) => drop(registered.remove(&other)),
                None => {
                    if let Some(registrar) = registrars.get(info.r#type.as_str()) {
                        registrar.deregister(info.name).await;
                    }
                }
            }
        }
        let mut pause = AT_LEAST_EVERY;
        for (path, made) in found {
            if registered.get(&path).is_some_and(|(known, _)| *known == made) {
                continue;
            }
            match register(&path, &registrars).await {
                Ok(info) => {
                    tracing::info!(plugin = info.name, kind = info.r#type, "plugin registered");
                    registered.insert(path, (made, info));
                }
                Err(why) => {
                    tracing::warn!(socket = %path.display(), error = why, "cannot register a plugin");
                    pause = RETRY;
                }
            }
        }
        tokio::select! {
            is_alive = next_event(&mut watch) => if !is_alive { watch = None },
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// The newest socket of another plugin with the kind and name of one.
fn other_of(registered: &Registered, gone: &PluginInfo) -> Option<PathBuf> {
    let is_same = |info: &PluginInfo| (&info.r#type, &info.name) == (&gone.r#type, &gone.name);
    let others = registered.iter().filter(|(_, (_, info))| is_same(info));
    others.max_by_key(|(_, (made, _))| *made).map(|(path, _)| path.clone())
}

/// The sockets below the registry. What its name hides is not meant to be found.
fn sockets(directory: &Path) -> Sockets {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
    let mut found = Sockets::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        let Ok(meta) = std::fs::symlink_metadata(entry.path()) else { continue };
        if !is_hidden && meta.file_type().is_socket() {
            let made = i128::from(meta.ctime()) * 1_000_000_000 + i128::from(meta.ctime_nsec());
            found.insert(entry.path(), made);
        }
    }
    found
}

async fn register(socket: &Path, registrars: &Registrars) -> Result<PluginInfo, String> {
    let mut client = RegistrationClient::new(connect(socket).await?);
    let asked = tokio::time::timeout(LIMIT, client.get_info(InfoRequest {})).await;
    let info = asked
        .map_err(|_| "the plugin's GetInfo call timed out".to_owned())?
        .map_err(|status| status.message().to_owned())?
        .into_inner();
    let outcome = match registrars.get(info.r#type.as_str()) {
        None => Err(format!(
            "no handler registered for plugin type: {} at socket {}",
            info.r#type,
            socket.display()
        )),
        Some(_) if info.name.is_empty() => Err("the plugin has no name".to_owned()),
        Some(registrar) => {
            let endpoint =
                if info.endpoint.is_empty() { socket.to_owned() } else { PathBuf::from(&info.endpoint) };
            let versions = info.supported_versions.clone();
            registrar.register(Plugin { name: info.name.clone(), endpoint, versions }).await
        }
    };
    let error = outcome.clone().err().unwrap_or_default();
    let status = RegistrationStatus { plugin_registered: outcome.is_ok(), error };
    let told = tokio::time::timeout(LIMIT, client.notify_registration_status(status)).await;
    if !matches!(told, Ok(Ok(_))) {
        tracing::warn!(plugin = info.name, "cannot notify a plugin of its registration status");
    }
    outcome.map(|()| info)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::mpsc;
    use wire::plugins::registration::RegistrationStatusResponse;
    use wire::plugins::registration::registration_server::{Registration, RegistrationServer};

    use super::*;

    /// A driver `d` that serves at an endpoint.
    struct Instance(&'static str);

    #[tonic::async_trait]
    impl Registration for Instance {
        async fn get_info(
            &self,
            _: tonic::Request<InfoRequest>,
        ) -> Result<tonic::Response<PluginInfo>, tonic::Status> {
            Ok(tonic::Response::new(PluginInfo {
                r#type: "Driver".to_owned(),
                name: "d".to_owned(),
                endpoint: self.0.to_owned(),
                supported_versions: vec![],
            }))
        }

        async fn notify_registration_status(
            &self,
            _: tonic::Request<RegistrationStatus>,
        ) -> Result<tonic::Response<RegistrationStatusResponse>, tonic::Status> {
            Ok(tonic::Response::new(RegistrationStatusResponse {}))
        }
    }

    /// Tells what it is asked to do.
    struct Told(mpsc::UnboundedSender<String>);

    impl Registrar for Told {
        fn register(&self, plugin: Plugin) -> BoxFuture<'_, Result<(), String>> {
            let told = self.0.send(plugin.endpoint.display().to_string());
            async move { told.map_err(|error| error.to_string()) }.boxed()
        }

        fn deregister(&self, name: String) -> BoxFuture<'_, ()> {
            let told = self.0.send(format!("{name} is gone"));
            async move { told.expect("somebody listens") }.boxed()
        }
    }

    #[tokio::test]
    async fn where_an_update_fails_the_plugin_before_it_serves_on() {
        let registry = tempfile::tempdir().expect("temp dir");
        let (sender, mut told) = mpsc::unbounded_channel();
        let registrars: Registrars = [("Driver", Arc::new(Told(sender)) as Arc<dyn Registrar>)].into();
        let mut tasks = vec![daemon::tasks::spawn("follow", follow(registry.path().to_owned(), registrars))];
        let mut next = async || {
            let next = tokio::time::timeout(Duration::from_secs(40), told.recv()).await;
            next.expect("in time").expect("it follows")
        };
        for (socket, endpoint) in [("old.sock", "/old"), ("new.sock", "/new")] {
            let (path, server) = (registry.path().join(socket), RegistrationServer::new(Instance(endpoint)));
            tasks.push(daemon::tasks::spawn("plugin", async move { drop(serve(&path, server).await) }));
            assert_eq!(next().await, endpoint);
        }
        std::fs::remove_file(registry.path().join("new.sock")).expect("removed");
        assert_eq!(next().await, "/old");
        std::fs::remove_file(registry.path().join("old.sock")).expect("removed");
        assert_eq!(next().await, "d is gone");
        tasks.iter().for_each(tokio::task::JoinHandle::abort);
    }
}
