//! `kubeadm join`: makes this host a node of a cluster.
//!
//! The cluster is known by an address, a token, and the digest of its authority.
//! What is sent, the token first of all, goes over a connection whose server was
//! proven by that digest.

mod options;

pub use crate::host::node::own_client;
pub use options::{Options, control_plane_options};

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context as _, bail};
use api::types::core::v1::{ConfigMap, Node};
use client::kubeconfig::Impersonation;
use client::{Client, Material, Route, Session, Trust};
use daemon::Clock;

use crate::cluster::configuration::{CONFIG_MAP, Cluster};
use crate::cluster::discovery;
use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::Features;
use crate::cluster::network::NetworkConfig;
use crate::commands::change::{Change, Systemd};
use crate::commands::init;
use crate::host::installation::Installation;
use crate::host::journal::COMMAND;
use crate::host::preflight::{self, Role};
use crate::host::{self, Host};
use crate::host::{node, proxy_identity, systemd};
use crate::pki::certificate::Digest;
use crate::pki::csr::{self, CertificateRequest};
use crate::pki::{Pair, kubeconfigs};

/// Time for a request whose failure does not stop the command.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// A cluster that took this host's word.
pub struct Joined {
    /// The authority's certificate.
    pub authority: String,
    /// The node's certificates.
    pub credentials: node::Credentials,
    /// What all members agree on.
    pub cluster: Cluster,
    /// Where this host is reached.
    pub address: IpAddr,
    /// The cluster, as this node.
    pub client: Client,
}

