//! `kubeadm reset`: removes a cluster from this host, whatever state it is in. Backups,
//! PersistentVolumes and the audit log stay, and so does what others own: containerd, its images,
//! other CNI configurations, other rules.

mod disk;

use std::fs;
use std::process::Command;

use anyhow::Context as _;

use crate::cluster::features::AUDIT_LOG_DIRECTORY;
use crate::host::cleanup::{remove_cgroups, remove_empty_filter_tables};
use crate::host::{Host, SHARED_CACHE};
use crate::host::{installation, systemd, units};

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
    remove_empty_filter_tables();
    if systemd::is_active("kubepods.slice") {
        step("Stopping kubepods.slice", remove_slices());
    }
    remove_cgroups("/kubepods");
    remove_cgroups("/kubepods.slice");
    disk::clear(host, owns_encryption_keys, &mut step);
    // Each of these may be absent, and a directory that is not empty is meant to stay.
    let _ = fs::remove_file(format!("{SHARED_CACHE}/api-servers"));
    let _ = [SHARED_CACHE, AUDIT_LOG_DIRECTORY].map(fs::remove_dir);
    troubles
}

/// Runs a program and returns what it printed; `None` where it is not there or fails.
fn ask(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output =
        Command::new(program).args(arguments).output().with_context(|| format!("cannot run {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    anyhow::ensure!(output.status.success(), "{program} {}: {said}", arguments.join(" "));
    Ok(())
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
    let list = |what: &str| ask("ctr", &[&address, &namespace, what, "list", "-q"]).unwrap_or_default();
    for task in list("tasks").lines() {
        run("ctr", &[&address, &namespace, "tasks", "rm", "--force", task])?;
    }
    for container in list("containers").lines() {
        run("ctr", &[&address, &namespace, "containers", "rm", container])?;
    }
    Ok(())
}

fn remove_network(host: &Host) -> anyhow::Result<()> {
    if ask("nft", &["list", "table", RULES[0], RULES[1]]).is_some() {
        run("nft", &["delete", "table", RULES[0], RULES[1]])?;
    }
    for family in ["-4", "-6"] {
        if ask("ip", &[family, "route", "show", "proto", ROUTES])
            .is_some_and(|routes| !routes.trim().is_empty())
        {
            run("ip", &[family, "route", "flush", "proto", ROUTES])?;
        }
    }
    if ask("ip", &["link", "show", BRIDGE]).is_some() {
        run("ip", &["link", "delete", BRIDGE])?;
    }
    // Its chains in the host's firewall.
    host.program("kube-proxy").map_or(Ok(()), |proxy| run(&proxy.to_string_lossy(), &["--cleanup"]))
}
