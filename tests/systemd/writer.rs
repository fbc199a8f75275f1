//! A client that writes every 100 ms beside a procedure. No acknowledged write may be lost or late.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use testkit::systemd::Machine;

use crate::{kubectl, wait};

const LONGEST_GAP_MILLISECONDS: u64 = 10_000;

/// Starts writing to a new namespace from `host`, a control plane.
pub(crate) fn start(host: &Machine, namespace: &str) -> anyhow::Result<()> {
    let addresses = kubectl(host, "get endpointslice kubernetes -o 'jsonpath={.endpoints[*].addresses[0]}'")?;
    kubectl(host, &format!("create namespace {namespace}"))?;
    host.write("/root/writer.sh", include_str!("writer.sh"))?;
    host.run("[ -e /root/first-ca.crt ] || cp /etc/kubernetes/pki/ca.crt /root/first-ca.crt")?;
    host.run(&format!("systemd-run --unit {namespace} sh /root/writer.sh {namespace} {addresses}"))?;
    wait("the first write", || Ok(!log(host, namespace)?.is_empty()))
}

/// Stops the writer on `host`, and checks its log against each of `control_planes`.
pub(crate) fn check<'a>(
    host: &Machine,
    namespace: &str,
    control_planes: impl IntoIterator<Item = &'a Machine>,
) -> anyhow::Result<()> {
    let length = log(host, namespace)?.len();
    wait("a write after the procedure", || Ok(log(host, namespace)?.len() > length))?;
    host.run(&format!("systemctl stop {namespace}"))?;

    let log = log(host, namespace)?;
    let writes: Vec<(&str, &str)> = log.lines().filter_map(|line| line.split_once(' ')).collect();
    let times = writes.iter().map(|(time, _)| time.parse()).collect::<Result<Vec<u64>, _>>()?;
    let gap = times.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).max().context("too few writes")?;
    eprintln!("{namespace}: {} writes; the longest gap is {gap} ms", writes.len());
    ensure!(gap <= LONGEST_GAP_MILLISECONDS, "no write succeeded for {gap} ms");
    for server in control_planes {
        let listed = kubectl(server, &format!("get secrets -n {namespace} -o name"))?;
        let stored: BTreeSet<&str> = listed.lines().filter_map(|line| line.strip_prefix("secret/")).collect();
        let lost = writes.iter().find(|(_, name)| !stored.contains(name));
        ensure!(lost.is_none(), "{} has lost {lost:?}", server.name());
    }
    Ok(())
}

/// Runs `procedure` beside a writer on the first of `hosts`, whose first three are control planes.
pub(crate) fn while_writing(
    hosts: &[Machine],
    namespace: &str,
    procedure: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    start(&hosts[0], namespace)?;
    procedure()?;
    check(&hosts[0], namespace, &hosts[..3])
}

fn log(host: &Machine, namespace: &str) -> anyhow::Result<String> {
    host.run(&format!("cat /root/{namespace}.log"))
}
