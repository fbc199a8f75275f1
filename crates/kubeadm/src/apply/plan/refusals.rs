//! Reasons not to apply a cluster file. All hosts are checked before any is changed.

use anyhow::{Context as _, bail, ensure};
use api::release::Version;
use ipnet::IpNet;

use super::{Member, Observed};
use crate::apply::file::{Desired, State};
use crate::apply::observe::{ClusterState, internal_ips, is_control_plane};
use crate::cluster::features::Feature;
use crate::host::installation::HostSpec;
use crate::host::{PACKAGE_DIRECTORY, node};
use crate::pki::bundle;

/// A new certificate is valid from five minutes before it was signed.
const MAX_CLOCK_SKEW_SECONDS: u64 = 240;
/// The first release that reads the settings and the store of today's.
const OLDEST_DOWNGRADE: Version = Version::new(0, 2, 0);

/// Returns the warnings.
pub(super) fn check(desired: &Desired, observed: &Observed) -> anyhow::Result<Vec<String>> {
    let members = Vec::from_iter(observed.members(desired));
    let mut errors = Vec::new();
    for one in &members {
        let outcome = check_identity(one, &members, observed).and_then(|()| match one.host.state {
            State::Present => check_host(desired, one).and_then(|()| check_release(desired, one, observed)),
            _ => Ok(()),
        });
        errors.extend(outcome.err().map(|error| format!("{}: {error:#}", one.host.name)));
    }
    let mut warnings = Vec::new();
    if let Some(cluster) = &observed.cluster {
        errors.extend(check_cluster(desired, cluster, &mut warnings).err().map(|error| format!("{error:#}")));
    }
    ensure!(errors.is_empty(), "nothing was changed:\n\t{}", errors.join("\n\t"));
    Ok(warnings)
}

fn share_authority(one: &str, other: &str) -> bool {
    bundle::certificates(one).any(|block| bundle::certificates(other).any(|other| other == block))
}

/// Whether the machine is the one that the file means, and of this cluster or of none.
fn check_identity(one: &Member<'_>, all: &[Member<'_>], observed: &Observed) -> anyhow::Result<()> {
    let Member { host, state, .. } = one;
    if let Some(twin) =
        all[..].iter().find(|other| other.index < one.index && other.state.fact("boot") == state.fact("boot"))
    {
        bail!("it is the same machine as {}", twin.host.name);
    }
    let addresses = state.addresses();
    if let Some(address) = host.address {
        ensure!(addresses.contains(&address), "it does not have the address {address}");
    }
    ensure!(!state.journal.is_rebuilding(), "a kubeadm restore is unfinished; run it again there");
    let found = observed.cluster.as_ref().and_then(|cluster| cluster.node(&host.name));
    let is_own_node =
        found.is_some_and(|node| internal_ips(node).any(|address| addresses.contains(&address)));
    let Some(spec) = &state.spec else {
        if let Some(path) = state
            .fact("leftover")
            .filter(|_| state.journal.installing.is_none() && host.state == State::Present)
        {
            bail!(
                "{path} is left from another installation; if you no longer need it, run kubeadm reset there"
            );
        }
        // After a reset, the Node stays Ready for a moment.
        let is_running = found.is_some_and(node::is_ready) && (!is_own_node || host.state == State::Present);
        ensure!(!is_running, "the host is blank, but a Node of this name is Ready");
        return Ok(());
    };
    ensure!(spec.node_name == host.name, "it is the node {}", spec.node_name);
    ensure!(
        spec.control_plane.is_some() == host.is_control_plane(),
        "it has the other role; to change that, remove it with state: absent, and add it again"
    );
    let first =
        all.iter().find(|other| other.state.installed().is_some_and(|spec| spec.control_plane.is_some()));
    let Some(first) = first else {
        ensure!(
            state.journal.installing_command() == Some("init"),
            "it belongs to a cluster, but no control plane of the file does, and a new cluster would stop its Pods. \
             Restore a control plane with kubeadm restore, or run kubeadm reset on this host"
        );
        return Ok(());
    };
    let authorities = state.fact("ca").zip(first.state.fact("ca"));
    ensure!(
        authorities.is_some_and(|(own, other)| share_authority(own, other)),
        "it has another CA than {}, so it belongs to another cluster",
        first.host.name
    );
    // Two clusters may share a CA. A node that is moving to its new address has a Node that is not Ready.
    let is_moving = host.state == State::Present && found.is_some_and(|node| !node::is_ready(node));
    ensure!(
        observed.cluster.is_none() || state.installed().is_none() || is_own_node || is_moving,
        "the cluster has no Node of this name at the host's addresses, so it may belong to another cluster. If not, \
         restart its kubelet, or run kubeadm reset there"
    );
    Ok(())
}

