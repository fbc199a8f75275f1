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
