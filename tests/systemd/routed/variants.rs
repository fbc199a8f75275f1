//! The suites that `tests/run` leaves out.

use anyhow::ensure;
use serde_json::json;
use testkit::systemd::Machine;

use super::connectivity::{self, wait_for_condition};
use super::{DUAL_STACK, Routed, WEB_SERVER, dns, pod, policy};
use crate::{difference, step, traces, wait};

pub(super) fn two_hundred_new_pods(cluster: &Routed) -> anyhow::Result<()> {
    cluster.install("/usr/bin", DUAL_STACK)?;
    connectivity::deploy(cluster, 2)?;
    policy::isolates(cluster)?;
    policy::holds_from_the_first_packet(cluster, 200)
}

/// Direct routes fail visibly; then the cluster moves to each overlay.
pub(super) fn backends(cluster: &Routed) -> anyhow::Result<()> {
    step(
        "init and join",
        cluster.install("/usr/bin", &format!("{DUAL_STACK} --pod-network-backend=host-gw")),
    )?;
    step("direct routes are reported", wait_for_condition(cluster, "use the vxlan backend"))?;
    connectivity::deploy(cluster, 2)?;
    on_all_hosts(cluster, "kubeadm reconfigure --pod-network-backend=vxlan")?;
    step("VXLAN", connectivity::check(cluster).and_then(|()| wait_for_condition(cluster, "PeersReachable")))?;
    cluster.testbed.fabric.nft("add rule inet router faults udp dport 8472 drop")?;
    step("a closed port is reported", wait_for_condition(cluster, "UDP port 8472"))?;
    eprintln!("{}", cluster.kubectl("why node/host2 || true")?);
    // On a kernel without WireGuard, its userspace implementation provides the device.
    on_all_hosts(
        cluster,
        "cp /opt/tools/wg /usr/bin; systemctl stop kube-proxy
         ip link add corten-wg type wireguard || systemd-run --service-type=forking /opt/tools/wireguard-go corten-wg
         kubeadm reconfigure --pod-network-backend=wireguard",
    )?;
    step(
        "WireGuard",
        connectivity::check(cluster).and_then(|()| wait_for_condition(cluster, "PeersReachable")),
    )
}

pub(super) fn without_built_ins(cluster: &Routed) -> anyhow::Result<()> {
    let worker = &cluster.hosts[1];
    // `ip netns` leaves its directory mounted, as the kubelet does.
    worker.run("ip netns add unused && ip netns delete unused")?;
    let before = traces(worker)?;
    step("init and join", cluster.install("/usr/bin", "--disable=pod-network,kube-proxy,dns,servicelb"))?;
    on_all_hosts(cluster, "! pgrep 'kube-(proxy|dns)' && ! ip link | grep -E 'cni0|corten'")?;
    ensure!(!cluster.kubectl("get services -A")?.contains("kube-dns"), "there is a DNS Service");
    wait("the Node awaits a CNI", || {
        Ok(cluster.kubectl("describe node host2")?.contains("no CNI configuration"))
    })?;
    let ipam = json!({"type": "host-local", "subnet": "172.30.0.0/24"});
    let foreign =
        json!({"cniVersion": "1.0.0", "name": "other", "plugins": [{"type": "other", "ipam": ipam}]});
    worker.run("mkdir -p /etc/cni/net.d /opt/cni/bin && cp /usr/lib/cni/ptp /opt/cni/bin/other")?;
    worker.write("/etc/cni/net.d/10-flannel.conflist", &foreign.to_string())?;
    cluster.apply(&[pod("foreign", "foreign", "host2", WEB_SERVER)])?;
    ensure!(cluster.pod_ips("foreign")? == ["172.30.0.2"], "the foreign plugin was not used");
    worker.run("rm /etc/cni/net.d/10-flannel.conflist")?;
    on_all_hosts(cluster, "kubeadm reconfigure --enable=pod-network,kube-proxy,dns")?;
    cluster.hosts[0].run("kubeadm reconfigure --enable=servicelb")?;
    step("enabled later", connectivity::deploy(cluster, 1).and_then(|()| connectivity::check(cluster)))?;
    on_all_hosts(cluster, "kubeadm reconfigure --disable=pod-network,kube-proxy,dns")?;
    on_all_hosts(cluster, "! pgrep 'kube-(proxy|dns)' && ! { ip link; nft list tables; } | grep corten")?;
    worker.run("kubeadm reset --force")?;
    wait("reset leaves nothing", || {
        let left = difference(&before, &traces(worker)?);
        ensure!(left.is_empty(), "{left}");
        Ok(true)
    })
}

/// From an earlier release. That of 0.1 has no overlay, and its direct routes do not cross the router.
pub(super) fn upgrade(cluster: &Routed) -> anyhow::Result<()> {
    on_all_hosts(cluster, "cp /opt/previous/kube* /usr/local/bin")?;
    step("init and join", cluster.install("/usr/local/bin", ""))?;
    connectivity::deploy(cluster, 1)?;
    let has_overlay = |host: &Machine| host.run("ip link").map(|links| links.contains("corten"));
    let had_overlay = has_overlay(&cluster.hosts[0])?;
    if had_overlay {
        step("isolation before the upgrade", policy::isolates(cluster))?;
    }
    let containers = || cluster.field("pods", ".items[*].status.containerStatuses[*].containerID");
    let before = containers()?;
    for host in &cluster.hosts {
        step("upgrade", host.run("kubeadm upgrade apply").map(drop))?;
        host.run("systemctl is-enabled kube-dns")?;
        ensure!(has_overlay(host)? == had_overlay, "the upgrade changed the backend");
        on_all_hosts(cluster, "busybox nslookup far.default.svc.cluster.local 10.96.0.10")?;
        if had_overlay {
            step("new Pods during the upgrade", policy::holds_from_the_first_packet(cluster, 4))?;
        }
    }
    ensure!(containers()? == before, "containers were restarted");
    on_all_hosts(cluster, "kubeadm reconfigure --pod-network-backend=vxlan")?;
    cluster.hosts[0].run("kubeadm reconfigure --enable=servicelb")?;
    step("VXLAN", connectivity::check(cluster))?;
    if !had_overlay {
        step("isolation", policy::isolates(cluster))?;
    }
    step("DNS configuration", dns::follows_its_config_map(cluster))?;
    step("DNS failover", dns::outlives_either_server(cluster))
}

fn on_all_hosts(cluster: &Routed, script: &str) -> anyhow::Result<()> {
    cluster.hosts.iter().try_for_each(|host| host.run(script).map(drop))
}
