//! Failing liveness, startup and readiness probes.

use api::IntOrString;
use api::types::apps::v1::StatefulSet;
use api::types::core::v1::{ContainerStateTerminated, Pod, Probe};
use component_rules::typed::{at, condition, int_or_string, items, joined, lookup, number, text};
use serde_json::{Value, json};

use super::log_lines::Line;
use super::logs::Log;
use super::parse::{between, mentions};
use super::template::PodContainer;
use super::{configuration, ports, usage};
use crate::command::Effect;
use crate::finding::Finding;
use crate::object_list::controller_of;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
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
    let PodContainer { spec, status, .. } = *container;
    let started = at!(status.state.running.started_at).filter(|_| !status.ready)?;
    if status.started == Some(false) && spec.startup_probe.is_some() {
        return Some(
            Finding::progressing(format!("waits for the startup probe of {container}"))
                .details(container.warning(snapshot, "Unhealthy", "Startup")),
        );
    }
    let probe = spec.readiness_probe.as_ref()?;
    let (uptime, delay) = (snapshot.age(Some(started)), number(at!(probe.initial_delay_seconds)));
    let was_ready = has_been_ready(snapshot, container);
    let is_overdue = was_ready || uptime > delay + GRACE.max(number(at!(probe.period_seconds)) * 2);
    if !is_overdue && container.warning(snapshot, "Unhealthy", "Readiness").is_none() {
        return Some(Finding::progressing(format!(
            "waits for the first readiness probe of {container} (initialDelaySeconds: {delay})"
        )));
    }
    if is_standby(snapshot, container, was_ready) {
        let says = format!("is not ready while another replica is: {container} looks like a standby");
        return Some(Finding::notice(Reason::Standby, says).details(container.warning(
            snapshot,
            "Unhealthy",
            "Readiness",
        )));
    }
    let finding = failure(snapshot, container, "Readiness", probe);
    let is_misconfigured = finding.scripts.iter().any(|(effect, _)| *effect == Effect::Fix);
    Some(finding.once_overdue(is_overdue || (is_misconfigured && snapshot.is_focused())))
}

/// Whether the Pod's readiness has changed since the container started.
fn has_been_ready(snapshot: &Snapshot, container: &PodContainer<'_>) -> bool {
    let PodContainer { pod, status, .. } = *container;
    let ready = condition!(pod, "Ready");
    let since = snapshot.age(at!(ready.last_transition_time));
    at!(status.state.running.started_at)
        .is_some_and(|started| snapshot.age(Some(started)).saturating_sub(since) > 1)
}

/// Whether a replica declines traffic because another one leads. It has the same template as a ready
/// one, logs no error, and says so itself or has answered its probe in the negative from the start.
fn is_standby(snapshot: &Snapshot, container: &PodContainer<'_>, was_ready: bool) -> bool {
    const REVISION: &str = "controller-revision-hash";
    let pod = container.pod;
    let owner = controller_of(at!(pod.metadata.owner_references));
    let Some(owner) = owner.filter(|owner| matches!(&*owner.kind, "StatefulSet" | "ReplicaSet")) else {
        return false;
    };
    let siblings =
        snapshot.index::<Pod>(pod.namespace()).map(|pods| pods.children(&owner.uid)).unwrap_or_default();
    let has_leader = siblings.iter().any(|other| {
        other.has_condition("Ready")
            && lookup(other.metadata.labels.as_ref(), REVISION) == lookup(at!(pod.metadata.labels), REVISION)
    });
    // A StatefulSet that waits for this Pod does not create the others.
    let is_blocking = owner.kind == "StatefulSet"
        && snapshot
            .get::<StatefulSet>(pod.namespace(), &owner.name)
            .ok()
            .flatten()
            .is_some_and(|set| number(at!(set.spec.replicas)) > siblings.len() as i64);
    if !has_leader || is_blocking {
        return false;
    }
    let log = Log::read(snapshot, container);
    let message = container.warning(snapshot, "Unhealthy", "Readiness").unwrap_or_default();
    let roles = ["standby", "follower", "passive", "not the leader", "not leader"];
    let says_so =
        mentions(message, &roles) || log.lines.iter().rev().take(10).any(|line| line.mentions(&roles));
    let is_answering =
        !mentions(message, &["refused", "timeout", "timed out", "deadline", "statuscode: 500"]);
    !log.has_errors() && (says_so || (is_answering && !was_ready && container.status.restart_count == 0))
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
    let (reason, state) = match kind {
        "Readiness" => (Reason::ReadinessProbeFailed, "is not ready"),
        "Liveness" => (Reason::LivenessProbeFailed, "is killed and restarted"),
        _ => (Reason::StartupProbeFailed, "is killed and restarted"),
    };
    let finding =
        Finding::failing(reason, format!("{state}: {container} fails its {name} probe, {handler} {target}"))
            .details([message])
            .with_message(message);
    let log = Log::read(snapshot, container);
    if let Some(deadlock) = withheld_peers(snapshot, container.pod, &log) {
        return log.with_causes(snapshot, log.attach(deadlock.details([&*finding.says, message])));
    }
    let is_slow = mentions(message, &["timeout", "timed out", "deadline"]);
    if (is_slow || kind != "Readiness")
        && let Some(throttled) = usage::throttled(snapshot, container, is_slow)
    {
        return throttled.details([&*finding.says, message]);
    }
    let finding = advise(snapshot, container, finding, &Check { kind, probe, handler, port, message }, &log);
    configuration::blame(container, log.with_causes(snapshot, log.attach(finding)), &["containers"])
}

