//! Tasks that a control plane gives to a node.
//!
//! A task is a Secret that only its node may read and patch, and an annotation of the Node that names it.
//! The node writes heartbeats and the outcome into that Secret. So it needs no open port, and it holds the
//! repository's credentials only while it works.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use api::openapi::ByteString;
use api::types::core::v1::{Node, Secret};
use client::leader_election::LeaderElection;
use client::verbs::target;
use client::{Client, DeleteOptions, Patch, Target, WriteOptions};
use daemon::{Clock as _, SystemClock};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use super::restic::{Repository, Snapshot, last_lines};
use crate::cluster::backup::{NAMESPACE, decode, encode, metadata};

/// The annotation of a Node that names its task, and the label of that Secret.
pub(super) const TASK: &str = "corten.dev/volume-task";
pub(super) const TASK_KEY: &str = "task";
pub(super) const OUTCOME_KEY: &str = "outcome";
/// The end of the name of a restore's staging directory, which exists until the restore has finished.
pub(super) const STAGING: &str = ".corten-restoring";
pub(super) const HEARTBEAT: Duration = Duration::from_secs(10);
pub(super) const TOO_LATE: &str = "the run exceeded the schedule's --volumes-timeout";
const LEASE: &str = "corten-backup-volumes";
const RBAC: &str = "rbac.authorization.k8s.io";
/// A node must not run the task of a coordinator that is long gone: its hooks no longer apply.
const LIFETIME: SignedDuration = SignedDuration::from_mins(10);
const POLL: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

#[derive(Deserialize, Serialize)]
pub(super) struct Task {
    pub(super) expires: Timestamp,
    pub(super) action: Action,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Action {
    /// With `reads_exports`, it also fills [`Outcome::exports`].
    FindMissing {
        paths: Vec<String>,
        #[serde(default)]
        reads_exports: bool,
    },
    ListVolumes {
        roots: Vec<String>,
    },
    /// `old_export` is the fingerprint of the export before the hook ran.
    Save {
        repository: Repository,
        path: String,
        tags: Vec<String>,
        has_hook: bool,
        old_export: Option<String>,
    },
    Restore {
        repository: Repository,
        path: String,
        snapshot: Snapshot,
    },
    /// Like `Restore`, into a directory that exists and is empty.
    Refill {
        repository: Repository,
        path: String,
        snapshot: Snapshot,
    },
    SetAside {
        path: String,
    },
}

#[derive(Default, Deserialize, Serialize)]
pub(super) struct Outcome {
    pub(super) error: Option<String>,
    /// The task's paths that did not exist when it started, or could not be reached.
    pub(super) missing: Vec<String>,
    /// The task's paths that are empty directories. Nodes of earlier releases name none.
    #[serde(default)]
    pub(super) empty: Vec<String>,
    /// The directories of local-path volumes in the task's roots, or the new name of one that was set aside.
    #[serde(default)]
    pub(super) found: Vec<String>,
    /// The fingerprints of the exports in the task's paths, by path.
    #[serde(default)]
    pub(super) exports: BTreeMap<String, String>,
}

/// How long a coordinator waits for a node.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    /// The longest time without a heartbeat.
    pub(super) silence: Duration,
    /// When the task is cancelled, even if the node is at work.
    pub(super) deadline: Option<Instant>,
}

impl Wait {
    /// For a question, which a node answers at once.
    pub(super) const SHORT: Self = Self { silence: HEARTBEAT.saturating_mul(2), deadline: None };
    /// For a copy, and for a node that may still be looking for a restored control plane.
    pub(super) const LONG: Self = Self { silence: HEARTBEAT.saturating_mul(9), deadline: None };
}

/// Gives up `work` at the run's deadline.
pub(super) async fn until<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let Some(deadline) = deadline else { return work.await };
    tokio::time::timeout_at(deadline, work).await.unwrap_or_else(|_| Err(anyhow!(TOO_LATE)))
}

