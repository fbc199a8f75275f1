//! Pods, Services, host ports and the outside host.

use anyhow::ensure;
use serde_json::json;

use super::{Routed, WEB_SERVER, fetch, pod};
use crate::wait;

/// Starts the Pod `near` on the first host, and `far` with its Service on the second.
pub(super) fn deploy(cluster: &Routed, families: usize) -> anyhow::Result<()> {
    let mut far = pod("far", "far", "host2", WEB_SERVER);
    far["spec"]["containers"][0]["ports"] = json!([{"containerPort": 8080, "hostPort": 8081}]);
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "far"},
        "spec": {
            "type": "LoadBalancer", "ipFamilyPolicy": "PreferDualStack", "selector": {"app": "far"},
            "ports": [{"port": 53, "targetPort": 8080, "nodePort": 30080}],
        },
    });
    cluster.apply(&[pod("near", "near", "host1", WEB_SERVER), far, service])?;
    for ips in [
        cluster.pod_ips("near")?,
        cluster.pod_ips("far")?,
        cluster.node_ips("host2")?,
        cluster.ips("service/far", ".spec.clusterIPs[*]")?,
    ] {
        ensure!(ips.len() == families, "expected {families} IP families: {ips:?}");
    }
    Ok(())
}

pub(super) fn check(cluster: &Routed) -> anyhow::Result<()> {
    let (near, far) = (cluster.pod_ips("near")?, cluster.pod_ips("far")?);
    let (first, second) = (cluster.node_ips("host1")?, cluster.node_ips("host2")?);
    for (family, service) in cluster.ips("service/far", ".spec.clusterIPs[*]")?.iter().enumerate() {
        let (near, far, first, second) = (&near[family], &far[family], &first[family], &second[family]);
        let outside = if near.contains(':') { "[fd00:211:9::2]" } else { "10.211.9.2" };
        for (target, source) in [
            (format!("{far}:8080"), near),
            (format!("{service}:53"), near),
            (format!("{outside}:8080"), first),
        ] {
            wait(&format!("{target} sees {source}"), || {
                Ok(cluster.exec("near", &fetch(&target))?.contains(source))
            })?;
        }
        for (from, to) in [("near", far), ("far", near)] {
            let size = cluster.exec(from, &format!("timeout 30 wget -qO- http://{to}:8080/large | wc -c"))?;
            ensure!(size.trim() == "2000000", "{from} got {size} bytes");
            wait(&format!("fragments reach {to}"), || {
                cluster
                    .exec(from, &format!("ping -c1 -W1 -s 3000 {}", to.trim_matches(['[', ']'])))
                    .map(|_| true)
            })?;
        }
        for target in [format!("{service}:53"), format!("{second}:8081")] {
            wait(&format!("hairpin through {target}"), || cluster.reaches("far", &target))?;
            wait(&format!("host1 reaches {target}"), || cluster.hosts[0].run(&fetch(&target)).map(|_| true))?;
        }
        for target in [format!("{first}:30080"), format!("{second}:53"), format!("{second}:8081")] {
            wait(&format!("the outside reaches {target}"), || {
                Ok(!cluster.outside(&fetch(&target))?.is_empty())
            })?;
        }
        let unused = cluster.exec("near", &format!("{} 2>&1 || true", fetch(&format!("{service}:81"))))?;
        ensure!(unused.contains("refused"), "an unused port of a cluster IP: {unused}");
    }
    wait("the Service's name resolves", || cluster.reaches("far", "far.default:53"))
}

pub(super) fn bandwidth_is_limited(cluster: &Routed) -> anyhow::Result<()> {
    let mut limited = pod("limited", "limited", "host1", WEB_SERVER);
    limited["metadata"]["annotations"] =
        json!({"kubernetes.io/ingress-bandwidth": "7M", "kubernetes.io/egress-bandwidth": "9M"});
    cluster.apply(&[limited])?;
    let target = format!("{}:8080", cluster.pod_ips("limited")?[0]);
    wait("the limited Pod responds", || cluster.reaches("far", &target))?;
    let queues = cluster.hosts[0].run("tc qdisc")?;
    ensure!(queues.contains("rate 7Mbit") && queues.contains("rate 9Mbit"), "{queues}");
    cluster.kubectl("delete pod limited")?;
    wait("the queues are removed", || Ok(!cluster.hosts[0].run("tc qdisc")?.contains("tbf")))
}

/// Waits until both Nodes have a PodNetworkDegraded condition that contains a text.
pub(super) fn wait_for_condition(cluster: &Routed, text: &str) -> anyhow::Result<()> {
    wait(&format!("both Nodes report {text:?}"), || {
        let conditions =
            cluster.field("nodes", r#".items[*].status.conditions[?(@.type=="PodNetworkDegraded")]"#)?;
        Ok(conditions.matches(text).count() == 2)
    })
}
