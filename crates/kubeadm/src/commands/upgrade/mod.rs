//! `kubeadm upgrade`: brings this host to another release, that of the `kubeadm` that runs.
//!
//! Programs of a package stay where the package manager put them; those of a tarball replace the installed
//! ones. The units are rewritten and the daemons restarted, the API server first; pods keep running. If a
//! daemon does not become ready, every replaced file is restored.

mod quorum;
mod transaction;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::types::core::v1::Node;
use client::{Client, Session};
use daemon::Clock;

use self::transaction::Transaction;
use crate::commands::{backup, init, join};
use crate::host::installation::{self, Installation};
use crate::host::{self, Host, PACKAGE_DIRECTORY};
use crate::host::{node, proxy_identity, systemd};
use crate::pki::kubeconfigs;

/// The programs of a release.
pub const PROGRAMS: [&str; 9] = [
    "kube-apiserver",
    "kube-scheduler",
    "kube-controller-manager",
    "kube-dns",
    "kubelet",
    "kubelet-logger",
    "kube-proxy",
    "kubeadm",
    "kubectl",
];
/// How long another control plane may take to answer.
const ANSWER: Duration = Duration::from_secs(15);
/// The version of this program, which is that of its release.
const OWN: &str = env!("CARGO_PKG_VERSION");

/// What is to be done on this host.
pub struct Plan {
    /// The host after the upgrade.
    installation: Installation,
    /// The directory of the programs that the units name now.
    installed: PathBuf,
    /// The directory of the new release.
    release: PathBuf,
    client: Client,
}

/// Finds out what is to be done, and whether it may be.
///
/// # Errors
/// What stands against it, and what to do about it.
pub async fn plan(host: &Host, say: &dyn Fn(&str)) -> anyhow::Result<Plan> {
    ensure!(nix::unistd::Uid::effective().is_root(), "kubeadm upgrade must run as root");
    let release = host.programs.clone();
    let mut installation = Installation::require(host)?;
    let installed = installation.host.programs.clone();
    if release == Path::new(PACKAGE_DIRECTORY) {
        installation.host.programs.clone_from(&release);
    } else {
        ensure!(
            installed != Path::new(PACKAGE_DIRECTORY),
            "this host runs Corten's package; install the new package, then run: /usr/bin/kubeadm upgrade apply"
        );
    }
    PROGRAMS.iter().try_for_each(|name| host.program(name).map(drop))?;
    if installation.predates_monitor() {
        // Release 0.1 pinned detected addresses too.
        installation.detects_address = host::default_route_address() == Some(installation.node.address);
    }
    let client =
        if installation.control_plane.is_some() { init::admin(host)? } else { join::own_client(host)? };
    let plan = Plan { installation, installed, release, client };
    plan.check(say).await?;
    for daemon in plan.installation.daemons() {
        say(&format!("[upgrade] {} gets the program and the unit of release {OWN}", daemon.name));
    }
    plan.installation.warn_about_root(say);
    host::static_pods::warn_if_ignored(host, &plan.installation.daemons(), say);
    host::preflight::warn_about_selinux(say);
    Ok(plan)
}

impl Plan {
    async fn check(&self, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        if self.installation.control_plane.is_some() {
            systemd::wait_for_job("kube-apiserver.service").await;
            return self.check_members(say).await;
        }
        let version = self.client.server_version().await.context("cannot get the API server's version")?;
        ensure!(
            api::release::parse(&version) >= Some(OWN.parse()?),
            "the API server has {version}, which is older than {OWN}: upgrade the control planes first"
        );
        Ok(())
    }

    /// No other member may be down if the store needs it while this one restarts.
    async fn check_members(&self, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        let session = Session::from_file(&self.installation.host.kubeconfig("super-admin.conf"))?;
        let members = self.client.members().await.context("cannot list the members of the store")?;
        let own = self.client.member_status().await.context("cannot get this member's ID")?.member;
        let voters: Vec<_> = members.iter().filter(|member| !member.is_learner).collect();
        let mut silent = Vec::new();
        for other in voters.iter().filter(|member| member.id != own) {
            let session = Session { server: format!("https://{}", other.address), ..session.clone() };
            let asked = Client::new(&session, "kubeadm")?;
            match tokio::time::timeout(ANSWER, asked.member_status()).await {
                Ok(Ok(status)) if status.leader != 0 => {}
                _ => silent.push(other.name.as_str()),
            }
        }
        quorum::check(voters.len(), &silent)?.into_iter().for_each(say);
        Ok(())
    }

