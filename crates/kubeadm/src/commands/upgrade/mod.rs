//! `kubeadm upgrade`: brings this host to another release, that of the `kubeadm` that runs.
//!
//! Programs of a package stay where the package manager put them; those of a tarball replace the installed
//! ones. The units are rewritten and the daemons restarted, the API server first; pods keep running. If a
//! daemon does not become ready, the previous programs and units are put back.

mod quorum;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::types::core::v1::Node;
use client::{Client, Session};
use daemon::Clock;

use crate::cluster::lock;
use crate::commands::change::{Change, Systemd};
use crate::commands::{backup, init};
use crate::host::installation::{self, Installation};
use crate::host::journal::Journal;
pub use crate::host::programs::PROGRAMS;
use crate::host::{self, Host, PACKAGE_DIRECTORY};
use crate::host::{node, proxy_identity, systemd};
use crate::pki::kubeconfigs;

/// How long another control plane may take to answer.
const ANSWER: Duration = Duration::from_secs(15);
/// The version of this program, which is that of its release.
const OWN: &str = env!("CARGO_PKG_VERSION");

/// What is to be done on this host.
pub struct Plan {
    /// The host after the upgrade.
    installation: Installation,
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
    PROGRAMS.iter().try_for_each(|name| host.program(name).map(drop))?;
    let journal = Journal::read(host)?;
    let installed = Installation::require(host)?;
    let installation = upgraded(installed, &release)?;
    let plan = Plan { client: node::client(&installation)?, installation, release };
    // After an interruption the API server may be down, and must not keep the host from a rollback.
    if journal.interrupted().is_none() {
        plan.check(say).await?;
    }
    for daemon in plan.installation.daemons() {
        say(&format!("[upgrade] {} gets the program and the unit of release {OWN}", daemon.name));
    }
    plan.installation.warn_about_root(say);
    host::static_pods::warn_if_ignored(host, &plan.installation.daemons(), say);
    host::preflight::warn_about_selinux(say);
    Ok(plan)
}

/// The spec of a host with the programs in `release`.
fn upgraded(mut installation: Installation, release: &Path) -> anyhow::Result<Installation> {
    if release == Path::new(PACKAGE_DIRECTORY) {
        release.clone_into(&mut installation.host.programs);
    } else {
        ensure!(
            installation.host.programs != Path::new(PACKAGE_DIRECTORY),
            "this host runs Corten's package; install the new package, then run: /usr/bin/kubeadm upgrade apply"
        );
    }
    if installation.predates_monitor() {
        // Release 0.1 pinned detected addresses too.
        installation.detects_address = host::default_route_address() == Some(installation.node.address);
    }
    Ok(installation)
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
        let change = Change::open(&self.installation.host, Systemd { phase: "upgrade", clock, say })?;
        let own = format!("kubeadm upgrade apply on {}", self.installation.node.name);
        let is_resumed = change.journal().interrupted().is_some();
        let client = self.client.clone().with_timeout(ANSWER);
        if is_resumed || std::env::var_os(lock::HOLDER_VARIABLE).is_some() {
            let outcome = self.run(change, clock, say).await;
            lock::release(&client, &own).await;
            outcome
        } else if self.installation.control_plane.is_some() {
            lock::hold(&client, &own, say, self.run(change, clock, say)).await
        } else {
            // A worker may only read the lock, and may do so only since a control plane's upgrade.
            match lock::wait_until_free(&client, &own, say).await {
                Err(error) if is_forbidden(&error) => {
                    Err(error.context("first run kubeadm upgrade apply on the control planes"))
                }
                Err(error) => Err(error),
                Ok(_) => self.run(change, clock, say).await,
            }
        }
    }

    async fn run(
        &self,
        mut change: Change<Systemd<'_>>,
        clock: &dyn Clock,
        say: &dyn Fn(&str),
    ) -> anyhow::Result<()> {
        let host = &self.installation.host;
        let _lock = installation::lock(host)?;
        let new = match change.journal().interrupted().and_then(|change| change.attempted.last()) {
            Some(attempted) => attempted.installation(host),
            // Another command may have changed the host since the plan was made.
            None => {
                self.prepare(clock, say).await?;
                upgraded(change.base()?, &self.release)?
            }
        };
        change.upgrade(&new, &self.release).await?;
        installation::start_maintenance()?;
        let narrowed = self.update_rbac(clock, say).await;
        narrowed
            .context("the new release runs, but its RBAC update failed; run kubeadm upgrade apply again")?;
        change.finish()?;
        let name = &new.node.name;
        let node = self.client.get::<Node>("", name).await.context("cannot read the node")?;
        if node.spec.and_then(|spec| spec.unschedulable).unwrap_or_default() {
            say(&format!("[upgrade] The node is cordoned; to schedule pods on it: kubectl uncordon {name}"));
        }
        Ok(())
    }

    /// Earlier releases work with these changes too, so a rollback leaves them.
    async fn prepare(&self, clock: &dyn Clock, say: &dyn Fn(&str)) -> anyhow::Result<()> {
        let host = &self.installation.host;
        let Some(plane) = &self.installation.control_plane else {
            return kubeconfigs::share_server_list(host);
        };
        backup::take_before_upgrade(host, clock.now(), say).await?;
        kubeconfigs::use_local_server(host, (plane.address, plane.port).into())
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
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    error.downcast_ref::<api::Status>().is_some_and(|status| status.reason == api::Reason::Forbidden)
}
