//! Images and volumes of a development cluster.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::cluster::{Cluster, Kubectl, eventually};
use crate::host::shell;

const IMAGE: &str = "docker.io/library/loaded:1";

pub(crate) fn a_loaded_image_runs_under_the_host_name_of_its_node(cluster: &Cluster) {
    let archive = cluster.state().join("loaded.tar");
    let load = || cluster.dev("load").arg(&archive).output().expect("run kubeadm");
    std::fs::write(&archive, "no archive").expect("write");
    assert!(!load().status.success());
    testkit::make_image("loaded:1", &archive).expect("an image");
    let loaded = load();
    assert!(loaded.status.success(), "{loaded:?}");
    let spec = json!({"nodeName": "node2", "hostNetwork": true, "containers": [{"command": ["hostname"]}]});
    assert_eq!(run_to_completion(&cluster.kubectl(), "hostname", spec), "node2\n");
}

pub(crate) fn a_volume_is_writable_private_and_deleted_without_an_image(cluster: &Cluster) {
    // A nearly full disk keeps no trash, so the volumes get a file system of their own.
    let volumes = cluster.state().join("volumes");
    shell(
        r#"mkdir -p "$1" && mount -t tmpfs -o size=64m,mode=755 volumes "$1""#,
        &[&volumes.to_string_lossy()],
    )
    .expect("a tmpfs");
    let kubectl = cluster.kubectl();
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    kubectl.with_file(&["create"], &claim).expect("created");
    let spec = json!({
        "securityContext": {"runAsUser": 999, "runAsGroup": 999},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [{"command": ["touch", "/data/row"], "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
    });
    run_to_completion(&kubectl, "writer", spec);
    let path = kubectl.run(&["get", "pv", "-o", "jsonpath={.items[0].spec.local.path}"]);
    let directory = Path::new(&path);
    assert!(directory.join("row").exists());
    let nobody_lists = |path: &Path| {
        Command::new("ls").arg(path).uid(65_534).gid(65_534).output().expect("run ls").status.success()
    };
    assert!(nobody_lists(&cluster.state()));
    assert!(!nobody_lists(directory) && !nobody_lists(&cluster.state().join("node1/kubelet/pods")));
    kubectl.run(&["delete", "pod/writer"]);
    the_trash_keeps_a_volume_until_it_is_emptied(&kubectl, claim, directory);
}

fn the_trash_keeps_a_volume_until_it_is_emptied(kubectl: &Kubectl, mut claim: Value, directory: &Path) {
    let delete = || {
        kubectl.run(&["delete", "pvc/data"]);
        eventually("the volume is in the trash, and its helper Pod is deleted", || {
            let trash = kubectl.run(&["trash", "list"]);
            let left = kubectl.run(&["get", "pv,pods", "-n", "kube-system", "-o", "name"]);
            if trash.contains("Kept") && left.is_empty() {
                return Ok(());
            }
            let warnings = kubectl.run(&["events", "--all-namespaces", "--types=Warning"]);
            Err(trash + &left + &warnings)
        });
        assert!(!directory.exists());
    };
    let former = kubectl.get(&["pvc/data"]);
    claim["spec"] = former["spec"].clone();
    claim["metadata"]["annotations"] = json!({"corten.dev/restore-from": former["metadata"]["uid"]});
    delete();
    kubectl.with_file(&["create"], &claim).expect("granted");
    kubectl.run(&["wait", "pvc/data", "--for=jsonpath={.status.phase}=Bound", "--timeout=60s"]);
    assert!(directory.join("row").exists());

    claim["metadata"]["annotations"]["corten.dev/restore-from"] =
        kubectl.get(&["pvc/data"])["metadata"]["uid"].clone();
    delete();
    assert!(kubectl.run(&["trash", "empty", "--all", "--yes"]).contains("erased"));
    assert_eq!(directory.with_file_name(".trash").read_dir().expect("the trash").count(), 0);
    let refusal = kubectl.with_file(&["create"], &claim).expect_err("the data is gone");
    assert!(refusal.contains("not in the trash"), "{refusal}");
}

pub(crate) fn the_proxy_reaches_pod_ips_and_tries_every_endpoint(cluster: &Cluster) {
    let kubectl = cluster.kubectl();
    let serve =
        "mkdir -p /tmp/www; echo answer > /tmp/www/index.html; exec httpd -f -p $ADDRESS:8080 -h /tmp/www";
    let pod_ip = json!({"name": "ADDRESS", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}});
    for (name, address) in
        [("pod-ip", pod_ip), ("loopback", json!({"name": "ADDRESS", "value": "127.0.0.1"}))]
    {
        let container = json!({"name": "c", "image": IMAGE, "imagePullPolicy": "Never", "env": [address],
            "command": ["sh", "-c", serve],
            "readinessProbe": {"exec": {"command": ["sh", "-c", "nc $ADDRESS 8080 </dev/null"]}, "periodSeconds": 1}});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "proxied"}},
            "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}});
        kubectl.with_file(&["create"], &pod).expect("created");
    }
    kubectl.run(&["wait", "pod", "-l", "app=proxied", "--for=condition=Ready", "--timeout=60s"]);
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "proxied"},
        "spec": {"selector": {"app": "proxied"}, "ports": [{"port": 80, "targetPort": 8080}]}});
    kubectl.with_file(&["create"], &service).expect("created");
    let get = |target: &str| {
        kubectl.try_run(&["get", "--raw", &format!("/api/v1/namespaces/default/{target}/proxy/")])
    };
    assert_eq!(get("pods/pod-ip:8080").expect("it listens on its IP"), "answer\n");
    assert!(get("pods/loopback:8080").is_err());
    eventually("the Service has endpoints", || get("services/proxied:80"));
    for _ in 0..10 {
        assert_eq!(get("services/proxied:80").expect("one endpoint answers"), "answer\n");
    }
    kubectl.run(&["delete", "service/proxied", "pod/pod-ip", "pod/loopback"]);
}

/// Runs a Pod of one container on the loaded image, and returns its log.
fn run_to_completion(kubectl: &Kubectl, name: &str, mut spec: Value) -> String {
    spec["restartPolicy"] = "Never".into();
    api::patch::merge_patch(
        &mut spec["containers"][0],
        json!({"name": "c", "image": IMAGE, "imagePullPolicy": "Never"}),
    );
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    kubectl.with_file(&["create"], &pod).expect("created");
    kubectl.run(&["wait", "pod", name, "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s"]);
    kubectl.run(&["logs", name])
}
