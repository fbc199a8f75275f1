//! The steps from the observed hosts and cluster to the cluster file. No function here reads or writes.
//!
//! Invariants: a stage has at most one control plane that runs, no host is reset or removed unless the file says
//! so, and a cluster is created only if no host has one.

mod drift;
mod refusals;
#[cfg(test)]
mod tests;

use std::fmt;

use self::drift::Drift;
pub(super) use self::drift::{NodeRecord, backup_digest, flag_arguments, init_arguments};
use super::file::{Desired, Host, State, digest};
use super::observe::{ClusterState, HostState, internal_ips, record_key};

const WORKER_BATCH_SIZE: usize = 3;

pub(super) struct Observed {
    /// In the order of the file. A lost host has none.
    pub(super) hosts: Vec<Option<HostState>>,
    /// Absent before `init` has finished, and while a host has a command to resume.
    pub(super) cluster: Option<ClusterState>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Copies the packages, and checks them on the host.
    Copy,
    /// Installs the package, directories and files of a new host, and runs preflight.
    Prepare {
        installs: bool,
    },
    Init,
    Join,
    /// Runs `kubeadm upgrade apply`, of an older release too.
    Release {
        installs: bool,
    },
    /// The files by their index.
    WriteFiles(Vec<usize>),
    Reconfigure(Vec<String>),
    /// The arguments of `kubectl label` and of `kubectl taint`.
    Label(Vec<String>, Vec<String>),
    Remove {
        resets: bool,
    },
    Schedule,
    Manifest(usize),
    Chart(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    /// The index of the host in the file.
    pub(super) host: Option<usize>,
    pub(super) action: Action,
    pub(super) summary: String,
    pub(super) diff: Vec<String>,
}

/// The steps of a stage run at the same time.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) stages: Vec<Vec<Step>>,
    pub(super) warnings: Vec<String>,
}

/// A host that the file wants, or wants removed, and that was reached.
#[derive(Clone, Copy)]
struct Member<'a> {
    index: usize,
    host: &'a Host,
    state: &'a HostState,
}

impl Observed {
    /// Whether a host has a command to finish, before which its API server may be down.
    pub(super) fn has_interrupted_change(&self, desired: &Desired) -> bool {
        self.members(desired)
            .any(|one| one.host.state == State::Present && one.state.journal.change.is_some())
    }

    /// Whether a control plane's installation has finished.
    pub(super) fn has_cluster(&self) -> bool {
        self.hosts
            .iter()
            .flatten()
            .any(|state| state.installed().is_some_and(|spec| spec.control_plane.is_some()))
    }

    fn members<'a>(&'a self, desired: &'a Desired) -> impl Iterator<Item = Member<'a>> + Clone {
        let all = desired.file.hosts.iter().zip(&self.hosts).enumerate();
        all.filter_map(|(index, (host, state))| Some(Member { index, host, state: state.as_ref()? }))
    }
}

impl Member<'_> {
    fn step(&self, action: Action, summary: impl fmt::Display, diff: Vec<String>) -> Step {
        Step { host: Some(self.index), action, summary: format!("{}: {summary}", self.host.name), diff }
    }

    fn drift_step(&self, summary: &str, drift: Drift) -> Option<Step> {
        (!drift.arguments.is_empty())
            .then(|| self.step(Action::Reconfigure(drift.arguments), summary, drift.diff))
    }

    fn lacks_package(&self, desired: &Desired) -> bool {
        self.state.version().as_ref() != Some(&desired.version)
    }

    fn is_downgraded(&self, desired: &Desired) -> bool {
        self.state.installed().is_some()
            && self.state.version().is_some_and(|version| version > desired.version)
    }

    fn release(&self, desired: &Desired) -> Option<Step> {
        let installs = self.lacks_package(desired);
        let from =
            self.state.version().filter(|_| installs).map_or_else(String::new, |old| format!(" from {old}"));
        let verb = if self.is_downgraded(desired) { "downgrade" } else { "upgrade" };
        let summary = format!("{verb}{from} to {}", desired.version);
        (installs || self.state.fact("previous").is_some())
            .then(|| self.step(Action::Release { installs }, summary, vec![]))
    }

    fn files(&self, desired: &Desired) -> Option<Step> {
        let (indexes, diff): (Vec<_>, _) = drift::files(desired, self.host, self.state).into_iter().unzip();
        (!indexes.is_empty()).then(|| {
            self.step(
                Action::WriteFiles(indexes),
                "write files, and restart the daemons that name them",
                diff,
            )
        })
    }

    fn resume(&self, desired: &Desired) -> Option<Step> {
        if self.state.journal.change.as_ref()?.upgrade.is_some() {
            return Some(self.step(
                Action::Release { installs: false },
                "finish or roll back an interrupted upgrade",
                vec![],
            ));
        }
        self.drift_step(
            "finish an interrupted reconfigure",
            drift::settings(desired, self.host, self.state, None),
        )
    }
}

