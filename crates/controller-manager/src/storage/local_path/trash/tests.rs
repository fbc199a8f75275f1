//! Tables of plans.

use std::sync::Arc;
use std::time::Duration;

use api::metav1::Time;
use api::types::core::v1::PersistentVolume;
use component_rules::volume_trash::{ERASED, Entry, FEATURE, State};
use reconcile::Action;
use serde_json::{Value, json};

use super::plan::{Observed, plan};
use crate::testing::{node, now, object, pod};

fn volume(uid: &str, policy: &str) -> Arc<PersistentVolume> {
    Arc::new(object(json!({
        "metadata": {"name": "pvc-1", "uid": uid, "annotations": {"pv.kubernetes.io/provisioned-by": "corten.dev/local-path"}},
        "spec": {"local": {"path": "/volumes/pvc-1_shop_data"}, "persistentVolumeReclaimPolicy": policy,
            "claimRef": {"namespace": "shop", "name": "data", "uid": "1"}},
        "status": {"phase": "Released"},
    })))
}

/// An entry, changed by each of some words.
fn observed(state: State, facts: &str) -> Observed {
    let has = |fact: &str| facts.split(' ').any(|one| one == fact);
    let expires_at = if has("expired") { now() } else { now() + Duration::from_secs(60) };
    let mut entry = Entry::new(&volume("old", "Delete"), "n1", now(), expires_at);
    entry.state = state;
    let mut map = entry.to_config_map();
    map.metadata.deletion_timestamp = has("deleted").then(|| Time(now()));
    let features = if has("downgraded") { json!([]) } else { json!([FEATURE]) };
    let erased_at = if has("erased-earlier") { now() - Duration::from_millis(1) } else { now() };
    let name = if has("erased") || has("erased-earlier") { "pvc-1" } else { "pvc-10" };
    let erased = format!("pvc-0@{erased_at},{name}@{erased_at}");
    let node = node(
        "n1",
        json!({"metadata": {"annotations": {ERASED: erased}}, "status": {"declaredFeatures": features}}),
    );
    let volumes = [("due", "old", "Delete"), ("retained", "old", "Retain"), ("recreated", "new", "Delete")];
    let phase = ["Pending", "Succeeded", "Failed"].into_iter().find(|phase| has(phase));
    let claim = json!({"metadata": {"namespace": "shop", "name": "data", "uid": "2"}});
    Observed {
        map: Arc::new(map),
        entry,
        volume: volumes.into_iter().find(|(fact, ..)| has(fact)).map(|(_, uid, policy)| volume(uid, policy)),
        claim: has("claimed").then(|| Arc::new(object(claim))),
        node: (!has("no-node")).then(|| Arc::new(node)),
        pod: phase.map(|phase| Arc::new(pod("helper", json!({"status": {"phase": phase}})))),
        image: "busybox".to_owned(),
    }
}

fn describe(action: &Action) -> Option<String> {
    let inner = |text: &Value| serde_json::from_str::<Value>(text.as_str()?).ok();
    Some(match action {
        Action::Create { object, .. } => {
            match inner(&object["metadata"]["annotations"]["corten.dev/trash-task"]) {
                Some(task) => format!("run {}", task["operation"].as_str()?),
                None => format!("bind {}", object["spec"]["claimRef"]["uid"].as_str()?),
            }
        }
        Action::Patch { patch: client::Patch::Merge(patch), .. } => match inner(&patch["data"]["entry.json"])
        {
            Some(entry) => entry["state"].as_str()?.to_owned(),
            None => "release".to_owned(),
        },
        Action::Delete { target, .. } => format!("delete {}", target.resource),
        Action::Event(event) => event.reason.clone(),
        _ => return None,
    })
}

#[test]
fn an_entry_is_restored_or_erased_but_never_both() {
    use State::{Kept, Moving, Restoring};
    for (state, facts, expected) in [
        (Moving, "due", ""),
        (Moving, "retained", "release, delete configmaps"),
        (Moving, "", "run Trash"),
        (Moving, "deleted expired claimed", "run Trash"),
        (Moving, "Pending recreated", ""),
        (Moving, "recreated", "Restoring"),
        (Moving, "Succeeded", "Kept, delete pods, VolumeTrashed"),
        (Moving, "Failed", "VolumeFailedDelete, delete pods"),
        (Kept, "", ""),
        (Moving, "Failed claimed", "Restoring, delete pods"),
        (Moving, "Failed expired", "delete configmaps, TrashExpired"),
        (Kept, "expired", "delete configmaps, TrashExpired"),
        (Kept, "expired claimed", "Restoring"),
        (Kept, "erased claimed", "delete configmaps, TrashEvicted"),
        (Kept, "erased-earlier", ""),
        (Kept, "erased-earlier claimed", "Restoring"),
        (Kept, "deleted claimed", "run Erase"),
        (Kept, "deleted Succeeded", "release, TrashErased"),
        (Kept, "claimed no-node", ""),
        (Kept, "expired no-node", "delete configmaps, TrashExpired"),
        (Kept, "deleted no-node", "release, TrashNotErased"),
        (Kept, "deleted downgraded", ""),
        (Restoring, "claimed expired deleted", "run Restore"),
        (Restoring, "claimed Pending", ""),
        (Restoring, "claimed Succeeded", "bind 2"),
        (Restoring, "claimed Succeeded recreated", "release, delete configmaps"),
        (Restoring, "Succeeded", "Moving, delete pods"),
        (Restoring, "claimed Failed", "Kept, delete pods, VolumeRestoreFailed"),
    ] {
        let plan = plan(&observed(state, facts), now(), now());
        let actions: Vec<String> = plan.actions.iter().filter_map(describe).collect();
        assert_eq!(actions.join(", "), expected, "{state:?} {facts}");
    }
    assert_eq!(plan(&observed(Kept, ""), now(), now()).wake_after, Some(Duration::from_secs(60)));
}
