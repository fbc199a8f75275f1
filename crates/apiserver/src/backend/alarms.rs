//! Store alarms (full disk, exceeded quota, unreachable or diverged member, replaced rival), reported as Events.
//!
//! The member that leads tells of the others, each tells of its own disk; what has not changed is not
//! told again.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use daemon::{Shutdown, tasks};
use serde_json::json;
use store::{Embedded, MemberId};

use crate::service::ApiService;
use crate::service::events::ServerEvent;
use crate::storage::quota::StoreQuota;

/// How often the store is looked at.
const EVERY: Duration = Duration::from_secs(10);
/// The file of a data directory that says where the store of a replaced rival is kept.
const RIVAL_FILE: &str = "rival";
/// The alarms about a rival and a diverged member are repeated every half hour, because Events expire.
const REPEAT_PASSES: u32 = 180;

/// What is known of the store's health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Seen {
    own: String,
    is_full: bool,
    is_over_quota: bool,
    /// The others, by name, and whether they answer; none where another member leads.
    others: BTreeMap<MemberId, (String, bool)>,
    /// Other members that were stopped as diverged, and have not come back.
    diverged: Vec<MemberId>,
}

/// Something to tell.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Alarm {
    host: String,
    is_warning: bool,
    reason: &'static str,
    message: String,
}

impl Seen {
    fn of(store: &Embedded, quota: Option<&StoreQuota>) -> Self {
        let (status, members) = (store.status(), store.members());
        let name = |id| members.get(id).map(|member| member.name.clone()).unwrap_or_default();
        let progress = store.progress();
        let others = progress.iter().filter(|one| one.member != status.member);
        let diverged = progress.iter().filter(|one| !one.is_active && store.has_diverged(one.member));
        Self {
            own: name(status.member),
            is_full: store.is_disk_full(),
            is_over_quota: quota.is_some_and(StoreQuota::is_exceeded),
            others: others.map(|one| (one.member, (name(one.member), one.is_active))).collect(),
            diverged: diverged.map(|one| one.member).collect(),
        }
    }

    /// What changed since it was looked at last.
    fn since(&self, before: &Self) -> Vec<Alarm> {
        let alarm = |host: &str, is_warning, reason, message: &str| Alarm {
            host: host.to_owned(),
            is_warning,
            reason,
            message: message.to_owned(),
        };
        let mut alarms = Vec::new();
        match (before.is_full, self.is_full) {
            (false, true) => alarms.push(alarm(
                &self.own,
                true,
                "StoreDiskFull",
                "the disk of the API server's store is full: writes are refused until space is freed",
            )),
            (true, false) => alarms.push(alarm(
                &self.own,
                false,
                "StoreDiskHasRoom",
                "the disk of the API server's store has free space again: writes are accepted",
            )),
            _ => {}
        }
        if self.is_over_quota && !before.is_over_quota {
            let message = "the store has reached its quota: writes that add to it are refused until objects \
                are deleted or --store-quota is raised; see: kubectl why";
            alarms.push(alarm(&self.own, true, "StoreQuotaExceeded", message));
        } else if before.is_over_quota && !self.is_over_quota {
            alarms.push(alarm(&self.own, false, "StoreBelowQuota", "the store is below its quota again"));
        }
        for (id, (name, answers)) in &self.others {
            let answered = before.others.get(id).is_none_or(|(_, answered)| *answered);
            if self.diverged.contains(id) {
                // `kubectl why` looks for the ID, since a host that joins again keeps its name.
                let message = format!(
                    "the store member {id:x} has stopped, because it has acknowledged writes that most members \
                     lack; see: kubectl why"
                );
                let is_new = !before.diverged.contains(id);
                alarms.extend(is_new.then(|| alarm(name, true, "StoreMemberDiverged", message.as_str())));
            } else if answered && !answers {
                let message = "this control plane's store member is unreachable; if the host is lost, delete \
            its Node, or run: kubeadm members remove";
                alarms.push(alarm(name, true, "StoreMemberLost", message));
            } else if !answered && *answers {
                alarms.push(alarm(name, false, "StoreMemberBack", "the store member is reachable again"));
            }
        }
        alarms
    }
}

/// The message about a member's store that gave way to a separate recovery of its cluster.
pub(super) fn describe_rival(kept: &Path) -> String {
    format!(
        "two control planes were recovered or restored separately, and the later one has won; the writes that this \
         one acknowledged meanwhile are only in {}",
        kept.display()
    )
}

