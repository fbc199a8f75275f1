//! The steps from one spec of a host to another. Each can be repeated. No function here reads or writes.

use std::net::IpAddr;
use std::path::PathBuf;

use crate::host::installation::Installation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Stops the services whose units will change, so that starting them applies the change.
    StopOutdated,
    /// Lets the node belong to the next cluster that it reaches.
    ForgetCluster,
    /// Replaces this address by the control plane's new one, in certificates and kubeconfigs.
    ReplaceAddress(IpAddr),
    CopyPrograms {
        release: PathBuf,
        directory: PathBuf,
    },
    LinkPrograms {
        release: PathBuf,
        directory: PathBuf,
    },
    /// Puts back the previous release's programs, except kubeadm.
    RestorePrograms,
    /// Comes last, because the previous kubeadm could not finish the rollback.
    RestoreKubeadm,
    /// Writes the spec and the units.
    WriteFiles,
    /// Puts back the files as the previous release wrote them.
    RestoreFiles,
    Remove(&'static str),
    Start(&'static str),
    Restart(&'static str),
    /// The command's own requests to a new control plane, before its node starts.
    Seed,
    StartMaintenance,
    WaitForNode,
}

/// The daemons that start after [`Step::Seed`].
pub(super) const NODE_DAEMONS: [&str; 3] = ["kube-dns", "kubelet", "kube-proxy"];

/// From a host without a cluster, or with an unfinished installation.
pub(super) fn install(new: &Installation) -> Vec<Step> {
    let (node, control_plane): (Vec<_>, Vec<_>) =
        new.daemons().iter().map(|daemon| daemon.name).partition(|name| NODE_DAEMONS.contains(name));
    let mut steps = vec![Step::StopOutdated, Step::ForgetCluster, Step::WriteFiles];
    steps.extend(control_plane.into_iter().map(Step::Start));
    steps.push(Step::Seed);
    steps.extend(node.into_iter().map(Step::Start));
    steps.extend([Step::StartMaintenance, Step::WaitForNode]);
    steps
}

/// From any of `old`, or a mix of them, to other settings with the same programs.
pub(super) fn reconfigure(old: &[Installation], new: &Installation, restarts_all: bool) -> Vec<Step> {
    let address =
        |installation: &Installation| installation.control_plane.as_ref().map(|plane| plane.address);
    let (before, after) = (Vec::from_iter(old.iter().map(Installation::daemons)), new.daemons());
    let left = old.iter().filter_map(address).filter(|old| Some(*old) != address(new));
    let removed = before.iter().flatten().filter(|daemon| !new.network.runs(daemon.name));
    let changed =
        after.iter().filter(|daemon| restarts_all || before.iter().any(|old| !old.contains(daemon)));
    let all = (left.map(Step::ReplaceAddress).chain([Step::WriteFiles]))
        .chain(removed.map(|daemon| Step::Remove(daemon.name)))
        .chain(changed.map(|daemon| Step::Restart(daemon.name)));
    let mut steps = Vec::new();
    for step in all {
        if !steps.contains(&step) {
            steps.push(step);
        }
    }
    steps
}

/// To the programs in `release`. A package manager has replaced the programs of its own directory already.
pub(super) fn upgrade(old: &Installation, new: &Installation, release: PathBuf) -> Vec<Step> {
    let directory = old.host.programs.clone();
    let mut steps = Vec::new();
    if directory != release {
        steps.push(if new.host.programs == release {
            Step::LinkPrograms { release, directory }
        } else {
            Step::CopyPrograms { release, directory }
        });
    }
    steps.push(Step::WriteFiles);
    steps.extend(restart_release(new));
    steps
}

/// Back from a failed upgrade. Without the previous programs, no daemon would start.
pub(super) fn downgrade(previous: &Installation, has_programs: bool) -> Vec<Step> {
    let mut steps = vec![Step::RestoreFiles];
    if has_programs {
        steps.push(Step::RestorePrograms);
        steps.extend(restart_release(previous));
        steps.push(Step::RestoreKubeadm);
    }
    steps
}

/// A worker's kube-dns needs kube-proxy's certificate, which release 0.1 gets only after its last rollback.
fn restart_release(installation: &Installation) -> impl Iterator<Item = Step> {
    let is_worker = installation.control_plane.is_none();
    let daemons =
        installation.daemons().into_iter().filter(move |daemon| !is_worker || daemon.name != "kube-dns");
    daemons.map(|daemon| Step::Restart(daemon.name)).chain([Step::WaitForNode])
}
