//! Whether backups fail or are overdue, for `kubectl why` and the API server's metrics.
//!
//! kubeadm writes the ConfigMap; `docs/backup.md` describes its entries.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The namespace of the ConfigMap.
pub const NAMESPACE: &str = "kube-system";
/// The name of the ConfigMap.
pub const NAME: &str = "corten-backup";
/// The label of the Nodes that take scheduled backups.
pub const CONTROL_PLANE_LABEL: &str = "node-role.kubernetes.io/control-plane";

const VERSION: u64 = 1;
const MANUAL: &str = "run.manual";
/// Seconds by which a backup may be late.
const GRACE: i64 = 3600;
/// The same, while a run that includes volumes has not finished.
const GRACE_FOR_VOLUMES: i64 = 6 * 3600;

/// The state of a cluster's backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupStatus {
    /// Whether the cluster has a schedule.
    pub is_scheduled: bool,
    /// The runs that matter: those of the schedule, and a failed manual one that no success has followed.
    pub runs: Vec<RunStatus>,
}

/// The state of one entry of the ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunStatus {
    /// The entry's key, such as `run.shared`.
    pub key: String,
    /// The control plane that took the last run or owes the next one; empty if any may take it.
    pub node: String,
    /// The last failure, until a run succeeds.
    pub error: Option<String>,
    /// When the missing backup was due, if that is longer ago than the grace period.
    pub stale_since: Option<Timestamp>,
    /// The start of a run that is in progress or was interrupted.
    pub unfinished_since: Option<Timestamp>,
    /// The time of the last backup.
    pub last_success: Option<Timestamp>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Schedule {
    destination: String,
    volumes: bool,
    first_run: Timestamp,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Run {
    node: String,
    started: Option<Timestamp>,
    finished: Option<Timestamp>,
    error: Option<String>,
    last_success: Option<Success>,
    due: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Success {
    time: Timestamp,
}

impl BackupStatus {
    /// Evaluates the ConfigMap's data. `control_planes` has the name and the creation time of each such Node.
    ///
    /// # Errors
    /// An entry is invalid, or has a newer format.
    pub fn of(
        data: &BTreeMap<String, String>,
        control_planes: &[(String, Timestamp)],
        now: Timestamp,
    ) -> Result<Self, String> {
        let schedule: Option<Schedule> = entry(data, "schedule")?;
        let mut runs = Vec::new();
        if let Some(schedule) = &schedule {
            if schedule.volumes || !schedule.destination.starts_with('/') {
                runs.push(scheduled(data, "run.shared", schedule, schedule.first_run, now)?);
            } else {
                for (node, created) in control_planes {
                    let first_run = schedule.first_run.max(*created);
                    let run = scheduled(data, &format!("run.node.{node}"), schedule, first_run, now)?;
                    runs.push(RunStatus { node: node.clone(), ..run });
                }
            }
        }
        let last_success = runs.iter().filter_map(|run| run.last_success).max();
        if let Some(run) = entry::<Run>(data, MANUAL)?
            && run.error.is_some()
            && run.finished.or(run.started) > last_success
        {
            runs.push(run.into_status(MANUAL));
        }
        Ok(Self { is_scheduled: schedule.is_some(), runs })
    }
}

impl Run {
    fn into_status(self, key: &str) -> RunStatus {
        RunStatus {
            key: key.to_owned(),
            stale_since: None,
            unfinished_since: self.started.filter(|_| self.finished.is_none()),
            last_success: self.last_success.map(|success| success.time),
            node: self.node,
            error: self.error,
        }
    }
}

fn scheduled(
    data: &BTreeMap<String, String>,
    key: &str,
    schedule: &Schedule,
    first_run: Timestamp,
    now: Timestamp,
) -> Result<RunStatus, String> {
    let run: Run = entry(data, key)?.unwrap_or_default();
    // A new host inherits the entry of a lost one with its name.
    let due = run.due.map_or(first_run, |due| due.max(first_run));
    let status = run.into_status(key);
    let grace = if schedule.volumes && status.unfinished_since.is_some() { GRACE_FOR_VOLUMES } else { GRACE };
    Ok(RunStatus { stale_since: (now.as_second() - due.as_second() > grace).then_some(due), ..status })
}

fn entry<T: DeserializeOwned>(data: &BTreeMap<String, String>, key: &str) -> Result<Option<T>, String> {
    #[derive(Deserialize)]
    struct Versioned {
        version: u64,
    }
    let Some(text) = data.get(key) else { return Ok(None) };
    let invalid = |error: serde_json::Error| format!("the entry {key} is invalid: {error}");
    let Versioned { version } = serde_json::from_str(text).map_err(invalid)?;
    if version > VERSION {
        return Err(format!("the entry {key} has format version {version}, which needs a newer release"));
    }
    serde_json::from_str(text).map(Some).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn hour(hour: u8) -> String {
        format!("2026-01-01T{hour:02}:00:00Z")
    }

    /// The keys of the failed runs and of the stale ones at noon. The Node `new` joined at 11:00.
    fn problems(entries: &Value) -> Result<[Vec<String>; 2], String> {
        let mut data = BTreeMap::new();
        for (key, entry) in entries.as_object().unwrap() {
            let mut entry = entry.clone();
            entry.as_object_mut().unwrap().entry("version").or_insert(json!(1));
            data.insert(key.clone(), entry.to_string());
        }
        let nodes = [("old", 0), ("new", 11)]
            .map(|(name, at)| (name.to_owned(), hour(at).parse::<Timestamp>().unwrap()));
        let runs = BackupStatus::of(&data, &nodes, hour(12).parse().unwrap())?.runs;
        let keys = |has: fn(&RunStatus) -> bool| {
            runs.iter().filter(|run| has(run)).map(|run| run.key.clone()).collect::<Vec<String>>()
        };
        Ok([keys(|run| run.error.is_some()), keys(|run| run.stale_since.is_some())])
    }

    #[test]
    fn only_current_failures_and_overdue_runs_count() {
        let local = json!({"destination": "/backups", "volumes": false, "firstRun": hour(1)});
        let bucket = json!({"destination": "s3://b", "volumes": false, "firstRun": hour(1)});
        let volumes = json!({"destination": "/shared", "volumes": true, "firstRun": hour(1)});
        let good = json!({"finished": hour(6), "lastSuccess": {"time": hour(6)}, "due": hour(18)});
        let failed = |at: u8| json!({"finished": hour(at), "error": "no space", "due": hour(at)});
        let running = json!({"started": hour(9), "due": hour(9)});
        for (entries, failing, stale) in [
            (json!({}), vec![], vec![]),
            (json!({"schedule": local}), vec![], vec!["run.node.old"]),
            (json!({"schedule": local, "run.node.old": good, "run.node.gone": failed(2)}), vec![], vec![]),
            (json!({"schedule": bucket, "run.shared": failed(11)}), vec!["run.shared"], vec![]),
            (json!({"schedule": bucket, "run.shared": failed(2)}), vec!["run.shared"], vec!["run.shared"]),
            (json!({"schedule": bucket, "run.shared": running}), vec![], vec!["run.shared"]),
            (json!({"schedule": volumes, "run.shared": running}), vec![], vec![]),
            (json!({"run.manual": failed(2)}), vec!["run.manual"], vec![]),
            (json!({"schedule": bucket, "run.shared": good, "run.manual": failed(2)}), vec![], vec![]),
            (
                json!({"schedule": bucket, "run.shared": good, "run.manual": failed(7)}),
                vec!["run.manual"],
                vec![],
            ),
        ] {
            let [found_failing, found_stale] = problems(&entries).unwrap();
            assert_eq!(found_failing, failing, "{entries}");
            assert_eq!(found_stale, stale, "{entries}");
        }
    }

    #[test]
    fn an_unreadable_entry_is_named() {
        assert!(problems(&json!({"schedule": {"version": 2}})).unwrap_err().contains("format version 2"));
        assert!(problems(&json!({"schedule": {}})).unwrap_err().contains("schedule is invalid"));
    }
}
