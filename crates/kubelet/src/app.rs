//! Wires the kubelet's components together and runs them.

mod cluster;
mod topology;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use api::types::core::v1::Node;
use client::checkpoint::Checkpoint;
use container_runtime::cgroups::Cgroups;
use container_runtime::cgroups::driver::is_systemd_running;
use container_runtime::config::CriConfig;
use container_runtime::containerd::Containerd;
use container_runtime::images::archive;
use container_runtime::images::registry::Registries;
use container_runtime::images::store::ImageStore;
use container_runtime::oci::security_modules::SecurityModules;
use container_runtime::runtime::etc_files::Dns;
use container_runtime::runtime::handlers::Handlers;
use container_runtime::runtime::{self, Runtime};
use daemon::shell::Shell;
use tokio::sync::mpsc::Receiver;

use crate::cluster::{Cluster, PodChange, Source};
use crate::command_line::{CommandLine, Tuning};
use crate::flags::{Flags, SwapBehavior};
use crate::host::thresholds::Threshold;
use crate::metrics::Metrics;
use crate::network::{self, Network};
use crate::node::duplicate::Uniqueness;
use crate::node::eviction::{self, EvictionManager};
use crate::node::{self, Identity, shutdown};
use crate::plugin_manager::{self, Registrar, Registrars};
use crate::pods::images::ImageManager;
use crate::pods::images::credential_providers::CredentialProviders;
use crate::pods::images::gc::{self, ImageGc};
use crate::pods::images::peers::Peers;
use crate::pods::sources;
use crate::pods::status::manager::StatusManager;
use crate::pods::worker::manager::PodManager;
use crate::pods::worker::task::Dependencies;
use crate::resource_managers::allocation::Allocations;
use crate::resource_managers::allocation::admission::NodeFacts;
use crate::resource_managers::devices::DeviceManager;
use crate::resource_managers::devices::dra::{DraManager, RETURN};
use crate::resource_managers::topology_manager::state_file;
use crate::server;
use crate::stats::{StatsProvider, machine_info};
use crate::volumes::csi::Csi;
use crate::volumes::csi::drivers::Drivers;
use crate::volumes::{VolumeManager, trash};

/// Time between tries to reach containerd.
const CONTAINERD_RETRY: Duration = Duration::from_millis(100);
/// How often volumes are looked for that no pod has any more.
const SWEEP: Duration = Duration::from_secs(100);

/// [`run_with`] the defaults of the flags that [`Flags`] lacks.
///
/// # Errors
/// As [`run_with`].
pub async fn run(flags: Flags, shell: Shell) -> anyhow::Result<()> {
    run_with(flags.into(), shell).await
}