/// A Pod that waits for peers which its StatefulSet creates only once the Pod is ready.
fn withheld_peers(snapshot: &Snapshot, pod: &Pod, log: &Log<'_>) -> Option<Finding> {
    let owner =
        controller_of(at!(pod.metadata.owner_references)).filter(|owner| owner.kind == "StatefulSet")?;
    log.lines.iter().rev().take(5).find(|line| {
        line.mentions(&[
            "quorum",
            "peer",
            "members",
            "other nodes",
            "cluster to form",
            "master not discovered",
        ]) && (line.is_error() || line.mentions(&["wait", "no quorum", "not enough", "not discovered"]))
    })?;
    let set = snapshot.get::<StatefulSet>(pod.namespace(), &owner.name).ok()??;
    let (count, desired) =
        (snapshot.dependents::<Pod>(&set.metadata).ok()?.len(), number(at!(set.spec.replicas)));
    let says = format!(
        "waits for its peers, and StatefulSet {} creates them only once it is ready: {count} of {desired} Pods \
         exist, as podManagementPolicy is OrderedReady",
        owner.name
    );
    let finding = Finding::failing(Reason::OrderedReadyDeadlock, says).remedy(
        "set podManagementPolicy to Parallel. The field is immutable: delete the StatefulSet with \
         --cascade=orphan, which keeps its Pods and claims, and apply it again",
    );
    (text(at!(set.spec.pod_management_policy)) != "Parallel" && desired > count as i64).then_some(finding)
}

/// Whether the program refuses the Host header that the kubelet sends by default.
fn rejects_host(check: &Check<'_>, log: &Log<'_>) -> bool {
    let probe = check.probe;
    let phrases = ["host header", "disallowedhost", "blocked host", "invalid host", "untrusted host"];
    check.message.contains("statuscode: 4")
        && items(at!(probe.http_get.http_headers)).all(|header| !header.name.eq_ignore_ascii_case("host"))
        && log.lines.iter().any(|line| line.mentions(&phrases))
}

/// A probe, and its last failure.
struct Check<'a> {
    kind: &'a str,
    probe: &'a Probe,
    handler: &'a str,
    port: Option<IntOrString>,
    message: &'a str,
}

