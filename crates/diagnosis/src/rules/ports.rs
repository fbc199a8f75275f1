//! The ports that a Pod serves. `containerPort` is only a declaration, so a connection test decides
//! where one is possible.

use std::collections::BTreeSet;

use api::IntOrString;
use api::types::core::v1::{ContainerPort, Pod, Service, ServicePort};
use component_rules::typed::{at, condition, int_or_string, is_true, items, joined, text, text_or};
use network_policy::pods::container_ports;
use serde_json::Value;

use super::parse::{containers, settings};
use super::template::Template;
use super::{MAX_LINKS, configuration};
use crate::command::{Effect, Script, kubectl};
use crate::finding::{Finding, Health};
use crate::history;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::Snapshot;

pub(super) fn resolve(pod: &Pod, port: &IntOrString) -> Option<i32> {
    match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => {
            container_ports(pod).find(|port| port.name.as_ref() == Some(name)).map(|port| port.container_port)
        }
    }
}

pub(super) fn target_port(pod: &Pod, port: &ServicePort) -> Option<i32> {
    at!(port.target_port).map_or(Some(port.port), |target| resolve(pod, target))
}

/// The port that a Pod evidently serves: the only open one among the declared ports, or else among
/// the numbers in its command lines.
pub(super) fn serving_port(snapshot: &Snapshot, pod: &Pod, declared: &[i32]) -> Option<i32> {
    let words = containers(pod).flat_map(settings).flat_map(|setting| setting.split([' ', '=', ':', ';']));
    let mentioned: BTreeSet<i32> =
        words.filter_map(|word| word.parse().ok()).filter(|port| (80..=65535).contains(port)).collect();
    let is_open = |port: &i32| snapshot.is_listening(pod, *port) == Some(true);
    let mut open: Vec<i32> = declared.iter().copied().take(MAX_LINKS).filter(is_open).collect();
    if open.is_empty() && !is_true(at!(pod.spec.host_network)) {
        open.extend(mentioned.into_iter().take(MAX_LINKS).filter(is_open));
    }
    match (&open[..], declared) {
        ([port], _) | ([], [port]) => Some(*port),
        _ => None,
    }
}

/// Whether a TCP port accepts connections; `None` if that cannot be tested.
pub(super) fn is_open(snapshot: &Snapshot, pod: &Pod, port: i32) -> Option<bool> {
    if is_probed(pod, port) {
        return Some(true);
    }
    // The test connects to the loopback address, which misses a program that binds the Pod's IP or
    // runs in a sandbox with its own network stack.
    let mut variables = containers(pod).flat_map(|container| items(at!(container.env)));
    let may_be_hidden = at!(pod.spec.runtime_class_name).is_some()
        || variables
            .any(|variable| text(at!(variable.value_from.field_ref.field_path)).starts_with("status."));
    snapshot.is_listening(pod, port).filter(|is_open| *is_open || !may_be_hidden)
}

/// Whether a readiness probe passes on a port, which proves that it is open on the Pod's IP.
pub(super) fn is_probed(pod: &Pod, port: i32) -> bool {
    let probes = containers(pod).filter_map(|container| at!(container.readiness_probe));
    let mut probed =
        probes.filter_map(|probe| resolve(pod, at!(probe.http_get.port).or(at!(probe.tcp_socket.port))?));
    condition!(pod, "Ready").is_some_and(|ready| ready.status == "True")
        && probed.any(|probed| probed == port)
}

/// Whether a port is open in a Pod that has one container, and declares no other port.
pub(super) fn is_only_server(snapshot: &Snapshot, pod: &Pod, port: i32) -> bool {
    items(at!(pod.spec.containers)).len() == 1
        && container_ports(pod).all(|own| own.container_port == port)
        && is_open(snapshot, pod, port) == Some(true)
}

/// The fault of a Service port whose target is not served by a ready Pod.
pub(super) fn mismatch(snapshot: &Snapshot, service: &Service, index: usize, pod: &Pod) -> Option<Finding> {
    let port = at!(service.spec.ports)?.get(index)?;
    let (protocol, target) = (text_or(at!(port.protocol), "TCP"), target_port(pod, port));
    let (same, other): (Vec<_>, Vec<_>) =
        container_ports(pod).partition(|&own| text_or(at!(own.protocol), "TCP") == protocol);
    let declared: Vec<i32> = same.iter().map(|own| own.container_port).collect();
    let is_declared = target.is_some_and(|target| declared.contains(&target));
    if let Some(finding) = target.and_then(|target| loopback_only(snapshot, pod, target)) {
        return Some(finding);
    }
    let is_unsuspicious = target.is_some() && declared.is_empty() && other.is_empty();
    // Charts declare further ports for features that are switched off.
    let is_only_port = items(at!(service.spec.ports)).len() == 1;
    if (is_declared && !is_only_port && !snapshot.is_focused())
        || ((is_declared || is_unsuspicious) && !snapshot.is_small(pod.namespace()))
    {
        return None;
    }
    let set = |field: &str, value: Value| {
        Script::set(&service.reference(), &format!("/spec/ports/{index}/{field}"), &value)
    };
    let tested = target.filter(|_| protocol == "TCP").and_then(|target| is_open(snapshot, pod, target));
    let route = format!(
        "forwards port {}/{protocol} to targetPort {}",
        port.port,
        int_or_string(at!(port.target_port))
    );
    let is_served = |own: &ContainerPort| {
        items(at!(service.spec.ports))
            .any(|port| port.protocol == own.protocol && target_port(pod, port) == target)
    };
    if let Some(&own) = other.iter().find(|own| {
        Some(own.container_port) == target && !is_declared && tested != Some(true) && !is_served(own)
    }) {
        let actual = text_or(at!(own.protocol), "TCP");
        let finding = Finding::failing(
            Reason::ProtocolMismatch,
            format!("{route}, which its Pods declare as {actual}"),
        );
        return Some(
            finding
                .remedy("use the Pods' protocol")
                .choice(set("protocol", actual.into()))
                .suspect(service.reference(), &["ports"]),
        );
    }
    let (health, problem) = match (target, tested) {
        (None, _) => (Health::Failing, "but its Pods have no port of that name"),
        (_, Some(false)) => (Health::Failing, "where the connection is refused"),
        (_, None) if !is_declared && !declared.is_empty() && snapshot.is_focused() => {
            (Health::Unknown, "which its Pods do not declare, and which could not be tested")
        }
        _ => return None,
    };
    let finding =
        Finding { health, ..Finding::failing(Reason::TargetPortMismatch, format!("{route}, {problem}")) }
            .details([format!("container ports of Pod {}: {}", pod.name(), abridged(&declared))])
            .suspect(service.reference(), &["ports"]);
    let finding = advise_target(snapshot, service, index, pod, &declared, finding);
    Some(after_rollout(snapshot, pod, port, &declared, finding))
}

