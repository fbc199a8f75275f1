//! Failing liveness, startup and readiness probes.

use api::IntOrString;
use api::types::core::v1::{ContainerStateTerminated, Probe};
use component_rules::typed::{at, condition, int_or_string, items, joined, number, text};
use serde_json::{Value, json};

use super::logs::Log;
use super::parse::mentions;
use super::ports;
use super::template::PodContainer;
use crate::command::Effect;
use crate::finding::Finding;
use crate::snapshot::{GRACE, Snapshot, last_seen};

/// The finding for a container that the kubelet killed because of a probe.
pub(super) fn killed(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    exit: &ContainerStateTerminated,
) -> Option<Finding> {
    let PodContainer { pod, spec, .. } = *container;
    [("Liveness", &spec.liveness_probe), ("Startup", &spec.startup_probe)].into_iter().find_map(
        |(kind, probe)| {
            let probe = probe.as_ref()?;
            let phrase = format!(" {} failed {} probe", spec.name, kind.to_lowercase());
            let kill = snapshot
                .events(&pod.metadata, "reason", "Killing")
                .into_iter()
                .find(|event| text(at!(event.message)).contains(&phrase))?;
            // Repeated Events are rate-limited, so the exit code counts too.
            (last_seen(kill) >= exit.started_at || matches!(exit.exit_code, 0 | 137 | 143))
                .then(|| failure(snapshot, container, kind, probe))
        },
    )
}

/// The finding for a running container that is not ready.
pub(super) fn unready(snapshot: &Snapshot, container: &PodContainer<'_>) -> Option<Finding> {
    let PodContainer { pod, spec, status, .. } = *container;
    let started = at!(status.state.running.started_at).filter(|_| !status.ready)?;
    if status.started == Some(false) && spec.startup_probe.is_some() {
        return Some(
            Finding::progressing(format!("waits for the startup probe of {container}"))
                .details(container.warning(snapshot, "Unhealthy", "Startup")),
        );
    }
    let probe = spec.readiness_probe.as_ref()?;
    let (uptime, delay) = (snapshot.age(Some(started)), number(at!(probe.initial_delay_seconds)));
    let ready = condition!(pod, "Ready");
    let was_ready = uptime.saturating_sub(snapshot.age(at!(ready.last_transition_time))) > 1;
    let is_overdue = was_ready || uptime > delay + GRACE.max(number(at!(probe.period_seconds)) * 2);
    if !is_overdue && container.warning(snapshot, "Unhealthy", "Readiness").is_none() {
        return Some(Finding::progressing(format!(
            "waits for the first readiness probe of {container} (initialDelaySeconds: {delay})"
        )));
    }
    let finding = failure(snapshot, container, "Readiness", probe);
    let is_misconfigured = finding.scripts.iter().any(|(effect, _)| *effect == Effect::Fix);
    Some(finding.once_overdue(is_overdue || (is_misconfigured && snapshot.is_focused())))
}

fn failure(snapshot: &Snapshot, container: &PodContainer<'_>, kind: &str, probe: &Probe) -> Finding {
    let (name, message) =
        (kind.to_lowercase(), container.warning(snapshot, "Unhealthy", kind).unwrap_or_default());
    let (handler, port, target) = match (&probe.http_get, &probe.tcp_socket, &probe.grpc) {
        (Some(http), ..) => (
            "httpGet",
            Some(http.port.clone()),
            format!(":{}{}", int_or_string(Some(&http.port)), text(at!(http.path))),
        ),
        (_, Some(tcp), _) => {
            ("tcpSocket", Some(tcp.port.clone()), format!(":{}", int_or_string(Some(&tcp.port))))
        }
        (.., Some(grpc)) => ("grpc", Some(IntOrString::Int(grpc.port)), format!(":{}", grpc.port)),
        _ => ("exec", None, joined(at!(probe.exec.command), " ")),
    };
    let state = if kind == "Readiness" { "is not ready" } else { "is killed and restarted" };
    let finding = Finding::failing(
        &format!("{kind}ProbeFailed"),
        format!("{state}: {container} fails its {name} probe, {handler} {target}"),
    )
    .details([message]);
    let patch = |fields: Value| container.patch(json!({format!("{name}Probe"): fields}));
    let is_refused = mentions(message, &["refused"]);
    let port_number = port.as_ref().and_then(|port| ports::resolve(container.pod, port));
    let is_open = |port| snapshot.is_listening(container.pod, port) == Some(true);
    let declared: Vec<i32> = items(at!(container.spec.ports)).map(|port| port.container_port).collect();
    let is_undeclared =
        port.is_some() && port_number.is_none_or(|port| is_refused && !declared.contains(&port));
    let finding =
        if let Some(port) = port_number.filter(|port| kind == "Readiness" && is_refused && is_open(*port)) {
            finding.remedy(format!(
                "port {port} is open on the loopback address only; make the program listen on 0.0.0.0"
            ))
        } else if is_undeclared
            && let Some(port) = ports::serving_port(snapshot, container.pod, &declared)
                .filter(|port| Some(*port) != port_number)
        {
            finding
                .remedy(format!("the container serves port {port}; probe that port"))
                .fix(patch(json!({handler: {"port": port}})))
        } else if mentions(message, &["statuscode: 40"]) {
            finding
                .remedy("probe a path that the program serves without authentication")
                .choice(patch(json!({"httpGet": {"path": "<path>"}})))
        } else if mentions(message, &["timeout", "timed out", "deadline"]) {
            let timeout = number(at!(probe.timeout_seconds));
            finding
                .remedy(format!("raise timeoutSeconds, now {timeout}, or the CPU limit"))
                .choice(patch(json!({"timeoutSeconds": timeout * 5})))
        } else if is_refused && kind != "Readiness" {
            let startup = Probe { failure_threshold: Some(150), period_seconds: Some(2), ..probe.clone() };
            finding
                .remedy("correct the port, or allow a slow start with a startup probe")
                .choice(container.patch(json!({"startupProbe": startup})))
        } else {
            finding
                .remedy("find out from the log why the check fails, or correct or remove the probe")
                .choice(patch(Value::Null))
        };
    let log = Log::read(snapshot, container);
    container.template.blame(log.attach(finding).because(log.causes(snapshot)), &["containers"])
}
