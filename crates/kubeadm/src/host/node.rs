//! Installs the node daemons and waits until the Node is Ready.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use api::types::core::v1::Node;
use client::{Client, Session, cluster_id};

use crate::cluster::daemons::Daemon;
use crate::cluster::features::Feature;
use crate::host::installation::Installation;
use crate::host::{Host, SHARED_CACHE, installation, systemd, units};
use crate::os::files;
use crate::pki::kubeconfigs::{self, Server};
use crate::pki::{Folder, Pair, write_secret};

const POLL: Duration = Duration::from_millis(200);
const PATIENCE: Duration = systemd::START_TIMEOUT;

/// A node's certificates.
#[derive(Clone)]
pub struct Credentials {
    /// With which it calls the API server.
    pub client: Pair,
    /// With which it is called.
    pub serving: Pair,
}

/// Writes the client certificate and its key into one file, as upstream does.
///
/// # Errors
/// The file cannot be written.
pub fn write_client(host: &Host, client: &Pair) -> anyhow::Result<()> {
    let folder = host.kubelet_pki();
    fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    write_secret(&host.kubelet_client(), &format!("{}{}", client.certificate, client.key))
}

/// Writes a node's certificates and kubeconfigs.
///
/// # Errors
/// A file cannot be written.
pub fn write_files(
    host: &Host,
    authority: &str,
    endpoint: &str,
    credentials: &Credentials,
) -> anyhow::Result<()> {
    for folder in [&host.pki, &host.configuration] {
        fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    let path = host.pki.join("ca.crt");
    files::write(&path, authority, 0o644)?;
    write_client(host, &credentials.client)?;
    Folder::new(host.kubelet_pki()).write("kubelet", &credentials.serving)?;
    for (file, user) in [("kubelet.conf", "default-auth"), ("kube-proxy.conf", "default-auth")] {
        let (url, all) = (format!("https://{endpoint}"), host.api_servers());
        let server = Server { cluster: "kubernetes", url: &url, others: Some(&all) };
        let text = kubeconfigs::with_file(server, authority, user, &host.kubelet_client())?;
        write_secret(&host.kubeconfig(file), &text)?;
    }
    Ok(())
}

/// Deletes the kubelet's record of its cluster, so that the node belongs to the next one that it reaches.
pub(crate) fn forget_cluster(host: &Host) -> anyhow::Result<()> {
    [Path::new(SHARED_CACHE), &host.kubelet]
        .iter()
        .try_for_each(|dir| files::remove(&dir.join(cluster_id::FILE)))
}

/// Whether a daemon has found this host to be the clone of a running one, whose name and store member it has.
pub(crate) fn is_duplicate(host: &Host) -> bool {
    [&host.data, &host.kubelet].iter().any(|dir| dir.join(cluster_id::DUPLICATE_FILE).exists())
}

/// The name under which this host is a node.
///
/// # Errors
/// It is none.
pub fn installed_name(host: &Host) -> anyhow::Result<String> {
    let path = host.units.join("kubelet.service");
    let from_unit = || {
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let flags = units::read(&text).map(|(_, flags)| flags).unwrap_or_default();
        let name = flags.into_iter().find(|(flag, _)| flag == "hostname-override");
        name.map(|(_, name)| name).with_context(|| format!("{} names no node", path.display()))
    };
    installation::read_spec(host).ok().flatten().map_or_else(from_unit, |spec| Ok(spec.node_name))
}

/// A client with this node's credentials.
///
/// # Errors
/// The host is no node.
pub fn own_client(host: &Host) -> anyhow::Result<Client> {
    let session =
        Session::from_file(&host.kubeconfig("kubelet.conf")).context("cannot use this node's credentials")?;
    Ok(Client::new(&session, "kubeadm")?)
}

/// A client that may do everything.
///
/// # Errors
/// There is no kubeconfig of an administrator here.
pub fn admin(host: &Host) -> anyhow::Result<Client> {
    let session = Session::from_file(&host.kubeconfig("super-admin.conf"))?;
    Ok(Client::new(&session, "kubeadm")?)
}

/// The strongest client that a host has.
pub(crate) fn client(installation: &Installation) -> anyhow::Result<Client> {
    let host = &installation.host;
    if installation.control_plane.is_some() { admin(host) } else { own_client(host) }
}

/// Writes the units of a node and starts them.
///
/// # Errors
/// A daemon is not ready in time.
pub async fn start(host: &Host, daemons: &[Daemon], say: &dyn Fn(&str)) -> anyhow::Result<()> {
    say(&format!("[kubelet-start] Writing the units of the node to {:?}", host.units.display()));
    let mut written: Vec<_> = daemons
        .iter()
        .map(|daemon| Ok(units::daemon(daemon, &host.program(daemon.name)?)))
        .collect::<anyhow::Result<_>>()?;
    written.extend(units::renewal(&host.program("kubeadm")?, &host.pki));
    written.push(units::monitor(&host.program("kubeadm")?));
    systemd::write(&host.units, &written)?;
    for daemon in daemons {
        say(&format!("[kubelet-start] Starting {}", daemon.name));
        systemd::start(&daemon.unit(), PATIENCE).await?;
    }
    installation::start_maintenance()
}

/// Whether a node says that it takes pods.
#[must_use]
pub fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|one| one.type_ == "Ready" && one.status == "True")
}

/// Waits until the Node exists: without the built-in pod network it cannot be Ready yet.
async fn wait_until_registered(client: &Client, name: &str, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    say(&format!(
        "[kubelet-check] Waiting until the node {name} is registered; it is Ready once a CNI plugin is installed"
    ));
    let registered = async {
        while client.get::<Node>("", name).await.is_err() {
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(PATIENCE, registered)
        .await
        .with_context(|| format!("the node {name} has not registered; see journalctl -u kubelet"))
}

/// Waits for the Node of a host whose daemons run.
pub(crate) async fn wait(installation: &Installation, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let client = &client(installation)?;
    if installation.network.has(Feature::PodNetwork) {
        wait_until_ready(client, &installation.node.name, say).await
    } else {
        wait_until_registered(client, &installation.node.name, say).await
    }
}

/// Waits until the node is ready.
///
/// # Errors
/// It is not in time.
pub async fn wait_until_ready(client: &Client, name: &str, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    say(&format!("[kubelet-check] Waiting until the node {name} is Ready"));
    let ready = async {
        // The API server may be away for a moment.
        while !client.get::<Node>("", name).await.is_ok_and(|node| is_ready(&node)) {
            tokio::time::sleep(POLL).await;
        }
    };
    if tokio::time::timeout(PATIENCE, ready).await.is_ok() {
        return Ok(());
    }
    let seen = client.get::<Node>("", name).await.ok().and_then(|node| node.status?.conditions);
    let why = seen.into_iter().flatten().find(|one| one.type_ == "Ready").and_then(|one| one.message);
    bail!(
        "the node {name} is not Ready after {} seconds ({}); see journalctl -u kubelet -u kube-proxy",
        PATIENCE.as_secs(),
        why.unwrap_or_else(|| "it has not registered".to_owned())
    )
}
