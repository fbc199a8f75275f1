//! The features of a new cluster, and changes of its hosts' addresses.

use anyhow::ensure;
use testkit::systemd::GATEWAY;

use crate::{Cluster, kubectl, running, wait};

pub(crate) fn has_defaults(cluster: &Cluster) -> anyhow::Result<()> {
    let [first, _] = &cluster.hosts;
    for daemon in ["kube-scheduler", "kube-controller-manager", "kube-dns"] {
        let uid = first.run(&format!("ps -o uid= -p {}", running(first, daemon)?))?;
        ensure!(uid.trim() != "0", "{daemon} runs as root");
    }
    first.run("busybox wget -q -O - http://127.0.0.1:10247/metrics | grep ^kubeadm_monitor_errors_total")?;
    kubectl(first, "create secret generic audited --from-literal=a=never-in-plain-text")?;
    first.refused("grep -r bmV2ZXItaW4tcGxh /var/lib/corten/store /var/log/kubernetes")?;
    wait("the audit log names the Secret", || {
        first.run("grep audited /var/log/kubernetes/audit.log").map(|_| true)
    })?;

    kubectl(first, "create service loadbalancer front --tcp=8088")?;
    wait("both nodes serve the LoadBalancer", || {
        let addresses = kubectl(first, "get service front -o jsonpath={.status.loadBalancer.ingress[*].ip}")?;
        Ok(addresses.trim() == "10.211.0.1 10.211.0.2")
    })?;

    let classes = kubectl(first, "get storageclasses")?;
    ensure!(classes.contains("local-path (default)"), "{classes}");
    first.run("kubeadm reconfigure --disable=local-storage,servicelb")?;
    ensure!(kubectl(first, "get storageclasses -o name")?.is_empty(), "the StorageClass is still there");
    first.refused("systemctl cat kube-controller-manager | grep service-load-balancer").map(drop)
}

/// Moves both hosts while they run.
pub(crate) fn follows_addresses(cluster: &Cluster) -> anyhow::Result<()> {
    let [first, second] = &cluster.hosts;
    for (host, number) in cluster.hosts.iter().zip(101..) {
        host.run(&format!(
            "systemctl stop systemd-networkd.socket systemd-networkd && ip address flush dev host0 && \
             ip address add 10.211.0.{number}/24 dev host0 && ip route add default via {GATEWAY} proto static"
        ))?;
    }
    wait("admin.conf and the API server follow", || {
        kubectl(first, "--request-timeout=5s get nodes").map(|_| true)
    })?;
    let error = second.refused("kubeadm reconfigure --api-server=10.211.0.101:1")?;
    ensure!(error.contains("no API server of this cluster answers"), "{error}");
    wait("the worker is told", || {
        second.run("kubeadm reconfigure --api-server=10.211.0.101:6443").map(|_| true)
    })?;
    wait("Services and logs work again", || cluster.answers().map(|()| true))
}