/// Joins.
///
/// # Errors
/// What could not be done, and what to do about it.
pub async fn join(
    host: &Host,
    options: &Options,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<String> {
    join_with(host, options, None, &ExtraArgs::default(), clock, say).await
}

/// Like [`join`], with this host's address of a dual-stack cluster's second family, and its own daemon flags.
///
/// # Errors
/// As [`join`].
pub async fn join_with(
    host: &Host,
    options: &Options,
    secondary_ip: Option<IpAddr>,
    own_args: &ExtraArgs,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<String> {
    let command = if options.control_plane.is_some() { init::JOIN_CONTROL_PLANE } else { "join" };
    let mut fixed = vec![(COMMAND, command.to_owned()), ("node name", options.node_name.clone())];
    let mut change = init::open(host, "join", clock, say)?;
    let is_resumed = change.journal().resumes(&fixed)?;
    if is_resumed {
        say("[join] Resuming an unfinished kubeadm join");
        start_own_member(host, say).await?;
    } else if has_joined(host, options).await == Some(true) {
        return Ok("[join] This host is a node of this cluster already; nothing was changed".to_owned());
    }
    if let Some(key) = &options.control_plane {
        drop(change);
        let stranger = meet(options, is_resumed, say).await?;
        let cluster = stranger.cluster.clone();
        let own = control_plane_options(options, cluster, stranger.address, options.taint)?;
        init::join_control_plane_with(
            host,
            &own,
            (options.address.is_some(), secondary_ip, own_args),
            &stranger.client,
            key,
            (clock, say),
        )
        .await?;
        return Ok(init::next_steps_after_join(&own));
    }
    say("[preflight] Running pre-flight checks");
    let role = Role {
        address: options.address.unwrap_or(IpAddr::from([127, 0, 0, 1])),
        ports: vec![10_250],
        local_ports: vec![10_248, 10_254, 10_256],
        serves_dns: true,
        programs: vec!["kubelet", "kubelet-logger", "kube-proxy", "kube-dns"],
    };
    preflight::check(host, &role).for_attempt(is_resumed).judge(&options.ignored, say)?;
    let joined = request_certificates(options, meet(options, is_resumed, say).await?, say).await?;
    let map: ConfigMap = joined.client.get("kube-system", CONFIG_MAP).await?;
    let network = NetworkConfig::from_config_map(&map)?;
    let network = preflight::fit_network(network, &joined.cluster, joined.address, secondary_ip)?;
    preflight::Findings::default()
        .with_routes(&joined.cluster)
        .for_attempt(is_resumed)
        .judge(&options.ignored, say)?;
    let installation = Installation {
        host: host.clone(),
        node: host.node(&options.node_name, joined.address, &joined.cluster, options.images.clone()),
        control_plane: None,
        features: Features::new(),
        detects_address: options.address.is_none()
            && network.secondary_node_ip.is_none()
            && host::default_route_address() == Some(joined.address),
        network,
        extra_args: host::static_pods::enable(host, ExtraArgs::from_config_map(&map)?.changed_by(own_args)?),
    };
    installation.check(&installation.extra_args)?;
    fixed.push(("cluster ID", map.metadata.uid.unwrap_or_default()));
    change.journal().resumes(&fixed)?;
    install_worker(&mut change, &installation, options, &joined, &fixed, say).await?;
    change.finish_install()?;
    Ok(next_steps().to_owned())
}

async fn install_worker(
    change: &mut Change<Systemd<'_>>,
    installation: &Installation,
    options: &Options,
    joined: &Joined,
    fixed: &[(&str, String)],
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let host = &installation.host;
    say("[tls-bootstrap] Requesting kube-proxy's client certificate");
    let bootstrap = session(&options.endpoint, &joined.authority, Some(options.token.reveal()), None);
    let subject = proxy_identity::subject(&options.node_name);
    let proxy = proxy_identity::request(&Client::new(&bootstrap, "kubeadm")?, &subject).await;
    let proxy = proxy.context(
        "cannot get kube-proxy's certificate (the control plane must not be older than this host)",
    )?;
    change.begin_install(fixed)?;
    node::write_files(host, &joined.authority, &options.endpoint, &joined.credentials)?;
    proxy_identity::install(host, &proxy)?;
    kubeconfigs::share_server_list(host)?;
    proxy_identity::share_with_dns(host)?;
    change.install(installation, async || Ok(())).await?;
    init::mark_upgraded(&joined.client, &options.node_name).await?;
    warn_about_nat(host, say).await;
    Ok(())
}

async fn warn_about_nat(host: &Host, say: &dyn Fn(&str)) {
    let Ok(session) = Session::from_file(&host.kubeconfig("kubelet.conf")) else { return };
    let probe = tokio::time::timeout(CHECK_TIMEOUT, client::failover::tunnel::is_needed(&session));
    if matches!(probe.await, Ok(Ok(true))) {
        say(
            "\t[WARNING NAT]: the API server cannot connect to this node's kubelet, because of NAT or a firewall. \
             Logs, exec, port-forward, metrics and webhooks use a tunnel that the kubelet opens. Behind NAT, Pods \
             here and Pods on other nodes cannot reach each other, directly or through Services; see \"Workers \
             behind NAT\" in docs/hosts.md",
        );
    }
}

/// Whether the same command has finished on this host; `None` if it is no node, or cannot get its Node.
async fn has_joined(host: &Host, options: &Options) -> Option<bool> {
    let installed = Installation::read(host).ok()??;
    let authority = Digest::of_pem(&std::fs::read_to_string(host.pki.join("ca.crt")).ok()?).ok()?;
    let is_same = options.digests.contains(&authority)
        && installed.node.name == options.node_name
        && installed.control_plane.is_some() == options.control_plane.is_some();
    let client = own_client(host).ok()?.with_timeout(CHECK_TIMEOUT);
    Some(is_same && client.find::<Node>("", &options.node_name).await.ok()?.is_some())
}

/// The store may have no quorum without the member that an earlier attempt added.
async fn start_own_member(host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    const UNIT: &str = "kube-apiserver.service";
    if host.units.join(UNIT).exists() {
        systemd::systemctl(&["daemon-reload"])?;
        if let Err(error) = systemd::start(UNIT, CHECK_TIMEOUT).await {
            say(&format!("\t[WARNING APIServer]: {error:#}"));
        }
    }
    Ok(())
}

/// A cluster that was found, and knows the token.
struct Met {
    authority: String,
    cluster: Cluster,
    address: IpAddr,
    /// The cluster, as somebody with the token.
    client: Client,
}

fn session(endpoint: &str, authority: &str, token: Option<String>, pair: Option<&Pair>) -> Session {
    let bytes = |text: &str| Material::Bytes(text.as_bytes().to_vec());
    Session {
        server: format!("https://{endpoint}"),
        servers_file: None,
        route: Route::Straight,
        trust: Trust::Authority(bytes(authority)),
        server_name: None,
        identity: pair.map(|pair| (bytes(&pair.certificate), bytes(&pair.key))),
        token: token.map(|token| Material::Bytes(token.into_bytes())),
        impersonation: Impersonation::default(),
        namespace: "default".to_owned(),
    }
}

/// Finds the cluster and reads its settings.
async fn meet(options: &Options, is_resumed: bool, say: &dyn Fn(&str)) -> anyhow::Result<Met> {
    let endpoint = &options.endpoint;
    say(&format!("[discovery] Fetching the cluster's CA from {endpoint}"));
    discovery::wait_for_endpoint(endpoint, say).await;
    let found = discovery::find(endpoint, &options.digests).await?;
    let address = options.address.unwrap_or(found.own_address);
    let client =
        Client::new(&session(endpoint, &found.authority, Some(options.token.reveal()), None), "kubeadm")?;
    say(&format!("[preflight] Reading configuration from the ConfigMap {CONFIG_MAP:?} in \"kube-system\""));
    let map = client.get::<ConfigMap>("kube-system", CONFIG_MAP).await.map_err(explain)?;
    let cluster = Cluster::from_config_map(&map)?;
    let name = &options.node_name;
    if !is_resumed && client.find::<Node>("", name).await?.is_some_and(|node| node::is_ready(&node)) {
        bail!(
            "a node with the name {name:?} is Ready in the cluster already; delete it (kubectl delete node {name}), \
             or choose another name with --node-name"
        );
    }
    Ok(Met { authority: found.authority, cluster, address, client })
}

/// Finds the cluster and gets certificates from it; nothing on the host changes.
///
/// # Errors
/// The cluster is another, does not know the token, or signs nothing.
pub async fn introduce(options: &Options, say: &dyn Fn(&str)) -> anyhow::Result<Joined> {
    request_certificates(options, meet(options, false, say).await?, say).await
}

async fn request_certificates(options: &Options, met: Met, say: &dyn Fn(&str)) -> anyhow::Result<Joined> {
    let Met { authority, cluster, address, client } = met;
    let name = &options.node_name;
    say("[tls-bootstrap] Requesting the kubelet's client certificate");
    let own = csr::obtain(&client, name, &CertificateRequest::Client).await?;
    let client = Client::new(&session(&options.endpoint, &authority, None, Some(&own)), "kubeadm")?;
    say("[tls-bootstrap] Requesting the kubelet's serving certificate");
    let serving = csr::obtain(&client, name, &CertificateRequest::Serving(vec![address])).await?;
    let credentials = node::Credentials { client: own, serving };
    Ok(Joined { authority, credentials, cluster, address, client })
}

fn explain(status: api::Status) -> anyhow::Error {
    if status.reason == api::Reason::Unauthorized {
        return anyhow::anyhow!(
            "the bootstrap token is unknown or has expired; create one on the control plane: kubeadm \
            token create --print-join-command"
        );
    }
    anyhow::Error::from(status).context("cannot read the cluster's configuration")
}

/// What to say at the end.
#[must_use]
const fn next_steps() -> &'static str {
    "\nThis node has joined the cluster:\n\
     * Certificate signing requests were sent to apiserver and a response was received.\n\
     * The Kubelet was informed of the new secure connection details.\n\n\
     Run 'kubectl get nodes' on the control-plane to see this node join the cluster."
}

/// Checks `HOST:PORT`.
///
/// # Errors
/// It has another form.
pub fn endpoint(text: &str) -> Result<String, String> {
    let parts = text.rsplit_once(':').filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    parts.map(|_| text.to_owned()).ok_or_else(|| format!("{text:?} is not HOST:PORT"))
}
