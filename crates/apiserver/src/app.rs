//! Startup wiring of the API server: storage, watch cache, filters, admission and listeners.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use client::{ClientFiles, Material, Trust};
use daemon::Shell;
use daemon::tls::{ServerFiles, ServerTls};
use resources::Catalogue;
use store::Store;

use crate::admission::startup::with_built_in_plugins_only;
use crate::admission::{Chain, Choice, Configuration, Dependencies};
use crate::backend::StorageBackend;
use crate::bootstrap::{self, Authentication, Endpoint, Servers, legacy_token_tracking};
use crate::connect::Connector;
use crate::conversion::Converter;
use crate::egress::{EgressClient, Kubelets};
use crate::extensions::aggregation::{self, Aggregation};
use crate::extensions::component_statuses::ComponentStatuses;
use crate::extensions::crd;
use crate::extensions::resource_metrics::ResourceMetrics;
use crate::filters::audit::Audit;
use crate::filters::authn::token_file::TokenFile;
use crate::filters::authn::{Authenticator, BootstrapTokens, Issuing, Revocations, TokenLifetimes, Tokens};
use crate::filters::flow_control::{FlowControl, InFlight};
use crate::filters::limits::{Limit, RequestFilters};
use crate::filters::timeout::Deadline;
use crate::flags::{Flags, given};
use crate::history::{History, Retention};
use crate::kinds::Kinds;
use crate::options::ServerOptions;
use crate::registry::service_allocator::ServiceAllocator;
use crate::registry::{Planner, Registry};
use crate::server::Router;
use crate::server::grpc::Services;
use crate::server::listeners::Listeners;
use crate::server::rest::Rest;
use crate::server::startup_listener::StartupListener;
use crate::service::ApiService;
use crate::service::namespaces::ServiceHandle;
use crate::storage::encryption::{EncryptedStore, Encryption};
use crate::storage::watch_cache;

/// A running API server.
pub struct Running {
    /// The first address that it listens on.
    pub address: SocketAddr,
    serving: Vec<tokio::task::JoinHandle<()>>,
    store: Arc<dyn Store>,
    audit: Option<Arc<Audit>>,
}

/// Starts the API server and returns when it is ready.
///
/// # Errors
/// What cannot be read, opened or listened on.
pub async fn assemble(flags: &Flags, shell: &Shell) -> anyhow::Result<Running> {
    assemble_with(flags, &ServerOptions::default(), shell).await
}

