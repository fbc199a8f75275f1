//! A host's part in a rotation: it watches the announcement, carries out its steps and reports its progress.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use api::types::core::v1::{ConfigMap, Node};
use client::{Informer, Patch, Scope};
use daemon::Clock;
use serde_json::json;
use tokio::sync::Notify;

use super::keys::Recipient;
use super::protocol::{ANNOTATION, Announcement, Phase, Progress, Step, Turn};
use super::state::State;
use super::{apply, objects, preconditions};
use crate::cluster::configuration::ROTATION_CONFIG_MAP;
use crate::commands::credentials::{INTERVAL, NAMESPACE, REQUEST_TIMEOUT, has_ca_key, read};
use crate::commands::join;
use crate::host::installation::{self, Installation};
use crate::host::{Host, node, systemd};

/// The interval between passes during a rotation.
const TICK: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(in crate::commands::credentials) struct Agent {
    /// With the text of the kubeconfig that it uses.
    informer: Option<(String, Arc<Informer<ConfigMap>>)>,
    /// Notified when the announcement changes.
    changed: Arc<Notify>,
    /// The last answer, and the announcement that it answered: a restore takes both back.
    reported: Option<(Progress, Announcement)>,
}

impl Agent {
    pub(in crate::commands::credentials) async fn pass(
        &mut self,
        host: &Host,
        clock: &dyn Clock,
        say: &dyn Fn(&str),
    ) -> anyhow::Result<Duration> {
        let informer = self.informer(host)?;
        let is_synced = informer.revision() > 0;
        let found = informer.get(NAMESPACE, ROTATION_CONFIG_MAP);
        let announced = found.map(|map| Announcement::of(&map)).transpose()?;
        let mut state = State::read(host)?;
        if announced.is_none() && state.id.is_empty() {
            // The timeout finds a new kubeconfig.
            let _ = tokio::time::timeout(INTERVAL, self.changed.notified()).await;
            return Ok(Duration::ZERO);
        }
        let accepted = match &announced {
            Some(announced) => accept(host, &mut state, announced),
            // Unlike a change of files, a refresh of tokens can be abandoned.
            None if is_synced && state.pending.as_ref().is_none_or(|step| step.phase == Phase::Refresh) => {
                state.close();
                state.write(host)
            }
            None => Ok(()),
        };
        let outcome = accepted.and(finish_pending(host, &mut state, clock, say).await);
        if let Some(announced) =
            announced.as_ref().filter(|announced| state.past.contains(&announced.step.id))
        {
            let error = Some("it had ended this rotation before a restore announced it again".to_owned());
            let progress =
                Progress { id: announced.step.id.clone(), error, has_ended: true, ..Progress::default() };
            let reported = self.report(host, (progress, announced.clone())).await;
            return outcome.and(reported).map(|()| TICK);
        }
        if let Some(announced) = announced.filter(|announced| announced.step.id == state.id) {
            let progress = Progress {
                public_key: state
                    .recipient
                    .as_ref()
                    .map(Recipient::public_key)
                    .transpose()?
                    .unwrap_or_default(),
                id: state.id,
                done: state.done,
                error: outcome.as_ref().err().map(|error| format!("{error:#}")),
                has_ended: false,
            };
            let reported = self.report(host, (progress, announced)).await;
            return outcome.and(reported).map(|()| TICK);
        }
        outcome.map(|()| TICK)
    }

    fn informer(&mut self, host: &Host) -> anyhow::Result<Arc<Informer<ConfigMap>>> {
        let kubeconfig = read(&host.kubeconfig("kubelet.conf"))?;
        if let Some((_, informer)) = self.informer.as_ref().filter(|(known, _)| *known == kubeconfig) {
            return Ok(Arc::clone(informer));
        }
        let fields = format!("metadata.name={ROTATION_CONFIG_MAP}");
        let scope = Scope { namespace: NAMESPACE.to_owned(), fields, ..Scope::default() };
        let informer = Informer::<ConfigMap>::start(&join::own_client(host)?, scope);
        let changed = Arc::clone(&self.changed);
        informer.subscribe(move |_| changed.notify_one());
        self.informer = Some((kubeconfig, Arc::clone(&informer)));
        Ok(informer)
    }

    async fn report(&mut self, host: &Host, answer: (Progress, Announcement)) -> anyhow::Result<()> {
        if self.reported.as_ref() == Some(&answer) {
            return Ok(());
        }
        let text = serde_json::to_string(&answer.0)?;
        let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION: text}}}));
        let client = join::own_client(host)?.with_timeout(REQUEST_TIMEOUT);
        let patched = client.patch::<Node>("", &node::installed_name(host)?, &patch).await;
        patched.context("cannot report the rotation's progress")?;
        self.reported = Some(answer);
        Ok(())
    }
}

/// Records the announced step as pending, if it is this host's turn.
fn accept(host: &Host, state: &mut State, announced: &Announcement) -> anyhow::Result<()> {
    let step = &announced.step;
    if state.past.contains(&step.id) {
        return Ok(());
    }
    if state.id != step.id {
        // Files that an earlier rotation left half written must be finished with its keys.
        if has_ca_key(host) && state.pending.as_ref().is_some_and(|step| step.phase.restarts()) {
            return Ok(());
        }
        state.close();
        (state.id, state.recipient) = (step.id.clone(), has_ca_key(host).then(Recipient::generate));
        state.write(host)?;
    }
    if state.done.is_none() {
        apply::check(host, &Installation::require(host)?.daemons(), step)?;
        if has_ca_key(host) {
            preconditions::check_own_disks(host)?;
        }
        state.done = Some(Phase::Check);
        state.write(host)?;
    }
    if state.done >= Some(step.phase) || state.pending.as_ref() == Some(step) {
        return Ok(());
    }
    match (&announced.turn, &state.recipient) {
        (Turn::ControlPlane { name, sealed }, Some(recipient)) if *name == node::installed_name(host)? => {
            state.keys = recipient.open(host, step, sealed)?;
        }
        (Turn::Others, Some(_)) if !step.phase.restarts() => {}
        (Turn::Others, None) if step.credential.involves_workers(step.phase) => {}
        _ => return Ok(()),
    }
    state.pending = Some(step.clone());
    state.write(host)
}

async fn finish_pending(
    host: &Host,
    state: &mut State,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let Some(step) = state.pending.clone() else { return Ok(()) };
    let Some(_lock) = installation::try_lock(host) else { return Ok(()) };
    // `kubeadm certs renew --token` may have dropped the step before the lock was free.
    if State::read(host)?.pending.as_ref() != Some(&step) {
        return Ok(());
    }
    carry_out(host, &step, state, clock, say).await?;
    (state.done, state.pending) = (Some(step.phase), None);
    state.write(host)?;
    say(&format!("rotation of {}: finished the phase {:?}", step.credential, step.phase));
    Ok(())
}

async fn carry_out(
    host: &Host,
    step: &Step,
    state: &State,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let installation = Installation::require(host)?;
    if step.phase == Phase::Refresh {
        let client = join::own_client(host)?.with_timeout(REQUEST_TIMEOUT);
        return objects::refresh_pod_tokens(host, &client, &installation.node.name, &step.public).await;
    }
    apply::change_files(host, step, &state.keys, clock.now()).await?;
    for daemon in installation.daemons().iter().filter(|daemon| apply::needs_restart(step, daemon.name)) {
        say(&format!("rotation of {}: restarting {}", step.credential, daemon.name));
        systemd::restart(&daemon.unit(), systemd::START_TIMEOUT).await?;
    }
    Ok(())
}
