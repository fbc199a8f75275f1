//! Nodes that are not ready.

use super::evidence::Evidence;
use super::finding::{Finding, terminating};
use crate::typed::{at, condition, is_true, items, text};

use api::types::core::v1::Node;

pub(super) fn explain(node: &Node, evidence: &Evidence) -> Finding {
    if let Some(found) = terminating(&node.metadata) {
        return found;
    }
    let Some(ready) = condition!(node, "Ready") else {
        return Finding::new("has never reported a Ready condition")
            .remedy("check that its kubelet is running");
    };
    let message = text(at!(ready.message));
    match text(at!(ready.status)) {
        "True" => {}
        "False" => {
            let found = Finding::new(format!("is NotReady: {message}"));
            return found.details(evidence.warning(&[]).map(str::to_owned));
        }
        _ => {
            let since = at!(ready.last_heartbeat_time)
                .map_or("an unknown time".to_owned(), |time| api::time::format(time.0));
            let found = Finding::new(format!("is NotReady, without a heartbeat since {since}: {message}"));
            return found.remedy("check that the host is up, then run on it: journalctl -u kubelet");
        }
    }
    let pressing = items(at!(node.status.conditions))
        .filter(|one| text(at!(one.type_)) != "Ready" && text(at!(one.status)) == "True")
        .map(|one| format!("{}: {}", text(at!(one.type_)), text(at!(one.message))));
    let mut details: Vec<String> = pressing.collect();
    if is_true(at!(node.spec.unschedulable)) {
        details.push(format!(
            "SchedulingDisabled (cordoned); undo with: kubectl uncordon {}",
            text(at!(node.metadata.name))
        ));
    }
    Finding::new("is Ready").details(details)
}
