//! `kubeadm certs rotate`: replaces the CA, the ServiceAccount key or the Secrets key on all hosts (decision 47).
//!
//! The command announces one phase after another in a ConfigMap, and changes no file itself. `kubeadm monitor`
//! carries them out on each host. Start reading in `protocol`.

mod agent;
mod apply;
mod keys;
mod objects;
mod plan;
mod preconditions;
mod protocol;
mod state;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::Reason;
use api::metav1::ObjectMeta;
use api::types::core::v1::{ConfigMap, Node, Secret};
use client::membership::MemberHealth;
use client::{Client, DeleteOptions, ListOptions};
use daemon::Clock;

pub(super) use self::agent::Agent;
use self::keys::Keys;
use self::plan::{Next, Participant};
pub use self::protocol::Credential;
use self::protocol::{Announcement, KEY, Phase, Progress, Step, Turn};
use self::state::State;
pub(super) use self::state::forget;
use super::{NAMESPACE, encode_versioned, has_ca_key};
use crate::cluster::configuration::ROTATION_CONFIG_MAP;
use crate::commands::init;
use crate::host::{Host, installation, node};

const POLL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Hosts answer the first phase at once, so a missing answer is reported early.
const CHECK_TIMEOUT: Duration = Duration::from_mins(1);
/// The hosts that an error names.
const NAMED_HOSTS: usize = 10;

/// The options of a rotation.
#[derive(Clone, Debug)]
pub struct Options {
    /// Workers that are left out.
    pub skipped: Vec<String>,
    /// Whether to stop while the old credential is still accepted.
    pub keeps_old: bool,
    /// How long to wait while no host makes progress.
    pub timeout: Duration,
    /// How long programs get to read their new ServiceAccount tokens.
    pub grace_period: Duration,
}

/// Rotates a credential, or resumes its rotation.
///
/// # Errors
/// A host does not finish a phase in time, or another credential's rotation is unfinished. The cluster works
/// after any error.
pub async fn rotate(
    host: &Host,
    credential: Credential,
    options: &Options,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    ensure!(has_ca_key(host), "this host does not have the CA's key; run this command on a control plane");
    ensure!(
        credential != Credential::SecretsKey || installation::manages_encryption(host),
        "kubeadm does not encrypt this cluster's Secrets; see kubeadm reconfigure --enable=secrets-encryption"
    );
    let starting = with_retries(host, options, async |client| {
        preconditions::check_disks(host, client).await?;
        check_skipped(client, &options.skipped).await?;
        warn_of_former_members(client, say).await?;
        init::ensure_roles(client).await?;
        begin(host, client, credential, clock, say).await
    });
    let (announced, keys) = starting.await?;
    let Step { id, phase: resumed, public, .. } = announced.step;
    let rotation =
        Rotation { host, id, keys, replaces_unfinished: announced.replaces_unfinished, options, say };
    for &phase in credential.phases().iter().filter(|phase| **phase >= resumed) {
        if phase == Phase::Retire && resumed < phase {
            if options.keeps_old {
                say(&format!(
                    "[rotate] The old credential is still accepted. To finish: kubeadm certs rotate {credential}"
                ));
                return Ok(());
            }
            if credential == Credential::ServiceAccountKey {
                say(&format!(
                    "[rotate] Waiting {} seconds for programs to read their new tokens",
                    options.grace_period.as_secs()
                ));
                tokio::time::sleep(options.grace_period).await;
            }
        }
        say(&format!("[rotate] {}", title(phase)));
        if phase == Phase::Refresh {
            let count = with_retries(host, options, async |client| {
                objects::refresh_secret_tokens(client, &public).await
            })
            .await?;
            say(&format!("[rotate] Replaced the tokens of {count} Secrets"));
        }
        if let Err(error) = rotation.roll_out(phase).await {
            if rotation.has_changed_nothing(phase) {
                // A leftover announcement of this phase does no harm.
                let _ = rotation.withdraw(&admin(host)?).await;
                return Err(error.context("nothing was changed"));
            }
            return Err(error.context(format!(
                "the rotation is unfinished; to resume it: kubeadm certs rotate {credential}"
            )));
        }
        // It holds the files from before this phase, which a joining control plane must not get.
        if phase.restarts() {
            with_retries(host, options, async |client| delete::<Secret>(client, "kubeadm-certs").await)
                .await?;
        }
    }
    if credential == Credential::SecretsKey {
        say("[rotate] Encrypting all Secrets with the new key");
        let count = with_retries(host, options, objects::rewrite_secrets).await?;
        say(&format!("[rotate] Encrypted {count} Secrets"));
    }
    with_retries(host, options, async |client| rotation.withdraw(client).await).await?;
    conclude(credential, options, say);
    Ok(())
}

