//! `kubeadm init`: makes this host the control plane of a new cluster, and its
//! first node.
//!
//! Phases have upstream's names and order, as far as there is the same to do.
//! The control plane runs as systemd units beside the pods, not in pods, so it
//! is not in their way and the host takes pods like any other; with
//! `--taint-control-plane` it does not.

mod credentials;
mod join_control_plane;
mod roles;
mod upload_certs;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use api::types::core::v1::{ConfigMap, Node, Secret};
use client::{Client, DeleteOptions, Patch, Session};
use daemon::Clock;
use serde_json::json;

use crate::cluster::addons::{self, DnsServers};
use crate::cluster::backup;
use crate::cluster::bootstrap_token::{self, Token, TokenSpec};
use crate::cluster::configuration::{CONFIG_MAP, Cluster};
use crate::cluster::daemons::Daemon;
use crate::cluster::extra_args::{self, ExtraArgs};
use crate::cluster::features::{self, Feature, Features};
use crate::cluster::network::{self, NetworkConfig};
use crate::cluster::{cert_sans, cluster_info};
use crate::commands::change::{Change, Systemd};
use crate::commands::token;
use crate::host::installation::Installation;
use crate::host::journal::COMMAND;
use crate::host::preflight::{self, Role};
use crate::host::server_list;
use crate::host::{self, Host};
use crate::layout::STORE_BOOTSTRAP_FILE;
use crate::os::files;

pub use crate::host::node::admin;
pub(crate) use credentials::bare;
pub use credentials::make as make_credentials;
pub(crate) use join_control_plane::{COMMAND as JOIN_CONTROL_PLANE, join_with as join_control_plane_with};
pub use join_control_plane::{join as join_control_plane, next_steps as next_steps_after_join};
pub use roles::{ensure as ensure_roles, mark_upgraded, retire_legacy_bindings};
pub use upload_certs::{CertificateKey, upload as upload_certificates};

const CONTROL_PLANE_TAINT: &str = "node-role.kubernetes.io/control-plane";

/// What to make.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where this host is reached.
    pub address: IpAddr,
    /// The API server's port.
    pub port: u16,
    /// Further names and addresses of the API server.
    pub extra_names: Vec<String>,
    /// What all members agree on.
    pub cluster: Cluster,
    /// This host as a node.
    pub node_name: String,
    /// The token with which nodes join.
    pub token: Token,
    /// Its life; zero: for ever.
    pub token_life: Duration,
    /// Whether the token is kept out of the output.
    pub hides_token: bool,
    /// Whether pods stay away from this host.
    pub taint: bool,
    /// Archives of images that are loaded at start.
    pub images: Option<PathBuf>,
    /// Preflight checks that are only warnings.
    pub ignored: Vec<String>,
    /// `HOST:PORT` of an API server whose cluster this control plane joins.
    pub joins: Option<String>,
}

/// Choices for a new control plane beside its [`Options`].
#[derive(Clone, Debug)]
pub struct Setup {
    /// The enabled features.
    pub features: Features,
    /// Whether the operator chose the address, which then never changes by itself.
    pub pins_address: bool,
    /// The network settings.
    pub network: NetworkConfig,
    /// The operator's own daemon flags.
    pub extra_args: ExtraArgs,
}

impl Default for Setup {
    fn default() -> Self {
        Self {
            features: features::all_but(&[]),
            pins_address: true,
            network: NetworkConfig::default(),
            extra_args: ExtraArgs::default(),
        }
    }
}

impl Options {
    /// The control plane's daemons, the API server first, and those of the node, without optional features.
    #[must_use]
    pub fn daemons(&self, host: &Host) -> (Vec<Daemon>, Vec<Daemon>) {
        let mut all =
            self.installation(host, &Setup { features: Features::new(), ..Setup::default() }).daemons();
        // The caller starts these itself, perhaps for a new cluster.
        all.iter_mut().for_each(|daemon| daemon.flags.retain(|(flag, _)| flag != "store-bootstrap-file"));
        all.into_iter().partition(|daemon| !["kubelet", "kube-proxy"].contains(&daemon.name))
    }

