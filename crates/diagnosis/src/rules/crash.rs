//! Containers that exit or are killed.

use std::collections::BTreeSet;

use api::Quantity;
use api::pod_resources::parse_list;
use api::types::core::v1::{ConfigMap, ContainerStateTerminated, Secret};
use component_rules::typed::{at, is_true, items, text, text_or};
use serde_json::{Value, json};

use super::logs::Log;
use super::parse::mentions;
use super::template::PodContainer;
use super::{MAX_LINKS, probes, startup};
use crate::command::kubectl;
use crate::finding::{Finding, Suspect};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::snapshot::{RECENT, Snapshot};

/// A restarted container has recovered once it has run twice as long as before, plus these seconds.
const RECOVERY_MARGIN: i64 = 10;
const MIN_MEMORY_LIMIT: Quantity = Quantity::from_bytes(128 << 20);

pub(super) fn explain(snapshot: &Snapshot, container: &PodContainer<'_>) -> Option<Finding> {
    let PodContainer { pod, status, .. } = *container;
    let exit = at!(status.state.terminated).or(at!(status.last_state.terminated))?;
    if !is_fault(snapshot, container, exit) {
        return None;
    }
    let restarts = (status.restart_count > 0).then(|| format!("restarts: {}", status.restart_count));
    let hook = container.warning(snapshot, "FailedPostStartHook", "");
    let finding = match (text(at!(exit.reason)), hook) {
        ("OOMKilled", _) => out_of_memory(container),
        ("StartError" | "ContainerCannotRun", _) => {
            startup::start_error(snapshot, container, "RunContainerError", text(at!(exit.message)))
        }
        (_, Some(message)) => startup::start_error(snapshot, container, "PostStartHookError", message),
        _ => probes::killed(snapshot, container, exit).unwrap_or_else(|| exited(snapshot, container, exit)),
    };
    // One exit is routine: the Node rebooted, or a dependency started late.
    let is_persistent = status.restart_count > 0
        || text(at!(pod.spec.restart_policy)) == "Never"
        || finding.reason == "OOMKilled";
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
                "OOMKilled",
                format!("was OOMKilled: {container} exceeded its memory limit of {limit}"),
            )
            .remedy("raise the limit; repeat if the program needs still more")
            .fix(
                script
                    .filter(|_| is_main)
                    .or_else(|| container.patch(json!({"resources": {"limits": {"memory": raised}}}))),
            )
        }
        None => Finding::failing(
            "OOMKilled",
            format!("was OOMKilled: {container} has no memory limit, so its Pod or Node ran out of memory"),
        )
        .remedy("request the memory that the container needs")
        .choice(container.patch(json!({"resources": {"requests": {"memory": "<size>"}}})))
        .inspect(kubectl!("", "top node", text(at!(pod.spec.node_name)))),
    };
    template.blame(finding, &["resources", "image", "env", "command", "args"])
}

fn exited(snapshot: &Snapshot, container: &PodContainer<'_>, exit: &ContainerStateTerminated) -> Finding {
    let PodContainer { pod, template, .. } = *container;
    let meaning = match exit.exit_code {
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
        "Never" => ("Error", "failed"),
        _ => ("CrashLoopBackOff", "is in CrashLoopBackOff"),
    };
    let log = Log::read(snapshot, container);
    let (advice, patch) = exit_remedy(container, exit.exit_code, &log.tail().join("\n"));
    let finding = Finding::failing(
        reason,
        format!("{state}: {container} exited with code {}{meaning}", exit.exit_code),
    )
    .details(text(at!(exit.message)).lines().take(5))
    .remedy(advice)
    .choice(patch.and_then(|patch| container.patch(patch)))
    .because(log.causes(snapshot));
    let mut finding = template.blame(log.attach(finding), &["template.spec", "containers"]);
    let before = at!(exit.finished_at).map(|time| time.0);
    finding.suspects.extend(
        configuration_sources(container).into_iter().take(MAX_LINKS).map(|object| Suspect {
            offers_undo: true,
            object,
            fields: &["data"],
            before,
        }),
    );
    finding
}

/// Advice and a container patch, from the exit code and the last log lines.
fn exit_remedy(container: &PodContainer<'_>, code: i32, log: &str) -> (&'static str, Option<Value>) {
    let command = Some(json!({"command": ["<command>"]}));
    match code {
        _ if mentions(log, &["exec format error"]) => (
            "use an image for the Node's architecture; a script needs a #! line",
            Some(json!({"image": "<image>"})),
        ),
        _ if mentions(log, &["read-only file system"])
            && is_true(at!(container.spec.security_context.read_only_root_filesystem)) =>
        {
            (
                "readOnlyRootFilesystem is set: mount an emptyDir at that path, or turn it off",
                Some(json!({"securityContext": {"readOnlyRootFilesystem": false}})),
            )
        }
        _ if mentions(log, &["read-only file system"]) => {
            ("write elsewhere: ConfigMap, Secret and readOnly mounts cannot be written", None)
        }
        _ if mentions(log, &["address already in use", "address in use"]) => (
            "use another port: the containers of a Pod share their ports, with hostNetwork also the Node's",
            None,
        ),
        _ if mentions(log, &["no space left"]) => ("free space on the volume, or enlarge it", None),
        0 => {
            ("the program finishes and is restarted: keep it in the foreground, or run it as a Job", command)
        }
        126 | 127 => ("set command to an executable that exists in the image", command),
        _ if mentions(log, &["permission denied", "operation not permitted"]) => {
            ("check runAsUser, fsGroup and capabilities against what the program accesses", None)
        }
        _ => ("the program exits by itself, and no cause was found in the cluster; read its log", None),
    }
}

/// The ConfigMaps and Secrets that a container reads.
fn configuration_sources(container: &PodContainer<'_>) -> BTreeSet<ObjectRef> {
    let PodContainer { pod, spec, .. } = *container;
    let variables = items(at!(spec.env))
        .map(|env| (at!(env.value_from.config_map_key_ref.name), at!(env.value_from.secret_key_ref.name)));
    let imports =
        items(at!(spec.env_from)).map(|from| (at!(from.config_map_ref.name), at!(from.secret_ref.name)));
    let volumes = items(at!(pod.spec.volumes))
        .map(|volume| (at!(volume.config_map.name), at!(volume.secret.secret_name)));
    let sources = variables.chain(imports).chain(volumes).filter_map(|names| match names {
        (Some(name), _) => Some(ObjectRef::new::<ConfigMap>(pod.namespace(), name)),
        (_, name) => Some(ObjectRef::new::<Secret>(pod.namespace(), name?)),
    });
    sources.collect()
}