/// [`assemble`], with other options than the defaults. The shutdown delay is the shell's to apply.
///
/// # Errors
/// As [`assemble`].
pub async fn assemble_with(flags: &Flags, options: &ServerOptions, shell: &Shell) -> anyhow::Result<Running> {
    let choice = Choice::new(&flags.enable_admission_plugins, &flags.disable_admission_plugins)?;
    check_kubelet_authority(flags)?;
    let tls = server_tls(flags, shell)?;
    let startup = StartupListener::new(shell.shutdown.clone());
    let listeners = Listeners::bind(flags.listen(), tls, &startup, flags.request_timeout, &shell.shutdown)?;
    let address = listeners.address;

    let backend = StorageBackend::open((flags, options), address.port(), shell, &startup.peers).await?;
    let (store, history) = storage(&backend, flags, options, shell).await?;
    let cache = watch_cache::start(Arc::clone(&store), shell.shutdown.clone())
        .await
        .context("cannot fill the watch cache")?;
    let kinds = Arc::new(Kinds::new(&Catalogue::built_in()));
    crate::storage::metrics::register(&shell.health, &cache, &kinds);
    let addresses = service_addresses(flags, &cache, shell);
    service_addresses(flags, &cache, shell).start_repair(Arc::clone(&store), shell.shutdown.clone());
    let own_service = addresses.first().context("--service-cluster-ip-range has no usable address")?;
    let planners: Vec<Box<dyn Planner>> = vec![Box::new(addresses)];
    let kubelets = Arc::new(Kubelets::new(kubelet_files(flags)));
    let outward = Arc::new(EgressClient::new(Arc::clone(&cache), Arc::clone(&kubelets)));
    let authorizer = Arc::new(flags.authorization.open(&cache, &shell.clock)?);
    flags.authorization.follow(&authorizer, &cache, &shell.clock, shell.shutdown.clone());
    let converter = Arc::new(Converter::new(Arc::clone(&outward)));
    let service_handle = Arc::new(ServiceHandle::default());
    let dependencies = Dependencies {
        cache: Arc::clone(&cache),
        kinds: Arc::clone(&kinds),
        authorizer: Arc::clone(&authorizer),
        outward: Arc::clone(&outward),
        converter: Arc::clone(&converter),
        namespaces: service_handle.clone(),
    };
    let configuration = admission_configuration(flags, &choice, shell)?.with_default_tolerations(options);
    let admission = Chain::build(&choice, &dependencies, &configuration);
    let clock = Arc::clone(&shell.clock);
    let aggregation = Arc::new(Aggregation::new(Arc::clone(&cache), outward, proxy_identity(flags)));
    let resource_metrics_api =
        ResourceMetrics::new(Arc::clone(&cache), Arc::clone(&kubelets), Arc::clone(&clock));
    let statuses = ComponentStatuses::new(Arc::clone(&cache), Arc::clone(&store), &clock);
    let registry = Registry::new(store, Arc::clone(&cache), kinds, admission, planners, clock, converter)
        .with_store_quota(backend.open_quota(&cache, options.store_quota, shell, &startup.peers).await?)
        .with_history(Arc::clone(&history))
        .with_maker(Box::new(resource_metrics_api))
        .with_maker(Box::new(statuses));

    let authenticator = authenticator(flags, options, &cache, shell)?;
    let flow = flow_control(flags, &cache, shell)?;
    let audit = flags.audit.open(&shell.clock, |register| shell.health.metrics(register))?;
    let filters = RequestFilters {
        limit: limit(flags, &flow),
        deadline: Deadline::new(flags.request_timeout),
        audit: audit.clone(),
    };
    let api_service = Arc::new(ApiService::new(registry, authenticator, authorizer, filters));
    // It is set once, here.
    let _ = service_handle.set(Arc::downgrade(&api_service));
    let connector = Arc::new(Connector::new(Arc::clone(&kubelets)));
    let services = Services::new(&api_service, &connector, &aggregation, backend.member(), &shell.shutdown);
    let advertised = SocketAddr::new(flags.advertise_address, address.port());
    let (health, shutdown) = (shell.health.clone(), shell.shutdown.clone());
    let rest =
        Rest::new(Arc::clone(&api_service), health, shutdown, connector, aggregation.clone(), advertised);
    let router = Router::new(Arc::clone(&api_service), Arc::new(rest), services);

    let settings = (flags, options, backend.servers(advertised, &startup.peers), address.port(), &backend);
    with_built_in_plugins_only(start_controllers(&api_service, &aggregation, own_service, settings, shell))
        .await?;
    if let Some(flow) = &flow {
        let start = bootstrap::flow_control::start(flow, &api_service, shell.shutdown.clone());
        with_built_in_plugins_only(start).await?;
    }
    backend
        .maintain(&cache, kubelets, (flags, address.port()), history.event_keeper(), shell, &startup.peers)
        .await?;
    history.start_maintenance(Arc::clone(&cache), shell.shutdown.clone()).await;
    crate::health_checks::register(shell);
    startup.open(Arc::new(router.with_options(options)), bootstrap::cluster_id(&cache).await?);
    Ok(Running { address, serving: listeners.serving().await?, store: backend.store(), audit })
}

/// Loads the serving certificate and the client CAs, and reloads them when they change.
fn server_tls(flags: &Flags, shell: &Shell) -> anyhow::Result<Arc<ServerTls>> {
    let tls = ServerTls::load_with(
        ServerFiles {
            certificate: flags.tls_cert_file.clone(),
            key: flags.tls_private_key_file.clone(),
            client_ca: given(&flags.client_ca_file).map(Path::to_owned),
            front_proxy_ca: flags.authentication.front_proxies.requestheader_client_ca_file.clone(),
        },
        &flags.tls,
    )?;
    tls.watch(shell.shutdown.clone());
    Ok(tls)
}