/// Runs a kubelet until shutdown. Containers go on without it.
///
/// # Errors
/// When something that it cannot work without is missing.
pub async fn run_with(command_line: CommandLine, shell: Shell) -> anyhow::Result<()> {
    let CommandLine { flags, tuning } = command_line;
    prepare_host(&flags)?;
    let name = flags.node_name();
    let addresses = node_addresses(&flags)?;
    let checkpoint = Checkpoint::open_or_remove(&flags.root_dir, tuning.offline_boot)?;
    let cluster = cluster::connect(&flags, &name, checkpoint.clone())?;

    let Some(containerd) = connect(&flags, &shell).await else { return Ok(()) };
    let cgroups = cgroups(&flags, &tuning)?;
    let handlers = runtime_handlers(&flags, &cgroups)?;
    let containerd = containerd
        .with_snapshotter(handlers.config().snapshotter())
        .with_lease_owner(flags.root_dir.display().to_string());
    let registries = registries(&flags, handlers.config())?;
    let images =
        containerd.image_directory(containerd.snapshotter()).await.unwrap_or_else(|| flags.root_dir.clone());
    let thresholds = thresholds(&flags, &images)?;
    let version = containerd.version().await?;
    let identity = Identity::of(&flags, &name, &addresses, version, thresholds.clone())?.with_tuning(&tuning);
    let unique = Uniqueness::check(&identity, &flags.root_dir, Arc::clone(&cluster), shell.shutdown.clone())?;
    let machine = machine(&flags, &cgroups, handlers.config());
    let allocations = allocations(&flags, &name, &identity, &cgroups, machine.confinement)?;
    follow_node(cluster.as_ref(), Arc::clone(&allocations));

    let network = network(&flags).with_checkpoint(checkpoint.clone(), &name);
    let settings = runtime_settings(&flags, images.clone(), handlers)?;
    let runtime = Runtime::new(containerd.clone(), settings, machine, network.clone(), cgroups)
        .with_resolv_conf(flags.resolv_conf.clone())
        .with_seccomp_default(flags.seccomp_default);
    let store = ImageStore::new(containerd);
    import_archives(&flags, &store).await;
    let collector =
        ImageGc::new(store.clone(), image_gc_policy(&flags)?, images.clone(), &name, Arc::clone(&cluster));
    let plugins = Plugins::new(&flags, &name, &cluster);

    let tools = Arc::new(Dependencies {
        metrics: Metrics::new(runtime.operations()),
        runtime,
        images: image_manager(&flags, store, registries, peers(&flags, &name, &cluster)?)?,
        volumes: plugins.volumes(&flags.root_dir, &cluster, &allocations),
        cluster: Arc::clone(&cluster),
        writer: StatusManager::start(Arc::clone(&cluster)),
        allocations,
        devices: Arc::clone(&plugins.devices),
        claims: Arc::clone(&plugins.claims),
        placement: topology::placement(&flags, &identity)?,
        addresses,
    });
    let pods = PodManager::new(tools, &name);
    register_health(&shell, &pods);
    let figures = StatsProvider::new(Arc::clone(&pods));
    let eviction_settings = eviction_settings(&flags, &name, thresholds, images);
    let trash = keep_trash(&flags, &eviction_settings, &pods.tools().volumes);
    let evictor = EvictionManager::new(eviction_settings, Arc::clone(&figures), Arc::clone(&collector));

    let shutdown = tokio::sync::watch::Sender::new(false);
    let (pressure, devices) = (evictor.conditions(), plugins.devices.counts());
    let signs = node::NodeSignals { pressure, devices, shutdown: shutdown.subscribe() };
    let from_api = sources::after(unique.clone().wait(tuning.offline_boot), cluster.watch_pods());
    let mut tasks = vec![
        daemon::tasks::spawn("pods", Arc::clone(&pods).run(sources(&flags, &name, from_api))),
        daemon::tasks::spawn("plugins", plugins.follow(&flags.root_dir)),
        daemon::tasks::spawn("volumes", sweep(pods.tools().volumes.clone())),
        daemon::tasks::spawn("assignments", serve_pod_resources(Arc::clone(&pods), flags.root_dir.clone())),
        daemon::tasks::spawn("cri", server::cri::serve(Arc::clone(&figures), network.clone())),
        daemon::tasks::spawn("eviction", evictor.run()),
        daemon::tasks::spawn("trash", unique.clone().then(trash)),
        daemon::tasks::spawn("images", collector.run()),
        daemon::tasks::spawn("shares", Arc::clone(&pods).share_processors()),
        daemon::tasks::spawn("cpu-state", publish_cpu_state(Arc::clone(&pods), flags.root_dir.clone())),
        daemon::tasks::spawn("figures", Arc::clone(&figures).follow()),
        daemon::tasks::spawn("shutdown", shutdown::follow(Arc::clone(&pods), periods(&flags), shutdown)),
        daemon::tasks::spawn("oom", node::oom::follow(name, cluster)),
    ];
    if flags.kubeconfig.is_some() {
        let node = node::Reporter::new(identity, network, Arc::clone(&pods), signs);
        tasks.push(daemon::tasks::spawn("node", unique.then(node.run())));
    } else {
        let network = network.with_uplink(&pods.tools().addresses);
        network.ensure_configuration(&flags.pod_cidr).context("configure the pod network")?;
    }
    serve_until_shutdown(&CommandLine { flags, tuning }, figures, shell, tasks, checkpoint).await
}

/// The addresses of `--node-ip`, or else the detected one.
fn node_addresses(flags: &Flags) -> anyhow::Result<Vec<std::net::IpAddr>> {
    let fixed = flags.fixed_node_ips();
    anyhow::ensure!(
        flags.node_ip.len() < 2 || fixed == flags.node_ip,
        "a dual-stack --node-ip needs two addresses; 0.0.0.0 and :: are only valid alone"
    );
    if fixed.is_empty() {
        return Ok(crate::network::uplink::detect(None, flags.prefers_ipv6()).into_iter().collect());
    }
    Ok(fixed)
}

