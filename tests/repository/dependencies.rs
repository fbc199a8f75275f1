//! The crate table of the architecture, enforced: an edge between crates of
//! this workspace that the table does not have fails the build.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

/// Each crate and what it may use. Adding an edge is a decision: see
/// `docs/decisions/`.
const TABLE: &[(&str, &str)] = &[
    ("wire", ""),
    ("yaml", ""),
    ("atomic-file", ""),
    ("kubelet-logger", ""),
    ("change-history", ""),
    ("api", "yaml"),
    ("daemon", "yaml"),
    ("upstream-config", "yaml"),
    ("cel", "api"),
    ("component-rules", "api"),
    ("network-policy", "api"),
    ("diagnosis", "api change-history component-rules network-policy"),
    ("kustomize", "api"),
    ("streaming", "daemon"),
    ("resources", "api cel component-rules"),
    ("store", "wire daemon"),
    ("client", "atomic-file api wire"),
    ("outbound", "api client daemon"),
    ("undo", "api change-history client component-rules"),
    ("web-console", "api client streaming"),
    ("reconcile", "client api wire daemon"),
    ("container-runtime", "atomic-file api client component-rules daemon kubelet-logger wire"),
    (
        "apiserver",
        "atomic-file resources cel change-history component-rules store streaming client outbound wire daemon api upstream-config",
    ),
    ("scheduler", "client api daemon wire cel component-rules upstream-config"),
    ("controller-manager", "reconcile client api daemon wire resources cel component-rules upstream-config"),
    ("kube-proxy", "atomic-file client api daemon network-policy upstream-config"),
    ("kube-dns", "atomic-file client api daemon upstream-config"),
    (
        "kubelet",
        "atomic-file client api daemon wire resources change-history component-rules container-runtime kubelet-logger outbound upstream-config",
    ),
    (
        "kubectl",
        "atomic-file client api wire change-history component-rules diagnosis kustomize streaming undo web-console",
    ),
    ("kubeadm", "atomic-file client api component-rules daemon upstream-config"),
    ("multicall", "apiserver controller-manager scheduler kubelet kube-proxy kube-dns kubeadm"),
    ("bench", "store wire daemon client api testkit kubelet kube-proxy kube-dns"),
    ("invariants", "api client"),
    ("testkit", "api apiserver client daemon kubeadm resources wire"),
    ("system-tests", ""),
    ("released-api", ""),
];

fn metadata() -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON")
}

#[test]
fn every_edge_is_in_the_table() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages");
    let names: BTreeSet<&str> = packages.iter().filter_map(|package| package["name"].as_str()).collect();
    let known: BTreeSet<&str> = TABLE.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, known, "the table lists the crates that there are");
    for package in packages {
        let name = package["name"].as_str().expect("name");
        let (_, allowed) = TABLE.iter().find(|(one, _)| *one == name).expect("listed above");
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let on = dependency["name"].as_str().expect("name");
            // Tests may use the test kit and anything that it may use.
            if dependency["kind"] == "dev" || !names.contains(on) {
                continue;
            }
            assert!(on != "testkit" || name == "bench", "{name} uses the test kit outside its tests");
            assert!(allowed.split(' ').any(|allowed| allowed == on), "{name} must not depend on {on}");
        }
    }
}

#[test]
fn every_dependency_is_used() {
    let mut unused = Vec::new();
    for package in metadata()["packages"].as_array().expect("packages") {
        let name = package["name"].as_str().expect("name");
        let folder = match name {
            // Their dependencies are used by generated code and by macros.
            "wire" | "released-api" => continue,
            "system-tests" => "tests".to_owned(),
            _ => format!("crates/{name}"),
        };
        let source: String = crate::files(&folder, "rs").into_values().collect();
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            let used_as = dependency["rename"]
                .as_str()
                .or(dependency["name"].as_str())
                .expect("name")
                .replace('-', "_");
            if !source.contains(&format!("{used_as}::")) && !source.contains(&format!("use {used_as}")) {
                unused.push(format!("{name}: {used_as}"));
            }
        }
    }
    assert_eq!(unused, [""; 0]);
}
