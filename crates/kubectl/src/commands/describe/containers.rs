//! Containers of pods and of their templates.

use super::text::{Text, bracketed, flag, time};
use crate::typed::{
    List, at, entries, int_or_string, is_empty, is_true, items, lookup, number, quantity_or, text, text_or,
};

use api::types::core::v1::{
    Container, ContainerState, ContainerStatus, EnvVarSource, Pod, Probe, ResourceRequirements,
};

/// A group of containers. A pod, unlike a template, has statuses and values
/// that its environment refers to.
pub(super) struct Group<'a> {
    pub(super) title: &'a str,
    pub(super) containers: List<'a, Container>,
    pub(super) statuses: List<'a, ContainerStatus>,
    pub(super) pod: Option<&'a Pod>,
    /// What stands before the lines.
    pub(super) space: &'a str,
}

pub(super) fn write(out: &mut Text, group: &Group<'_>) {
    let none = if is_empty(group.containers) { " <none>" } else { "" };
    out.line(0, format_args!("{}{}:{none}", group.space, group.title));
    for container in items(group.containers) {
        let status = items(group.statuses).find(|status| at!(status.name) == at!(container.name));
        basics(out, container, status, group.space);
        words(out, "Command", at!(container.command));
        words(out, "Args", at!(container.args));
        if let Some(status) = status {
            state(out, "State", at!(status.state));
            if at!(status.last_state.terminated).is_some() {
                state(out, "Last State", at!(status.last_state));
            }
            out.field_at(2, "Ready", flag(at!(status.ready), "False"));
            out.field_at(2, "Restart Count", number(at!(status.restart_count)));
        }
        resources(out, at!(container.resources), 2);
        for (title, value) in [
            ("Liveness", at!(container.liveness_probe)),
            ("Readiness", at!(container.readiness_probe)),
            ("Startup", at!(container.startup_probe)),
        ] {
            if value.is_some() {
                out.field_at(2, title, probe(value));
            }
        }
        environment(out, container, group.pod);
        mounts(out, container);
    }
}

fn basics(out: &mut Text, container: &Container, status: Option<&ContainerStatus>, space: &str) {
    let indent = if space.is_empty() { "" } else { " " };
    out.line(1, format_args!("{indent}{}:", text(at!(container.name))));
    if let Some(status) = status {
        out.field_at(2, "Container ID", text(at!(status.container_id)));
    }
    out.field_at(2, "Image", text(at!(container.image)));
    if let Some(status) = status {
        out.field_at(2, "Image ID", text(at!(status.image_id)));
    }
    for (title, is_host) in [("Port", false), ("Host Port", true)] {
        let ports: Vec<String> = items(at!(container.ports))
            .map(|port| {
                let plain = format!(
                    "{}/{}",
                    if is_host { port.host_port.unwrap_or(0) } else { port.container_port },
                    text_or(at!(port.protocol), "TCP")
                );
                match text(at!(port.name)) {
                    "" => plain,
                    name => format!("{plain} ({name})"),
                }
            })
            .collect();
        match ports.len() {
            0 => out.field_at(2, title, "<none>"),
            1 => out.field_at(2, title, &ports[0]),
            _ => out.field_at(2, &format!("{title}s"), ports.join(", ")),
        }
    }
    let profile = at!(container.security_context.seccomp_profile);
    if profile.is_some() {
        out.field_at(2, "SeccompProfile", text(at!(profile.type_)));
        if text(at!(profile.type_)) == "Localhost" {
            out.field_at(3, "LocalhostProfile", text(at!(profile.localhost_profile)));
        }
    }
}

fn words(out: &mut Text, title: &str, words: List<'_, String>) {
    if is_empty(words) {
        return;
    }
    out.line(2, format_args!("{title}:"));
    for line in items(words).flat_map(|word| text(word).split('\n')) {
        out.line(3, line);
    }
}

fn state(out: &mut Text, title: &str, state: Option<&ContainerState>) {
    if let Some(running) = at!(state.running) {
        out.field_at(2, title, "Running");
        out.field_at(3, "Started", time(at!(running.started_at)));
    } else if let Some(end) = at!(state.terminated) {
        out.field_at(2, title, "Terminated");
        for (title, value) in [("Reason", at!(end.reason)), ("Message", at!(end.message))] {
            if !text(value).is_empty() {
                out.field_at(3, title, text(value));
            }
        }
        out.field_at(3, "Exit Code", number(at!(end.exit_code)));
        if number(at!(end.signal)) > 0 {
            out.field_at(3, "Signal", number(at!(end.signal)));
        }
        out.field_at(3, "Started", time(at!(end.started_at)));
        out.field_at(3, "Finished", time(at!(end.finished_at)));
    } else {
        out.field_at(2, title, "Waiting");
        let reason = text(at!(state.waiting.reason));
        if !reason.is_empty() {
            out.field_at(3, "Reason", reason);
        }
    }
}

