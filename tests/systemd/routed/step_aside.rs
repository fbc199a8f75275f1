//! CNI add-ons that come and go while Pods run, and a host whose nft fails.

use anyhow::ensure;
use serde_json::{Value, json};
use testkit::systemd::Machine;

use super::{Routed, WEB_SERVER, connectivity, fetch, pod};
use crate::{step, wait};

const CONFIGURATION: &str = "/etc/cni/net.d/10-other.conflist";

pub(super) fn suite(cluster: &Routed) -> anyhow::Result<()> {
    step("init and join", cluster.install("/usr/bin", ""))?;
    connectivity::deploy(cluster, 1)?;
    step("the same bridge and CIDR", addresses_stay_unique(cluster))?;
    step("another pool", another_pool_works(cluster))?;
    step("the way back", the_built_in_network_returns(cluster))?;
    step("nft fails", the_node_reports_nft(cluster))
}

fn install(host: &Machine, name: &str, plugin: &Value) -> anyhow::Result<()> {
    host.write(CONFIGURATION, &json!({"cniVersion": "1.0.0", "name": name, "plugins": [plugin]}).to_string())
}

fn condition(cluster: &Routed, kind: &str) -> anyhow::Result<String> {
    cluster.field("node/host2", &format!(r#".status.conditions[?(@.type=="{kind}")].message"#))
}

/// The configuration to which Flannel delegates.
fn addresses_stay_unique(cluster: &Routed) -> anyhow::Result<()> {
    let ipam = json!({"type": "host-local", "subnet": cluster.field("node/host2", ".spec.podCIDR")?});
    install(&cluster.hosts[1], "cbr0", &json!({"type": "bridge", "isDefaultGateway": true, "ipam": ipam}))?;
    cluster.apply(&[pod("flannel", "flannel", "host2", WEB_SERVER)])?;
    let (new, old) = (cluster.pod_ips("flannel")?, cluster.pod_ips("far")?);
    ensure!(new != old, "two Pods have {new:?}");
    ensure!(cluster.reaches("flannel", &format!("{}:8080", old[0]))?, "the old Pod does not answer");
    cluster.kubectl("delete pod flannel").map(drop)
}

fn another_pool_works(cluster: &Routed) -> anyhow::Result<()> {
    let ipam = json!({"type": "host-local", "subnet": "10.0.7.0/24", "routes": [{"dst": "0.0.0.0/0"}]});
    install(&cluster.hosts[1], "pool", &json!({"type": "ptp", "ipam": ipam}))?;
    cluster.apply(&[
        pod("client", "client", "host2", WEB_SERVER),
        pod("server", "server", "host2", WEB_SERVER),
    ])?;
    cluster.kubectl("expose pod server --port=8080")?;
    let (client, service) = (cluster.pod_ips("client")?, cluster.field("service/server", ".spec.clusterIP")?);
    wait("the server sees the client's IP", || {
        Ok(cluster.exec("client", &fetch(&format!("{service}:8080")))?.trim_end().contains(&client[0]))
    })?;
    wait("DNS answers", || {
        Ok(cluster.exec("client", "busybox nslookup server.default.svc.cluster.local")?.contains(&service))
    })?;
    cluster.hosts[1].run("systemctl restart kubelet")?;
    wait("why names the old Pod", || {
        let why = cluster.kubectl("why node/host2 || true")?;
        Ok(why.contains("default/far") && why.contains("--field-selector"))
    })
}

fn the_built_in_network_returns(cluster: &Routed) -> anyhow::Result<()> {
    cluster.hosts[1].run(&format!("rm {CONFIGURATION}"))?;
    wait("the Node names the add-on's Pods", || {
        Ok(condition(cluster, "PodNetworkChanged")?.contains("default/client"))
    })?;
    let message = condition(cluster, "PodNetworkChanged")?;
    cluster.kubectl(message.split_once("kubectl ").map_or("", |(_, arguments)| arguments))?;
    wait("the condition is gone", || Ok(condition(cluster, "PodNetworkChanged")?.is_empty()))?;
    cluster.apply(&[pod("back", "back", "host2", WEB_SERVER)])?;
    let target = format!("{}:8080", cluster.pod_ips("back")?[0]);
    wait("the other node reaches a new Pod", || cluster.reaches("near", &target))
}

fn the_node_reports_nft(cluster: &Routed) -> anyhow::Result<()> {
    let worker = &cluster.hosts[1];
    worker.write("/usr/local/sbin/nft", "#!/bin/sh\necho 'Error: out of order' >&2\nexit 1\n")?;
    worker.run("chmod +x /usr/local/sbin/nft && systemctl restart kube-proxy")?;
    wait("the Node is NotReady", || Ok(condition(cluster, "Ready")?.contains("out of order")))?;
    let why = cluster.kubectl("why node/host2 || true")?;
    ensure!(why.contains("out of order") && !why.contains("systemctl restart"), "{why}");
    worker.run("rm /usr/local/sbin/nft")?;
    wait("the Node is Ready", || Ok(!condition(cluster, "Ready")?.contains("kube-proxy")))
}
