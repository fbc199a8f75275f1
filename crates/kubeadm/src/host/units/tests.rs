use std::path::Path;

use super::*;

fn daemon_of(name: &'static str) -> Daemon {
    Daemon { name, flags: vec![("kubeconfig".to_owned(), "/etc/kubernetes/a b.conf".to_owned())] }
}

fn unit_of(name: &'static str) -> String {
    daemon(&daemon_of(name), Path::new(&format!("/usr/local/bin/{name}"))).text
}

#[test]
fn a_unit_is_its_file_with_the_hosts_command() {
    let expected = include_str!("../../../../../deploy/systemd/kubelet.service").replace(
        "ExecStart=/usr/lib/corten/kubelet $KUBELET_EXTRA_ARGS",
        "ExecStart=/usr/local/bin/kubelet \\\n  \"--kubeconfig=/etc/kubernetes/a b.conf\" \\\n  $KUBELET_EXTRA_ARGS",
    );
    assert_eq!(unit_of("kubelet"), format!("{HEAD} kubelet\n{expected}"));
}

#[test]
fn a_daemon_with_its_own_user_gets_root_only_files_as_credentials() {
    let text = unit_of("kube-dns");
    assert!(text.contains("\nLoadCredential=kubeconfig:/etc/kubernetes/a b.conf\n"), "{text}");
    assert!(text.contains("--kubeconfig=/run/credentials/kube-dns.service/kubeconfig "), "{text}");
    let as_root = daemon_as_root(&daemon_of("kube-dns"), Path::new("/root/kube-dns")).text;
    assert!(!as_root.contains("User=") && !as_root.contains("Credential"), "{as_root}");
}

#[test]
fn all_but_the_kubelet_are_hardened_and_only_what_must_has_capabilities() {
    let capabilities = |name| {
        let text = unit_of(name);
        let line =
            text.lines().find_map(|line| line.strip_prefix("CapabilityBoundingSet=").map(str::to_owned));
        assert_eq!(line.is_some(), text.contains("ProtectSystem=strict"), "{name}");
        line
    };
    assert_eq!(capabilities("kubelet"), None);
    for name in ["kube-apiserver", "kube-scheduler", "kube-controller-manager"] {
        assert_eq!(capabilities(name).as_deref(), Some(""), "{name}");
    }
    assert_eq!(capabilities("kube-dns").as_deref(), Some("CAP_NET_BIND_SERVICE"));
    assert!(unit_of("kube-apiserver").contains("ReadWritePaths=/var/lib/corten\n"));
    assert!(!unit_of("kube-proxy").contains("ProtectKernelTunables"), "it switches forwarding on");
}

#[test]
fn the_api_server_waits_for_the_disk_of_its_store() {
    let flags = vec![("data-dir".to_owned(), "/var/lib/corten/store".to_owned())];
    let text = daemon(&Daemon { name: "kube-apiserver", flags }, Path::new("/x")).text;
    assert!(text.contains("\n[Unit]\nRequiresMountsFor=/var/lib/corten/store\n"), "{text}");
}

#[test]
fn arguments_stay_one_word_and_are_never_expanded() {
    for (argument, expected) in [
        ("--a=b", "--a=b"),
        ("--a=b c", "\"--a=b c\""),
        ("--a=100%", "--a=100%%"),
        ("--a=$HOME", "--a=$$HOME"),
        ("--a=\"x\"", "\"--a=\\\"x\\\"\""),
        ("", "\"\""),
        ("-x", "\"-x\""),
    ] {
        assert_eq!(quote(argument), expected);
    }
}

#[test]
fn every_unit_that_is_written_is_known_to_reset() {
    let known = all_names();
    for name in
        ["kube-apiserver", "kube-scheduler", "kube-controller-manager", "kube-dns", "kube-proxy", "kubelet"]
    {
        let unit = daemon(&daemon_of(name), Path::new("/x"));
        assert!(known.contains(&unit.name), "{name}");
    }
    for unit in renewal(Path::new("/usr/bin/kubeadm"), Path::new("/etc/kubernetes/pki")) {
        assert!(known.contains(&unit.name), "{}", unit.name);
    }
}

#[test]
fn a_unit_is_read_back() {
    let flags = [("a", "/b c"), ("d", "100%$x"), ("e", "q\"\\q"), ("f", ""), ("g", "a\nUser=b\\n")];
    let flags: Vec<(String, String)> =
        flags.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let text =
        daemon(&Daemon { name: "kubelet", flags: flags.clone() }, Path::new("/usr/local/bin/kubelet")).text;
    assert_eq!(read(&text), Some(("/usr/local/bin/kubelet".into(), flags)));
    assert_eq!(read("[Service]\nType=simple\n"), None);
}