/// Limits and requests.
pub(super) fn resources(out: &mut Text, resources: Option<&ResourceRequirements>, level: usize) {
    for (title, value) in [("Limits", at!(resources.limits)), ("Requests", at!(resources.requests))] {
        if entries(value).next().is_some() {
            out.line(level, format_args!("{title}:"));
        }
        for (name, quantity) in entries(value) {
            out.field_at(level + 1, name, &quantity.0);
        }
    }
}

/// A probe in one line.
fn probe(probe: Option<&Probe>) -> String {
    let attributes = format!(
        "delay={}s timeout={}s period={}s #success={} #failure={}",
        number(at!(probe.initial_delay_seconds)),
        number(at!(probe.timeout_seconds)),
        number(at!(probe.period_seconds)),
        number(at!(probe.success_threshold)),
        number(at!(probe.failure_threshold))
    );
    if let Some(exec) = at!(probe.exec) {
        format!("exec {} {attributes}", bracketed(at!(exec.command)))
    } else if let Some(http) = at!(probe.http_get) {
        let port = int_or_string(at!(http.port));
        let scheme = text_or(at!(http.scheme), "http").to_lowercase();
        let path = text(at!(http.path));
        let slash = if path.is_empty() || path.starts_with('/') { "" } else { "/" };
        format!("http-get {scheme}://{}:{port}{slash}{path} {attributes}", text(at!(http.host)))
    } else if let Some(tcp) = at!(probe.tcp_socket) {
        format!("tcp-socket {}:{} {attributes}", text(at!(tcp.host)), int_or_string(at!(tcp.port)))
    } else if let Some(grpc) = at!(probe.grpc) {
        format!("grpc <pod>:{} {} {attributes}", number(at!(grpc.port)), text(at!(grpc.service)))
    } else {
        format!("unknown {attributes}")
    }
}

fn environment(out: &mut Text, container: &Container, pod: Option<&Pod>) {
    if !is_empty(at!(container.env_from)) {
        out.line(2, "Environment Variables from:");
        for one in items(at!(container.env_from)) {
            let (from, name, optional) = match at!(one.config_map_ref) {
                Some(source) => ("ConfigMap", at!(source.name), at!(source.optional)),
                None => ("Secret", at!(one.secret_ref.name), at!(one.secret_ref.optional)),
            };
            let optional = is_true(optional);
            let with = match text(at!(one.prefix)) {
                "" => String::new(),
                prefix => format!(" with prefix '{prefix}'"),
            };
            out.line(3, format_args!("{}\t{from}{with}\tOptional: {optional}", text(name)));
        }
    }
    let none = if is_empty(at!(container.env)) { "\t<none>" } else { "" };
    out.line(2, format_args!("Environment:{none}"));
    for one in items(at!(container.env)) {
        let name = text(at!(one.name));
        let Some(from) = at!(one.value_from) else {
            let mut title = format!("{name}:");
            for line in text(at!(one.value)).split('\n') {
                out.line(3, format_args!("{title}\t{line}"));
                title.clear();
            }
            continue;
        };
        if let Some(value) = referred(from, container, pod) {
            out.field_at(3, name, value);
        }
    }
}

/// What a variable is set to, and from where.
fn referred(from: &EnvVarSource, container: &Container, pod: Option<&Pod>) -> Option<String> {
    if let Some(field) = at!(from.field_ref) {
        let path = text(at!(field.field_path));
        let value = pod.map(|pod| field_of(pod, path)).unwrap_or_default();
        return Some(format!("{value} ({}:{path})", text_or(at!(field.api_version), "v1")));
    }
    if let Some(field) = at!(from.resource_field_ref) {
        let resource = text(at!(field.resource));
        return Some(format!(
            "{} ({resource})",
            resource_value(container, resource, quantity_or(at!(field.divisor), ""))
        ));
    }
    if let Some(key) = at!(from.secret_key_ref) {
        return Some(format!(
            "<set to the key '{}' in secret '{}'>\tOptional: {}",
            text(at!(key.key)),
            text(at!(key.name)),
            is_true(at!(key.optional))
        ));
    }
    let key = at!(from.config_map_key_ref)?;
    Some(format!(
        "<set to the key '{}' of config map '{}'>\tOptional: {}",
        text(at!(key.key)),
        text(at!(key.name)),
        is_true(at!(key.optional))
    ))
}