    /// The installation that these options describe.
    #[must_use]
    pub fn installation(&self, host: &Host, setup: &Setup) -> Installation {
        let mut plane = host.control_plane(&self.node_name, self.address, self.port, &self.cluster);
        plane.joins = self.joins.clone();
        Installation {
            host: host.clone(),
            node: host.node(&self.node_name, self.address, &self.cluster, self.images.clone()),
            control_plane: Some(plane),
            features: setup.features.clone(),
            network: setup.network.clone(),
            extra_args: host::static_pods::enable(host, setup.extra_args.clone()),
            detects_address: !setup.pins_address
                && setup.network.secondary_node_ip.is_none()
                && host::default_route_address() == Some(self.address),
        }
    }

    /// `HOST:PORT` of this host's API server.
    #[must_use]
    pub fn own_endpoint(&self) -> String {
        SocketAddr::new(self.address, self.port).to_string()
    }

    /// The options that certificates and the store depend on, which a resumed command must repeat.
    fn fixed(&self, command: &str, host: &Host) -> Vec<(&'static str, String)> {
        vec![
            (COMMAND, command.to_owned()),
            ("node name", self.node_name.clone()),
            ("address", self.own_endpoint()),
            ("certificate directory", host.pki.display().to_string()),
            ("control plane endpoint", self.cluster.endpoint.clone()),
            ("DNS domain", self.cluster.dns_domain.clone()),
        ]
    }

    fn join_endpoint(&self) -> String {
        self.cluster.shared_endpoint().map_or_else(|| self.own_endpoint(), str::to_owned)
    }

    fn role(&self) -> Role {
        Role {
            address: self.address,
            ports: vec![self.port, 10_250],
            local_ports: vec![10_248, 10_254, 10_256, 10_257, 10_259],
            serves_dns: true,
            programs: vec![
                "kube-apiserver",
                "kube-scheduler",
                "kube-controller-manager",
                "kube-dns",
                "kubelet",
                "kubelet-logger",
                "kube-proxy",
            ],
        }
    }
}

/// Makes the cluster, and returns what to type next.
///
/// # Errors
/// What could not be made, and what to do about it.
pub async fn init(
    host: &Host,
    options: &Options,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<String> {
    init_with(host, options, &Setup::default(), clock, say).await
}

/// Like [`init`], with a choice of features.
///
/// # Errors
/// As [`init`].
pub async fn init_with(
    host: &Host,
    options: &Options,
    setup: &Setup,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<String> {
    let mut fixed = options.fixed("init", host);
    fixed.extend([
        ("pod CIDR", setup.network.pod_cidrs.clone()),
        ("Service CIDR", setup.network.service_cidrs.clone()),
        ("extra SANs", options.extra_names.join(",")),
        ("features", features::list(&setup.features)),
    ]);
    let mut change = open(host, "init", clock, say)?;
    let is_resumed = change.journal().resumes(&fixed)?;
    if is_resumed {
        say("[init] Resuming an unfinished kubeadm init");
    } else if let Some(server) = running_cluster(host).await {
        say("[init] This host is the control plane of a running cluster already; nothing was changed");
        return Ok(format!(
            "The API server is at {server}. To add a node:\n\n  kubeadm token create --print-join-command\n\n\
             To remove everything of the cluster from this host: kubeadm reset"
        ));
    }
    check_attempt(host, options, is_resumed, say)?;
    let installation = options.installation(host, setup);
    installation.check(&ExtraArgs::default().changed_by(&setup.extra_args)?)?;
    change.begin_install(&fixed)?;
    credentials::make(host, options, clock.now(), say)?;
    let client = admin(host)?;
    // The API server may create a store this once.
    let permit = Path::new(STORE_BOOTSTRAP_FILE);
    files::write(permit, "", 0o600)?;
    let seed = async || {
        files::remove(permit)?;
        seed(&client, host, options, setup, clock, say).await
    };
    change.install(&installation, seed).await.and(files::remove(permit))?;
    mark_control_plane(&installation, &client, options.taint, say).await?;
    create_token(&client, options, clock, say).await?;
    upload_config(&client, options, setup, say).await?;
    change.finish_install()?;
    next_steps(host, options, &setup.network)
}

/// Begins a command that installs this host.
pub(crate) fn open<'a>(
    host: &Host,
    phase: &'static str,
    clock: &'a dyn Clock,
    say: &'a dyn Fn(&str),
) -> anyhow::Result<Change<Systemd<'a>>> {
    anyhow::ensure!(
        nix::unistd::Uid::effective().is_root(),
        "[ERROR IsPrivilegedUser]: user is not running as root"
    );
    Change::open(host, Systemd { phase, clock, say })
}

