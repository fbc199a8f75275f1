//! Nodes that are not ready.

use serde_json::Value;

use super::finding::{Ask, Evidence, Finding, condition, items, leaving, text};

pub(super) fn asks(_: &Value) -> Vec<Ask> {
    vec![Ask::Events]
}

pub(super) fn explain(node: &Value, evidence: &Evidence) -> Finding {
    if let Some(found) = leaving(node) {
        return found;
    }
    let Some(ready) = condition(node, "Ready") else {
        return Finding::new("has never said whether it is ready")
            .remedy("see whether its kubelet is running");
    };
    let message = text(&ready["message"]);
    match text(&ready["status"]) {
        "True" => {}
        "False" => {
            let found = Finding::new(format!("is not ready: {message}"));
            return found.details(evidence.warning(0, &[]).map(str::to_owned));
        }
        _ => {
            let since = text(&ready["lastHeartbeatTime"]);
            let found = Finding::new(format!("is not heard of since {since}: {message}"));
            return found
                .remedy("see whether the host is up, its kubelet is running, and reaches the API server");
        }
    }
    let pressing = items(&node["status"]["conditions"])
        .filter(|one| one["type"] != "Ready" && one["status"] == "True")
        .map(|one| format!("{}: {}", text(&one["type"]), text(&one["message"])));
    let mut details: Vec<String> = pressing.collect();
    if node["spec"]["unschedulable"] == true {
        details.push("it is cordoned: new pods do not get it".to_owned());
    }
    Finding::new("is ready").details(details)
}
