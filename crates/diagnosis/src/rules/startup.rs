//! Pods whose volumes, sandbox or containers cannot be set up.

use api::Quantity;
use api::pod_resources::parse_list;
use api::types::core::v1::{ConfigMap, Container, Pod, Secret};
use component_rules::typed::{at, entries, items, joined, lookup, text};
use serde_json::json;

use super::missing::{link_if_missing, not_found};
use super::network;
use super::parse::{between, closest, containers, mentions, quoted};
use super::template::{PodContainer, Template};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::Snapshot;

const SANDBOX_REASONS: &[&str] = &[
    "FailedMount",
    "FailedAttachVolume",
    "FailedMapVolume",
    "FailedCreatePodSandBox",
    "NetworkNotReady",
    "FailedPrepareDynamicResources",
];

pub(super) fn start_error(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    reason: Reason,
    message: &str,
) -> Finding {
    let spec = container.spec;
    let hook = at!(spec.lifecycle.post_start.exec.command)
        .filter(|_| reason == Reason::PostStartHookError)
        .map(|words| format!("the hook runs: {:.300}", joined(Some(words), " ")));
    let finding =
        Finding::failing(reason.clone(), format!("is in {}: {container} cannot start", reason.name()))
            .details([message])
            .with_message(message)
            .details(hook);
    // runc's message names the file `attr/exec`, so it would pass for a missing executable below.
    if let Some(advice) = apparmor_advice(message) {
        return finding.remedy(advice);
    }
    let (advice, patch, fields): (_, _, &[&str]) = if reason == Reason::PostStartHookError {
        ("correct or remove the postStart hook", json!({"lifecycle": {"postStart": null}}), &["lifecycle"])
    } else if mentions(message, &["runasnonroot", "non-root policy"]) {
        (
            "runAsNonRoot is set: give a numeric runAsUser under which the image works",
            json!({"securityContext": {"runAsUser": 65534}}),
            &["securityContext", "image"],
        )
    } else if let Some(command) = split_command(container.spec).filter(|_| message.contains("exec: ")) {
        (
            "the program and its arguments are one string: make each word an item of command",
            json!({"command": command}),
            &["command", "args"],
        )
    } else if mentions(message, &["exec: "]) && mentions(message, &["permission denied"]) {
        (
            "the file is not executable: give it mode 0755 in the image or the volume, or run it with its interpreter",
            json!({"command": ["<command>"]}),
            &["command", "args", "image", "volumes"],
        )
    } else if mentions(message, &["executable file not found", "exec: ", "no command specified"]) {
        (
            "set command to an executable that exists in the image",
            json!({"command": ["<command>"]}),
            &["command", "args", "image"],
        )
    } else if mentions(message, &["memory limit too low", "oom-killed", "unable to set memory limit"]) {
        (
            "raise the memory limit; the suffix for mebibytes is Mi, not m",
            json!({"resources": {"limits": {"memory": "128Mi"}}}),
            &["resources"],
        )
    } else {
        return configuration(snapshot, container.pod, container.template, finding, message);
    };
    container.template.blame(finding.remedy(advice).choice(container.patch(patch)), fields)
}

fn apparmor_advice(message: &str) -> Option<&'static str> {
    message.contains("apply apparmor profile").then_some(
        "load the AppArmor profile on the Node; if the host cannot load profiles, as in a system container, \
         set disable_apparmor = true in containerd's configuration and restart the kubelet",
    )
}

/// The command that was meant, if its first item is a whole command line.
fn split_command(container: &Container) -> Option<Vec<&str>> {
    let mut words = items(at!(container.command)).map(String::as_str);
    let first = words.next().filter(|first| first.trim().contains(' '))?;
    let start: Vec<&str> = match first.contains(['"', '\'', ';', '&', '|', '<', '>', '$', '*']) {
        true => vec!["sh", "-c", first],
        false => first.split_whitespace().collect(),
    };
    Some(start.into_iter().chain(words).collect())
}

