use super::*;
use crate::fixtures;
use crate::os::files;

fn install(host: &Host, units: &[Unit]) {
    for unit in units {
        files::write(&host.units.join(&unit.name), &unit.text, 0o644).unwrap();
    }
}

#[test]
fn every_option_is_recovered_from_the_units_and_from_the_spec() {
    for (is_worker, detects_address, has_features) in
        [(false, true, true), (false, false, false), (true, false, false)]
    {
        let root = tempfile::tempdir().unwrap();
        let defaults = fixtures::host(root.path());
        assert!(Installation::read(&defaults).unwrap().is_none());
        let given = Host {
            pki: root.path().join("100% keys"),
            containerd: "/run/other.sock".into(),
            ..defaults.clone()
        };
        let mut installed = Installation { detects_address, ..fixtures::control_plane(&given) };
        installed.control_plane.take_if(|_| is_worker);
        installed.features.retain(|_| has_features);
        install(&given, &installed.units());
        installed.write_json(crate::cluster::network::FILE, &installed.network).unwrap();
        installed.write_json(extra_args::FILE, &installed.extra_args).unwrap();

        let read = Installation::require(&defaults).unwrap();
        assert_eq!((&read.host.pki, &read.host.containerd), (&given.pki, &given.containerd));
        assert_eq!(read.units(), installed.units());

        read.write_files().unwrap();
        let edited = format!("{}\nExecStart=/bin/false\n", units::HEAD);
        fs::write(given.units.join("kubelet.service"), edited).unwrap();
        assert_eq!(Installation::require(&defaults).unwrap().units(), installed.units());
        assert_eq!(installed_host(defaults).pki, given.pki);
    }
}

#[test]
fn units_that_an_earlier_release_wrote_after_a_downgrade_override_the_spec() {
    let root = tempfile::tempdir().unwrap();
    let host = fixtures::host(root.path());
    let mut installed = fixtures::installation(&host);
    installed.write_files().unwrap();
    installed.features.remove(&Feature::AuditLog);
    let mut units = installed.units();
    units.iter_mut().for_each(|unit| unit.text = unit.text.replace(units::HEAD, "# Written by kubeadm"));
    install(&host, &units);
    assert!(!Installation::require(&host).unwrap().features.contains(&Feature::AuditLog));
}

#[test]
fn a_lost_encryption_key_is_not_replaced_by_a_new_one() {
    let root = tempfile::tempdir().unwrap();
    let installed = fixtures::installation(&fixtures::host(root.path()));
    installed.write_files().unwrap();
    let key = installed.host.pki.join(crate::cluster::features::ENCRYPTION_FILE);
    fs::remove_file(&key).unwrap();
    installed.write_files().unwrap();
    assert!(!key.exists());
}

#[test]
fn a_customised_daemon_that_runs_as_root_stays_root() {
    let root = tempfile::tempdir().unwrap();
    let host = fixtures::host(root.path());
    let installed = fixtures::control_plane(&host);
    let as_root: Vec<_> =
        installed.daemons().iter().map(|daemon| units::daemon_as_root(daemon, Path::new("/x"))).collect();
    install(&host, &as_root);
    fs::create_dir(host.units.join("kube-scheduler.service.d")).unwrap();
    let own_users: Vec<_> =
        installed.units().into_iter().filter(Unit::has_own_user).map(|unit| unit.name).collect();
    assert_eq!(own_users, ["kube-dns.service", "kube-controller-manager.service"]);
}

#[test]
fn offline_boot_of_the_kubelet_extends_to_kube_proxy_and_kube_dns() {
    let root = tempfile::tempdir().unwrap();
    let mut installed = fixtures::control_plane(&fixtures::host(root.path()));
    for (flag, expected) in
        [("offline-boot", "kube-dns kubelet kube-proxy"), ("offline-boot=false", ""), ("offline-boot-", "")]
    {
        let change = ExtraArgs::default().with(extra_args::THIS_KUBELET, &[flag.parse().unwrap()]);
        installed.extra_args = installed.extra_args.merged(&change);
        let mut daemons = installed.daemons();
        daemons.retain(|daemon| daemon.flag("offline-boot") == Some("true"));
        assert_eq!(Vec::from_iter(daemons.iter().map(|daemon| daemon.name)).join(" "), expected, "{flag}");
    }
}
