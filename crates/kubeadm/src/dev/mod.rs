//! `kubeadm dev`: a whole cluster on one machine, in network namespaces made
//! for it, without systemd.
//!
//! The namespaces have no route out, unless [`Options::outside_access`] is set.
//! The API server also listens on the host's
//! loopback, on a socket that is made there and handed over, so that clients on
//! the host reach it. `down` ends every process by its recorded id and removes
//! every namespace, mount and file.
//!
//! [`up_without_nodes`] runs only a control plane, on the host's loopback, and needs no root.

mod containers;
mod dns_relay;
mod launch;
mod layout;
mod loopback;
mod network;
mod process;
mod settings;
mod supervisor;
mod uplink;

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::types::core::v1::{Node, ServiceAccount};
use client::{Client, ListOptions, Session};
use daemon::Clock;

pub use containers::load;
pub use layout::Layout;
use process::Processes;
use settings::Addons;
pub use settings::Options;
pub use supervisor::supervise;

use crate::cluster::addons::{self, DnsServers};
use crate::commands::init;
use crate::host::cleanup;
use crate::pki::kubeconfigs::{self, Server};
use crate::pki::{Folder, Subject};

/// How long the control plane may take to be ready.
const READY: Duration = Duration::from_secs(120);
/// How long nodes may take to be ready.
const NODES_READY: Duration = Duration::from_secs(180);

/// Brings a cluster up; what runs already is left alone.
///
/// # Errors
/// What could not be made, and what to do about it.
pub async fn up(layout: &Layout, clock: &dyn Clock, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    up_with(layout, Options::default(), clock, say).await
}

/// [`up`] with options.
///
/// # Errors
/// As [`up`].
pub async fn up_with(
    layout: &Layout,
    options: Options,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    ensure!(
        !layout.is_without_nodes(),
        "the cluster in {} has no nodes; start it with --nodes 0, or remove it with `kubeadm dev down`",
        layout.state.display()
    );
    check_host()?;
    fs::create_dir_all(&layout.state).with_context(|| format!("cannot create {}", layout.state.display()))?;
    let _lock = lock(layout)?;
    let mut enabled = Addons::open(layout, options)?;
    say("keys and certificates");
    make_credentials(layout, &layout.server(), clock)?;
    say("network namespaces");
    network::make(layout)?;
    let resolv_conf = if options.outside_access {
        uplink::connect(layout)?;
        Some(dns_relay::write_pod_resolv_conf(layout)?)
    } else {
        uplink::disconnect(layout)?;
        None
    };
    supervisor::stop(&layout.state)?;
    let mut processes = Processes::open(&layout.state)?;
    say("control plane");
    let mut launches = Vec::new();
    for number in 1..=layout.control_planes {
        let mut server = launch::api_server(layout, number)?;
        server.command.extend(enabled.api_server_flags.iter().cloned());
        // Existing members need each other for a quorum. New ones join a running cluster.
        if number == 1 || layout.control_plane_of(number).data.exists() {
            processes.start(&server)?;
        }
        launches.push(server);
    }
    wait_for_server(layout, &processes).await?;
    let session = Session::from_file(&layout.admin_kubeconfig())?;
    let client = Client::new(&session, "kubeadm")?;
    // Nodes may see where the API servers are, as on hosts.
    init::ensure_roles(&client).await?;
    let dns = DnsServers::One(layout.control_address());
    addons::publish_dns(&client, layout.service_address(10), dns).await?;
    if std::mem::take(&mut enabled.needs_storage_class) {
        addons::install_default_storage_class(&client).await?;
        enabled.save(layout)?;
    }
    launches.extend(launch::control_loops(layout, &enabled)?);
    for mut node in layout.nodes() {
        say(&format!("node {}", node.name));
        node.resolv_conf.clone_from(&resolv_conf);
        launches.extend(launch::node(layout, &node, &enabled)?);
    }
    launches.iter().try_for_each(|launch| processes.start(launch))?;
    supervisor::start(&layout.state, launches, options)?;
    say("waiting until the nodes are ready");
    wait_for_nodes(layout, &client, &processes).await
}

