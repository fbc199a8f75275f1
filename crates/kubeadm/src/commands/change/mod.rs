//! The executor that brings a host to a spec. `init`, `join`, `reconfigure`, `upgrade` and `restore` compute the
//! spec, [`plan`] turns it into steps, and this module runs, resumes and rolls them back.
//!
//! Invariant: from the first step to the last, the journal holds the state to return to. So after an
//! interruption anywhere, the same command ends in the new state, or in the old one with an error.

mod plan;
mod system;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, anyhow, bail, ensure};

use self::plan::Step;
pub(crate) use self::system::{System, Systemd};
use crate::cluster::features::Feature;
use crate::host::installation::{HostSpec, Installation};
use crate::host::journal::{Journal, PendingChange, PendingUpgrade, Rollback};
use crate::host::{self, Host, programs};
use crate::os::files;

/// A running command. Dropping it without [`Self::finish`] leaves the command unfinished.
pub(crate) struct Change<S> {
    system: S,
    host: Host,
    journal: Journal,
    _lock: File,
}

impl<S: System> Change<S> {
    /// Excludes the other commands. The lock's file is in `/run`, because a new host has no other directory.
    pub(crate) fn open(host: &Host, system: S) -> anyhow::Result<Self> {
        let path = host.kubelet_state.with_file_name("kubeadm.lock");
        let lock = File::create(&path).with_context(|| format!("cannot create {}", path.display()))?;
        if lock.try_lock().is_err() {
            system.say("Waiting for another kubeadm command on this host");
            lock.lock().with_context(|| format!("cannot lock {}", path.display()))?;
        }
        Ok(Self { system, host: host.clone(), journal: Journal::read(host)?, _lock: lock })
    }

    pub(crate) const fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Records an installation. Call this before its first change to the host.
    pub(crate) fn begin_install(&mut self, options: &[(&str, String)]) -> anyhow::Result<()> {
        self.journal.installing =
            Some(options.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect());
        self.journal.change = None;
        self.journal.write(&self.host)
    }

    /// Starts the daemons of a new host. `seed` runs when its control plane, if it has one, is ready.
    pub(crate) async fn install(
        &self,
        new: &Installation,
        seed: impl AsyncFn() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        // Previous programs on a new host are left from a cluster that was reset.
        programs::discard_previous(&new.host.programs)?;
        for step in plan::install(new) {
            self.system.perform(&step, new, &self.journal).await?;
            if step == Step::Seed {
                seed().await?;
            }
        }
        Ok(())
    }

    /// Ends an installation.
    pub(crate) fn finish_install(mut self) -> anyhow::Result<()> {
        self.journal.installing = None;
        self.finish()
    }

    /// Ends a change, after the command has told the cluster of it.
    pub(crate) fn finish(mut self) -> anyhow::Result<()> {
        self.clear_change()
    }

    /// The settings that a change starts from: the last with which the daemons ran.
    pub(crate) fn base(&self) -> anyhow::Result<Installation> {
        let current = Installation::require(&self.host)?;
        Ok(self
            .journal
            .interrupted()
            .map_or_else(|| current.clone(), |change| usable(&change.previous, &current)))
    }

    /// Changes the settings, and rolls them back if a daemon does not become ready. `rolled_back` is the error then.
    pub(crate) async fn reconfigure(
        &mut self,
        new: &Installation,
        restarts_all: bool,
        rolled_back: &'static str,
    ) -> anyhow::Result<()> {
        let interrupted = self.journal.interrupted();
        ensure!(
            interrupted.is_none_or(|change| change.upgrade.is_none()),
            "an upgrade of this host was interrupted; first: kubeadm upgrade apply"
        );
        if interrupted.is_some() {
            self.system.say("Starting from the settings before an interrupted change");
        }
        let restarts_all = restarts_all || interrupted.is_some();
        let (base, change) = (self.base()?, self.record(new, None)?);
        let specs = change.attempted.iter().chain([&change.previous]);
        let old = Vec::from_iter(specs.map(|spec| spec.installation(&self.host)));
        let Err(error) = self.run(&plan::reconfigure(&old, new, restarts_all), new).await else {
            return self.commit(new);
        };
        let before = base.daemons();
        let changed = Vec::from_iter(new.daemons().into_iter().filter(|daemon| !before.contains(daemon)));
        if !changed.is_empty()
            && changed.iter().all(|daemon| change.unready.iter().any(|name| name == daemon.name))
        {
            self.clear_change()?;
            return Err(
                error.context("the change is kept, because the daemon was not ready before it either")
            );
        }
        self.system.say(&format!("Rolling back: {error:#}"));
        let previous = usable(&change.previous, new);
        let outcome = self.run(&plan::reconfigure(&old, &previous, restarts_all), &previous).await;
        outcome.context("the change failed, and so did its rollback; run kubeadm reconfigure again")?;
        self.clear_change()?;
        Err(error.context(rolled_back))
    }