/// The value of a `fieldRef`.
fn field_of(pod: &Pod, path: &str) -> String {
    let (field, key) = path.trim_end_matches("']").split_once("['").unwrap_or((path, ""));
    text(match field {
        "metadata.name" => at!(pod.metadata.name),
        "metadata.namespace" => at!(pod.metadata.namespace),
        "metadata.uid" => at!(pod.metadata.uid),
        "spec.nodeName" => at!(pod.spec.node_name),
        "spec.serviceAccountName" => at!(pod.spec.service_account_name),
        "status.hostIP" => at!(pod.status.host_ip),
        "status.podIP" => at!(pod.status.pod_ip),
        "metadata.labels" => lookup(at!(pod.metadata.labels), key),
        "metadata.annotations" => lookup(at!(pod.metadata.annotations), key),
        _ => None,
    })
    .to_owned()
}

fn resource_value(container: &Container, resource: &str, divisor: &str) -> String {
    let (list, name) = resource.split_once('.').unwrap_or_default();
    let amounts =
        if list == "limits" { at!(container.resources.limits) } else { at!(container.resources.requests) };
    match crate::pods::resource_field_value(quantity_or(lookup(amounts, name), "0"), divisor) {
        0 if matches!(resource, "limits.cpu" | "limits.memory") => "node allocatable".into(),
        value => value.to_string(),
    }
}

fn mounts(out: &mut Text, container: &Container) {
    let none = if is_empty(at!(container.volume_mounts)) { "\t<none>" } else { "" };
    out.line(2, format_args!("Mounts:{none}"));
    let mut mounts: Vec<_> = items(at!(container.volume_mounts)).collect();
    mounts.sort_by_key(|&mount| text(at!(mount.mount_path)));
    for mount in mounts {
        let mode = if is_true(at!(mount.read_only)) { "ro" } else { "rw" };
        let path = match text(at!(mount.sub_path)) {
            "" => String::new(),
            path => format!(",path={path:?}"),
        };
        out.line(
            3,
            format_args!("{} from {} ({mode}{path})", text(at!(mount.mount_path)), text(at!(mount.name))),
        );
    }
    let mut devices: Vec<_> = items(at!(container.volume_devices)).collect();
    devices.sort_by_key(|&device| text(at!(device.device_path)));
    if !devices.is_empty() {
        out.line(2, format_args!("Devices:{none}"));
    }
    for device in devices {
        out.line(3, format_args!("{} from {}", text(at!(device.device_path)), text(at!(device.name))));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::typed::fixture;

    #[test]
    fn probes_are_shown() {
        let table = [
            (
                json!({"httpGet": {"path": "/x", "port": 80, "scheme": "HTTP"}, "periodSeconds": 10}),
                "http-get http://:80/x",
            ),
            (json!({"tcpSocket": {"port": "web"}, "periodSeconds": 10}), "tcp-socket :web"),
            (json!({"exec": {"command": ["a", "b"]}, "periodSeconds": 10}), "exec [a b]"),
            (json!({"grpc": {"port": 9}, "periodSeconds": 10}), "grpc <pod>:9 "),
        ];
        for (value, start) in table {
            assert_eq!(
                probe(Some(&fixture(&value))),
                format!("{start} delay=0s timeout=0s period=10s #success=0 #failure=0")
            );
        }
    }

    #[test]
    fn variables_say_where_they_come_from() {
        let container = json!({"resources": {"limits": {"memory": "64Mi"}}});
        let pod = json!({"metadata": {"name": "p", "labels": {"a/b": "c"}}, "status": {"podIP": "1.2.3.4"}});
        let table = [
            (json!({"fieldRef": {"fieldPath": "status.podIP"}}), "1.2.3.4 (v1:status.podIP)"),
            (json!({"fieldRef": {"fieldPath": "metadata.labels['a/b']"}}), "c (v1:metadata.labels['a/b'])"),
            (
                json!({"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}),
                "64 (limits.memory)",
            ),
            (json!({"resourceFieldRef": {"resource": "limits.cpu"}}), "node allocatable (limits.cpu)"),
            (
                json!({"secretKeyRef": {"name": "s", "key": "k"}}),
                "<set to the key 'k' in secret 's'>\tOptional: false",
            ),
        ];
        for (from, expected) in table {
            assert_eq!(
                referred(&fixture(&from), &fixture(&container), Some(&fixture(&pod))).as_deref(),
                Some(expected)
            );
        }
    }
}
