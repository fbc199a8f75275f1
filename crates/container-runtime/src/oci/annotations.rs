//! OCI annotations that shims, sandboxed runtimes and node agents expect from the CRI plugin.

use std::collections::{BTreeMap, HashMap};

use api::types::core::v1::Pod;

use super::SpecInputs;
use crate::config::RuntimeConfig;
use crate::{pod, wildcard};

/// containerd runs containers with the same value under one shim.
const SHIM_GROUP: &str = "io.containerd.runc.v2.group";

pub(super) fn of_container(inputs: &SpecInputs<'_>, runtime: &RuntimeConfig) -> HashMap<String, String> {
    let mut annotations = allowed(&inputs.extras.annotations, &runtime.container_annotations);
    annotations.remove(super::cdi::REQUESTED);
    annotations.extend(of_pod(inputs.pod, inputs.sandbox_id, inputs.shim, runtime));
    annotations.extend([
        cri("container-type", "container"),
        cri("container-name", &inputs.container.name),
        cri("image-name", inputs.container.image.as_deref().unwrap_or_default()),
    ]);
    annotations
}

pub(super) fn of_pod(
    pod: &Pod,
    sandbox: &str,
    shim: &str,
    runtime: &RuntimeConfig,
) -> HashMap<String, String> {
    let id = pod::id(pod);
    let passed = pod.metadata.annotations.as_ref().map(|all| allowed(all, &runtime.pod_annotations));
    let mut annotations = passed.unwrap_or_default();
    annotations.extend([
        cri("sandbox-id", sandbox),
        cri("sandbox-name", id.name),
        cri("sandbox-namespace", id.namespace),
        cri("sandbox-uid", id.uid),
        (SHIM_GROUP.to_owned(), shim.to_owned()),
    ]);
    annotations
}

pub(super) fn cri(key: &str, value: impl ToString) -> (String, String) {
    (format!("io.kubernetes.cri.{key}"), value.to_string())
}

/// As in Go's `path.Match`, a `*` does not match a slash.
fn allowed(annotations: &BTreeMap<String, String>, patterns: &[String]) -> HashMap<String, String> {
    let matches = |pattern: &str, key: &str| {
        wildcard::matches(pattern, key) && pattern.matches('/').count() == key.matches('/').count()
    };
    let passed = annotations.iter().filter(|(key, _)| patterns.iter().any(|pattern| matches(pattern, key)));
    passed.map(|(key, value)| (key.clone(), value.clone())).collect()
}
