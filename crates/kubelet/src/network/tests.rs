//! Configuration selection, CNI calls and the handshake with kube-proxy.

use serde_json::json;

use super::capabilities::port_mappings;
use super::*;

fn network(dir: &Path) -> Network {
    Network::new(Settings {
        bin_dirs: vec!["/usr/lib/cni".into()],
        conf_dir: dir.join("net.d"),
        cache_dir: dir.join("cache"),
        bridge: "cni0".to_owned(),
        mtu: 0,
    })
}

#[test]
fn a_configuration_is_written_only_where_there_is_none() {
    let dir = tempfile::tempdir().expect("temp dir");
    let network = network(dir.path());
    assert!(!network.ensure_configuration(&[]).expect("no range yet"));
    assert!(matches!(network.configuration(), Err(CniError::NoConfiguration(_))));
    let range: IpNet = "10.1.2.0/24".parse().expect("a range");
    assert!(network.ensure_configuration(&[range]).expect("writes"));
    assert_eq!(network.configuration().expect("reads").name, "corten");
    let other: IpNet = "10.9.0.0/24".parse().expect("a range");
    assert!(network.ensure_configuration(&[other]).expect("rewrites its own"));
    let own = dir.path().join("net.d").join(OWN_CONFIGURATION);
    assert!(std::fs::read_to_string(&own).expect("read").contains("10.9.0.0/24"));
    std::fs::remove_file(own).expect("remove");
    let foreign = r#"{"cniVersion":"0.3.1","name":"theirs","type":"ptp"}"#;
    std::fs::write(dir.path().join("net.d/05-theirs.conf"), foreign).expect("write");
    assert!(network.ensure_configuration(&[range]).expect("leaves it"));
    assert_eq!(network.configuration().expect("reads").name, "theirs");
}

#[test]
fn host_ports() {
    let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [{"name": "c", "ports": [
        {"containerPort": 80, "hostPort": 8080}, {"containerPort": 81}
    ]}]}}))
    .expect("a pod");
    let mappings = port_mappings(&pod);
    assert_eq!(mappings, [json!({"hostPort": 8080, "containerPort": 80, "protocol": "tcp", "hostIP": ""})]);
}

#[test]
fn torn_and_stale_leases_are_released() {
    let dir = tempfile::tempdir().expect("temp dir");
    let leases = dir.path().join("cache/networks/corten");
    std::fs::create_dir_all(&leases).expect("mkdir");
    let files: [(&str, &[u8]); 4] = [
        ("10.0.0.2", b"live\r\neth0"),
        ("10.0.0.3", b"dead\r\neth0"),
        ("10.0.0.4", b""),
        ("10.0.0.5", b"\xff\0"),
    ];
    for (address, owner) in files {
        std::fs::write(leases.join(address), owner).expect("write");
    }
    network(dir.path()).release_stale_addresses(&["live"]).expect("released");
    assert_eq!(files.map(|(address, _)| leases.join(address).exists()), [true, false, false, false]);
}

#[test]
fn a_foreign_pod_network_wins_whatever_its_name() {
    for (file, plugin, expected) in [
        ("00-multus.conf", "multus", "theirs"),
        ("10-flannel.conflist", "flannel", "theirs"),
        ("99-loopback.conf", "loopback", "corten"),
        ("87-podman-bridge.conflist", "bridge", "corten"),
        ("05-cilium.conflist.bak", "cilium", "corten"),
    ] {
        let dir = tempfile::tempdir().expect("temp dir");
        let (network, path) = (network(dir.path()), dir.path().join("net.d").join(file));
        let in_force = || {
            assert!(network.ensure_configuration(&["10.1.2.0/24".parse().expect("a CIDR")]).expect("writes"));
            network.configuration().expect("reads").name
        };
        assert_eq!(in_force(), "corten");
        std::fs::write(&path, format!("\u{feff}{}", json!({"name": "theirs", "type": plugin})))
            .expect("write");
        assert_eq!(in_force(), expected, "{file}");
        std::fs::remove_file(path).expect("remove");
        assert_eq!(in_force(), "corten");
    }
}