    /// Does it.
    ///
    /// # Errors
    /// What went wrong; the host has its old release again.
    pub async fn apply(&self, clock: &dyn Clock, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        let host = &self.installation.host;
        let _lock = installation::lock(host)?;
        if let Some(plane) = &self.installation.control_plane {
            backup::take_before_upgrade(host, clock.now(), say).await?;
            // Earlier releases work with this too, so a rollback leaves it.
            kubeconfigs::use_local_server(host, (plane.address, plane.port).into())?;
        } else {
            kubeconfigs::share_server_list(host)?;
        }
        let mut files = Transaction::default();
        let outcome = match self.replace(&mut files, say) {
            Ok(()) => self.restart(say).await,
            Err(error) => Err(error),
        };
        if let Err(error) = outcome {
            say(&format!("[upgrade] Rolling back: {error:#}"));
            files.roll_back()?;
            systemd::systemctl(&["daemon-reload"])?;
            ensure!(
                self.installed != self.release,
                "the upgrade failed and the previous units are back; reinstall the previous programs or package, \
                 then run: systemctl restart 'kube*'"
            );
            self.restart(say).await.context("cannot start the old release again")?;
            return Err(error.context("this host was rolled back to its previous release"));
        }
        files.commit()?;
        installation::start_maintenance()?;
        let narrowed = self.update_rbac(clock, say).await;
        narrowed.context("the new release runs, but its RBAC update failed; run kubeadm upgrade apply again")
    }

    /// Comes after the last point of rollback: the previous release would lack permissions.
    async fn update_rbac(&self, clock: &dyn Clock, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        let Installation { host, node, control_plane, .. } = &self.installation;
        if proxy_identity::migrate(host, &node.name, clock.now()).await? {
            say("[upgrade] Restarting kube-proxy with a certificate of its own");
            systemd::restart("kube-proxy.service", systemd::START_TIMEOUT).await?;
        }
        if control_plane.is_none() && self.installation.network.runs("kube-dns") {
            say("[upgrade] Restarting kube-dns");
            proxy_identity::share_with_dns(host)?;
            systemd::restart("kube-dns.service", systemd::START_TIMEOUT).await?;
        }
        init::mark_upgraded(&self.client, &node.name).await?;
        if control_plane.is_some() {
            init::ensure_roles(&self.client).await?;
            init::retire_legacy_bindings(&self.client).await?.iter().for_each(|line| say(line));
        }
        Ok(())
    }

    fn replace(&self, files: &mut Transaction, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        let host = &self.installation.host;
        if self.installed != self.release {
            say(&format!("[upgrade] Replacing the programs in {}", self.installed.display()));
            // After a move to the package, links keep old programs from shadowing it in PATH.
            let replace = if host.programs == self.release { Transaction::link } else { Transaction::copy };
            for name in PROGRAMS {
                replace(files, &self.release.join(name), &self.installed.join(name))?;
            }
        }
        for unit in self.installation.units() {
            files.write(&unit.text, &host.units.join(&unit.name))?;
        }
        systemd::systemctl(&["daemon-reload"]).map(drop)
    }

    async fn restart(&self, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        // A worker's kube-dns needs kube-proxy's certificate, which comes with the RBAC update.
        let is_worker = self.installation.control_plane.is_none();
        for daemon in
            self.installation.daemons().iter().filter(|daemon| !is_worker || daemon.name != "kube-dns")
        {
            say(&format!("[upgrade] Restarting {}", daemon.name));
            systemd::restart(&daemon.unit(), systemd::START_TIMEOUT).await?;
        }
        let name = &self.installation.node.name;
        node::wait_until_ready(&self.client, name, say).await?;
        let node = self.client.get::<Node>("", name).await.context("cannot read the node")?;
        if node.spec.and_then(|spec| spec.unschedulable).unwrap_or_default() {
            say(&format!("[upgrade] The node is cordoned; to schedule pods on it: kubectl uncordon {name}"));
        }
        Ok(())
    }
}