/// Runs `work` while no other coordinator does, because a node has one task at a time. `deadline` limits the
/// wait for the others.
pub(super) async fn exclusively<T>(
    client: &Client,
    deadline: Option<Instant>,
    say: &dyn Fn(&str),
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let election = LeaderElection {
        lease: Duration::from_secs(40),
        renew_deadline: Duration::from_secs(30),
        ..LeaderElection::new(LEASE, &format!("kubeadm-{:016x}", rand::random::<u64>()))
    };
    let mut acquire = pin!(election.lead(client, || SystemClock.now()));
    let mut leadership = match tokio::time::timeout(Duration::from_secs(5), &mut acquire).await {
        Ok(leadership) => leadership,
        Err(_) => {
            say(&format!(
                "[volumes] Waiting for the Lease {NAMESPACE}/{LEASE} of another backup or restore. To end a \
                 scheduled backup, run on its control plane: systemctl stop corten-backup"
            ));
            until(deadline, async { Ok(acquire.await) }).await.context("another run still holds the Lease")?
        }
    };
    let cleaned_work = async {
        let (secrets, options) = (target::<Secret>(NAMESPACE, ""), DeleteOptions::default());
        let deleted = client.delete_collection_json(secrets, TASK, "", &options).await;
        deleted.context("cannot delete the tasks of an interrupted run")?;
        work.await
    };
    let outcome = tokio::select! {
        outcome = cleaned_work => outcome,
        () = leadership.lost() => Err(anyhow!("cannot renew the Lease {NAMESPACE}/{LEASE}")),
    };
    leadership.give_up().await;
    outcome
}

/// Has a node perform an action. The error in its answer becomes this function's.
pub(super) async fn run(
    client: &Client,
    node: &str,
    action: Action,
    limits: Wait,
) -> anyhow::Result<Outcome> {
    let name = format!("corten-volume-task-{:016x}", rand::random::<u64>());
    let task = encode(&Task { expires: SystemClock.now() + LIFETIME, action })?;
    let mut secret = Secret { metadata: metadata(&name), ..Secret::default() };
    secret.metadata.labels = Some([(TASK.to_owned(), String::new())].into());
    secret.data = Some([(TASK_KEY.to_owned(), ByteString(task.into_bytes()))].into());
    let secret = client.create(&secret).await.with_context(|| format!("cannot create a task for {node}"))?;
    let outcome = async {
        grant(client, &secret, node)
            .await
            .with_context(|| format!("cannot give {node} access to its task"))?;
        annotate(client, node, Some(&name)).await?;
        until(limits.deadline, wait(client, &secret, node, limits.silence)).await
    }
    .await;
    // The next run replaces the annotation, and deletes a Secret that is left.
    let _ = annotate(client, node, None).await;
    let _ = client.delete::<Secret>(NAMESPACE, &name, &DeleteOptions::default()).await;
    let mut outcome = outcome?;
    outcome.error.take().map_or(Ok(outcome), |error| Err(anyhow!("on {node}: {}", last_lines(&error))))
}

/// The garbage collector deletes the Role and its binding with the Secret.
async fn grant(client: &Client, secret: &Secret, node: &str) -> anyhow::Result<()> {
    let name = &secret.metadata.name;
    let owner = json!({"apiVersion": "v1", "kind": "Secret", "name": name, "uid": secret.metadata.uid});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "ownerReferences": [owner]});
    let role = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "Role", "metadata": metadata,
        "rules": [{"verbs": ["get", "patch"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": [name]}],
    });
    let binding = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "RoleBinding", "metadata": metadata,
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
        "subjects": [{"kind": "User", "apiGroup": RBAC, "name": format!("system:node:{node}")}],
    });
    for (resource, object) in [("roles", role), ("rolebindings", binding)] {
        let collection = Target {
            group: RBAC.to_owned(),
            version: "v1".to_owned(),
            resource: resource.to_owned(),
            namespace: NAMESPACE.to_owned(),
            ..Target::default()
        };
        client.create_json(collection, object.to_string().into(), &WriteOptions::default()).await?;
    }
    Ok(())
}

async fn annotate(client: &Client, node: &str, task: Option<&str>) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {TASK: task}}}));
    client.patch::<Node>("", node, &patch).await.map(drop).with_context(|| format!("cannot annotate {node}"))
}

/// Waits for the outcome, for as long as the Secret changes within `patience`.
async fn wait(client: &Client, secret: &Secret, node: &str, patience: Duration) -> anyhow::Result<Outcome> {
    let name = secret.metadata.name.as_deref().unwrap_or_default();
    let (mut version, mut changed) = (secret.metadata.resource_version.clone(), Instant::now());
    let mut pause = POLL.0;
    loop {
        tokio::time::sleep(pause).await;
        pause = POLL.1.min(pause * 5 / 4);
        // The API server may be away for a moment.
        if let Ok(current) = client.get::<Secret>(NAMESPACE, name).await {
            if let Some(json) = current.data.as_ref().and_then(|data| data.get(OUTCOME_KEY)) {
                return decode(&json.0, &format!("the answer of {node}"));
            }
            if current.metadata.resource_version != version {
                (version, changed) = (current.metadata.resource_version, Instant::now());
            }
        }
        ensure!(
            changed.elapsed() < patience,
            "{node} does not answer; it is down, it does not know this control plane, or its kubeadm-monitor.service \
             is stopped or of an earlier release"
        );
    }
}