#[test]
fn a_node_is_not_ready_until_kube_proxy_has_programmed_its_rules() {
    let dir = tempfile::tempdir().expect("temp dir");
    let node = Node::default();
    assert_eq!(network(dir.path()).with_proxy(Backend::Vxlan, None).check_proxy(&node), Ok(()), "disabled");
    let network = network(dir.path()).with_proxy(Backend::Vxlan, Some(dir.path().to_owned()));
    assert_eq!(network.check_proxy(&node), Err("kube-proxy is not running".to_owned()));
    let _listener = std::os::unix::net::UnixListener::bind(dir.path().join("sync.sock")).expect("listen");
    for (status, expected) in [
        (json!({"version": "v1", "isStarting": true}), Some("kube-proxy has not programmed its rules yet")),
        (
            json!({"version": "v1", "isStarting": true, "rulesError": "nft failed: no"}),
            Some("kube-proxy cannot program its rules: nft failed: no"),
        ),
        // Release 0.2.
        (json!({"version": "v1", "problems": [], "wireguardPublicKey": null}), None),
    ] {
        std::fs::write(dir.path().join("status.json"), status.to_string()).expect("write");
        assert_eq!(network.check_proxy(&node).err().as_deref(), expected);
    }
}

/// Connects a sandbox through a plugin that assigns `address`, and whose DEL fails.
async fn connect(
    network: &Network,
    name: &str,
    sandbox: &str,
    address: &str,
) -> Result<Vec<IpAddr>, NetworkError> {
    let dir = &network.settings.bin_dirs[0];
    let result = json!({"ips": [{"address": format!("{address}/24")}]});
    let script = format!("cat > /dev/null; [ $CNI_COMMAND = ADD ] && echo '{result}'");
    crate::testing::write_program(&dir.join(sandbox), &script);
    let list = NetworkList::from_value(&json!({"name": name, "type": sandbox})).expect("a network");
    network.add(&list, &network.attachment(sandbox, dir, &pod_id(sandbox))).await
}

fn pod_id(name: &str) -> PodId {
    pod::id(
        &serde_json::from_value(json!({"metadata": {"namespace": "ns", "name": name, "uid": name}}))
            .expect("a Pod"),
    )
}

/// A node with the built-in configuration, whose plugins and kube-proxy's files are in `dir`.
fn switching_node(dir: &Path) -> Network {
    let mut network = network(dir).with_proxy(Backend::Vxlan, Some(dir.to_owned()));
    network.settings.bin_dirs = vec![dir.to_owned()];
    network.ensure_configuration(&["10.244.1.0/24".parse().expect("a CIDR")]).expect("writes");
    network
}

#[tokio::test]
async fn flannel_finds_the_addresses_of_running_pods_taken() {
    let dir = tempfile::tempdir().expect("temp dir");
    let network = switching_node(dir.path());
    connect(&network, "corten", "old", "10.244.1.2").await.expect("connected");
    let flannel = json!({"name": "cbr0", "type": "flannel", "ipam": {"dataDir": dir.path()}});
    std::fs::write(dir.path().join("net.d/10-flannel.conflist"), flannel.to_string()).expect("write");
    connect(&network, "cbr0", "new", "10.244.1.3").await.expect("connected");
    assert!(dir.path().join("cbr0/10.244.1.2").exists());
    let (current, connections) =
        (network.configuration().expect("reads"), cni::connections(&dir.path().join("cache")));
    assert!(coexistence::stranded_pods(&current, &connections, "cni0").is_empty(), "they share the bridge");

    cni::forget(&network.attachment("old", dir.path(), &pod_id("old"))).expect("removed");
    connect(&network, "cbr0", "third", "10.244.1.4").await.expect("connected");
    assert!(!dir.path().join("cbr0/10.244.1.2").exists(), "the address is free again");
    assert!(dir.path().join("cache/networks/corten/10.244.1.3").exists(), "for the way back");
}