async fn import_archives(flags: &Flags, store: &ImageStore) {
    if let Some(directory) = &flags.image_archives {
        archive::import_directory(store, directory).await;
    }
}

fn prepare_host(flags: &Flags) -> anyhow::Result<()> {
    if flags.tune_kernel {
        crate::host::kernel::tune();
    }
    directories(&flags.root_dir)
}

async fn serve_until_shutdown(
    command_line: &CommandLine,
    stats: Arc<StatsProvider>,
    shell: Shell,
    tasks: Vec<tokio::task::JoinHandle<()>>,
    checkpoint: Option<Checkpoint>,
) -> anyhow::Result<()> {
    let served = server::serve_with(command_line, stats, shell.clone()).await?;
    shell.ready();
    shell.shutdown.begun().await;
    for task in tasks {
        task.abort();
    }
    if let Some(checkpoint) = checkpoint {
        checkpoint.save().await;
    }
    match served {
        Some(served) => served.await.context("server"),
        None => Ok(()),
    }
}

/// Selects the cgroup driver and creates the cgroups of the QoS classes.
fn cgroups(flags: &Flags, tuning: &Tuning) -> anyhow::Result<Cgroups> {
    let cgroups = Cgroups::detect("/sys/fs/cgroup".as_ref(), &flags.cgroup_root)
        .with_pod_pids(Some(flags.pod_max_pids).filter(|most| *most > 0))
        .with_cfs_quota(tuning.cpu_cfs_quota, tuning.cpu_cfs_quota_period)
        .with_driver(flags.cgroup_driver, is_systemd_running())?;
    tracing::info!(driver = cgroups.driver_name(), version = ?cgroups.version(), "using cgroups");
    cgroups.ensure_tree().context("create the cgroups of pods")?;
    Ok(cgroups)
}

/// Drivers of volumes and devices.
struct Plugins {
    csi: Csi,
    devices: Arc<DeviceManager>,
    claims: Arc<DraManager>,
}

impl Plugins {
    fn new(flags: &Flags, name: &str, cluster: &Arc<dyn Cluster>) -> Self {
        let drivers = Drivers::new(Arc::clone(cluster), name);
        Self {
            csi: Csi::new(flags.root_dir.clone(), name, Arc::clone(cluster), drivers),
            devices: DeviceManager::new(&flags.root_dir),
            claims: DraManager::new(&flags.root_dir, name, Arc::clone(cluster)),
        }
    }

    fn volumes(
        &self,
        root: &Path,
        cluster: &Arc<dyn Cluster>,
        allocations: &Arc<Allocations>,
    ) -> VolumeManager {
        VolumeManager::new(root.to_owned(), Arc::clone(cluster), Arc::clone(allocations), self.csi.clone())
    }

    /// Lets them register, for ever.
    fn follow(self, root: &Path) -> impl Future<Output = ()> + use<> {
        let registrars: Registrars = [
            ("CSIPlugin", Arc::clone(self.csi.drivers()) as Arc<dyn Registrar>),
            ("DevicePlugin", Arc::clone(&self.devices) as Arc<dyn Registrar>),
            ("DRAPlugin", Arc::clone(&self.claims) as Arc<dyn Registrar>),
        ]
        .into();
        let registry = plugin_manager::follow(root.join("plugins_registry"), registrars);
        let counting = Arc::clone(self.csi.drivers()).keep_counting();
        let tidying = self.claims.withdraw_absent(RETURN);
        async move { tokio::join!(registry, counting, serve_devices(self.devices), tidying).0 }
    }
}

/// Takes down, now and then, what no pod has any more.
async fn sweep(volumes: VolumeManager) {
    let mut ticks = tokio::time::interval(SWEEP);
    loop {
        ticks.tick().await;
        volumes.sweep().await;
    }
}

