//! Recovers an [`Installation`] from the units of a host without a spec, which release 0.2 or earlier wrote.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::Context as _;

use super::Installation;
use crate::cluster::configuration::Cluster;
use crate::cluster::daemons::{ControlPlane, Daemon, Node};
use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::{self, Feature};
use crate::cluster::network::{self, NetworkConfig};
use crate::host::units;
use crate::host::{self, Host};

/// `None` if the host belongs to no cluster.
pub(super) fn installation(host: &Host) -> anyhow::Result<Option<Installation>> {
    let Some((program, kubelet)) = unit(host, "kubelet")? else { return Ok(None) };
    let programs = program.parent().context("the kubelet's unit names no directory")?.to_owned();
    let host = Host { programs, ..paths(host.clone()) };
    let daemon = |name| unit(&host, name).map(|found| found.map(|(_, daemon)| daemon));
    let server = daemon("kube-apiserver")?;
    let controllers = daemon("kube-controller-manager")?;
    let network = network_config(&host, daemon("kube-proxy")?)?;

    let dns: IpAddr = value(&kubelet, "cluster-dns")?;
    let cluster = Cluster {
        endpoint: String::new(),
        pod_range: first(&network.pod_cidrs).context("kube-proxy.service has no valid --cluster-cidr")?,
        // Of the Service CIDR a worker knows, and needs, only the DNS address.
        service_range: server
            .as_ref()
            .map_or(Ok(dns.into()), |server| value(server, "service-cluster-ip-range"))?,
        dns_domain: value(&kubelet, "cluster-domain")?,
    };
    let name: String = value(&kubelet, "hostname-override")?;
    let control_plane =
        server.as_ref().map(|server| control_plane(&host, &name, server, &cluster)).transpose()?;
    let detects_address = kubelet.flag("node-ip").is_none();
    let address = if detects_address {
        host::default_route_address().unwrap_or(Ipv4Addr::UNSPECIFIED.into())
    } else {
        value(&kubelet, "node-ip")?
    };
    let images = kubelet.flag("image-archives").map(PathBuf::from);
    let node = Node { dns, ..host.node(&name, address, &cluster, images) };
    let extra_args = ExtraArgs::read(&host.configuration)?;
    // The operator may have replaced some of the audit log's flags.
    let own = extra_args.scope("kube-apiserver");
    let mut audit = Feature::AuditLog
        .flags("kube-apiserver", &host)
        .into_iter()
        .filter(|flag| !own.contains_key(&flag.0));
    let audits = audit.any(|flag| server.as_ref().is_some_and(|server| server.flags.contains(&flag)));
    let mut features =
        features::of_daemons(&server.into_iter().chain(controllers).collect::<Vec<_>>(), &host);
    features.extend(audits.then_some(Feature::AuditLog));
    Ok(Some(Installation { host, node, control_plane, features, network, extra_args, detects_address }))
}

/// The features that the API server's unit shows.
pub(super) fn features(host: &Host) -> features::Features {
    let server = unit(host, "kube-apiserver").ok().flatten();
    features::of_daemons(server.map(|(_, server)| server).as_slice(), host)
}

/// `host` with the PKI directory and the containerd socket that its units name, as far as they can be read.
pub(super) fn paths(mut host: Host) -> Host {
    for name in ["kube-apiserver", "kubelet"] {
        let Ok(Some((_, daemon))) = unit(&host, name) else { continue };
        if let Some(directory) = daemon.flag("client-ca-file").and_then(|file| Path::new(file).parent()) {
            directory.clone_into(&mut host.pki);
        }
        if let Some(socket) = daemon.flag("container-runtime-endpoint") {
            host.containerd = socket.into();
        }
    }
    host
}

fn network_config(host: &Host, proxy: Option<Daemon>) -> anyhow::Result<NetworkConfig> {
    let path = host.configuration.join(network::FILE);
    let failed = || format!("cannot read {}", path.display());
    let text = path.exists().then(|| api::yaml::read_text(&path)).transpose().with_context(failed)?;
    let mut config = NetworkConfig::parse(text.as_deref()).with_context(failed)?;
    if config.pod_cidrs.is_empty() {
        proxy
            .context("kube-proxy.service is missing")?
            .flag("cluster-cidr")
            .unwrap_or_default()
            .clone_into(&mut config.pod_cidrs);
    }
    Ok(config)
}

/// The first entry of a list: the primary family's, where there is one per IP family.
fn first<T: FromStr>(list: &str) -> Option<T> {
    list.split(',').next()?.parse().ok()
}

fn control_plane(
    host: &Host,
    name: &str,
    server: &Daemon,
    cluster: &Cluster,
) -> anyhow::Result<ControlPlane> {
    let plane =
        host.control_plane(name, value(server, "advertise-address")?, value(server, "secure-port")?, cluster);
    Ok(ControlPlane { joins: server.flag("store-join").map(str::to_owned), ..plane })
}

fn unit(host: &Host, name: &'static str) -> anyhow::Result<Option<(PathBuf, Daemon)>> {
    let path = host.units.join(format!("{name}.service"));
    if !path.exists() {
        return Ok(None);
    }
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let (program, flags) =
        units::read(&text).with_context(|| format!("{} was not written by kubeadm", path.display()))?;
    Ok(Some((program, Daemon { name, flags })))
}

fn value<T: FromStr>(daemon: &Daemon, flag: &str) -> anyhow::Result<T> {
    let parsed = daemon.flag(flag).and_then(first);
    parsed.with_context(|| format!("{} has no valid --{flag}", daemon.unit()))
}