#[tokio::test]
async fn an_address_that_another_network_may_use_is_rejected() {
    let dir = tempfile::tempdir().expect("temp dir");
    let network = switching_node(dir.path());
    let status =
        json!({"version": "v1", "builtInCidrs": ["10.244.2.0/24"], "foreignCidrs": ["10.244.1.128/25"]});
    std::fs::write(dir.path().join("status.json"), status.to_string()).expect("write");
    for (name, sandbox, address, expected) in [
        ("corten", "a", "10.244.1.2", None),
        ("calico", "b", "10.244.1.2", Some("which Pod ns/a has")),
        ("calico", "c", "10.244.2.9", Some("still uses 10.244.2.0/24")),
        ("calico", "d", "10.244.1.130", None),
        ("corten", "e", "10.244.1.131", Some("still uses 10.244.1.128/25")),
    ] {
        let error = connect(&network, name, sandbox, address).await.err().map(|error| error.to_string());
        assert_eq!(error.is_some(), expected.is_some(), "{sandbox}: {error:?}");
        assert!(error.unwrap_or_default().contains(expected.unwrap_or_default()), "{sandbox}");
    }
}

#[tokio::test]
async fn the_node_names_stranded_pods_and_foreign_ranges_until_the_add_on_is_gone() {
    let dir = tempfile::tempdir().expect("temp dir");
    let (network, cluster) = (switching_node(dir.path()), crate::cluster::fake::Objects::default());
    let metadata = json!({"name": "n", "annotations": {"corten.dev/pod-mtu": "1450"}});
    cluster.put("nodes", json!({"metadata": metadata, "spec": {"podCIDR": "10.244.1.0/24"}}));
    connect(&network, "corten", "old", "10.244.1.2").await.expect("connected");
    let file = dir.path().join("net.d/05-cilium.conflist");
    std::fs::write(&file, json!({"name": "cilium", "type": "cilium-cni"}).to_string()).expect("write");
    connect(&network, "cilium", "new", "10.0.7.9").await.expect("connected");
    network.publish_status(&cluster, &cluster.node("n").await.expect("the Node")).await;
    let node = cluster.find("nodes", "", "n").expect("the Node");
    let annotations = json!({"corten.dev/pod-mtu": "1450", "corten.dev/pod-ip-ranges": "10.0.7.0/24"});
    assert_eq!(node["metadata"]["annotations"], annotations);
    let message = node["status"]["conditions"][0]["message"].as_str().expect("a condition");
    assert!(message.contains("previous one: ns/old; recreate them: kubectl delete pods"), "{message}");
    assert!(
        message.ends_with("=false,status.phase!=Succeeded,status.phase!=Failed"),
        "Pending Pods have IPs too"
    );

    assert!(network.way_back().ends_with(&format!("rm {}", file.display())));
    assert!(network.detach("new", dir.path(), &pod_id("new")).await.is_err(), "DEL is retried");
    std::fs::remove_file(file).expect("remove");
    network.detach("new", dir.path(), &pod_id("new")).await.expect("the plugin's failure is ignored");
    assert_eq!(network.attached(), ["old"]);
}

#[tokio::test]
async fn the_node_names_the_pods_of_its_earlier_pod_cidr() {
    let dir = tempfile::tempdir().expect("temp dir");
    let network = switching_node(dir.path());
    connect(&network, "corten", "old", "10.244.1.2").await.expect("connected");
    for (cidrs, is_named) in
        [(json!(["10.244.1.0/24"]), false), (json!([]), false), (json!(["10.244.2.0/24"]), true)]
    {
        let cluster = crate::cluster::fake::Objects::default();
        cluster.put("nodes", json!({"metadata": {"name": "n"}, "spec": {"podCIDRs": cidrs}}));
        network.publish_status(&cluster, &cluster.node("n").await.expect("the Node")).await;
        let node = cluster.find("nodes", "", "n").expect("the Node").to_string();
        assert_eq!(node.contains("previous one: ns/old;"), is_named, "{node}");
    }
}

#[test]
fn multus_is_as_built_in_as_its_delegate() {
    for (plugin, expected) in [
        (json!({"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/10-corten.conflist"}), true),
        (json!({"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/10-calico.conflist"}), false),
        (json!({"type": "multus", "delegates": [{"name": "corten"}]}), true),
    ] {
        let list = NetworkList::from_value(&json!({"name": "multus-cni-network", "plugins": [plugin]}));
        assert_eq!(coexistence::is_built_in(&list.expect("a network")), expected, "{plugin}");
    }
}
