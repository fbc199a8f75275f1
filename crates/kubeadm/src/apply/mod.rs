//! `kubeadm apply`: makes a cluster what its file says, from any machine that reaches the hosts over SSH.
//!
//! It keeps no state of its own. It observes, plans and executes until a plan is empty, so running it again
//! resumes it, and it reports success only after it has seen the result. Start in [`plan`].

mod execute;
mod export;
mod file;
mod observe;
mod plan;
mod ssh;

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use daemon::Clock;
use futures::{StreamExt as _, stream};

use self::execute::{Executor, remote};
pub(crate) use self::export::export;
use self::file::{Desired, Host, State};
use self::observe::{Api, ClusterState, HostState};
use self::plan::{Action, Observed, Plan, Step};
pub(crate) use self::ssh::printable;
use crate::cluster::lock;
use crate::os::files;
use crate::pki::bundle;

/// Resuming, creating the cluster and the rest each take one plan; a host that joined may need one more.
const MAX_PLANS: usize = 4;
/// sshd refuses more unauthenticated connections than this, and a jump host gets them all.
const PARALLEL_CONNECTIONS: usize = 8;

/// The operator's side of the command.
pub(crate) struct Operator<'a> {
    /// Absent in a dry run. It fails if the operator declines.
    pub(crate) confirm: Option<&'a dyn Fn() -> anyhow::Result<()>>,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) say: &'a dyn Fn(&str),
}

/// Returns whether the cluster matches the file, which is false only after a dry run.
pub(crate) async fn apply(path: &Path, operator: &Operator<'_>) -> anyhow::Result<bool> {
    let (desired, say) = (Desired::load(path)?, operator.say);
    let holder = holder();
    let (mut confirmed, mut has_founded) = (Vec::<Step>::new(), false);
    for round in 0..=MAX_PLANS {
        say("==> Checking the hosts");
        let (observed, api) = observe(&desired, operator.clock).await?;
        let plan = Plan::new(&desired, &observed)?;
        if round == 0 {
            check_local_needs(&desired, &observed, &plan)?;
        }
        if plan.stages.is_empty() {
            plan.warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
            if operator.confirm.is_some() && (round > 0 || !desired.kubeconfig.exists()) {
                api.write_kubeconfig(&desired.kubeconfig).await?;
                say(&format!(
                    "To use the cluster: export KUBECONFIG={}",
                    ssh::quote(desired.kubeconfig.to_string_lossy())
                ));
            }
            say(if round == 0 {
                "The cluster matches the file; nothing was changed."
            } else {
                "The cluster matches the file."
            });
            return Ok(true);
        }
        ensure!(round < MAX_PLANS, "the cluster still differs from the file. {plan}");
        if !has_founded && !plan.steps().all(|step| confirmed.contains(step)) {
            plan.warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
            say(&plan.to_string());
            let Some(confirm) = operator.confirm else { return Ok(false) };
            confirm()?;
            confirmed.extend(plan.steps().cloned());
        }
        let executor = Executor { desired: &desired, observed: &observed, api: &api, holder: &holder, say };
        if observed.cluster.is_some() {
            let work = async {
                // Another operator may have finished while this one read the plan.
                let (observed, _) = observe(&desired, operator.clock).await?;
                if Plan::new(&desired, &observed)?.stages != plan.stages {
                    return Ok(());
                }
                executor.run(&plan.stages).await
            };
            lock::hold(&api, &holder, say, work).await?;
        } else {
            // No lock can be taken yet. Each host excludes a second command itself.
            let init =
                plan.stages.iter().position(|stage| stage.iter().any(|step| step.action == Action::Init));
            executor.run(&plan.stages[..init.map_or(plan.stages.len(), |index| index + 1)]).await?;
            has_founded = init.is_some();
        }
    }
    bail!("the cluster still differs from the file")
}