/// Erases old deleted volumes before their disk reaches a threshold of eviction or image garbage collection.
fn keep_trash(
    flags: &Flags,
    eviction: &eviction::Settings,
    volumes: &VolumeManager,
) -> impl Future<Output = ()> + use<> {
    let reserve = trash::Reserve {
        thresholds: eviction.thresholds.clone(),
        image_gc_high: flags.image_gc_high_threshold,
    };
    let settings =
        trash::Settings { node: eviction.node.clone(), reserve, images: eviction.disks[1].clone() };
    Arc::clone(volumes.trash()).run(settings)
}

/// When unused images go.
fn image_gc_policy(flags: &Flags) -> anyhow::Result<gc::Limits> {
    let limits = gc::Limits {
        high: flags.image_gc_high_threshold,
        low: flags.image_gc_low_threshold,
        least_age: flags.minimum_image_ttl_duration,
        greatest_age: Some(flags.image_maximum_gc_age).filter(|age| !age.is_zero()),
    };
    limits.checked().map_err(anyhow::Error::msg)
}

/// Files and programs that know passwords of registries.
fn providers(flags: &Flags) -> anyhow::Result<CredentialProviders> {
    let providers = match (&flags.image_credential_provider_config, &flags.image_credential_provider_bin_dir)
    {
        (Some(file), Some(directory)) => CredentialProviders::read(file, directory)?,
        _ => CredentialProviders::default(),
    };
    let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
    Ok(providers.with_files(&flags.root_dir, &home))
}

/// Images, and all that they come from.
fn image_manager(
    flags: &Flags,
    store: ImageStore,
    registries: Registries,
    peers: Option<Peers>,
) -> anyhow::Result<ImageManager> {
    Ok(ImageManager::new(store, registries).with_providers(providers(flags)?).with_peers(peers))
}

/// Other nodes that are asked for images.
fn peers(flags: &Flags, name: &str, cluster: &Arc<dyn Cluster>) -> anyhow::Result<Option<Peers>> {
    let Some(kubeconfig) = flags.kubeconfig.as_ref().filter(|_| flags.share_images != "none") else {
        return Ok(None);
    };
    let session = client::kubeconfig::Session::from_file(kubeconfig)?;
    anyhow::ensure!(session.trust.authority().is_some(), "--share-images needs a CA in the kubeconfig");
    let files = client::ClientFiles { server_name: None, ..session.files() };
    Ok(Some(Peers::new(Arc::clone(cluster), name, files, flags.share_images == "by-name")))
}

/// Makes the directories that drivers mount into their pods, and expect to be there. They hold tokens
/// and Secrets, so other local users are kept out, also where an older kubelet made them.
fn directories(root: &Path) -> anyhow::Result<()> {
    for name in ["pods", "plugins"] {
        let path = root.join(name);
        std::fs::create_dir_all(&path)
            .and_then(|()| std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o750)))
            .with_context(|| format!("create {}", path.display()))?;
    }
    Ok(())
}

/// When the node is short of something.
fn thresholds(flags: &Flags, images: &Path) -> anyhow::Result<Vec<Threshold>> {
    let has_image_disk = eviction::are_apart([images, &flags.root_dir]);
    crate::host::thresholds::thresholds(
        &flags.eviction_hard,
        &flags.eviction_soft,
        &flags.eviction_soft_grace_period,
        &flags.eviction_minimum_reclaim,
        has_image_disk,
    )
    .map_err(anyhow::Error::msg)
}

/// What the node can promise to pods; they are held to it together.
fn allocations(
    flags: &Flags,
    name: &str,
    identity: &node::Identity,
    cgroups: &Cgroups,
    confinement: SecurityModules,
) -> anyhow::Result<Arc<Allocations>> {
    let machine = identity.machine(&flags.root_dir, Vec::new());
    let allocatable = identity.allocatable(&machine);
    let cpu = allocatable.get("cpu").copied().unwrap_or_default();
    // Without a reservation the eviction of pods is the limit, and not the kernel.
    let is_reserved =
        [&flags.kube_reserved, &flags.system_reserved].iter().any(|one| one.0.contains_key("memory"));
    let memory = identity.unreserved(&machine).get("memory").copied().filter(|_| is_reserved);
    cgroups.enforce(cpu, memory).context("enforce node allocatable")?;
    let (labels, taints) = identity.marks();
    let allocations = Arc::new(Allocations::default());
    allocations.set_node(NodeFacts {
        name: name.to_owned(),
        labels,
        taints,
        allocatable,
        unsafe_sysctls: flags.allowed_unsafe_sysctls.clone(),
        pinned: pinned(flags),
        has_apparmor: confinement.apparmor,
        has_selinux: confinement.selinux,
        ..NodeFacts::default()
    });
    Ok(allocations)
}

