use std::path::Path;

use super::*;

const MINIMAL: &str = "apiVersion: kubeadm.corten.dev/v1
kind: Cluster
release: {packages: [corten_0.3.0~dev_amd64.deb]}
hosts:
  - {name: cp1, role: control-plane, address: 10.0.0.1}
";

fn repository() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

#[test]
fn the_schema_is_that_of_the_types() {
    let path = repository().join("deploy/cluster.schema.json");
    let schema = format!("{:#}\n", schemars::schema_for!(ClusterFile).as_value());
    if std::env::var_os("UPDATE_SCHEMA").is_some() {
        std::fs::write(&path, &schema).unwrap();
    }
    let stored: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    assert!(
        stored == serde_json::from_str::<serde_json::Value>(&schema).unwrap(),
        "run this test with UPDATE_SCHEMA=1"
    );
}

#[test]
fn a_file_saved_on_windows_reads_like_a_clean_one() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cluster.yaml");
    let text = format!("\u{feff}{MINIMAL}flags:\n  kubelet:\n    max-pods: 200\n").replace('\n', "\r\n");
    for bytes in [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        std::fs::write(&path, bytes).unwrap();
        let desired = Desired::load(&path).unwrap();
        assert_eq!(desired.flags(&desired.file.hosts[0]).scope("kubelet")["max-pods"], ["200"]);
        assert_eq!(desired.version.to_string(), "0.3.0-dev");
        assert_eq!(desired.kubeconfig, directory.path().join("cluster.kubeconfig"));
    }
}

#[test]
fn a_mistake_is_named() {
    for (addition, expected) in [
        ("  - {name: w1, role: worker, adress: 10.0.0.2}", "hosts[1].adress: unknown field `adress`"),
        ("  - {name: w1, role: master}", "unknown variant `master`"),
        ("  - {name: w1, role: worker, address: 10.0.0.1}", "two hosts have the address 10.0.0.1"),
        ("  - {name: cp1, role: worker}", "two hosts have the name cp1"),
        ("  - {name: W_1, role: worker}", "RFC 1123"),
        ("  - {name: w1, role: worker, ssh: '-oProxyCommand=x'}", "no destination for ssh"),
        ("  - {name: w1, role: worker, taints: [gpu]}", "must end in :NoSchedule"),
        ("  - {name: w1, role: worker, storeDirectory: /srv/store}", "only a control plane"),
        ("  - {name: w1, role: worker, kubeletDirectory: '/srv/a b'}", "must be an absolute path"),
        ("hosts: []", "already set"),
        ("---\nkind: Cluster", "exactly one YAML document"),
        ("flags: {kubelt: {}}", "\"kubelt\" is none of"),
        ("flags: {kubelet: {a: 1.10}}", "quote other values"),
        ("flags: {kubelet: {a: \"b\\nc\"}}", "on one line"),
        ("disable: [metallb]", "is no feature"),
        ("network: {podCIDRs: [10.1.0.0]}", "is no CIDR"),
        ("files: [{path: /etc/a, content: {env: CORTEN_UNSET}}]", "is not set"),
        ("files: [{path: /etc/kubernetes/pki/encryption.yaml, content: {env: PATH}}]", "belongs to kubeadm"),
        ("manifests: [missing.yaml]", "cannot read the manifest"),
        ("workerBatchSize: 0", "workerBatchSize"),
    ] {
        let error = Desired::parse(&format!("{MINIMAL}{addition}\n"), Path::new("/nonexistent/c.yaml")).err();
        let error = format!("{:#}", error.expect(addition));
        assert!(error.contains(expected), "{addition}: {error}");
    }
    let newer =
        Desired::parse(&MINIMAL.replace("/v1", "/v2"), Path::new("/c.yaml")).err().unwrap().to_string();
    assert!(newer.contains("/v2") && newer.contains("this kubeadm reads"), "{newer}");
}
