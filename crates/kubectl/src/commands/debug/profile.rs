//! Security profiles of debugging containers.

use api::Object;
use clap::ValueEnum;
use serde_json::{Value, json};

/// Upstream's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Profile {
    General,
    Baseline,
    Restricted,
    Netadmin,
    Sysadmin,
    /// What there was before the others; it goes in v1.39.
    #[value(hide = true)]
    Legacy,
}

/// What the container is added to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DebugStyle {
    /// A pod that runs.
    Running,
    /// A copy of one.
    Copy,
    /// A pod of its own, for its node.
    Node,
}

impl Profile {
    /// Gives the container of a pod its rights, and the pod what they need.
    pub(super) fn apply(self, pod: &mut Object, container: &str, place: DebugStyle) {
        if place == DebugStyle::Node && matches!(self, Self::General | Self::Sysadmin | Self::Legacy) {
            show_root(pod, container);
        }
        if place == DebugStyle::Node
            && matches!(self, Self::General | Self::Netadmin | Self::Sysadmin | Self::Legacy)
        {
            for field in ["hostNetwork", "hostPID", "hostIPC"] {
                pod.set_at(&["spec", field], true);
            }
        }
        if self == Self::Legacy {
            return;
        }
        if place == DebugStyle::Copy && pod.at(&["spec", "shareProcessNamespace"]).is_none() {
            pod.set_at(&["spec", "shareProcessNamespace"], true);
        }
        let Some(container) = find(pod, container) else { return };
        let context = match (self, place) {
            (Self::General, DebugStyle::Node) | (Self::Baseline | Self::Legacy, _) => Value::Null,
            (Self::General, _) => with_capability(&container["securityContext"], "SYS_PTRACE"),
            (Self::Netadmin, _) => {
                with_capability(&with_capability(&container["securityContext"], "NET_ADMIN"), "NET_RAW")
            }
            (Self::Sysadmin, _) => {
                let mut context = container["securityContext"].clone();
                context["privileged"] = true.into();
                context
            }
            (Self::Restricted, _) => json!({
                "runAsNonRoot": true, "allowPrivilegeEscalation": false,
                "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
            }),
        };
        match (context, container.as_object_mut()) {
            (Value::Null, Some(container)) => drop(container.remove("securityContext")),
            (context, _) => container["securityContext"] = context,
        }
    }
}

/// The container of any sort with a name.
pub(super) fn find<'p>(pod: &'p mut Object, name: &str) -> Option<&'p mut Value> {
    let spec = pod.as_map_mut().get_mut("spec")?.as_object_mut()?;
    let lists = spec.iter_mut().filter(|(field, _)| field.to_lowercase().ends_with("containers"));
    let mut all = lists.filter_map(|(_, list)| list.as_array_mut()).flatten();
    all.find(|one| one["name"] == name)
}

fn with_capability(context: &Value, name: &str) -> Value {
    let mut context = if context.is_object() { context.clone() } else { json!({}) };
    let capabilities = context["capabilities"]["add"].as_array().cloned().unwrap_or_default();
    if !capabilities.iter().any(|one| one == name) {
        let all: Vec<Value> = capabilities.into_iter().chain([name.into()]).collect();
        context["capabilities"]["add"] = all.into();
    }
    context
}

/// The node's files, below `/host`.
fn show_root(pod: &mut Object, container: &str) {
    const VOLUME: &str = "host-root";
    if let Some(container) = find(pod, container) {
        container["volumeMounts"] = json!([{"name": VOLUME, "mountPath": "/host"}]);
    }
    pod.set_at(&["spec", "volumes"], json!([{"name": VOLUME, "hostPath": {"path": "/"}}]));
}