pub(super) fn sandbox_fault(snapshot: &Snapshot, pod: &Pod, template: &Template) -> Option<Finding> {
    let event = *snapshot.warnings(&pod.metadata, SANDBOX_REASONS).first()?;
    let (reason, message) = (text(at!(event.reason)), text(at!(event.message)));
    let finding =
        Finding::failing(Reason::reported(reason), format!("is stuck in ContainerCreating: {reason}"))
            .details([message])
            .with_message(message);
    let node = text(at!(pod.spec.node_name));
    if let Some((container, limit)) =
        containers(pod).find_map(|container| Some((container, unusable_memory_limit(container)?)))
    {
        let resources = json!({"resources": {"limits": {"memory": "<size>"}}});
        let finding = finding.remedy(format!(
            "the memory limit of container {} is {limit} bytes; the suffix for mebibytes is Mi",
            container.name
        ));
        return Some(template.blame(
            finding.choice(template.patch_container(pod, &container.name, resources)),
            &["resources"],
        ));
    }
    if message.contains("hostPath type check failed") {
        let volume =
            items(at!(pod.spec.volumes)).find(|volume| Some(&*volume.name) == quoted(message, "volume"));
        let kind = text(at!(volume.host_path.type_));
        let patch =
            json!({"volumes": [{"name": at!(volume.name), "hostPath": {"type": format!("{kind}OrCreate")}}]});
        let finding =
            finding.remedy(format!("create the path on Node {node}, or correct the hostPath volume"));
        return Some(template.blame(
            finding.choice(template.patch(&patch).filter(|_| matches!(kind, "Directory" | "File"))),
            &["volumes"],
        ));
    }
    let advice = match reason {
        _ if mentions(message, &["registered csi drivers"]) => {
            format!("install the CSI driver, or check its Pod on Node {node}")
        }
        _ if message.contains("Multi-Attach") => {
            "stop the Pod that uses the volume on another Node; give a Deployment the Recreate strategy"
                .to_owned()
        }
        _ if mentions(message, &["nfs"]) => {
            format!("check the NFS server and export, and that Node {node} has mount.nfs")
        }
        _ if mentions(message, &["no runtime for", "runtimehandler"]) => {
            format!("configure the RuntimeClass's handler in containerd on Node {node}")
        }
        _ if let Some(advice) = network::advice(message, node) => advice,
        "FailedCreatePodSandBox" | "NetworkNotReady" => {
            format!("check the pod network and containerd on Node {node}: journalctl -u kubelet")
        }
        _ => {
            return Some(
                configuration(snapshot, pod, template, finding, message)
                    .once_overdue(snapshot.is_past_grace(&pod.metadata)),
            );
        }
    };
    Some(finding.remedy(advice).once_overdue(snapshot.is_past_grace(&pod.metadata)))
}

/// A limit such as `128m` or `512`, under which not even the sandbox can be set up.
fn unusable_memory_limit(container: &Container) -> Option<Quantity> {
    parse_list(at!(container.resources.limits))
        .remove("memory")
        .filter(|limit| (1..1 << 20).contains(&limit.units()))
}

/// Links to the ConfigMap or Secret that a kubelet error names.
fn configuration(
    snapshot: &Snapshot,
    pod: &Pod,
    template: &Template,
    finding: Finding,
    message: &str,
) -> Finding {
    let namespace = pod.namespace();
    let absent = |label| quoted(message, label).filter(|_| message.contains("not found"));
    let (object, cause, is_listed) = if let Some(name) = absent("configmap") {
        (
            ObjectRef::new::<ConfigMap>(namespace, name),
            link_if_missing::<ConfigMap>(snapshot, namespace, name),
            snapshot.names::<ConfigMap>(namespace).is_ok(),
        )
    } else if let Some(name) = absent("secret") {
        (
            ObjectRef::new::<Secret>(namespace, name),
            link_if_missing::<Secret>(snapshot, namespace, name),
            snapshot.names::<Secret>(namespace).is_ok(),
        )
    } else if let Some((object, key)) = missing_key(pod, message) {
        let cause = key_not_found(snapshot, &object, key);
        (object, cause, true)
    } else {
        let finding = finding.remedy("correct the setting that the error names").inspect(kubectl!(
            namespace,
            "describe",
            pod.reference()
        ));
        return template.blame(finding, &["template", "containers"]);
    };
    match cause.or_else(|| (!is_listed).then(|| not_found(&object).about(object.clone()))) {
        Some(Link::Found(object, cause)) => {
            let cause = template.blame(*cause, &["env", "volumes"]).choice(template.rollback(snapshot, pod));
            finding.because([cause.about(object)])
        }
        _ => Finding::progressing(format!("waits for the kubelet to read {object} again")),
    }
}