    /// Changes to the programs in `release`, and rolls back if a daemon does not become ready.
    pub(crate) async fn upgrade(&mut self, new: &Installation, release: &Path) -> anyhow::Result<()> {
        let old = self.base()?;
        let upgrade = match self.journal.interrupted().map(|change| change.upgrade.clone()) {
            Some(None) => bail!("a kubeadm reconfigure of this host was interrupted; run it again first"),
            Some(Some(upgrade)) if upgrade.rollback.is_some() || upgrade.release != release => {
                let reason =
                    anyhow!("the upgrade to the programs in {} was interrupted", upgrade.release.display());
                return Err(self.downgrade(&old, reason).await);
            }
            Some(Some(upgrade)) => upgrade,
            None => {
                if old.host.programs != release {
                    programs::keep_previous(&old.host.programs)?;
                }
                let files = new.paths().into_iter().map(|path| files::read(&path).map(|text| (path, text)));
                let files = files.collect::<anyhow::Result<_>>()?;
                PendingUpgrade { release: release.to_owned(), files, rollback: None }
            }
        };
        self.record(new, Some(upgrade))?;
        if let Err(error) = self.run(&plan::upgrade(&old, new, release.to_owned()), new).await {
            return Err(self.downgrade(&old, error).await);
        }
        // Otherwise they could outlive the journal, and the next package would take them for its predecessor.
        programs::discard_previous(&old.host.programs)?;
        self.commit(new)
    }

    /// Rolls an upgrade back, and returns the error that says how that ended.
    async fn downgrade(&mut self, previous: &Installation, reason: anyhow::Error) -> anyhow::Error {
        let directory = &previous.host.programs;
        let rolling_back = async {
            let upgrade = self.journal.change.as_mut().and_then(|change| change.upgrade.as_mut());
            let new =
                Rollback { reason: format!("{reason:#}"), has_programs: programs::has_previous(directory)? };
            let rollback = upgrade.context("the journal has no upgrade")?.rollback.get_or_insert(new).clone();
            self.journal.write(&self.host)?;
            self.system.say(&format!("Rolling back: {}", rollback.reason));
            let mut unready = None;
            for step in plan::downgrade(previous, rollback.has_programs) {
                let outcome = self.system.perform(&step, previous, &self.journal).await;
                // A host that was broken before must still end its rollback, or no command could mend it.
                if matches!(step, Step::Restart(_) | Step::WaitForNode) {
                    unready = unready.or(outcome.err());
                } else {
                    outcome?;
                }
            }
            programs::discard_previous(directory)?;
            self.clear_change().map(|()| (rollback, unready))
        };
        match rolling_back.await {
            Ok((Rollback { reason, .. }, Some(unready))) => unready
                .context(format!("the upgrade failed ({reason}), and the previous release is back but not ready")),
            Ok((Rollback { reason, has_programs: true }, None)) => {
                anyhow!(reason).context("this host was rolled back to its previous release")
            }
            Ok((Rollback { reason, has_programs: false }, None)) => anyhow!(reason).context(
                "the upgrade failed and the previous units are back, but the previous programs are gone; reinstall \
                 them or their package, then run: systemctl restart 'kube*'",
            ),
            Err(error) => error.context("the upgrade failed, and so did its rollback; run kubeadm upgrade apply again"),
        }
    }

    /// Adds `new` to the journal, before the first step towards it.
    fn record(
        &mut self,
        new: &Installation,
        upgrade: Option<PendingUpgrade>,
    ) -> anyhow::Result<PendingChange> {
        let mut change = if let Some(change) = self.journal.interrupted() {
            change.clone()
        } else {
            let current = Installation::require(&self.host)?;
            let daemons = current.daemons().into_iter().map(|daemon| daemon.name);
            let unready = daemons.filter(|name| !self.system.is_ready(name)).map(str::to_owned).collect();
            PendingChange { previous: HostSpec::of(&current), attempted: Vec::new(), unready, upgrade }
        };
        let spec = HostSpec::of(new);
        if !change.attempted.contains(&spec) {
            change.attempted.push(spec);
        }
        self.journal.change = Some(change.clone());
        self.journal.write(&self.host).map(|()| change)
    }

    /// Makes `new` the state to return to. The command stays unfinished.
    fn commit(&mut self, new: &Installation) -> anyhow::Result<()> {
        if let Some(change) = &mut self.journal.change {
            (change.previous, change.attempted) = (HostSpec::of(new), Vec::new());
        }
        self.journal.write(&self.host)
    }

    fn clear_change(&mut self) -> anyhow::Result<()> {
        self.journal.change = None;
        self.journal.write(&self.host)
    }

    async fn run(&self, steps: &[Step], target: &Installation) -> anyhow::Result<()> {
        for step in steps {
            self.system.perform(step, target, &self.journal).await?;
        }
        Ok(())
    }
}

/// An earlier spec, with those settings of `current` that cannot go back: an address that the host has lost, and
/// encryption that a restore has turned on.
fn usable(earlier: &HostSpec, current: &Installation) -> Installation {
    let mut spec = earlier.clone();
    let now = HostSpec::of(current);
    let address = spec.control_plane.as_ref().map(|plane| plane.address).or(spec.node_ip);
    if address.is_some_and(|address| !host::has_address(address)) {
        (spec.node_ip, spec.control_plane) = (now.node_ip, now.control_plane);
    }
    if spec.network.secondary_node_ip.is_some_and(|address| !host::has_address(address)) {
        spec.network.secondary_node_ip = now.network.secondary_node_ip;
    }
    spec.features.extend(now.features.get(&Feature::SecretsEncryption));
    spec.installation(&current.host)
}