/// Keeps the labels and taints current by which Pods are admitted and volumes mounted.
fn follow_node(cluster: &dyn Cluster, allocations: Arc<Allocations>) {
    cluster.watch_node(Box::new(move |node: &Node| {
        allocations.change_node(|facts| {
            facts.labels = node.metadata.labels.clone().unwrap_or_default();
            facts.taints = node.spec.as_ref().and_then(|spec| spec.taints.clone()).unwrap_or_default();
        });
    }));
}

/// Resources that guaranteed pods keep as much of as they were given, and why.
fn pinned(flags: &Flags) -> Vec<(String, String)> {
    let policies = [
        ("cpu", "CPU", &flags.cpu_manager_policy, "static"),
        ("memory", "Memory", &flags.memory_manager_policy, "Static"),
    ];
    let pinning = policies.into_iter().filter(|(_, _, policy, pinning)| policy == pinning);
    pinning
        .map(|(name, title, policy, _)| (name.to_owned(), format!("{title} Manager policy {policy:?}")))
        .collect()
}

/// Serves device plugins. Without them a node still runs pods.
async fn serve_devices(devices: Arc<DeviceManager>) {
    if let Err(error) = devices.serve().await {
        tracing::error!(%error, "device plugins cannot register");
    }
}

/// Shows how the kubelet is, and how long it takes for what.
fn register_health(shell: &Shell, pods: &Arc<PodManager>) {
    shell.health.metrics(|registry| pods.tools().metrics.register(registry));
    let pods = Arc::clone(pods);
    let check =
        move || if pods.are_known() { Ok(()) } else { Err("Pod sources have not synced yet".to_owned()) };
    shell.health.ready("pods", check);
}

async fn publish_cpu_state(pods: Arc<PodManager>, root: PathBuf) {
    state_file::publish(&pods.tools().placement, &root).await;
}

/// Tells monitoring who has which devices. Without that a node still runs pods.
async fn serve_pod_resources(pods: Arc<PodManager>, root: PathBuf) {
    if let Err(error) = crate::server::pod_resources::serve(pods, &root).await {
        tracing::error!(%error, "cannot serve the PodResources API");
    }
}

/// Where pods come from.
fn sources(flags: &Flags, name: &str, from_api: Receiver<PodChange>) -> Receiver<PodChange> {
    let files = match &flags.pod_manifest_path {
        Some(path) => sources::files::watch(path.clone(), name),
        None => crate::cluster::empty_source(Source::Files),
    };
    sources::merge(vec![files, from_api])
}

/// Waits until containerd answers: it may start after us, or again while we
/// start. `None` if we are told to stop first.
async fn connect(flags: &Flags, shell: &Shell) -> Option<Containerd> {
    let socket = flags.containerd_socket();
    let mut said = false;
    loop {
        let connected = async {
            let containerd = Containerd::connect(&socket, &flags.containerd_namespace).await?;
            containerd.ensure_namespace().await?;
            Ok::<_, container_runtime::containerd::RuntimeError>(containerd)
        };
        match connected.await {
            Ok(containerd) => return Some(containerd),
            Err(error) if said => tracing::debug!(%error, "containerd is not reachable yet"),
            Err(error) => {
                tracing::warn!(error = api::text::chain(&error), "waiting for containerd");
                said = true;
            }
        }
        tokio::select! {
            () = shell.shutdown.begun() => return None,
            () = tokio::time::sleep(CONTAINERD_RETRY) => {}
        }
    }
}

fn network(flags: &Flags) -> Network {
    Network::new(network::Settings {
        bin_dirs: flags.cni_bin_dir.clone(),
        conf_dir: flags.cni_conf_dir.clone(),
        cache_dir: flags.cni_cache_dir.clone(),
        bridge: flags.cni_bridge.clone(),
        mtu: flags.network_plugin_mtu,
    })
    .with_proxy(flags.pod_network_backend, flags.pod_network_dir.clone())
}

