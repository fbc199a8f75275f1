//! The pod network on nodes that were not prepared for it, and the way in and out of the cluster.

use serde_json::json;

use crate::cluster::{Cluster, eventually};
use crate::host::{MTU, REMOTE, REMOTE_IMAGE, shell};
use crate::probe::{ask, inside};

const VXLAN_OVERHEAD: u32 = 50;

/// Sets Docker's FORWARD policy and turns bridge filtering off.
pub(crate) fn misconfigure_nodes(cluster: &Cluster) {
    let script = "iptables -P FORWARD DROP; echo 0 > /proc/sys/net/bridge/bridge-nf-call-iptables";
    for node in ["node1", "node2"] {
        inside(&cluster.namespace(node), || shell(script, &[])).expect("misconfigure the node");
    }
}

pub(crate) fn pods_pull_images_and_reach_the_outside(cluster: &Cluster) {
    let kubectl = cluster.kubectl();
    // Beside a server, with a Service that leads only to that node: this needs bridge filtering.
    let node = kubectl.get(&["pods", "-l", "app=web"])["items"][0]["spec"]["nodeName"].clone();
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": {"nodeName": node,
            "containers": [{"name": "c", "image": REMOTE_IMAGE, "command": ["sleep", "3600"]}]}},
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "near"}, "spec": {
            "internalTrafficPolicy": "Local", "selector": {"app": "web"}, "ports": [{"port": 8080}]}},
    ]});
    kubectl.with_file(&["create"], &objects).expect("created");
    kubectl.run(&["wait", "--for=condition=Ready", "pod/client", "--timeout=60s"]);
    let near = kubectl.run(&["get", "service", "near", "-o", "jsonpath={.spec.clusterIP}"]);
    let get = |target: String| format!(r"printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 3 {target}");
    let mtu = (MTU.parse::<u32>().expect("a number") - VXLAN_OVERHEAD).to_string();
    for (script, expected) in [
        ("cat /sys/class/net/eth0/mtu".to_owned(), mtu.as_str()),
        (get(format!("{REMOTE} 5000")), "200 OK"),
        (get(format!("{near} 8080")), "hello from Corten"),
        ("nslookup -type=a registry.test.".to_owned(), &REMOTE.to_string()),
    ] {
        eventually(&script, || {
            let output = kubectl.try_run(&["exec", "client", "--", "sh", "-c", &script])?;
            if output.contains(expected) { Ok(()) } else { Err(output) }
        });
    }
    let address = kubectl.run(&["get", "pod", "client", "-o", "jsonpath={.status.podIP}"]);
    let namespace = cluster.namespace(node.as_str().expect("a node name"));
    let rules = inside(&namespace, || shell("nft list table bridge corten", &[])).expect("the source check");
    assert!(rules.contains(&format!("ip saddr {address} accept")), "{rules}");
    kubectl.run(&["get", "--raw=/api/v1/namespaces/default/pods/client/log?sinceSeconds=1000000000000"]);
}

pub(crate) fn services_open_from_the_host(cluster: &Cluster) {
    let kubectl = cluster.kubectl();
    let (node, node_port) = crate::commands::service_targets(&kubectl)[1];
    assert!(eventually("the NodePort answers", || ask(node, node_port)).contains("hello from Corten"));
    kubectl.run(&[
        "expose",
        "deployment/web",
        "--name=public",
        "--type=LoadBalancer",
        "--port=80",
        "--target-port=8080",
    ]);
    let page = eventually("the load balancer answers", || {
        let status = &kubectl.get(&["service", "public"])["status"];
        let address =
            status["loadBalancer"]["ingress"][0]["ip"].as_str().ok_or_else(|| status.to_string())?;
        ask(address.parse().expect("an address"), 80)
    });
    assert!(page.contains("hello from Corten"), "{page}");
}