/// Brings up an API server, a scheduler and a controller manager on the host's loopback, as the calling
/// user; what runs already is left alone. Returns the API server's address.
///
/// Without `port`, that is the cluster's earlier port or else the layout's, or a free one if it is taken.
///
/// # Errors
/// The directory holds something else, `port` is taken, or a daemon does not start.
pub async fn up_without_nodes(
    layout: &Layout,
    port: Option<u16>,
    restart: bool,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<SocketAddr> {
    loopback::create_directory(layout)?;
    let _lock = lock(layout)?;
    let earlier = loopback::earlier_port(layout)?;
    let is_serving = Processes::open(&layout.state)?.is_running("kube-apiserver");
    let port = loopback::choose_port(port, earlier.unwrap_or(layout.port), is_serving, say)?;
    let layout = &Layout { port, node_count: 0, control_planes: 1, ..layout.clone() };
    let mut launches = launch::loopback_control_plane(layout)?;
    supervisor::stop(&layout.state)?;
    let mut processes = Processes::open(&layout.state)?;
    if earlier != Some(port) {
        loopback::record_port(layout, &mut processes)?;
    }
    settings::create_encryption_key(layout)?;
    launches[0].command.extend(settings::secret_flags(layout));
    say("keys and certificates");
    make_credentials(layout, &format!("https://{}", layout.host_address()), clock)?;
    say("control plane");
    processes.start(&launches[0])?;
    wait_for_server(layout, &processes).await?;
    launches.iter().try_for_each(|launch| processes.start(launch))?;
    supervisor::start(&layout.state, launches, Options { restart, ..Options::default() })?;
    wait_for_controllers(layout, &processes).await?;
    Ok(layout.host_address())
}

/// Ends the cluster and removes everything of it.
///
/// # Errors
/// What could not be ended or removed.
pub fn down(layout: &Layout, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    if !layout.state.exists() {
        say("no such cluster");
        return Ok(());
    }
    let user = nix::unistd::Uid::effective();
    ensure!(
        user.is_root() || fs::metadata(&layout.state)?.uid() == user.as_raw(),
        "{} belongs to another user; run this as that user or as root",
        layout.state.display()
    );
    let is_cluster = [
        process::DAEMONS_FILE,
        settings::ADDONS_FILE,
        layout::LOOPBACK_PORT_FILE,
        "kubeconfigs/kube-dns.conf",
    ]
    .iter()
    .any(|file| layout.state.join(file).exists());
    if !is_cluster {
        return fs::remove_dir(&layout.state).with_context(|| {
            format!("{} holds no development cluster; nothing was removed", layout.state.display())
        });
    }
    let _lock = lock(layout)?;
    say("processes");
    supervisor::stop(&layout.state)?;
    let mut processes = Processes::open(&layout.state)?;
    if layout.is_without_nodes() {
        // Namespaces and cgroups with this cluster's name are those of another cluster.
        processes.end_control_plane()?;
    } else {
        processes.end_all(layout)?;
        undo_host_changes(layout, say)?;
    }
    say("files");
    remove_state(&layout.state).with_context(|| format!("cannot remove {}", layout.state.display()))
}

/// `remove_dir_all` alone would remove only a symbolic link, and leave the keys behind it.
fn remove_state(state: &std::path::Path) -> std::io::Result<()> {
    fs::remove_dir_all(fs::canonicalize(state)?)?;
    if state.is_symlink() { fs::remove_file(state) } else { Ok(()) }
}

fn undo_host_changes(layout: &Layout, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    say("mounts and cgroups");
    for node in fs::read_dir(&layout.state)?.flatten() {
        cleanup::remove_cni_leftovers(&node.path().join("cni/cache"));
    }
    cleanup::unmount_below(&layout.state)?;
    cleanup::remove_cgroups(&layout.cgroup_root());
    say("network namespaces");
    uplink::disconnect(layout)?;
    network::remove(layout)
}

/// Describes what runs, a line for each process.
///
/// # Errors
/// The state cannot be read.
pub fn status(layout: &Layout) -> anyhow::Result<Vec<String>> {
    if !layout.state.exists() {
        return Ok(vec!["no such cluster".to_owned()]);
    }
    Ok([Processes::open(&layout.state)?.describe(), supervisor::table(&layout.state)?.describe()].concat())
}

/// The ids of the cluster's processes that run, by name.
///
/// # Errors
/// The state cannot be read.
pub fn processes(layout: &Layout) -> anyhow::Result<BTreeMap<String, u32>> {
    Ok(Processes::open(&layout.state)?.running())
}

/// Waits for any other `up` or `down` of the cluster, and holds them off until dropped.
fn lock(layout: &Layout) -> anyhow::Result<fs::File> {
    let locked = fs::File::open(&layout.state).and_then(|directory| directory.lock().map(|()| directory));
    locked.with_context(|| format!("cannot lock {}", layout.state.display()))
}

fn check_host() -> anyhow::Result<()> {
    if !nix::unistd::Uid::effective().is_root() {
        bail!(
            "kubeadm dev must run as root: it creates network namespaces and containers. \
             A control plane without nodes needs no root: kubeadm dev up --nodes 0"
        );
    }
    for program in ["ip", "nft", "containerd", "runc", "nsenter"] {
        let found = std::env::var_os("PATH")
            .is_some_and(|path| std::env::split_paths(&path).any(|folder| folder.join(program).exists()));
        if !found {
            bail!(
                "{program} is not installed; on Debian: apt-get install iproute2 nftables containerd runc util-linux"
            );
        }
    }
    Ok(())
}

/// `server` is the URL at which the daemons reach the API server.
fn make_credentials(layout: &Layout, server: &str, clock: &dyn Clock) -> anyhow::Result<()> {
    let now = clock.now();
    let pki = Folder::new(layout.pki());
    let authority = pki.authority(now)?;
    let hosts = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "localhost", "127.0.0.1"];
    let mut hosts: Vec<String> = hosts.map(str::to_owned).into();
    hosts.push(format!("kubernetes.default.svc.{}", layout.domain()));
    hosts.extend((1..=layout.control_planes).map(|number| layout.control_address_of(number).to_string()));
    hosts.push(layout.service_address(1).to_string());
    pki.ensure("apiserver", &authority, &Subject::server("kube-apiserver", hosts), now)?;
    let caller = Subject::client("kube-apiserver-kubelet-client", &["kubeadm:cluster-admins"]);
    pki.ensure("apiserver-kubelet-client", &authority, &caller, now)?;
    pki.ensure_store_client(&authority, now)?;
    pki.ensure_front_proxy(now)?;
    pki.ensure_service_account_keys()?;
    fs::create_dir_all(layout.kubeconfigs()).context("cannot create the folder of kubeconfigs")?;
    let inside = Server { cluster: &layout.name, url: server, others: None };
    let users = [
        ("controller-manager.conf", "system:kube-controller-manager"),
        ("scheduler.conf", "system:kube-scheduler"),
        ("kube-dns.conf", "system:kube-dns"),
        ("kube-proxy.conf", "system:kube-proxy"),
    ];
    for (file, user) in users {
        let path = layout.kubeconfigs().join(file);
        kubeconfigs::ensure(&path, inside, &authority, &Subject::client(user, &[]), now)?;
    }
    let admin = Subject::client("kubernetes-admin", &["system:masters"]);
    let host_server = format!("https://{}", layout.host_address());
    let outside = Server { url: &host_server, ..inside };
    kubeconfigs::ensure(&layout.admin_kubeconfig(), outside, &authority, &admin, now)?;
    for node in layout.nodes() {
        let folder = Folder::new(&node.pki);
        fs::create_dir_all(&node.pki).with_context(|| format!("cannot create {}", node.pki.display()))?;
        fs::write(folder.path("ca.crt"), authority.pem()).context("cannot write the node's ca.crt")?;
        let hosts = vec![node.name.clone(), node.address.to_string()];
        folder.ensure(
            "kubelet",
            &authority,
            &Subject::server(format!("system:node:{}", node.name), hosts),
            now,
        )?;
        let all = layout.api_servers(&node);
        let kubelet = Subject::client(format!("system:node:{}", node.name), &["system:nodes"]);
        let proxy = Subject::client("system:kube-proxy", &[]);
        let dns = Subject::client("system:kube-dns", &[]);
        for (file, user) in [("kubelet.conf", kubelet), ("kube-dns.conf", dns), ("kube-proxy.conf", proxy)] {
            let server = Server { others: Some(&all), ..inside };
            kubeconfigs::ensure(&node.kubeconfigs.join(file), server, &authority, &user, now)?;
        }
    }
    Ok(())
}