fn advise(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    finding: Finding,
    check: &Check<'_>,
    log: &Log<'_>,
) -> Finding {
    let Check { kind, probe, handler, message, .. } = *check;
    let (name, port) = (kind.to_lowercase(), &check.port);
    let patch = |fields: Value| container.patch(json!({format!("{name}Probe"): fields}));
    let is_refused = mentions(message, &["refused"]);
    let port_number = port.as_ref().and_then(|port| ports::resolve(container.pod, port));
    let is_open = |port| snapshot.is_listening(container.pod, port) == Some(true);
    let declared: Vec<i32> = items(at!(container.spec.ports)).map(|port| port.container_port).collect();
    let is_undeclared =
        port.is_some() && port_number.is_none_or(|port| is_refused && !declared.contains(&port));
    if let Some(port) = port_number.filter(|port| kind == "Readiness" && is_refused && is_open(*port)) {
        finding.remedy(format!(
            "port {port} is open on the loopback address only; make the program listen on 0.0.0.0"
        ))
    } else if is_undeclared
        && let Some(port) =
            ports::serving_port(snapshot, container.pod, &declared).filter(|port| Some(*port) != port_number)
    {
        let effect =
            if ports::is_only_server(snapshot, container.pod, port) { Effect::Fix } else { Effect::Choice };
        finding
            .remedy(format!("the container serves port {port}; probe that port"))
            .script(effect, patch(json!({handler: {"port": port}})))
    } else if let Some(port) = announced_port(log, port_number).filter(|_| is_refused) {
        finding
            .remedy(format!("the log says that the program listens on port {port}; probe that port"))
            .choice(patch(json!({handler: {"port": port}})))
    } else if rejects_host(check, log) {
        finding.remedy(
            "the probe's Host is the Pod's IP: add a Host header that the program allows to httpHeaders",
        )
    } else if let Some(hint) = log.hint(snapshot) {
        hint.apply(container, finding)
    } else if mentions(message, &["response to https", "invalidcontenttype", "wrong version number"]) {
        finding
            .remedy("the probe uses HTTPS, and the program does not")
            .choice(patch(json!({"httpGet": {"scheme": "HTTP"}})))
    } else if handler == "exec"
        && mentions(message, &["executable file not found", ": not found", "command not found"])
    {
        finding
            .remedy("the image lacks the probe's command; probe with one that it has, or with httpGet or tcpSocket")
            .choice(patch(json!({"exec": {"command": ["<command>"]}})))
    } else if log.has_errors() && (handler == "exec" || mentions(message, &["statuscode: 5"])) {
        finding.unexplained()
    } else if kind == "Readiness" && message.contains("statuscode") && has_been_ready(snapshot, container) {
        // The same probe has passed, so it is not at fault.
        finding.details(["this probe passed earlier"]).unexplained()
    } else if mentions(message, &["statuscode: 40"]) {
        match path_advice(message) {
            Some(advice) => {
                let path = other_path(snapshot, container, check).unwrap_or("<path>");
                finding.remedy(advice).choice(patch(json!({"httpGet": {"path": path}})))
            }
            None => {
                finding.remedy("the program rejects the request: check the probe's scheme, port and headers")
            }
        }
    } else if mentions(message, &["timeout", "timed out", "deadline"]) {
        let timeout = number(at!(probe.timeout_seconds));
        finding
            .details(usage::limit(container, "cpu").map(|limit| format!("its CPU limit is {limit}")))
            .remedy(format!(
                "the answer takes longer than timeoutSeconds, now {timeout}: raise it, or speed up the check"
            ))
            .choice(patch(json!({"timeoutSeconds": timeout * 5})))
    } else if is_refused && kind != "Readiness" {
        let is_declared = port_number.is_some_and(|port| declared.contains(&port));
        slow_start(container, finding, check, log, is_declared)
    } else {
        finding.remedy("find out from the log why the check fails, or correct the probe")
    }
}

/// The advice for an HTTP status that puts a failure down to the probe's path.
fn path_advice(message: &str) -> Option<&'static str> {
    match between(message, "statuscode: ", " ")?.get(..3)? {
        "404" => Some("the program does not serve this path: probe one that it serves"),
        "401" | "403" => Some("probe a path that the program serves without authentication"),
        _ => None,
    }
}

/// The port in the log, unless the log also has the probed one.
fn announced_port(log: &Log<'_>, probed: Option<i32>) -> Option<i32> {
    let ports: Vec<i32> = log.lines.iter().filter_map(Line::listening_port).collect();
    ports.first().copied().filter(|_| probed.is_some_and(|probed| !ports.contains(&probed)))
}

/// The path of another probe of the same port, which gets no such answer.
fn other_path<'a>(snapshot: &Snapshot, container: &PodContainer<'a>, check: &Check<'_>) -> Option<&'a str> {
    let (spec, own) = (container.spec, check.probe.http_get.as_ref()?);
    let probes = [
        ("Readiness", &spec.readiness_probe),
        ("Liveness", &spec.liveness_probe),
        ("Startup", &spec.startup_probe),
    ];
    probes.into_iter().find_map(|(kind, probe)| {
        let other = probe.as_ref()?.http_get.as_ref()?;
        let failure = container.warning(snapshot, "Unhealthy", kind).unwrap_or_default();
        // No other probe runs before the startup probe has passed.
        let has_passed = check.kind != "Startup" && !failure.contains("statuscode");
        other.path.as_deref().filter(|_| has_passed && other.port == own.port && other.path != own.path)
    })
}

/// The advice for a container that is killed while its probed port is closed.
fn slow_start(
    container: &PodContainer<'_>,
    finding: Finding,
    check: &Check<'_>,
    log: &Log<'_>,
    is_declared: bool,
) -> Finding {
    let probe = check.probe;
    let allowed = number(at!(probe.initial_delay_seconds))
        + number(at!(probe.period_seconds)) * number(at!(probe.failure_threshold));
    let announced = log.lines.iter().rfind(|line| line.listening_port().is_some());
    if announced.is_some_and(|line| line.mentions(&["127.0.0.1", "localhost"])) {
        return finding.remedy("the program listens on the loopback address only; make it listen on 0.0.0.0");
    }
    let is_starting = log
        .lines
        .last()
        .is_some_and(|line| line.mentions(&["start", "load", "initiali", "warm", "migrat", "boot"]));
    let doubt = if is_declared || is_starting { "" } else { ", or correct the port" };
    let startup = Probe { failure_threshold: Some(150), period_seconds: Some(2), ..probe.clone() };
    finding
        .remedy(format!(
            "the program needs more than the {allowed} s that the probe allows to open its port: give it a \
             startup probe with more time{doubt}"
        ))
        .choice(container.patch(json!({"startupProbe": startup})))
}