fn missing_key<'a>(pod: &Pod, message: &'a str) -> Option<(ObjectRef, &'a str)> {
    if let Some(key) = between(message, "couldn't find key ", " ") {
        let (kind, name) = (between(message, &format!("{key} in "), " ")?, message.rsplit('/').next()?);
        return Some((ObjectRef::of_kind("v1", kind, pod.namespace(), name), key));
    }
    let volume =
        items(at!(pod.spec.volumes)).find(|volume| Some(&*volume.name) == quoted(message, "volume"))?;
    let object = match at!(volume.config_map.name) {
        Some(name) => ObjectRef::new::<ConfigMap>(pod.namespace(), name),
        None => ObjectRef::new::<Secret>(pod.namespace(), at!(volume.secret.secret_name)?),
    };
    Some((object, between(message, " key: ", " ")?))
}

/// `None` unless the ConfigMap was read, and lacks the key.
pub(super) fn confirmed_missing_key(snapshot: &Snapshot, object: &ObjectRef, key: &str) -> Option<Link> {
    snapshot.get::<ConfigMap>(&object.namespace, &object.name).ok()??;
    key_not_found(snapshot, object, key)
}

/// `None` if a ConfigMap has the key by now. Of a Secret, only the keys are shown.
fn key_not_found(snapshot: &Snapshot, object: &ObjectRef, key: &str) -> Option<Link> {
    let mut keys: Option<Vec<&str>> = None;
    if object.is::<ConfigMap>()
        && let Ok(Some(map)) = snapshot.get::<ConfigMap>(&object.namespace, &object.name)
    {
        if lookup(at!(map.data), key).is_some() || lookup(at!(map.binary_data), key).is_some() {
            return None;
        }
        keys = Some(entries(at!(map.data)).map(|(key, _)| key.as_str()).collect());
    } else if object.is::<Secret>()
        && let Ok(Some(secret)) = snapshot.get::<Secret>(&object.namespace, &object.name)
    {
        keys = Some(entries(at!(secret.data)).map(|(key, _)| key.as_str()).collect());
    }
    let similar = keys.as_deref().and_then(|keys| {
        closest(key, keys)
            .or_else(|| keys.iter().copied().find(|own| *own != key && own.eq_ignore_ascii_case(key)))
    });
    let advice = similar.map_or("add the key, or correct the reference to it".to_owned(), |similar| {
        format!("correct the reference if it means {similar}, or add the key")
    });
    let field = if object.is::<Secret>() { "stringData" } else { "data" };
    let finding = Finding::failing(Reason::KeyNotFound, format!("has no key {key}"))
        .details(keys.map(|keys| format!("keys: {}", abridged(keys))))
        .remedy(advice)
        .choice(Script::patch(object, &json!({field: {key: "<value>"}})));
    Some(finding.suspect(object.clone(), &["data"]).about(object.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_apparmor_profile_is_not_a_missing_executable() {
        let message = "unable to apply apparmor profile: write /proc/self/attr/exec: invalid argument";
        assert!(apparmor_advice(message).is_some_and(|advice| advice.contains("disable_apparmor")));
        assert_eq!(apparmor_advice("exec: \"app\": executable file not found in $PATH"), None);
    }
}
