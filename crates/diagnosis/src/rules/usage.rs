//! Faults that only the kubelet's metrics show: OOM kills of child processes, and CPU throttling.

use api::Quantity;
use api::pod_resources::parse_list;
use component_rules::typed::{at, text};
use serde_json::json;

use super::template::PodContainer;
use crate::finding::Finding;
use crate::object_ref::{Kind as _, rest_path};
use crate::reason::Reason;
use crate::snapshot::{Request, Snapshot};

/// The counter has no times, so a kill counts as current for this many seconds of uptime.
const SECONDS_PER_KILL: f64 = 3600.0;

/// The finding for a running container whose other processes the kernel kills.
pub(super) fn killed_children(snapshot: &Snapshot, container: &PodContainer<'_>) -> Option<Finding> {
    let PodContainer { status, template, .. } = *container;
    let uptime = snapshot.age(Some(at!(status.state.running.started_at)?));
    let limit = limit(container, "memory")?;
    let kills = counter(snapshot, container, "container_oom_events_total")?;
    let says = format!("has processes that are OOMKilled: {container} reaches its memory limit of {limit}");
    let finding = Finding::failing(Reason::OOMKilled, says)
        .details([format!(
            "OOM kills: {kills}; the main process survives them, so the container is not restarted"
        )])
        .remedy("raise the limit, or make the workers use less memory")
        .choice(container.patch(json!({"resources": {"limits": {"memory": "<size>"}}})));
    (kills > 0.0 && kills * SECONDS_PER_KILL >= uptime as f64)
        .then(|| template.blame(finding, &["resources", "image", "env", "command", "args"]))
}

/// The finding for a container that its CPU limit holds back. Unless a probe times out, that must
/// have lasted longer, and a Job may take its time.
pub(super) fn throttled(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    times_out: bool,
) -> Option<Finding> {
    let limit =
        limit(container, "cpu").filter(|_| times_out || container.template.object.group() != "batch")?;
    let periods = counter(snapshot, container, "container_cpu_cfs_periods_total")?;
    let throttled = counter(snapshot, container, "container_cpu_cfs_throttled_periods_total")?;
    let (min_periods, min_share) = if times_out { (20.0, 0.5) } else { (300.0, 0.75) };
    let finding = Finding::failing(
        Reason::CPUThrottled,
        format!("is throttled: {container} is held to its CPU limit of {limit}"),
    )
    .details([format!("throttled in {:.0}% of the periods in which it ran", 100.0 * throttled / periods)])
    .remedy("raise or remove the CPU limit, unless the program is in a busy loop")
    .choice(container.patch(json!({"resources": {"limits": {"cpu": "<cpu>"}}})));
    (throttled >= min_periods && throttled >= min_share * periods)
        .then(|| container.template.blame(finding, &["resources"]))
}

pub(super) fn limit(container: &PodContainer<'_>, resource: &str) -> Option<Quantity> {
    let spec = container.spec;
    parse_list(at!(spec.resources.limits)).remove(resource)
}

fn counter(snapshot: &Snapshot, container: &PodContainer<'_>, name: &str) -> Option<f64> {
    let PodContainer { pod, spec, .. } = *container;
    let path =
        format!("{}/proxy/metrics/cadvisor", rest_path("v1", "", "nodes", text(at!(pod.spec.node_name))));
    let body = snapshot.body(Request::Proxied(path));
    let body =
        body.inspect_err(|status| snapshot.failed("OOM kills and CPU throttling", status, "nodes/proxy"));
    let labels = [("pod", pod.name()), ("namespace", pod.namespace()), ("container", spec.name.as_str())]
        .map(|(label, value)| format!("{label}=\"{value}\""));
    let mut series = std::str::from_utf8(body.ok()?).ok()?.lines().filter_map(|line| line.strip_prefix(name));
    let own = series
        .find(|rest| rest.starts_with('{') && labels.iter().all(|label| rest.contains(label.as_str())))?;
    own.rsplit_once('}')?.1.split_whitespace().next()?.parse().ok()
}