/// Creates the objects of a new cluster.
async fn seed(
    client: &Client,
    host: &Host,
    options: &Options,
    setup: &Setup,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    say("[wait-control-plane] The control plane is ready");
    say("[bootstrap-token] Configuring RBAC for TLS bootstrapping");
    roles::ensure(client).await?;
    say("[bootstrap-token] Creating the \"cluster-info\" ConfigMap in \"kube-public\"");
    let authority = std::fs::read_to_string(host.pki.join("ca.crt")).context("cannot read ca.crt")?;
    cluster_info::publish(client, &options.join_endpoint(), &authority).await?;
    if setup.network.has(Feature::Dns) {
        say("[addons] Creating the kube-dns Service");
        let servers = DnsServers::OnControlPlanes { first: options.address };
        addons::publish_dns_on_port(
            client,
            options.cluster.dns_address(),
            servers,
            setup.network.dns_target_port(),
        )
        .await?;
    }
    if setup.features.contains(&Feature::LocalStorage) {
        say(&format!("[addons] Creating the default StorageClass {:?}", addons::STORAGE_CLASS));
        addons::install_default_storage_class(client).await?;
    }
    say(&format!(
        "[backup] Scheduling two encrypted backups a day into {:?}",
        backup::directory(host).display()
    ));
    backup::schedule_default(host, client, clock.now()).await
}

async fn create_token(
    client: &Client,
    options: &Options,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let terms = TokenSpec {
        expires: bootstrap_token::expiry(options.token_life, clock.now())?,
        usages: vec!["signing".to_owned(), "authentication".to_owned()],
        groups: vec![bootstrap_token::NODE_GROUP.to_owned()],
        description: "The default bootstrap token generated by 'kubeadm init'.".to_owned(),
    };
    say(&format!("[bootstrap-token] Creating the token {}", options.token.id()));
    // An earlier attempt may have had the same --token.
    let name = bootstrap_token::secret_name(options.token.id());
    if let Err(status) =
        client.delete::<Secret>(bootstrap_token::NAMESPACE, &name, &DeleteOptions::default()).await
        && status.reason != api::Reason::NotFound
    {
        return Err(status).context("cannot replace the bootstrap token");
    }
    token::create(client, &options.token, &terms).await
}

/// The last phase: whoever finds the ConfigMap knows that the others were done.
async fn upload_config(
    client: &Client,
    options: &Options,
    setup: &Setup,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    say(&format!(
        "[upload-config] Storing the configuration in the ConfigMap {CONFIG_MAP:?} in \"kube-system\""
    ));
    let mut map = options.cluster.to_dual_stack_config_map(setup.network.secondary_cidrs())?;
    map.data.get_or_insert_default().extend([
        (network::CONFIG_MAP_KEY.to_owned(), setup.network.to_config_map_value()?),
        (features::CONFIG_MAP_KEY.to_owned(), features::list(&setup.features)),
        (extra_args::CONFIG_MAP_KEY.to_owned(), setup.extra_args.to_config_map_value()?),
    ]);
    cert_sans::add(&mut map, &options.extra_names)?;
    let stored = match client.create(&map).await {
        Err(status) if status.reason == api::Reason::AlreadyExists => {
            client
                .patch::<ConfigMap>("kube-system", CONFIG_MAP, &Patch::Merge(json!({"data": map.data})))
                .await
        }
        created => created,
    };
    stored.map(drop).context("cannot store the configuration")
}

