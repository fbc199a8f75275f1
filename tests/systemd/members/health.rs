//! `kubectl why` on the cluster's own faults: each is named, and gone after the manual's remedy.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use testkit::systemd::{Fabric, Machine, Testbed};

use crate::{kubectl, wait};

/// The reasons of all problems, and the whole report.
fn why(host: &Machine) -> anyhow::Result<(Vec<String>, String)> {
    let text = kubectl(host, "why -o json")?;
    let report: Value = serde_json::from_str(&text)?;
    let problems = report["problems"].as_array().context("no list of problems")?;
    let reasons = problems.iter().filter_map(|problem| problem["cause"]["reason"].as_str());
    Ok((reasons.map(str::to_owned).collect(), text))
}

/// Waits until there is a problem with this reason, and the report has `words`.
pub(super) fn finds(host: &Machine, reason: &str, words: &str) -> anyhow::Result<()> {
    wait(&format!("why finds {reason}"), || {
        let (reasons, text) = why(host)?;
        ensure!(reasons.iter().any(|found| found == reason) && text.contains(words), "{text}");
        Ok(true)
    })
}

fn finds_only(host: &Machine, expected: &[&str]) -> anyhow::Result<()> {
    wait(&format!("why finds only {expected:?}"), || {
        let (reasons, text) = why(host)?;
        ensure!(reasons == expected, "{text}");
        Ok(true)
    })
}

/// For a cluster of two control planes.
pub(super) fn lost_quorum(first: &Machine, second: &Machine) -> anyhow::Result<()> {
    finds_only(first, &["NoFaultTolerance"])?;
    second.run("systemctl stop kube-apiserver")?;
    finds(first, "NoQuorum", "kubeadm members recover")?;
    let error = first.refused("kubectl --kubeconfig=/etc/kubernetes/admin.conf why node/host1")?;
    ensure!(error.contains("NoQuorum"), "{error}");
    if std::env::var_os("CORTEN_MEMBERS_SUITE").is_some() {
        first.run("systemctl stop kube-apiserver && systemctl start --no-block kube-apiserver")?;
        finds(first, "APIServerStarting", "kubeadm members recover")?;
    }
    second.run("systemctl start kube-apiserver")?;
    finds(first, "NoFaultTolerance", "2 of 2 voters")
}

fn one_host(host: &Machine) -> anyhow::Result<()> {
    host.run("mkdir -p /var/lib/corten && mount -t tmpfs -o size=600m,mode=700 store /var/lib/corten")?;
    host.run("kubeadm init")?;
    finds_only(host, &[])?;

    host.refused("kubeadm backup --dir s3://bucket/x")?;
    finds(host, "BackupFailed", "needs credentials")?;
    host.run("kubeadm backup")?;
    finds_only(host, &[])?;

    host.run(
        "cd /var/lib/corten && fallocate -l $(($(df -B1 --output=avail . | tail -1) - 32000000)) filler",
    )?;
    let checks = host.refused("kubectl --kubeconfig=/etc/kubernetes/admin.conf get --raw /readyz")?;
    ensure!(checks.contains("[-]store-disk failed"), "{checks}");
    kubectl(host, "get --raw /livez")?;
    finds(host, "StoreDiskFull", "node/host1")?;
    host.run("rm /var/lib/corten/filler")?;
    finds_only(host, &[])
}

/// Runs in the suite `members`.
pub(super) fn failed_backup_and_full_disk() -> anyhow::Result<()> {
    let testbed = Testbed::new(Fabric::new("health")?)?;
    let host = testbed.boot(1)?;
    one_host(&host).inspect_err(|_| eprintln!("{}", host.last_words()))
}