/// Puts a mismatch down to a change of the Pods that is newer than the Service's ports.
fn after_rollout(
    snapshot: &Snapshot,
    pod: &Pod,
    port: &ServicePort,
    declared: &[i32],
    finding: Finding,
) -> Finding {
    let template = Template::of(snapshot, pod);
    let suspects =
        configuration::suspects(pod, &template, &[".command", ".args", ".env", ".image", ".ports"]);
    let Some(change) = history::recent_update(snapshot, &suspects) else { return finding };
    let target = int_or_string(at!(port.target_port));
    // Otherwise the Service may never have worked.
    let was_served = target_port(pod, port).is_some_and(|number| declared.contains(&number))
        || change.fields.iter().any(|field| field.contains(&target))
        || serving_port(snapshot, pod, declared).is_none();
    if !was_served
        || finding.health != Health::Failing
        || history::last_write(snapshot, &finding.suspects) > Some(change.revision)
    {
        return finding;
    }
    let cause =
        Finding::failing(Reason::PortNotServed, format!("does not serve port {target} since it was changed"))
            .remedy("correct or undo that change; adapt the Service only if the port was meant to move")
            .inspect(kubectl!(pod.namespace(), "logs", pod.name(), "--all-containers"));
    finding.because([Finding { suspects, ..cause }.about(template.object)])
}

fn advise_target(
    snapshot: &Snapshot,
    service: &Service,
    index: usize,
    pod: &Pod,
    declared: &[i32],
    finding: Finding,
) -> Finding {
    let is_only_port = items(at!(service.spec.ports)).len() == 1;
    let target = items(at!(service.spec.ports)).nth(index).and_then(|port| target_port(pod, port));
    let is_declared = target.is_some_and(|target| declared.contains(&target));
    let is_unused =
        |number: &i32| items(at!(service.spec.ports)).all(|port| target_port(pod, port) != Some(*number));
    match serving_port(snapshot, pod, declared).filter(is_unused) {
        Some(serving) => {
            // Among several ports, the open one may be for administration.
            let is_certain = is_only_port && !is_declared && is_only_server(snapshot, pod, serving);
            let effect = if is_certain { Effect::Fix } else { Effect::Choice };
            finding
                .remedy(format!("set targetPort to {serving}"))
                .script(
                    effect,
                    Some(Script::set(
                        &service.reference(),
                        &format!("/spec/ports/{index}/targetPort"),
                        &serving.into(),
                    )),
                )
                .once_overdue(!is_declared || snapshot.is_focused() || snapshot.is_past_grace(&pod.metadata))
        }
        // Without a readiness probe, a Pod is ready before its program listens.
        None => finding
            .remedy(match is_declared {
                true => {
                    "the Pods declare this port, but do not listen on it: check their command and settings"
                }
                false => "set targetPort to the port on which the program listens",
            })
            .choice((!is_declared).then(|| kubectl!(service.namespace(), "edit", service.reference())))
            .once_overdue(snapshot.is_focused() || snapshot.is_past_grace(&pod.metadata)),
    }
}

/// A single container whose command line binds the port to the loopback address, and to no other.
fn loopback_only(snapshot: &Snapshot, pod: &Pod, port: i32) -> Option<Finding> {
    let [container] = containers(pod).collect::<Vec<_>>()[..] else { return None };
    let line = format!("{} {}", joined(at!(container.command), " "), joined(at!(container.args), " "));
    let words: Vec<&str> = line.split([' ', '=', ';']).collect();
    let is_wildcard = |word: &&str| matches!(*word, "0.0.0.0" | "::" | "*") || word.contains('$');
    let host = words.windows(2).find_map(|pair| {
        let is_listen_flag = matches!(
            pair[0].trim_start_matches('-'),
            "p" | "b" | "bind" | "listen" | "addr" | "listen-address" | "bind-address"
        );
        let with_port = pair[1].strip_suffix(&format!(":{port}"));
        let host = with_port.unwrap_or(pair[1]);
        // A bare address may be that of another server, so this port must be open, and the Pod's only one.
        let is_bound = is_listen_flag
            && matches!(host, "127.0.0.1" | "localhost")
            && !is_probed(pod, port)
            && (with_port.is_some()
                || (!words.iter().any(is_wildcard) && is_only_server(snapshot, pod, port)));
        is_bound.then_some(host)
    })?;
    let says = format!("cannot reach container {}, which listens on {host}:{port} only", container.name);
    Some(
        Finding::failing(Reason::LoopbackOnly, says)
            .remedy(format!("make the program listen on 0.0.0.0:{port}")),
    )
}