async fn wait_for_server(layout: &Layout, processes: &Processes) -> anyhow::Result<()> {
    let session = Session::from_file(&layout.admin_kubeconfig())?;
    let client = Client::new(&session, "kubeadm")?;
    let ready = async {
        // A list needs a quorum; discovery does not.
        while client.list::<Node>(&ListOptions::default()).await.is_err() {
            if !processes.is_running("kube-apiserver") {
                bail!("kube-apiserver exited; its log is {}", layout.log("kube-apiserver").display());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    match tokio::time::timeout(READY, ready).await {
        Ok(outcome) => outcome,
        Err(_) => bail!(
            "kube-apiserver does not answer after {} seconds; its log is {}",
            READY.as_secs(),
            layout.log("kube-apiserver").display()
        ),
    }
}

/// Waits for the `default` ServiceAccount, without which no Pod is admitted.
async fn wait_for_controllers(layout: &Layout, processes: &Processes) -> anyhow::Result<()> {
    let client = Client::new(&Session::from_file(&layout.admin_kubeconfig())?, "kubeadm")?;
    let ready = async {
        loop {
            let exists = client.get::<ServiceAccount>("default", "default").await.is_ok();
            if let Some(ended) = processes.ended() {
                bail!("{ended} exited; its log is {}", layout.log(&ended).display());
            }
            if exists {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(READY, ready).await.with_context(|| {
        let log = layout.log("kube-controller-manager");
        format!("the controllers do not work after {} seconds; see {}", READY.as_secs(), log.display())
    })?
}

async fn wait_for_nodes(layout: &Layout, client: &Client, processes: &Processes) -> anyhow::Result<()> {
    let wanted = layout.nodes().len();
    let is_ready = |node: &Node| {
        let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
        conditions.into_iter().flatten().any(|one| one.type_ == "Ready" && one.status == "True")
    };
    let ready = async {
        loop {
            // An election after a member has joined may fail one request.
            let nodes = client.list::<Node>(&ListOptions::default()).await;
            if nodes.is_ok_and(|nodes| nodes.items.iter().filter(|node| is_ready(node)).count() >= wanted) {
                return Ok(());
            }
            if let Some(ended) = processes.ended() {
                bail!("{ended} exited; its log is {}", layout.log(&ended).display());
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    };
    match tokio::time::timeout(NODES_READY, ready).await {
        Ok(outcome) => outcome,
        Err(_) => bail!(
            "the nodes are not ready after {} seconds; see `kubectl describe nodes` and {}",
            NODES_READY.as_secs(),
            layout.logs().display()
        ),
    }
}

/// The program that belongs to this build: beside this one.
fn sibling(name: &str) -> anyhow::Result<std::path::PathBuf> {
    let own = std::env::current_exe().context("cannot find this program's own path")?;
    let path = own.parent().unwrap_or(Path::new("")).join(name);
    if !path.exists() {
        bail!("{} does not exist; build it with `cargo build --release`", path.display());
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_without_a_cluster_is_left_alone() {
        let state = tempfile::tempdir().unwrap();
        fs::write(state.path().join("thesis"), "x").unwrap();
        let layout = Layout {
            name: "no-such-cluster".to_owned(),
            state: state.path().to_owned(),
            control_planes: 1,
            node_count: 0,
            port: 0,
            cni_plugins: state.path().join("none"),
            image_archives: None,
        };
        assert!(down(&layout, &|_| {}).is_err() && state.path().join("thesis").exists());
    }
}