/// Checks this host and the options.
///
/// # Errors
/// What is not as it must be.
pub fn check(host: &Host, options: &Options, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    check_attempt(host, options, false, say)
}

fn check_attempt(host: &Host, options: &Options, is_resumed: bool, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    say("[preflight] Running pre-flight checks");
    options.cluster.check(options.address)?;
    preflight::check(host, &options.role())
        .with_routes(&options.cluster)
        .for_attempt(is_resumed)
        .judge(&options.ignored, say)
}

/// URL of this host's API server, if it is the control plane of a cluster already.
async fn running_cluster(host: &Host) -> Option<String> {
    let session = Session::from_file(&host.kubeconfig("super-admin.conf")).ok()?;
    let client = Client::new(&session, "kubeadm").ok()?;
    let asked = client.get::<ConfigMap>("kube-system", CONFIG_MAP);
    let map = tokio::time::timeout(Duration::from_secs(30), asked).await.ok()?.ok()?;
    Cluster::from_config_map(&map).ok().map(|_| session.server)
}

/// Ends the installation of a control plane whose Node is registered.
pub(crate) async fn mark_control_plane(
    installation: &Installation,
    client: &Client,
    taint: bool,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    // The operator may copy admin.conf before the monitor has added the list.
    server_list::update_admin_kubeconfig(&installation.host)?;
    let name = &installation.node.name;
    mark(client, name, taint, say).await?;
    mark_upgraded(client, name).await?;
    let is_excluded = taint || !installation.features.contains(&Feature::ServiceLoadBalancer);
    addons::exclude_from_load_balancers(client, name, is_excluded).await
}

/// Says of a node that it is a control plane, and keeps pods away from it if `taint` says so.
pub(crate) async fn mark(client: &Client, name: &str, taint: bool, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let mut change = json!({"metadata": {"labels": {"node-role.kubernetes.io/control-plane": ""}}});
    say(&format!("[mark-control-plane] Marking the node {name} as control-plane by its labels"));
    if taint {
        say(&format!("[mark-control-plane] Tainting the node {name} with {CONTROL_PLANE_TAINT}:NoSchedule"));
        change["spec"]["taints"] = json!([{"key": CONTROL_PLANE_TAINT, "effect": "NoSchedule"}]);
    }
    client
        .patch::<Node>("", name, &Patch::Strategic(change))
        .await
        .with_context(|| format!("cannot mark the node {name}"))?;
    Ok(())
}

fn next_steps(host: &Host, options: &Options, network: &NetworkConfig) -> anyhow::Result<String> {
    let pod_network = if network.has(Feature::PodNetwork) {
        "The pod network is built in; no CNI plugin is needed."
    } else {
        "Install a CNI plugin now; the Nodes are NotReady until then."
    };
    let endpoint = options.join_endpoint();
    let token = if options.hides_token { "<token>".to_owned() } else { options.token.reveal() };
    let join = token::join_command(host, &endpoint, &token)?;
    Ok(format!(
        "\nYour Kubernetes control-plane has initialized successfully!\n\n\
         To start using your cluster, run the following as a regular user:\n\n  \
         mkdir -p $HOME/.kube\n  \
         sudo cp -i {admin} $HOME/.kube/config\n  \
         sudo chown $(id -u):$(id -g) $HOME/.kube/config\n\n\
         Alternatively, as root:\n\n  \
         export KUBECONFIG={admin}\n\n\
         {pod_network}\n\n\
         Copy {passphrase} to a safe place: no backup can be restored without it.\n\n\
         To join any number of nodes, run the following on each as root:\n\n{join}",
        admin = host.kubeconfig("admin.conf").display(),
        passphrase = backup::passphrase_file(host).display(),
    ))
}

#[doc(hidden)]
pub use crate::released::in_commands_init::*;
