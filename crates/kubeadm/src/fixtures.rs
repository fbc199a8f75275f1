//! A control plane host in a temporary directory, for unit tests.

use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;

use crate::cluster::bootstrap_token::Token;
use crate::cluster::configuration::Cluster;
use crate::commands::init::{self, Options, Setup};
use crate::host::Host;
use crate::host::installation::Installation;

pub(crate) const NOW: Timestamp = Timestamp::constant(1_790_000_000, 0);

pub(crate) fn host(root: &Path) -> Host {
    Host {
        configuration: root.join("kubernetes"),
        pki: root.join("kubernetes/pki"),
        data: root.join("corten/store"),
        kubelet: root.join("kubelet"),
        kubelet_state: root.join("run"),
        pod_logs: root.join("pods"),
        units: root.join("units"),
        programs: "/usr/lib/corten".into(),
        cni_configuration: root.join("net.d"),
        cni_cache: root.join("cni"),
        containerd: root.join("containerd.sock"),
    }
}

/// The options of a control plane at 10.0.0.1.
pub(crate) fn options() -> Options {
    Options {
        address: [10, 0, 0, 1].into(),
        port: 7443,
        extra_names: vec!["api.example".to_owned()],
        cluster: Cluster {
            endpoint: String::new(),
            pod_range: "10.42.0.0/16".parse().unwrap(),
            service_range: "10.43.0.0/16".parse().unwrap(),
            dns_domain: "site.local".to_owned(),
        },
        node_name: "one".to_owned(),
        token: Token::generate(),
        token_life: Duration::ZERO,
        hides_token: true,
        taint: false,
        images: Some("/srv/my images".into()),
        ignored: Vec::new(),
        joins: None,
    }
}

/// Writes the credentials of a control plane with [`options`].
pub(crate) fn control_plane(host: &Host) -> Installation {
    daemon::tls::install_crypto();
    let options = options();
    init::make_credentials(host, &options, NOW, &|_| {}).unwrap();
    installation(host)
}

/// The installation of a control plane with [`options`].
pub(crate) fn installation(host: &Host) -> Installation {
    options().installation(host, &Setup::default())
}

/// An unencrypted backup that a release took.
pub(crate) fn released_backup(release: &str) -> Vec<u8> {
    let crates = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
    let archive = format!("{crates}/apiserver/tests/persistence/release-{release}.tar.gz");
    std::process::Command::new("tar").args(["-xzOf", &archive, "backup"]).output().unwrap().stdout
}
