//! Describes HorizontalPodAutoscaler objects.

use api::types::autoscaling::v2::{
    HPAScalingRules, HorizontalPodAutoscaler, MetricSpec, MetricStatus, MetricTarget,
};

use super::Subject;
use super::text::{Text, time};
use crate::typed::{at, is_empty, items, number, quantity_or, text, text_or};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, HorizontalPodAutoscaler>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    let target = at!(spec.scale_target_ref);
    out.name(metadata);
    out.metadata(&object.metadata);
    out.field("CreationTimestamp", time(at!(metadata.creation_timestamp)));
    out.field("Reference", format_args!("{}/{}", text(at!(target.kind)), text(at!(target.name))));
    out.field("Metrics", "( current / target )");
    for (index, metric) in items(at!(spec.metrics)).enumerate() {
        out.line(1, metric_line(metric, items(at!(status.current_metrics)).nth(index)));
    }
    let least = at!(spec.min_replicas).copied().map_or("<unset>".to_owned(), |count| count.to_string());
    out.field("Min replicas", least);
    out.field("Max replicas", number(at!(spec.max_replicas)));
    if let Some(behavior) = at!(spec.behavior) {
        out.line(0, "Behavior:");
        for (title, value) in [("Scale Up", at!(behavior.scale_up)), ("Scale Down", at!(behavior.scale_down))]
        {
            if let Some(rules) = value {
                direction(out, title, rules);
            }
        }
    }
    out.field(
        &format!("{} pods", text(at!(target.kind))),
        format_args!(
            "{} current / {} desired",
            number(at!(status.current_replicas)),
            number(at!(status.desired_replicas))
        ),
    );
    if !is_empty(at!(status.conditions)) {
        out.line(0, "Conditions:");
        out.line(1, "Type\tStatus\tReason\tMessage");
        out.line(1, "----\t------\t------\t-------");
    }
    for one in items(at!(status.conditions)) {
        let (kind, now) = (text(at!(one.type_)), text(at!(one.status)));
        out.line(1, format_args!("{kind}\t{now}\t{}\t{}", text(at!(one.reason)), text(at!(one.message))));
    }
}

fn metric_line(spec: &MetricSpec, status: Option<&MetricStatus>) -> String {
    let basis = |target: &MetricTarget| {
        if target.average_value.is_some() { "target average value" } else { "target value" }
    };
    let (title, target, current) = if let Some(source) = &spec.external {
        (
            format!("{:?} ({})", source.metric.name, basis(&source.target)),
            &source.target,
            at!(status.external.current),
        )
    } else if let Some(source) = &spec.pods {
        (format!("{:?} on pods", source.metric.name), &source.target, at!(status.pods.current))
    } else if let Some(source) = &spec.object {
        let object = &source.described_object;
        (
            format!(
                "{:?} on {}/{} ({})",
                source.metric.name,
                object.kind,
                object.name,
                basis(&source.target)
            ),
            &source.target,
            at!(status.object.current),
        )
    } else if let Some(source) = &spec.resource {
        (format!("resource {} on pods", source.name), &source.target, at!(status.resource.current))
    } else if let Some(source) = &spec.container_resource {
        (
            format!("resource {} of container {:?} on pods", source.name, source.container),
            &source.target,
            at!(status.container_resource.current),
        )
    } else {
        return format!("<unknown metric type {:?}>", spec.type_);
    };
    let average = quantity_or(at!(current.average_value), "<unknown>");
    match (&target.average_value, &target.value) {
        (Some(goal), _) => format!("{title}:\t{average} / {}", goal.0),
        (None, Some(goal)) => {
            format!("{title}:\t{} / {}", quantity_or(at!(current.value), "<unknown>"), goal.0)
        }
        (None, None) => {
            let used = at!(current.average_utilization)
                .map_or("<unknown>".to_owned(), |percent| format!("{percent}% ({average})"));
            let goal =
                target.average_utilization.map_or("<auto>".to_owned(), |percent| format!("{percent}%"));
            format!("{title}  (as a percentage of request):\t{used} / {goal}")
        }
    }
}

fn direction(out: &mut Text, title: &str, rules: &HPAScalingRules) {
    out.line(1, format_args!("{title}:"));
    if let Some(seconds) = at!(rules.stabilization_window_seconds).copied() {
        out.line(2, format_args!("Stabilization Window: {seconds} seconds"));
    }
    if is_empty(at!(rules.policies)) {
        return;
    }
    out.line(2, format_args!("Select Policy: {}", text_or(at!(rules.select_policy), "Max")));
    out.line(2, "Policies:");
    for one in items(at!(rules.policies)) {
        let (kind, value) = (text(at!(one.type_)), number(at!(one.value)));
        out.line(
            3,
            format_args!(
                "- Type: {kind}\tValue: {value}\tPeriod: {} seconds",
                number(at!(one.period_seconds))
            ),
        );
    }
}