fn machine(flags: &Flags, cgroups: &Cgroups, config: &CriConfig) -> container_runtime::oci::HostInfo {
    let mut machine = machine_info::machine(cgroups, &flags.root_dir);
    if flags.memory_swap_behavior == SwapBehavior::LimitedSwap {
        if machine.memory.swap.is_none() {
            tracing::warn!("ignoring LimitedSwap, which needs cgroup v2");
        }
        machine.memory.swap = machine.memory.swap.map(|_| machine_info::swap());
    }
    if machine.confinement.selinux && !config.enables_selinux() {
        tracing::warn!("SELinux does not confine containers, because containerd's enable_selinux is off");
        machine.confinement.selinux = false;
    }
    let loaded = machine.confinement.load_default_profile();
    machine.confinement.apparmor =
        machine.confinement.apparmor && machine_info::keeps_apparmor(loaded, config.disables_apparmor());
    if machine.confinement.selinux {
        plugin_manager::label_directories(&flags.root_dir);
    }
    machine
}

/// When pods are evicted, and for which disks.
fn eviction_settings(
    flags: &Flags,
    name: &str,
    thresholds: Vec<Threshold>,
    images: PathBuf,
) -> eviction::Settings {
    eviction::Settings {
        node: name.to_owned(),
        thresholds,
        transition: flags.eviction_pressure_transition_period,
        longest_grace: flags.eviction_max_pod_grace_period,
        disks: [flags.root_dir.clone(), images],
    }
}

const fn periods(flags: &Flags) -> shutdown::Periods {
    shutdown::Periods {
        all: flags.shutdown_grace_period,
        critical: flags.shutdown_grace_period_critical_pods,
    }
}

fn runtime_settings(flags: &Flags, images: PathBuf, handlers: Handlers) -> anyhow::Result<runtime::Settings> {
    let program = std::env::current_exe().context("locate the kubelet's executable")?;
    let logger = program.with_file_name(kubelet_logger::PROGRAM);
    anyhow::ensure!(
        logger.exists(),
        "{} is missing; install it in the kubelet's directory",
        logger.display()
    );
    Ok(runtime::Settings {
        root: flags.root_dir.clone(),
        state: flags.state_dir.clone(),
        logs: flags.pod_logs_dir.clone(),
        program,
        logger,
        max_back_off: u32::try_from(flags.max_container_restart_period.as_secs()).unwrap_or(u32::MAX),
        log_max_size: flags.container_log_max_size,
        log_max_files: flags.container_log_max_files,
        dns: Dns {
            servers: flags.cluster_dns.iter().map(ToString::to_string).collect(),
            domain: flags.cluster_domain.clone(),
            host: String::new(),
        },
        handlers,
        images,
        begun: container_runtime::time::now(),
    })
}

/// Reads containerd's configuration, and warns of settings that have no effect.
fn runtime_handlers(flags: &Flags, cgroups: &Cgroups) -> anyhow::Result<Handlers> {
    let handlers = Handlers::read(&flags.containerd_config, &flags.oci_runtime)?;
    for setting in &handlers.config().ignored {
        tracing::warn!(setting, "ignoring an unsupported setting in containerd's configuration");
    }
    if handlers.config().wants_systemd_cgroup() && !cgroups.uses_systemd() {
        tracing::warn!("ignoring SystemdCgroup in containerd's configuration; use --cgroup-driver=systemd");
    }
    Ok(handlers)
}

fn registries(flags: &Flags, config: &CriConfig) -> anyhow::Result<Registries> {
    let mut directories = flags.registry_config_dir.clone().into_os_string();
    if !config.registry_config_path().is_empty() {
        directories.push(format!(":{}", config.registry_config_path()));
    }
    let mut registries = Registries {
        plain_http: flags.insecure_registry.clone(),
        config: Some(directories.into()),
        ..Registries::default()
    };
    for entry in &flags.registry_mirror {
        let (registry, mirror) = entry
            .split_once('=')
            .with_context(|| format!("registry mirror {entry:?} is not REGISTRY=MIRROR"))?;
        registries.mirrors.entry(registry.to_owned()).or_default().push(mirror.to_owned());
    }
    Ok(registries)
}
