//! `kubeadm reset`: removes a cluster from this host, whatever state it is in. Backups,
//! PersistentVolumes and the audit log stay, and so does what others own: containerd, its images,
//! other CNI configurations, other rules.

mod disk;

use std::fs;

use crate::cluster::features::AUDIT_LOG_DIRECTORY;
use crate::cluster::network::{DNS_CACHE, PROXY_CACHE};
use crate::host::cleanup::{remove_cgroups, remove_cni_leftovers, remove_empty_iptables_tables};
use crate::host::{Host, SHARED_CACHE};
use crate::host::{installation, node, systemd, units};
use crate::layout::STORE_BOOTSTRAP_FILE;
use crate::os::program;

pub use disk::kept;

/// The namespace of pods' containers in containerd.
const NAMESPACE: &str = "k8s.io";
/// The rules of kube-proxy.
const RULES: [&str; 2] = ["inet", "corten"];
/// The protocol number that kube-proxy's routes carry.
const ROUTES: &str = "199";
/// The bridge of the pod network, where we configured it.
const BRIDGE: &str = "cni0";

/// What could not be removed, if anything.
pub type ResetErrors = Vec<String>;

/// Removes everything; goes on after a failure, and returns all of them.
#[must_use]
pub fn reset(host: &Host, say: &dyn Fn(&str)) -> ResetErrors {
    let owns_encryption_keys = installation::manages_encryption(host);
    let mut troubles = ResetErrors::new();
    let mut step = |text: &str, outcome: anyhow::Result<()>| {
        say(&format!("[reset] {text}"));
        if let Err(error) = outcome {
            troubles.push(format!("{text}: {error:#}"));
        }
    };
    step("Stopping and removing the daemons' units", systemd::remove(&host.units, &units::all_names()));
    step("Removing containers", remove_containers(host));
    step("Removing rules, routes and links of the pod network", remove_network(host));
    remove_cni_leftovers(&host.cni_cache);
    remove_empty_iptables_tables();
    if systemd::is_active("kubepods.slice") {
        step("Stopping kubepods.slice", remove_slices());
    }
    remove_cgroups("/kubepods");
    remove_cgroups("/kubepods.slice");
    // systemd leaves it if a child of the kubelet ends after the unit.
    remove_cgroups("/system.slice/kubelet.service");
    disk::clear(host, owns_encryption_keys, &mut step);
    step("Forgetting the cluster's ID", node::forget_cluster(host));
    // Each of these may be absent, and a directory that is not empty is meant to stay.
    let _ = [&format!("{SHARED_CACHE}/api-servers"), STORE_BOOTSTRAP_FILE].map(fs::remove_file);
    let _ = [PROXY_CACHE, DNS_CACHE, "/var/cache/private/kube-dns"].map(fs::remove_dir_all);
    let _ = [SHARED_CACHE, AUDIT_LOG_DIRECTORY].map(fs::remove_dir);
    troubles
}

/// Stops the slices of the systemd cgroup driver, and deletes the limits that systemd keeps for them.
fn remove_slices() -> anyhow::Result<()> {
    systemd::systemctl(&["stop", "kubepods.slice"])?;
    let drop_ins = fs::read_dir("/run/systemd/system.control").into_iter().flatten().flatten();
    let mut ours = drop_ins.filter(|entry| entry.file_name().to_string_lossy().starts_with("kubepods"));
    Ok(ours.try_for_each(|entry| fs::remove_dir_all(entry.path()))?)
}

fn remove_containers(host: &Host) -> anyhow::Result<()> {
    let (address, namespace) =
        (format!("--address={}", host.containerd.display()), format!("--namespace={NAMESPACE}"));
    let list =
        |what: &str| program::run("ctr", &[&address, &namespace, what, "list", "-q"]).unwrap_or_default();
    for task in list("tasks").lines() {
        program::run("ctr", &[&address, &namespace, "tasks", "rm", "--force", task])?;
    }
    for container in list("containers").lines() {
        program::run("ctr", &[&address, &namespace, "containers", "rm", container])?;
    }
    Ok(())
}

fn remove_network(host: &Host) -> anyhow::Result<()> {
    if program::run("nft", &["list", "table", RULES[0], RULES[1]]).ok().is_some() {
        program::run("nft", &["delete", "table", RULES[0], RULES[1]])?;
    }
    for family in ["-4", "-6"] {
        if program::run("ip", &[family, "route", "show", "proto", ROUTES])
            .ok()
            .is_some_and(|routes| !routes.trim().is_empty())
        {
            program::run("ip", &[family, "route", "flush", "proto", ROUTES])?;
        }
    }
    if program::run("ip", &["link", "show", BRIDGE]).ok().is_some() {
        program::run("ip", &["link", "delete", BRIDGE])?;
    }
    // Its tunnels, and its chains in the host's firewall.
    host.program("kube-proxy")
        .map_or(Ok(()), |proxy| program::run(&proxy.to_string_lossy(), &["--cleanup"]).map(drop))
}