/// Deletes the announcement of a rotation that has finished since the restored backup was taken.
pub(crate) async fn withdraw_finished(
    host: &Host,
    client: &Client,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    let Some(map) = client.find::<ConfigMap>(NAMESPACE, ROTATION_CONFIG_MAP).await? else { return Ok(()) };
    let step = Announcement::of(&map)?.step;
    if preconditions::is_finished(host, &step)? {
        delete::<ConfigMap>(client, ROTATION_CONFIG_MAP).await?;
        say(&format!(
            "[rotate] The backup is from a rotation of the {}, which has finished since",
            step.credential
        ));
    }
    Ok(())
}

/// A new client each time, because a rotation of the CA replaces its kubeconfig.
fn admin(host: &Host) -> anyhow::Result<Client> {
    Ok(init::admin(host)?.with_timeout(REQUEST_TIMEOUT))
}

/// Repeats `work` while the API server is away, as it is if an interrupted rotation is still restarting it.
async fn with_retries<T>(
    host: &Host,
    options: &Options,
    work: impl AsyncFn(&Client) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let started = tokio::time::Instant::now();
    loop {
        let outcome = work(&admin(host)?).await;
        let status = outcome.as_ref().err().and_then(|error| error.downcast_ref::<api::Status>());
        let is_away = status.is_some_and(|status| {
            matches!(status.reason, Reason::ServiceUnavailable | Reason::Timeout | Reason::Unknown)
        });
        if !is_away || started.elapsed() > options.timeout {
            return outcome;
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn check_skipped(client: &Client, skipped: &[String]) -> anyhow::Result<()> {
    let members = client.members().await.context("cannot list the members of the store")?;
    for name in skipped {
        ensure!(
            members.iter().all(|member| member.name != *name),
            "{name} is a control plane and cannot be skipped; start it, or if it is lost: kubeadm members remove {name}"
        );
        ensure!(client.find::<Node>("", name).await?.is_some(), "--skip: there is no Node {name:?}");
    }
    Ok(())
}

/// After a restore or a recovery, the absent control planes are Nodes but no members.
async fn warn_of_former_members(client: &Client, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let members = client.members().await.context("cannot list the members of the store")?;
    let labels = "node-role.kubernetes.io/control-plane".to_owned();
    for node in client.list::<Node>(&ListOptions { labels, ..ListOptions::default() }).await?.items {
        let name = node.metadata.name.unwrap_or_default();
        if members.iter().all(|member| member.name != name) {
            say(&format!(
                "\t[WARNING Members]: {name} is no member of the store, so it misses this rotation; if it \
                 returns, run kubeadm reset there and join it again"
            ));
        }
    }
    Ok(())
}

/// Resumes the announced rotation if this host has its keys. Otherwise it starts with new keys, which is safe
/// from any state: hosts keep accepting every earlier credential until the last phase.
async fn begin(
    host: &Host,
    client: &Client,
    credential: Credential,
    clock: &dyn Clock,
    say: &dyn Fn(&str),
) -> anyhow::Result<(Announcement, Keys)> {
    withdraw_finished(host, client, say).await?;
    let map = client.find::<ConfigMap>(NAMESPACE, ROTATION_CONFIG_MAP).await?;
    let announced = map.as_ref().map(Announcement::of).transpose()?;
    let unfinished = announced.filter(|one| one.step.phase > Phase::Check || one.replaces_unfinished);
    if let Some(announced) = &unfinished {
        let Step { id, credential: other, .. } = &announced.step;
        ensure!(
            *other == credential,
            "another rotation is unfinished; first run: kubeadm certs rotate {other}"
        );
        let state = State::read(host)?;
        let is_journaled = state.id == *id && !state.keys.is_empty();
        let held = if is_journaled { Some(state.keys) } else { keys::in_use(host, &announced.step)? };
        if preconditions::has_ended(host, client, &announced.step).await? {
            say(
                "[rotate] A restore has brought back a rotation that hosts have left; starting again with new keys",
            );
        } else if let Some(keys) = held {
            say("[rotate] Resuming the unfinished rotation");
            return Ok((announced.clone(), keys));
        } else {
            say("[rotate] This host lacks the keys of the unfinished rotation; starting again with new ones");
        }
    }
    let lock = installation::lock(host)?;
    let (keys, public) = keys::generate(host, credential, clock.now())?;
    drop(lock);
    let step =
        Step { id: format!("{:016x}", rand::random::<u64>()), credential, phase: Phase::Check, public };
    let announced = Announcement { step, turn: Turn::Others, replaces_unfinished: unfinished.is_some() };
    announce(client, map, &announced).await.context("cannot announce the rotation")?;
    Ok((announced, keys))
}

/// Fails if the ConfigMap is no longer `current`.
async fn announce(
    client: &Client,
    current: Option<ConfigMap>,
    announced: &Announcement,
) -> anyhow::Result<()> {
    let data = Some(BTreeMap::from([(KEY.to_owned(), encode_versioned(announced)?)]));
    if let Some(current) = current {
        client.update(&ConfigMap { data, ..current }).await?;
    } else {
        let (name, namespace) = (Some(ROTATION_CONFIG_MAP.to_owned()), Some(NAMESPACE.to_owned()));
        let metadata = ObjectMeta { name, namespace, ..ObjectMeta::default() };
        client.create(&ConfigMap { metadata, data, ..ConfigMap::default() }).await?;
    }
    Ok(())
}

async fn delete<K: api::Resource>(client: &Client, name: &str) -> anyhow::Result<()> {
    match client.delete::<K>(NAMESPACE, name, &DeleteOptions::default()).await {
        Err(status) if status.reason != Reason::NotFound => {
            Err(status).with_context(|| format!("cannot delete {name}"))
        }
        _ => Ok(()),
    }
}

struct Rotation<'a> {
    host: &'a Host,
    id: String,
    keys: Keys,
    replaces_unfinished: bool,
    options: &'a Options,
    say: &'a dyn Fn(&str),
}

/// The result of one look at the cluster.
enum Observation {
    /// Another command has finished or replaced the rotation, or a restore has.
    Superseded,
    Hosts {
        hosts: Vec<Participant>,
        is_done: bool,
    },
}

impl Rotation<'_> {
    fn has_changed_nothing(&self, phase: Phase) -> bool {
        phase == Phase::Check && !self.replaces_unfinished
    }

    /// Deletes the announcement, unless it is another command's by now.
    async fn withdraw(&self, client: &Client) -> anyhow::Result<()> {
        match client.find::<ConfigMap>(NAMESPACE, ROTATION_CONFIG_MAP).await? {
            Some(map) if Announcement::of(&map)?.step.id == self.id => {
                delete::<ConfigMap>(client, ROTATION_CONFIG_MAP).await
            }
            _ => Ok(()),
        }
    }

    /// Returns when every host has finished the phase. Failed requests are repeated: API servers restart.
    async fn roll_out(&self, phase: Phase) -> anyhow::Result<()> {
        let limit = if self.has_changed_nothing(phase) {
            self.options.timeout.min(CHECK_TIMEOUT)
        } else {
            self.options.timeout
        };
        let (mut finished, mut progressed) = (BTreeSet::new(), tokio::time::Instant::now());
        let mut waiting = Vec::new();
        loop {
            let mut failure = None;
            match self.advance(phase).await {
                Ok(Observation::Superseded) => {
                    bail!("another command, or a restore, has ended this rotation")
                }
                Ok(Observation::Hosts { hosts, is_done }) => {
                    for host in hosts.iter().filter(|host| host.has_finished(phase)) {
                        if finished.insert(host.name.clone()) {
                            (self.say)(&format!("[rotate]   {}: done", host.name));
                            progressed = tokio::time::Instant::now();
                        }
                    }
                    if is_done {
                        return Ok(());
                    }
                    waiting = hosts;
                    waiting.retain(|host| !host.has_finished(phase) || !host.is_healthy);
                }
                Err(error) => failure = Some(error),
            }
            let refuses = |host: &Participant| {
                host.progress.as_ref().is_some_and(|one| one.done.is_none() && one.error.is_some())
            };
            if progressed.elapsed() > limit || waiting.iter().any(refuses) {
                return Err(stalled(&waiting, failure.as_ref()));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Announces the phase, or the next turn in it.
    async fn advance(&self, phase: Phase) -> anyhow::Result<Observation> {
        let client = admin(self.host)?;
        let Some(map) = client.find::<ConfigMap>(NAMESPACE, ROTATION_CONFIG_MAP).await? else {
            return Ok(Observation::Superseded);
        };
        let current = Announcement::of(&map)?;
        if current.step.id != self.id || current.step.phase > phase {
            return Ok(Observation::Superseded);
        }
        let mut announced = current.clone();
        if announced.step.phase < phase {
            (announced.step.phase, announced.turn) = (phase, Turn::Nobody);
        }
        let hosts = self.participants(&client, &announced.step).await?;
        let next = plan::next(&announced, &hosts);
        let is_done = next == Next::Done;
        match next {
            Next::Done | Next::Wait => {}
            Next::Others => announced.turn = Turn::Others,
            Next::ControlPlane(name, public_key) => {
                let sealed = keys::seal(self.host, &announced.step, &self.keys, public_key)?;
                announced.turn = Turn::ControlPlane { name: name.to_owned(), sealed };
            }
        }
        if announced != current {
            announce(&client, Some(map), &announced).await?;
        }
        Ok(Observation::Hosts { hosts, is_done })
    }

    /// This host comes first, so that it soon has the keys with which the command can resume.
    async fn participants(&self, client: &Client, step: &Step) -> anyhow::Result<Vec<Participant>> {
        let report = tokio::time::timeout(REQUEST_TIMEOUT, client.store_report()).await??;
        let nodes = client.list::<Node>(&ListOptions::default()).await?.items;
        let progress =
            |node: &Node| (node.metadata.name.clone().unwrap_or_default(), Progress::of(node, &step.id));
        let mut answers: BTreeMap<String, Option<Progress>> = nodes.iter().map(progress).collect();
        let mut hosts = Vec::new();
        for member in &report.cluster.members {
            hosts.push(Participant {
                name: if member.name.is_empty() { member.address.clone() } else { member.name.clone() },
                is_control_plane: true,
                is_healthy: report.health_of(member.id) == MemberHealth::Healthy,
                progress: answers.remove(&member.name).flatten(),
            });
        }
        let own = node::installed_name(self.host)?;
        hosts.sort_by_key(|host| host.name != own);
        answers.retain(|name, _| {
            step.credential.involves_workers(step.phase) && !self.options.skipped.contains(name)
        });
        let worker =
            |(name, progress)| Participant { name, is_control_plane: false, is_healthy: true, progress };
        hosts.extend(answers.into_iter().map(worker));
        Ok(hosts)
    }
}

fn stalled(waiting: &[Participant], failure: Option<&anyhow::Error>) -> anyhow::Error {
    let mut lines = vec![format!("{} hosts are not ready for the next phase", waiting.len())];
    lines.extend(waiting.iter().take(NAMED_HOSTS).map(|host| format!("  {}", host.describe())));
    lines.extend(failure.map(|error| format!("The last request failed: {error:#}")));
    if waiting.iter().any(|host| !host.is_control_plane) {
        lines.push("To go on without a worker, which then keeps the old credentials: --skip NODE".to_owned());
    }
    anyhow::anyhow!(lines.join("\n"))
}

const fn title(phase: Phase) -> &'static str {
    match phase {
        Phase::Check => "Checking the hosts",
        Phase::Trust => "Adding the new credential",
        Phase::Switch => "Switching to the new credential",
        Phase::Refresh => "Replacing the tokens of Pods and Secrets",
        Phase::Retire => "Removing the old credential",
    }
}

fn conclude(credential: Credential, options: &Options, say: &dyn Fn(&str)) {
    let (advice, remedy) = match credential {
        Credential::Ca => (
            "Copy admin.conf again, and issue new kubeconfigs for users: the old ones are refused",
            Some(
                "is locked out. There, run: kubeadm certs renew all --token TOKEN --discovery-token-ca-cert-hash HASH",
            ),
        ),
        Credential::ServiceAccountKey => (
            "Tokens that were copied out of the cluster are refused; restart Pods that read theirs only once",
            Some("has Pods with invalid tokens, until its kubelet renews them or you delete those Pods"),
        ),
        Credential::SecretsKey => ("The old key only decrypts the change history and earlier backups", None),
    };
    if let Some(remedy) = remedy {
        options
            .skipped
            .iter()
            .for_each(|name| say(&format!("\t[WARNING Skipped]: unless it caught up, {name} {remedy}")));
    }
    say(&format!("[rotate] Done. {advice}. Take a backup now: kubeadm backup"));
}
