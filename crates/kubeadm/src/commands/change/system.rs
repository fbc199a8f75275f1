//! Performs single steps on this host.

use anyhow::Context as _;
use daemon::Clock;

use super::plan::{NODE_DAEMONS, Step};
use crate::commands::address;
use crate::host::installation::{self, Installation};
use crate::host::journal::Journal;
use crate::host::{node, programs, static_pods, systemd};
use crate::os::{files, program};

/// The services and files that steps act on.
pub(crate) trait System {
    fn say(&self, line: &str);

    fn is_ready(&self, daemon: &str) -> bool;

    /// Performs a step towards `target`.
    async fn perform(&self, step: &Step, target: &Installation, journal: &Journal) -> anyhow::Result<()>;
}

/// A host with systemd.
pub(crate) struct Systemd<'a> {
    /// The command's name in its output.
    pub(crate) phase: &'static str,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) say: &'a dyn Fn(&str),
}

impl System for Systemd<'_> {
    fn say(&self, line: &str) {
        (self.say)(&format!("[{}] {line}", self.phase));
    }

    fn is_ready(&self, daemon: &str) -> bool {
        systemd::is_active(&format!("{daemon}.service"))
    }

    async fn perform(&self, step: &Step, target: &Installation, journal: &Journal) -> anyhow::Result<()> {
        let host = &target.host;
        match step {
            Step::StopOutdated => {
                self.say(&format!("Writing systemd units to {:?}", host.units.display()));
                target.warn_about_root(self.say);
                static_pods::warn_if_ignored(host, &target.daemons(), self.say);
                target.stop_outdated()
            }
            Step::ForgetCluster => node::forget_cluster(host),
            Step::ReplaceAddress(old) => address::replace(target, *old, self.clock.now()).await,
            Step::Remove(name) => {
                self.say(&format!("Removing {name}"));
                systemd::remove(&host.units, &[format!("{name}.service")])?;
                if *name == "kube-proxy" {
                    program::run(&host.program(name)?.to_string_lossy(), &["--cleanup"])?;
                }
                Ok(())
            }
            Step::Start(name) => {
                let phase = if NODE_DAEMONS.contains(name) { "kubelet-start" } else { "control-plane" };
                (self.say)(&format!("[{phase}] Starting {name}"));
                systemd::start(&format!("{name}.service"), systemd::START_TIMEOUT).await
            }
            Step::Restart(name) => {
                self.say(&format!("Restarting {name}"));
                systemd::restart(&format!("{name}.service"), systemd::START_TIMEOUT).await
            }
            Step::StartMaintenance => installation::start_maintenance(),
            Step::WaitForNode => node::wait(target, self.say).await,
            Step::WriteFiles | Step::RestoreFiles => {
                change_files(step, target, journal)?;
                systemd::systemctl(&["daemon-reload"]).map(drop)
            }
            Step::CopyPrograms { directory, .. } | Step::LinkPrograms { directory, .. } => {
                self.say(&format!("Replacing the programs in {}", directory.display()));
                change_files(step, target, journal)
            }
            Step::RestorePrograms | Step::RestoreKubeadm | Step::Seed => change_files(step, target, journal),
        }
    }
}

/// The part of a step that changes only programs, units and settings.
pub(super) fn change_files(step: &Step, target: &Installation, journal: &Journal) -> anyhow::Result<()> {
    let installed = &target.host.programs;
    match step {
        Step::CopyPrograms { release, directory } => programs::copy(release, directory),
        Step::LinkPrograms { release, directory } => programs::link(release, directory),
        // The previous programs are deleted just before the journal.
        Step::RestorePrograms | Step::RestoreKubeadm if !programs::has_previous(installed)? => Ok(()),
        Step::RestorePrograms => programs::restore(installed, |name| name != "kubeadm"),
        Step::RestoreKubeadm => programs::restore(installed, |name| name == "kubeadm"),
        Step::WriteFiles => target.write_files(),
        Step::RestoreFiles => {
            let upgrade = journal.change.as_ref().and_then(|change| change.upgrade.as_ref());
            let mut previous = upgrade.context("the journal has no upgrade")?.files.iter();
            previous.try_for_each(|(path, text)| match text {
                Some(text) => files::write(path, text, 0o644),
                None => files::remove(path),
            })
        }
        _ => Ok(()),
    }
}
