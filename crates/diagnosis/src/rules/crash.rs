//! Containers that exit or are killed.

use api::Quantity;
use api::pod_resources::parse_list;
use api::types::core::v1::ContainerStateTerminated;
use component_rules::typed::{at, items, text, text_or};
use serde_json::json;

use super::configuration::PROGRAM_FIELDS;
use super::logs::Log;
use super::template::PodContainer;
use super::{configuration, probes, startup};
use crate::command::kubectl;
use crate::finding::Finding;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::snapshot::{RECENT, Snapshot};

/// A program that exits with 0 after this many seconds has done its work, and means to be restarted.
const WORKER_LIFETIME: i64 = 15;
/// A restarted container has recovered once it has run twice as long as before, plus these seconds.
const RECOVERY_MARGIN: i64 = 10;
const MIN_MEMORY_LIMIT: Quantity = Quantity::from_bytes(128 << 20);

pub(super) fn explain(snapshot: &Snapshot, container: &PodContainer<'_>) -> Option<Finding> {
    let PodContainer { pod, status, .. } = *container;
    let exit = at!(status.state.terminated).or(at!(status.last_state.terminated))?;
    if !is_fault(snapshot, container, exit) {
        return None;
    }
    if let Some(routine) = routine_exit(snapshot, container, exit) {
        return at!(status.state.running).is_none().then_some(routine);
    }
    let restarts = (status.restart_count > 0).then(|| format!("restarts: {}", status.restart_count));
    let hook = container.warning(snapshot, "FailedPostStartHook", "");
    let finding = match (text(at!(exit.reason)), hook) {
        ("OOMKilled", _) => Log::of_exit(snapshot, container).attach(out_of_memory(container)),
        ("StartError" | "ContainerCannotRun", _) => {
            startup::start_error(snapshot, container, Reason::RunContainerError, text(at!(exit.message)))
        }
        (_, Some(message)) => startup::start_error(snapshot, container, Reason::PostStartHookError, message),
        _ => probes::killed(snapshot, container, exit).unwrap_or_else(|| exited(snapshot, container, exit)),
    };
    // One exit is routine: the Node rebooted, or a dependency started late.
    let is_persistent = status.restart_count > 0
        || text(at!(pod.spec.restart_policy)) == "Never"
        || finding.reason == Reason::OOMKilled;
    Some(finding.details(restarts).once_overdue(is_persistent))
}

fn is_fault(snapshot: &Snapshot, container: &PodContainer<'_>, exit: &ContainerStateTerminated) -> bool {
    let PodContainer { pod, spec, status, .. } = *container;
    let is_init = items(at!(pod.spec.init_containers)).any(|init| init.name == spec.name);
    let default_policy = if is_init { "OnFailure" } else { text_or(at!(pod.spec.restart_policy), "Always") };
    let is_service = text_or(at!(spec.restart_policy), default_policy) == "Always";
    let Some(running) = at!(status.state.running) else {
        let is_stopped_sidecar = is_init && is_service && text(at!(pod.status.phase)) == "Failed";
        return (exit.exit_code != 0 || is_service) && !is_stopped_sidecar;
    };
    let (uptime, lifetime) = (
        snapshot.age(at!(running.started_at)),
        snapshot.age(at!(exit.started_at)).saturating_sub(snapshot.age(at!(exit.finished_at))),
    );
    let is_repeating =
        text(at!(exit.reason)) == "OOMKilled" || (status.restart_count > 1 && lifetime < RECENT);
    is_repeating && uptime < (2 * lifetime.clamp(0, RECENT) + RECOVERY_MARGIN).min(RECENT)
}

/// The finding for an exit that says nothing against the container.
fn routine_exit(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    exit: &ContainerStateTerminated,
) -> Option<Finding> {
    let since_exit = snapshot.age(at!(exit.finished_at));
    if is_lost(exit) {
        let PodContainer { pod, status, .. } = *container;
        let is_restarted = text(at!(pod.spec.restart_policy)) != "Never"
            && (since_exit < RECENT || at!(status.state.running).is_some());
        return is_restarted.then(|| {
            Finding::progressing(format!("waits for {container} to start again after its Node's restart"))
        });
    }
    let is_worker = exit.exit_code == 0
        && text(at!(exit.reason)) != "OOMKilled"
        && snapshot.age(at!(exit.started_at)).saturating_sub(since_exit) >= WORKER_LIFETIME
        && probes::killed(snapshot, container, exit).is_none()
        && !Log::of_exit(snapshot, container).lines.iter().rev().take(3).any(|line| line.is_error());
    is_worker.then(|| {
        Finding::progressing(format!("waits for {container} to start again after it exited with code 0"))
    })
}