impl Plan {
    /// It is an error if the file cannot be applied; that lists all reasons.
    pub(super) fn new(desired: &Desired, observed: &Observed) -> anyhow::Result<Self> {
        let mut plan = Self { stages: Vec::new(), warnings: refusals::check(desired, observed)? };
        let present = observed.members(desired).filter(|one| one.host.state == State::Present);
        if observed.has_interrupted_change(desired) {
            plan.stages.extend(present.filter_map(|one| one.resume(desired)).map(|step| vec![step]));
            return Ok(plan);
        }
        let (old, mut new): (Vec<_>, Vec<_>) =
            present.clone().partition(|one| one.state.installed().is_some());
        let copy =
            |one: Member<'_>| one.step(Action::Copy, format!("copy release {}", desired.version), vec![]);
        plan.stages.push(present.clone().filter(|one| one.lacks_package(desired)).map(copy).collect());
        let prepare = |one: &Member<'_>| {
            let installs = one.lacks_package(desired);
            let install =
                if installs { format!("install release {}, and ", desired.version) } else { String::new() };
            one.step(Action::Prepare { installs }, format!("{install}run the preflight checks"), vec![])
        };
        plan.stages.push(new.iter().map(prepare).collect());
        plan.remove(desired, observed, true);
        if observed.cluster.is_none() {
            let is_founding = |one: &Member<'_>| one.state.journal.installing_command() == Some("init");
            let first =
                new.iter().position(is_founding).or(new.iter().position(|one| one.host.is_control_plane()));
            let first = first.map(|index| new.remove(index));
            plan.stages.extend(first.map(|one| vec![one.step(Action::Init, "create the cluster", vec![])]));
        }
        plan.roll(desired, &old, |one| one.release(desired).filter(|_| !one.is_downgraded(desired)));
        plan.roll(desired, &old, |one| one.files(desired));
        plan.roll(desired, &old, |one| {
            one.drift_step(
                "reconfigure",
                drift::settings(desired, one.host, one.state, observed.cluster.as_ref()),
            )
        });
        // Control planes go first here too: a worker of release 0.2 takes a pre-release for an older API server.
        plan.roll(desired, &old, |one| one.release(desired).filter(|_| one.is_downgraded(desired)));
        plan.roll(desired, &new, |one| {
            let role = if one.host.is_control_plane() { "control plane" } else { "worker" };
            Some(one.step(Action::Join, format!("join as a {role}"), vec![]))
        });
        for one in present {
            let Some((labels, taints, diff)) = drift::metadata(one.host, observed.cluster.as_ref()) else {
                continue;
            };
            plan.stages.push(vec![one.step(Action::Label(labels, taints), "set labels and taints", diff)]);
        }
        plan.remove(desired, observed, false);
        plan.add_objects(desired, observed);
        plan.stages.retain(|stage| !stage.is_empty());
        Ok(plan)
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.stages.iter().flatten()
    }

    /// Adds steps for control planes, one at a time, and then for workers in batches.
    fn roll(
        &mut self,
        desired: &Desired,
        members: &[Member<'_>],
        step: impl Fn(&Member<'_>) -> Option<Step>,
    ) {
        let of = |control_planes: bool| {
            Vec::from_iter(
                members.iter().filter(|one| one.host.is_control_plane() == control_planes).filter_map(&step),
            )
        };
        let batch = desired.file.worker_batch_size.map_or(WORKER_BATCH_SIZE, usize::from);
        self.stages.extend(of(true).chunks(1).chain(of(false).chunks(batch)).map(<[Step]>::to_vec));
    }

    /// Hosts that are down go first, since a dead member blocks other changes. The others go after their successors.
    fn remove(&mut self, desired: &Desired, observed: &Observed, are_down: bool) {
        let Some(cluster) = &observed.cluster else { return };
        let is_down =
            |index: usize| observed.hosts[index].as_ref().is_none_or(|state| state.fact("unready").is_some());
        let all = desired.file.hosts.iter().enumerate();
        let mut hosts = Vec::from_iter(
            all.filter(|(index, host)| host.state != State::Present && is_down(*index) == are_down),
        );
        hosts.sort_by_key(|(_, host)| host.is_control_plane());
        for (index, host) in hosts {
            // An interrupted reset has deleted the units first.
            let is_own_node = |state: &HostState| {
                cluster
                    .node(&host.name)
                    .is_some_and(|node| internal_ips(node).any(|ip| state.addresses().contains(&ip)))
            };
            let resets = observed.hosts[index].as_ref().is_some_and(|state| {
                state.spec.is_some() || state.fact("leftover").is_some() && is_own_node(state)
            });
            if resets || cluster.node(&host.name).is_some() {
                let summary = if resets {
                    "drain, RESET and remove from the cluster"
                } else {
                    "remove from the cluster"
                };
                let (action, diff) =
                    (Action::Remove { resets }, drift::stranded_volumes(&host.name, cluster));
                self.stages.push(vec![Step {
                    host: Some(index),
                    action,
                    summary: format!("{}: {summary}", host.name),
                    diff,
                }]);
            }
        }
    }

    fn add_objects(&mut self, desired: &Desired, observed: &Observed) {
        let mut add = |action, summary: String, diff| {
            self.stages.push(vec![Step { host: None, action, summary, diff }])
        };
        let diff = drift::schedule(desired, observed.cluster.as_ref(), observed.hosts.iter().flatten());
        if !diff.is_empty() {
            add(Action::Schedule, "set the backup schedule, and take a backup".to_owned(), diff);
        }
        let recorded =
            |kind: &str, name: &str| observed.cluster.as_ref()?.record.get(&record_key(kind, name));
        for (index, (name, text)) in desired.manifests.iter().enumerate() {
            if recorded("manifest", name) != Some(&digest(text)) {
                add(Action::Manifest(index), format!("apply the manifest {name}"), vec![]);
            }
        }
        for (index, (chart, digest)) in desired.file.charts.iter().zip(&desired.chart_digests).enumerate() {
            if recorded("chart", &chart.id()) != Some(digest) {
                add(
                    Action::Chart(index),
                    format!("install or upgrade the Helm release {}", chart.id()),
                    vec![],
                );
            }
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Plan:")?;
        for (number, stage) in (1..).zip(&self.stages) {
            for step in stage {
                write!(f, "\n{number:>3}. {}", step.summary)?;
                step.diff.iter().try_for_each(|line| write!(f, "\n       {line}"))?;
            }
        }
        Ok(())
    }
}