/// Raises the alarm until the operator deletes `kept`.
pub(super) fn remember_rival(data_dir: &Path, kept: &Path) {
    let file = data_dir.join(RIVAL_FILE);
    if let Err(error) = atomic_file::replace(&file, kept.to_string_lossy().as_bytes(), 0o600) {
        tracing::warn!(%error, file = RIVAL_FILE, "cannot write a file of the store");
    }
}

fn rival_alarm(data_dir: &Path, host: &str) -> Option<Alarm> {
    let kept = match fs::read_to_string(data_dir.join(RIVAL_FILE)) {
        Ok(text) => PathBuf::from(text),
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!(%error, file = RIVAL_FILE, "cannot read a file of the store");
            return None;
        }
    };
    kept.try_exists().unwrap_or(true).then(|| Alarm {
        host: host.to_owned(),
        is_warning: true,
        reason: "StoreRivalReplaced",
        message: describe_rival(&kept),
    })
}

/// Tells of changes until shutdown.
pub(crate) fn start(
    api_service: &Arc<ApiService>,
    store: Arc<Embedded>,
    data_dir: PathBuf,
    shutdown: Shutdown,
) {
    let api_service = Arc::clone(api_service);
    tasks::spawn("store-alarms", async move {
        let quota = api_service.registry().store_quota();
        // Without the quota, so that a server that starts full raises the alarm.
        let mut before = Seen::of(&store, None);
        for pass in (0..REPEAT_PASSES).cycle() {
            tokio::select! {
                () = shutdown.begun() => return,
                () = tokio::time::sleep(EVERY) => {}
            }
            if let Some(quota) = quota {
                quota.follow_memory_limit();
            }
            let seen = Seen::of(&store, quota);
            let mut alarms = Vec::new();
            if pass == 0 {
                before.diverged.clear();
                alarms.extend(rival_alarm(&data_dir, &seen.own));
            }
            alarms.extend(seen.since(&before));
            for Alarm { host, is_warning, reason, message } in alarms {
                let host = if host.is_empty() { "unknown" } else { &host };
                let object = json!({"kind": "Node", "name": host, "uid": host, "apiVersion": "v1"});
                ServerEvent { object, host, is_warning, reason, message: &message }
                    .record(&api_service)
                    .await;
            }
            before = seen;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(is_full: bool, others: &[(MemberId, bool)]) -> Seen {
        let others = others.iter().map(|(id, answers)| (*id, (format!("node-{id}"), *answers)));
        Seen { own: "node-1".to_owned(), is_full, others: others.collect(), ..Seen::default() }
    }

    #[test]
    fn only_changes_are_told() {
        let over_quota = || Seen { is_over_quota: true, ..seen(false, &[]) };
        let diverged = || Seen { diverged: vec![2], ..seen(false, &[(2, false)]) };
        for (before, after, reasons) in [
            (seen(false, &[(2, false)]), diverged(), vec!["StoreMemberDiverged"]),
            (diverged(), diverged(), vec![]),
            (seen(false, &[]), over_quota(), vec!["StoreQuotaExceeded"]),
            (over_quota(), over_quota(), vec![]),
            (over_quota(), seen(false, &[]), vec!["StoreBelowQuota"]),
            (seen(false, &[]), seen(false, &[(2, true)]), vec![]),
            (seen(false, &[(2, true)]), seen(true, &[(2, false)]), vec!["StoreDiskFull", "StoreMemberLost"]),
            (seen(true, &[(2, false)]), seen(true, &[(2, false)]), vec![]),
            (
                seen(true, &[(2, false)]),
                seen(false, &[(2, true)]),
                vec!["StoreDiskHasRoom", "StoreMemberBack"],
            ),
            (seen(false, &[]), seen(false, &[(2, false)]), vec!["StoreMemberLost"]),
        ] {
            let told: Vec<_> = after.since(&before).iter().map(|alarm| alarm.reason).collect();
            assert_eq!(told, reasons);
        }
    }

    #[test]
    fn a_replaced_rival_is_reported_until_its_store_is_deleted() {
        let data = tempfile::tempdir().unwrap();
        let kept = data.path().join("before-1");
        assert_eq!(rival_alarm(data.path(), "cp1"), None);
        fs::create_dir(&kept).unwrap();
        remember_rival(data.path(), &kept);
        assert!(rival_alarm(data.path(), "cp1").unwrap().message.ends_with("before-1"));
        fs::remove_dir(&kept).unwrap();
        assert_eq!(rival_alarm(data.path(), "cp1"), None);
    }
}