/// Whether the container runtime lost the process, as in a reboot or a power cut.
fn is_lost(exit: &ContainerStateTerminated) -> bool {
    matches!(text(at!(exit.reason)), "Unknown" | "ContainerStatusUnknown")
}

fn out_of_memory(container: &PodContainer<'_>) -> Finding {
    let PodContainer { pod, spec, template, .. } = *container;
    let finding = match parse_list(at!(spec.resources.limits)).get("memory") {
        Some(&limit) => {
            let raised = (limit + limit).max(MIN_MEMORY_LIMIT).to_string();
            let script = match &*template.object.kind {
                "Deployment" | "DaemonSet" => Some(kubectl!(
                    pod.namespace(),
                    "set resources",
                    template.object,
                    "-c",
                    spec.name,
                    "--limits=memory" = raised
                )),
                _ => None,
            };
            let is_main = items(at!(pod.spec.containers)).any(|main| main.name == spec.name);
            Finding::failing(
                Reason::OOMKilled,
                format!("was OOMKilled: {container} exceeded its memory limit of {limit}"),
            )
            .remedy("raise the limit; if the program outgrows that too, look for a leak")
            .choice(
                script
                    .filter(|_| is_main)
                    .or_else(|| container.patch(json!({"resources": {"limits": {"memory": raised}}}))),
            )
        }
        None => Finding::failing(
            Reason::OOMKilled,
            format!("was OOMKilled: {container} has no memory limit, so its Pod or Node ran out of memory"),
        )
        .remedy("request the memory that the container needs")
        .choice(container.patch(json!({"resources": {"requests": {"memory": "<size>"}}})))
        .inspect(kubectl!("", "top node", text(at!(pod.spec.node_name)))),
    };
    template.blame(finding, &["resources", "image", "env", "command", "args"])
}

fn exited(snapshot: &Snapshot, container: &PodContainer<'_>, exit: &ContainerStateTerminated) -> Finding {
    let PodContainer { pod, status, .. } = *container;
    let meaning = match exit.exit_code {
        _ if is_lost(exit) => " (lost in a restart of its Node)",
        126 => " (not executable)",
        127 => " (command not found)",
        132 => " (SIGILL)",
        134 => " (SIGABRT)",
        137 => " (SIGKILL)",
        139 => " (SIGSEGV)",
        143 => " (SIGTERM)",
        _ => "",
    };
    let (reason, state) = match text(at!(pod.spec.restart_policy)) {
        "Never" => (Reason::Error, "failed"),
        _ if at!(status.state.running).is_some() => (Reason::CrashLoopBackOff, "keeps restarting"),
        _ => (Reason::CrashLoopBackOff, "is in CrashLoopBackOff"),
    };
    let (log, message) = (Log::of_exit(snapshot, container), text(at!(exit.message)));
    let says = format!("{state}: {container} exited with code {}{meaning}", exit.exit_code);
    let finding =
        log.attach(Finding::failing(reason, says).details(message.lines().take(5)).with_message(message));
    let set_command = container.patch(json!({"command": ["<command>"]}));
    // Without an error, only the command shows why the program ends.
    let finding = finding.details(container.command().filter(|_| !log.has_errors()));
    let finding = match (exit.exit_code, log.hint(snapshot).or_else(|| log.final_hint(snapshot))) {
        _ if log.lines.iter().any(|line| line.mentions(&["exec format error"])) => finding
            .remedy("use an image for the Node's architecture; a script needs a #! line")
            .choice(container.patch(json!({"image": "<image>"}))),
        (126 | 127, Some(hint)) => hint.apply(container, finding).choice(set_command),
        (126 | 127, None) => {
            finding.remedy("set command to an executable that exists in the image").choice(set_command)
        }
        (_, Some(hint)) => hint.apply(container, finding),
        (0, None) if !log.has_errors() => finding
            .remedy("the program finishes and is restarted: keep it in the foreground, or run it as a Job")
            .choice(set_command),
        (_, None) => finding.unexplained(),
    };
    configuration::blame(container, log.with_causes(snapshot, finding), PROGRAM_FIELDS)
}
