//! Three control planes and a worker go from the programs in `$CORTEN_PREVIOUS_PROGRAMS` to the package.

use std::path::Path;

use anyhow::{Context as _, ensure};
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::credentials::{containers, worker_serves};
use crate::writer::while_writing;
use crate::{APPLICATION, interrupt, kubectl, step};

const PREVIOUS: &str = "/usr/local/bin";

fn install(hosts: &[Machine]) -> anyhow::Result<()> {
    for host in hosts {
        host.wait_until_booted()?;
        host.run(&format!("cp /opt/previous/kube* {PREVIOUS}"))?;
    }
    let first = &hosts[0];
    first.run(&format!("{PREVIOUS}/kubeadm init --image-archives {IMAGES}"))?;
    for (host, flags) in hosts[1..].iter().zip(["--control-plane", "--control-plane", ""]) {
        let join = first.run(&format!("{PREVIOUS}/kubeadm token create --print-join-command {flags}"))?;
        host.run(&format!("{PREVIOUS}/{} --image-archives {IMAGES}", join.trim()))?;
    }
    first.write("/root/application.yaml", APPLICATION)?;
    kubectl(first, "apply -f /root/application.yaml")?;
    worker_serves(hosts)
}

fn upgrade(hosts: &[Machine]) -> anyhow::Result<()> {
    let running = containers(&hosts[3])?;
    while_writing(hosts, "upgrade", || {
        hosts[0].run("kubeadm upgrade apply")?;
        let refusal = hosts[0].refused("kubeadm certs rotate ca --timeout 10s")?;
        ensure!(refusal.contains("nothing was changed"), "{refusal}");
        interrupt(&hosts[1], "kubeadm upgrade apply", &["Restarting"])?;
        hosts[1..].iter().try_for_each(|host| {
            worker_serves(hosts)?;
            host.run("kubeadm upgrade apply").map(drop)
        })
    })?;
    ensure!(containers(&hosts[3])? == running, "the worker's containers were restarted");
    worker_serves(hosts)
}

fn rotate(hosts: &[Machine]) -> anyhow::Result<()> {
    while_writing(hosts, "rotations", || {
        ["secrets-key", "service-account-key --grace-period 1s", "ca"]
            .iter()
            .try_for_each(|credential| hosts[0].run(&format!("kubeadm certs rotate {credential}")).map(drop))
    })?;
    worker_serves(hosts)
}

fn story(hosts: &[Machine]) -> anyhow::Result<()> {
    step("a cluster of the previous release", install(hosts))?;
    step("a rolling upgrade", upgrade(hosts))?;
    step("the upgraded cluster's credentials are rotated", rotate(hosts))
}

#[test]
#[ignore = "needs CORTEN_PREVIOUS_PROGRAMS; run by `tests/run rolling-upgrade`"]
fn a_rolling_upgrade_loses_no_write() -> anyhow::Result<()> {
    let previous = std::env::var_os("CORTEN_PREVIOUS_PROGRAMS").context("set CORTEN_PREVIOUS_PROGRAMS")?;
    let mut testbed = Testbed::new(Fabric::new("upgrade")?)?;
    testbed.bind(Path::new(&previous), "/opt/previous");
    let hosts = (1..=4).map(|number| testbed.start(number)).collect::<anyhow::Result<Vec<_>>>()?;
    story(&hosts).inspect_err(|_| {
        hosts.iter().for_each(|host| eprintln!("==== the log of {}:\n{}", host.name(), host.last_words()));
    })
}
