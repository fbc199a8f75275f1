//! Failed and overdue backups, from the ConfigMap in which kubeadm records them.

use api::types::core::v1::{ConfigMap, Node};
use component_rules::backup_status::{BackupStatus, CONTROL_PLANE_LABEL, NAME, NAMESPACE, RunStatus};
use component_rules::typed::{at, lookup};
use jiff::Timestamp;

use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::Snapshot;

const SUBJECT: &str = "backups";

pub(super) fn faults(snapshot: &Snapshot) -> Vec<Link> {
    let status = match snapshot.get::<ConfigMap>(NAMESPACE, NAME) {
        Ok(map) => {
            let data = map.and_then(|map| map.data.clone()).unwrap_or_default();
            BackupStatus::of(&data, &control_planes(snapshot), snapshot.now)
        }
        Err(status) => Err(status.message),
    };
    let status = match status {
        Ok(status) => status,
        Err(why) => {
            snapshot.skip(SUBJECT, &why);
            return Vec::new();
        }
    };
    if !status.is_scheduled && snapshot.kubeadm_config().is_some() {
        snapshot.skip(SUBJECT, "the cluster has no schedule; to set one: kubeadm backup --schedule 00,12:00");
    }
    let findings = status.runs.iter().filter_map(fault);
    findings.map(|finding| finding.about(ObjectRef::new::<ConfigMap>(NAMESPACE, NAME))).collect()
}

fn control_planes(snapshot: &Snapshot) -> Vec<(String, Timestamp)> {
    let mut nodes = snapshot.list::<Node>("").unwrap_or_default();
    nodes.retain(|&node| lookup(at!(node.metadata.labels), CONTROL_PLANE_LABEL).is_some());
    let created = |node: &Node| node.metadata.creation_timestamp.as_ref().map(|time| time.0);
    nodes
        .into_iter()
        .map(|node| (node.name().to_owned(), created(node).unwrap_or(Timestamp::UNIX_EPOCH)))
        .collect()
}

fn fault(run: &RunStatus) -> Option<Finding> {
    let host = if run.node.is_empty() { "a control plane" } else { run.node.as_str() };
    let finding = if let Some(error) = &run.error {
        let kind = if run.key == "run.manual" { "manual" } else { "scheduled" };
        Finding::failing(
            Reason::BackupFailed,
            format!("records that the last {kind} backup on {host} failed"),
        )
        .details([error])
        .remedy(format!("correct that error, and run on {host}: kubeadm backup"))
    } else {
        let due = api::time::format(run.stale_since?);
        Finding::failing(
            Reason::BackupStale,
            format!("records no backup on {host} since one was due at {due}"),
        )
        .remedy(format!("check that kubeadm-monitor runs on {host}, and run there: kubeadm backup"))
    };
    let last = run.last_success.map_or_else(|| "none is recorded".to_owned(), api::time::format);
    let unfinished = run.unfinished_since.map(api::time::format);
    Some(
        finding
            .details([format!("last success: {last}")])
            .details(unfinished.map(|time| format!("a run that started at {time} has not finished")))
            .inspect(kubectl!(NAMESPACE, "get configmap", NAME, "-o", "yaml")),
    )
}