/// Creates the bootstrap objects and starts the API server's own controllers.
async fn start_controllers(
    api_service: &Arc<ApiService>,
    aggregation: &Arc<Aggregation>,
    service: IpAddr,
    (flags, options, servers, port, backend): (&Flags, &ServerOptions, Servers, u16, &StorageBackend),
    shell: &Shell,
) -> anyhow::Result<()> {
    let ranges = flags.service_cluster_ip_range.clone();
    let endpoint = Endpoint { ranges, service, port, servers };
    crd::start(api_service, shell.shutdown.clone());
    let authentication = Authentication::read(flags)?;
    let reconciler = options.endpoint_reconciler_type;
    let bootstrap = bootstrap::run(api_service, endpoint, reconciler, authentication, shell.shutdown.clone());
    bootstrap.await.context("cannot create the cluster's bootstrap objects")?;
    legacy_token_tracking::start(api_service, shell.shutdown.clone());
    if let Err(error) = aggregation::register_local(api_service).await {
        tracing::warn!(%error, "cannot register the local APIServices; will retry");
    }
    aggregation::start(aggregation, api_service, shell.shutdown.clone());
    backend.start_alarms(api_service, flags, shell.shutdown.clone());
    if let Some(directory) = &flags.addons_dir {
        let host =
            flags.store.store_member_name.clone().unwrap_or_else(|| flags.advertise_address.to_string());
        crate::addons::start(api_service, directory.clone(), host, shell.shutdown.clone());
    }
    let stopping = shell.shutdown.clone();
    shell.health.ready("shutdown", move || {
        if stopping.has_begun() { Err("the server is stopping".to_owned()) } else { Ok(()) }
    });
    Ok(())
}

impl Running {
    /// Waits until everything is drained, then closes the store.
    ///
    /// # Errors
    /// The store cannot be closed cleanly; it will recover when it is opened.
    pub async fn finished(self) -> anyhow::Result<()> {
        for serving in self.serving {
            serving.await.context("a listener failed")?;
        }
        if let Some(audit) = &self.audit {
            audit.flush().await;
        }
        self.store.close().await.context("cannot close the store")
    }
}

/// The store with encryption at rest applied, and its change history.
async fn storage(
    backend: &StorageBackend,
    flags: &Flags,
    options: &ServerOptions,
    shell: &Shell,
) -> anyhow::Result<(Arc<dyn Store>, Arc<History>)> {
    let encryption = encryption(flags, shell).await?;
    let store = match &encryption {
        Some(encryption) => Arc::new(EncryptedStore::new(backend.store(), Arc::clone(encryption))),
        None => backend.store(),
    };
    let retention =
        Retention { age: flags.store.history_user_retention, size: flags.store.user_history_size() };
    let history =
        History::new(backend.store(), backend.member(), encryption, retention, Arc::clone(&shell.clock));
    Ok((store, Arc::new(history.with_secrets(options.history_secrets))))
}

async fn encryption(flags: &Flags, shell: &Shell) -> anyhow::Result<Option<Arc<Encryption>>> {
    let Some(path) = &flags.encryption_provider_config else { return Ok(None) };
    let encryption = Encryption::load(path).await?;
    if flags.encryption_provider_config_automatic_reload {
        encryption.follow(shell.shutdown.clone());
    }
    let looked = Arc::clone(&encryption);
    shell.health.ready("kms-providers", move || looked.health());
    Ok(Some(encryption))
}

fn service_addresses(flags: &Flags, cache: &Arc<watch_cache::WatchCache>, shell: &Shell) -> ServiceAllocator {
    ServiceAllocator::new(
        flags.service_cluster_ip_range.clone(),
        flags.service_node_port_range.clone(),
        Arc::clone(cache),
        Arc::clone(&shell.clock),
    )
}

fn admission_configuration(flags: &Flags, choice: &Choice, shell: &Shell) -> anyhow::Result<Configuration> {
    let configuration = match &flags.admission_control_config_file {
        Some(path) => Configuration::load(path, &shell.clock)?,
        None => Configuration::default(),
    };
    choice.suits(&configuration)?;
    Ok(configuration)
}

