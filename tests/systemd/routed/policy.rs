//! NetworkPolicy fails closed. Pods labelled `app=denied` may only use DNS.

use anyhow::ensure;
use serde_json::{Value, json};

use super::{Routed, WEB_SERVER, fetch, pod};
use crate::wait;

/// Pods that start at once; below the kubelet's limit.
const BATCH: usize = 20;

pub(super) fn isolates(cluster: &Routed) -> anyhow::Result<()> {
    cluster.apply(&[pod("denied", "denied", "host2", WEB_SERVER)])?;
    let mut paths = Vec::new();
    for (from, to) in [("denied", "near"), ("near", "denied"), ("denied", "far"), ("far", "denied")] {
        let mut ips = cluster.pod_ips(to)?;
        if ![from, to].contains(&"near") {
            ips.push(format!(
                "{}%eth0",
                cluster.exec(to, "ip address show eth0 | grep -o fe80[^/]*")?.trim()
            ));
        }
        paths.push((from, ips));
    }
    let count_open = || -> anyhow::Result<usize> {
        let counts = paths.iter().map(|(from, ips)| {
            let ips = ips.join(" ").replace(['[', ']'], "");
            Ok(cluster
                .exec(
                    from,
                    &format!("for ip in {ips}; do nc -w1 $ip 8080 < /dev/null && echo open & done; wait"),
                )?
                .lines()
                .count())
        });
        counts.sum()
    };
    wait(
        "every path is open",
        || Ok(count_open()? == paths.iter().map(|(_, ips)| ips.len()).sum::<usize>()),
    )?;
    let dns = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
    });
    cluster.apply(&[json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "only-dns"},
        "spec": {"podSelector": {"matchLabels": {"app": "denied"}}, "egress": [{"to": [dns], "ports": [{"port": 53, "protocol": "UDP"}]}]},
    })])?;
    wait("every path is closed", || Ok(count_open()? == 0))?;
    cluster.exec("denied", "nslookup far.default.svc.cluster.local").map(drop)
}

/// New Pods ping `far` as their first action, which counts the packets that arrive.
pub(super) fn holds_from_the_first_packet(cluster: &Routed, count: usize) -> anyhow::Result<()> {
    let (before, script) = (pings_received(cluster)?, ping_script(cluster)?);
    for batch in Vec::from_iter(0..count).chunks(BATCH) {
        let new =
            |number: &usize| pod(&format!("new{number}"), "denied", ["host1", "host2"][number % 2], &script);
        cluster.apply(&batch.iter().map(new).collect::<Vec<Value>>())?;
        collect_finished(cluster, batch.len())?;
    }
    let leaked = pings_received(cluster)? - before;
    eprintln!("{leaked} packets from {count} new Pods passed the policy");
    ensure!(leaked == 0, "packets leaked");
    cluster.apply(&[pod("control", "control", "host2", &script)])?;
    collect_finished(cluster, 1)?;
    ensure!(pings_received(cluster)? > before, "the packets of a Pod without a policy were not counted");
    Ok(())
}

pub(super) fn holds_without_kube_proxy(cluster: &Routed) -> anyhow::Result<()> {
    let (before, script, worker) = (pings_received(cluster)?, ping_script(cluster)?, &cluster.hosts[1]);
    worker.run("systemctl stop kube-proxy")?;
    cluster.apply(&[pod("waiting", "denied", "host2", &script)])?;
    wait("the sandbox exists", || worker.run("grep -rq waiting /run/kube-proxy/pods").map(|_| true))?;
    cluster.exec("denied", &script)?;
    ensure!(cluster.field("pod/waiting", ".status.phase")? == "Pending", "a Pod started without kube-proxy");
    worker.run("systemctl start kube-proxy")?;
    collect_finished(cluster, 1)?;
    ensure!(pings_received(cluster)? == before, "packets leaked");
    Ok(())
}

pub(super) fn outlives_a_flush(cluster: &Routed) -> anyhow::Result<()> {
    let elapsed = cluster.hosts[1].run(
        "start=$(date +%s%N); nft flush ruleset
         timeout 20 sh -c 'until nft list ruleset | grep -q \"jump egress-\"; do :; done' &&
         echo $(( ($(date +%s%N) - start) / 1000000 ))",
    )?;
    eprintln!("policies were back {} ms after a flush", elapsed.trim());
    ensure!(
        !cluster.reaches("denied", &format!("{}:8080", cluster.pod_ips("far")?[0]))?,
        "the policy is gone"
    );
    let host_port = format!("{}:8081", cluster.node_ips("host2")?[0]);
    wait("the host port is back", || Ok(!cluster.outside(&fetch(&host_port))?.is_empty()))
}

fn ping_script(cluster: &Routed) -> anyhow::Result<String> {
    Ok(format!(
        "for ip in {}; do ping -c1 -W1 $ip & done; wait",
        cluster.field("pod/far", ".status.podIPs[*].ip")?
    ))
}

fn pings_received(cluster: &Routed) -> anyhow::Result<u64> {
    let counters = cluster.exec("far", "cat /proc/net/snmp /proc/net/snmp6")?;
    let row = |index| {
        counters.lines().filter(|line| line.starts_with("Icmp:")).nth(index).unwrap_or_default().split(' ')
    };
    let ipv4 = row(0).zip(row(1)).filter(|(name, _)| *name == "InEchos").map(|(_, value)| value);
    let ipv6 = counters.lines().filter_map(|line| line.strip_prefix("Icmp6InEchos"));
    ipv4.chain(ipv6).map(|value| Ok(value.trim().parse::<u64>()?)).sum()
}

fn collect_finished(cluster: &Routed, count: usize) -> anyhow::Result<()> {
    let finished = "pods --field-selector=status.phase=Succeeded -o name";
    wait(
        "the new Pods finish",
        || Ok(cluster.kubectl(&format!("get {finished}"))?.lines().count() == count),
    )?;
    cluster.kubectl(&format!("delete {finished}")).map(drop)
}
