//! Pod templates, and what all workloads show about their pods.

use api::metav1::ObjectMeta;
use api::types::core::v1::{Pod, PodTemplateSpec, Toleration, TopologySpreadConstraint};
use serde_json::Value;

use super::containers::{self, Group};
use super::text::{Text, selector};
use super::volumes;
use crate::related::Related;
use crate::typed::{List, at, decode, entries, is_empty, is_owned_by, items, text};

/// A template as `rollout history` shows it: its tabs are left as they are.
pub(in super::super) fn raw(json: &Value) -> String {
    let mut out = Text::default();
    write(&mut out, decode(json).as_ref());
    out.raw()
}

pub(super) fn write(out: &mut Text, template: Option<&PodTemplateSpec>) {
    let (metadata, spec) = (at!(template.metadata), at!(template.spec));
    out.line(0, "Pod Template:");
    out.labels("  Labels", at!(metadata.labels));
    if entries(at!(metadata.annotations)).next().is_some() {
        out.annotations("  Annotations", at!(metadata.annotations));
    }
    if !text(at!(spec.service_account_name)).is_empty() {
        out.field_at(1, "Service Account", text(at!(spec.service_account_name)));
    }
    for (title, value) in
        [("Init Containers", at!(spec.init_containers)), ("Containers", at!(spec.containers))]
    {
        if title == "Containers" || !is_empty(value) {
            let group = Group { title, containers: value, statuses: None, pod: None, space: "  " };
            containers::write(out, &group);
        }
    }
    volumes::of_pod(out, at!(spec.volumes), "  ");
    topology(out, at!(spec.topology_spread_constraints), "  ");
    if !text(at!(spec.priority_class_name)).is_empty() {
        out.field_at(1, "Priority Class Name", text(at!(spec.priority_class_name)));
    }
    out.labels("  Node-Selectors", at!(spec.node_selector));
    tolerations(out, "  Tolerations", at!(spec.tolerations));
}

pub(super) fn tolerations(out: &mut Text, title: &str, tolerations: List<'_, Toleration>) {
    let mut all: Vec<_> = items(tolerations).collect();
    all.sort_by_key(|&one| text(at!(one.key)));
    out.column(title, all.into_iter().map(toleration));
}

fn toleration(one: &Toleration) -> String {
    let (key, value, effect) = (text(at!(one.key)), text(at!(one.value)), text(at!(one.effect)));
    let mut line = key.to_owned();
    if !value.is_empty() {
        line.push_str(&format!("={value}"));
    }
    if !effect.is_empty() {
        line.push_str(&format!(":{effect}"));
    }
    if text(at!(one.operator)) == "Exists" && value.is_empty() {
        line.push_str(if line.is_empty() { "op=Exists" } else { " op=Exists" });
    }
    if let Some(seconds) = at!(one.toleration_seconds).copied() {
        line.push_str(&format!(" for {seconds}s"));
    }
    line
}

pub(super) fn topology(out: &mut Text, constraints: List<'_, TopologySpreadConstraint>, space: &str) {
    let mut all: Vec<_> = items(constraints).collect();
    all.sort_by_key(|&one| text(at!(one.topology_key)));
    let mut title = format!("{space}Topology Spread Constraints:");
    for one in all {
        let mut line = format!(
            "{}:{} when max skew {} is exceeded",
            text(at!(one.topology_key)),
            text(at!(one.when_unsatisfiable)),
            one.max_skew
        );
        if at!(one.label_selector).is_some() {
            line.push_str(&format!(" for selector {}", selector(at!(one.label_selector))));
        }
        out.line(0, format_args!("{title}\t{line}"));
        title = space.to_owned();
    }
}

/// Counts a workload's Pods by phase.
pub(super) fn pods_status(related: &Related, owner: &ObjectMeta) -> String {
    if let Some(why) = related.error::<Pod>() {
        return format!("error in fetching pods: {why}");
    }
    let count = |phase: &str| {
        related
            .pods
            .iter()
            .filter(|pod| is_owned_by(&pod.metadata, owner) && text(at!(pod.status.phase)) == phase)
            .count()
    };
    format!(
        "{} Running / {} Waiting / {} Succeeded / {} Failed",
        count("Running"),
        count("Pending"),
        count("Succeeded"),
        count("Failed")
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::typed::fixture;

    #[test]
    fn tolerations_are_shown() {
        let table = [
            (json!({"operator": "Exists"}), "op=Exists"),
            (
                json!({"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}),
                "a:NoExecute op=Exists for 300s",
            ),
            (json!({"key": "a", "value": "b", "effect": "NoSchedule"}), "a=b:NoSchedule"),
        ];
        for (value, expected) in table {
            assert_eq!(toleration(&fixture(&value)), expected);
        }
    }
}