fn check_host(desired: &Desired, one: &Member<'_>) -> anyhow::Result<()> {
    let Member { host, state, .. } = one;
    ensure!(state.fact("systemd").is_some(), "it does not run systemd");
    let skew = state.fact("skew").and_then(|seconds| seconds.parse::<u64>().ok()).unwrap_or(0);
    ensure!(skew <= MAX_CLOCK_SKEW_SECONDS, "its clock differs from this machine's by {skew} seconds");
    for (source, target) in host.mounts() {
        match state.mount_source(target) {
            Some(mounted) => {
                ensure!(mounted == source, "its /etc/fstab mounts {mounted} at {target}, not {source}")
            }
            None => ensure!(
                state.spec.is_none(),
                "only a new host can get {source} as {target}; remove it, and add it again"
            ),
        }
    }
    if let Some(((certificate, _), own)) = desired.authority.as_ref().zip(state.fact("ca")) {
        ensure!(
            share_authority(certificate, own),
            "its CA is not that of certificateAuthority, which is for new clusters"
        );
    }
    state.installed().map_or(Ok(()), |spec| check_fixed_settings(desired, spec))
}

fn check_fixed_settings(desired: &Desired, spec: &HostSpec) -> anyhow::Result<()> {
    let network = &desired.file.network;
    let same = |field: &str, wanted: Option<String>, current: String| match wanted {
        Some(wanted) if wanted != current => bail!("{field} cannot change from {current} to {wanted}"),
        _ => Ok(()),
    };
    let canonical =
        |cidr: &str| cidr.parse::<IpNet>().map_or_else(|_| cidr.to_owned(), |cidr| cidr.to_string());
    let list = |cidrs: &[String]| {
        (!cidrs.is_empty()).then(|| Vec::from_iter(cidrs.iter().map(|one| canonical(one))).join(","))
    };
    same("network.podCIDRs", list(&network.pod_cidrs), spec.pod_cidrs().to_owned())?;
    same("network.dnsDomain", network.dns_domain.clone(), spec.dns_domain.clone())?;
    let Some(plane) = &spec.control_plane else { return Ok(()) };
    same("network.serviceCIDRs", list(&network.service_cidrs), spec.service_cidrs().to_owned())?;
    same(
        "apiServer.port",
        desired.file.api_server.port.map(|port| port.to_string()),
        plane.port.to_string(),
    )?;
    let encrypts = spec.features.contains(&Feature::SecretsEncryption);
    ensure!(
        encrypts != desired.disabled.contains(&Feature::SecretsEncryption),
        "secrets-encryption is {}, and apply cannot switch it; see \"Encryption at rest\" in docs/security.md",
        if encrypts { "on" } else { "off" }
    );
    Ok(())
}

fn check_release(desired: &Desired, one: &Member<'_>, observed: &Observed) -> anyhow::Result<()> {
    let Member { state, .. } = one;
    if !one.lacks_package(desired) {
        return Ok(());
    }
    let (format, machine) =
        (state.fact("format").context("it has neither apt-get nor dnf")?, state.fact("machine"));
    ensure!(
        desired.packages.iter().any(|package| package.format == format && Some(package.machine) == machine),
        "release.packages has no .{format} for {}",
        machine.unwrap_or_default()
    );
    let Some(spec) = state.installed() else { return Ok(()) };
    let (current, wanted) = (state.version().context("its kubeadm reports no version")?, &desired.version);
    let is_rotating = observed.cluster.as_ref().is_some_and(|cluster| cluster.is_rotating);
    ensure!(!is_rotating, "the release cannot change while a kubeadm certs rotate is unfinished");
    if *wanted < current {
        ensure!(
            *wanted >= OLDEST_DOWNGRADE,
            "release {wanted} cannot read the settings and the store of {current}; restore a backup that {wanted} took"
        );
        ensure!(
            wanted.major == current.major && wanted.minor + 1 >= current.minor,
            "a downgrade from {current} goes back by at most one minor release"
        );
        ensure!(
            spec.programs.as_os_str() == PACKAGE_DIRECTORY,
            "only a host that runs a package can be downgraded"
        );
    }
    Ok(())
}

fn check_cluster(
    desired: &Desired,
    cluster: &ClusterState,
    warnings: &mut Vec<String>,
) -> anyhow::Result<()> {
    if let Some(endpoint) = &desired.file.api_server.endpoint {
        let current = &cluster.settings.endpoint;
        ensure!(endpoint == current, "apiServer.endpoint cannot change from {current:?} to {endpoint:?}");
    }
    for found in &cluster.nodes {
        let name = found.metadata.name.as_deref().unwrap_or_default();
        match desired.file.hosts.iter().find(|host| host.name == name) {
            Some(host) if host.state == State::Lost => {
                ensure!(
                    !node::is_ready(found),
                    "{name}: the file says that it is lost, but its Node is Ready"
                );
            }
            Some(_) => {}
            None if is_control_plane(found) => bail!(
                "the control plane {name} is not in the file, so the quorum cannot be checked; list it, with \
                 state: absent or lost to remove it"
            ),
            None => warnings.push(format!("the node {name} is not in the file, and stays as it is")),
        }
    }
    Ok(())
}