fn tokens(flags: &Flags, cache: &Arc<watch_cache::WatchCache>, shell: &Shell) -> anyhow::Result<Tokens> {
    let issuers = flags.service_account_issuer.clone();
    let audiences =
        if flags.api_audiences.is_empty() { issuers.clone() } else { flags.api_audiences.clone() };
    Tokens::load(
        (&flags.service_account_signing_key_file, &flags.service_account_key_file),
        Issuing { issuers, keys_url: keys_url(flags), audiences },
        Arc::clone(cache),
        Arc::clone(&shell.clock),
    )
}

fn flow_control(
    flags: &Flags,
    cache: &Arc<watch_cache::WatchCache>,
    shell: &Shell,
) -> anyhow::Result<Option<Arc<FlowControl>>> {
    if !flags.enable_priority_and_fairness {
        return Ok(None);
    }
    let seats = u64::from(flags.max_requests_inflight) + u64::from(flags.max_mutating_requests_inflight);
    anyhow::ensure!(
        seats > 0,
        "--max-requests-inflight and --max-mutating-requests-inflight must not both be 0 with priority and fairness"
    );
    let flow = FlowControl::new(Arc::clone(cache), seats, Arc::clone(&shell.clock));
    shell.health.metrics(|registry| flow.register(registry));
    Ok(Some(flow))
}

fn limit(flags: &Flags, flow: &Option<Arc<FlowControl>>) -> Limit {
    let count = |flag: u32| usize::try_from(flag).unwrap_or(usize::MAX);
    match flow {
        Some(flow) => Limit::Fair(Arc::clone(flow)),
        None => Limit::Plain(InFlight::new(
            count(flags.max_requests_inflight),
            count(flags.max_mutating_requests_inflight),
        )),
    }
}

/// Where the public keys of service account tokens are served.
fn keys_url(flags: &Flags) -> String {
    let own = || {
        let address = SocketAddr::new(flags.advertise_address, flags.secure_port);
        format!("https://{address}/openid/v1/jwks")
    };
    flags.service_account_jwks_uri.clone().unwrap_or_else(own)
}

/// What proves to extension API servers that this is the API server.
fn proxy_identity(flags: &Flags) -> Option<(Material, Material)> {
    let file = |path: &Option<std::path::PathBuf>| path.clone().map(Material::File);
    Some((file(&flags.proxy_client_cert_file)?, file(&flags.proxy_client_key_file)?))
}

/// The file is read again for each connection, where its absence would only break logs and exec.
fn check_kubelet_authority(flags: &Flags) -> anyhow::Result<()> {
    let Some(path) = given(&flags.kubelet_certificate_authority) else { return Ok(()) };
    let pem = Material::File(path.to_owned()).read().context("--kubelet-certificate-authority")?;
    anyhow::ensure!(
        String::from_utf8_lossy(&pem).contains("-----BEGIN CERTIFICATE-----"),
        "--kubelet-certificate-authority: {} holds no PEM certificate",
        path.display()
    );
    Ok(())
}

/// Unlike upstream, kubelets are always verified: without any CA, none is trusted.
fn kubelet_files(flags: &Flags) -> ClientFiles {
    let file = |path: &Path| given(path).map(|path| Material::File(path.to_owned()));
    let authority = file(&flags.kubelet_certificate_authority).or_else(|| file(&flags.client_ca_file));
    ClientFiles {
        trust: Trust::Authority(authority.unwrap_or(Material::Bytes(Vec::new()))),
        identity: file(&flags.kubelet_client_certificate).zip(file(&flags.kubelet_client_key)),
        server_name: None,
    }
}

fn authenticator(
    flags: &Flags,
    options: &ServerOptions,
    cache: &Arc<watch_cache::WatchCache>,
    shell: &Shell,
) -> anyhow::Result<Authenticator> {
    let tokens = Arc::new(tokens(flags, cache, shell)?.with_lifetimes(TokenLifetimes::new(options)));
    let external = flags.authentication.open(&flags.service_account_issuer, &shell.clock)?;
    let bootstrap = flags.enable_bootstrap_token_auth.then(|| BootstrapTokens::new(Arc::clone(cache)));
    let authenticator = Authenticator::new(tokens, bootstrap, external, Arc::clone(&shell.clock));
    let token_file = flags.authentication.token_auth_file.as_deref().map(TokenFile::load).transpose()?;
    Ok(authenticator
        .with_token_file(token_file)
        .with_revocations(Revocations::start(cache, shell.shutdown.clone())))
}