fn holder() -> String {
    let user = nix::unistd::User::from_uid(nix::unistd::Uid::current()).ok().flatten().map(|user| user.name);
    let machine = nix::unistd::gethostname().unwrap_or_default();
    format!(
        "kubeadm apply by {}@{} ({:08x})",
        user.unwrap_or_default(),
        machine.display(),
        rand::random::<u32>()
    )
}

async fn observe(desired: &Desired, clock: &dyn Clock) -> anyhow::Result<(Observed, Api)> {
    let hosts = &desired.file.hosts;
    let states = stream::iter(hosts).map(|host| inspect(desired, host, clock)).buffered(PARALLEL_CONNECTIONS);
    let states: Vec<_> = states.collect().await;
    let errors =
        Vec::from_iter(states.iter().filter_map(|state| Some(format!("{:#}", state.as_ref().err()?))));
    ensure!(errors.is_empty(), "not all hosts can be checked:\n\t{}", errors.join("\n\t"));
    let mut observed = Observed { hosts: states.into_iter().flatten().collect(), cluster: None };
    let reached = hosts.iter().zip(&observed.hosts).filter_map(|(host, state)| Some((host, state.as_ref()?)));
    let mut control_planes = Vec::from_iter(reached.filter(|(host, _)| host.is_control_plane()));
    control_planes.sort_by_key(|(host, state)| (host.state != State::Present, state.installed().is_none()));
    let api = Api::new(
        control_planes.into_iter().map(|(host, state)| (remote(desired, host), state.programs())).collect(),
    );
    if observed.has_cluster() && !observed.has_interrupted_change(desired) {
        observed.cluster = Some(ClusterState::read(&api).await.context("cannot read the cluster")?);
    }
    Ok((observed, api))
}

async fn inspect(desired: &Desired, host: &Host, clock: &dyn Clock) -> anyhow::Result<Option<HostState>> {
    if host.state == State::Lost {
        return Ok(None);
    }
    let paths = Vec::from_iter(desired.files_of(host).map(|(_, file)| file.path.as_str()));
    let before = clock.now().as_second();
    let mut state =
        HostState::read(&remote(desired, host), &paths).await.with_context(|| match host.state {
            State::Absent => format!("{} (if it is gone for good, give it state: lost)", host.name),
            _ => host.name.clone(),
        })?;
    let time =
        state.fact("time").and_then(|time| time.parse::<i64>().ok()).context("the host has no clock")?;
    let skew = (before - time).max(time - clock.now().as_second()).max(0);
    state.facts.insert("skew".to_owned(), skew.to_string());
    Ok(Some(state))
}

/// Checks the files and programs that the plan needs on this machine.
fn check_local_needs(desired: &Desired, observed: &Observed, plan: &Plan) -> anyhow::Result<()> {
    if plan.steps().any(|step| step.action == Action::Copy) {
        for path in desired.file.release.packages.iter().chain(&desired.file.release.dependencies) {
            ensure!(path.is_file(), "the package {} does not exist; nothing was changed", path.display());
        }
    }
    if plan.steps().any(|step| matches!(step.action, Action::Chart(_))) {
        crate::os::program::run("helm", &["version"]).context("the charts need helm; nothing was changed")?;
    }
    let path = &desired.kubeconfig;
    if plan.stages.is_empty() || files::read(path)?.is_none() {
        return Ok(());
    }
    // It may be the only credential of another cluster.
    let authority = || {
        let config = client::Kubeconfig::load(path)
            .ok()
            .filter(|config| config.clusters.len() == 1 && config.users.len() == 1)?;
        String::from_utf8(config.session(None).ok()?.trust.authority()?.read().ok()?).ok()
    };
    let own = Vec::from_iter(
        observed.hosts.iter().flatten().filter_map(|state| state.fact("ca")).flat_map(bundle::certificates),
    );
    ensure!(
        authority().is_some_and(|pem| bundle::certificates(&pem).any(|block| own.contains(&block))),
        "{} is not this cluster's kubeconfig, and would be replaced; move it away, or set kubeconfig in the file",
        path.display()
    );
    Ok(())
}
