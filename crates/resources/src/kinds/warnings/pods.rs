//! Advice on pods and on templates for pods (`pkg/api/pod/warnings.go`).

use std::collections::{HashMap, HashSet};

use api::Object;
use api::field::shortened;
use component_rules::apparmor::profile_from_annotation;
use serde_json::{Value, json};

use super::{
    Deprecated, addresses, files, labels, on_annotations, on_bytes, on_claim_spec, on_host_name, on_kinds,
};
use api::json::Fields;

const ANNOTATIONS: &Deprecated = &[
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    (
        "security.alpha.kubernetes.io/unsafe-sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
];
const VOLUMES: &Deprecated = &[
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
const SECCOMP: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
/// Earlier ports with the same number and protocol that a port is compared with.
const MAX_COMPARED_PORTS: usize = 8;

/// Advice on a new pod.
pub(in crate::kinds) fn on_pod(pod: &Object) -> Vec<String> {
    let mut found: Vec<String> = on_host_name(pod, "the Pod's hostname").into_iter().collect();
    found.extend(on_spec(pod.field("metadata"), pod.field("spec"), ""));
    found
}

/// Warnings about a new Pod's AppArmor annotations, before they are copied to its fields.
pub(in crate::kinds) fn on_app_armor_annotations(pod: &Object) -> Vec<String> {
    let (annotations, spec) = (pod.field("metadata").field("annotations"), pod.field("spec"));
    let has_any = pod.field("metadata").entries("annotations").any(|(key, _)| key.starts_with(APP_ARMOR));
    if !has_any || spec.field("os").text("name") == "windows" {
        return Vec::new();
    }
    let all = containers(spec, "spec");
    all.iter().filter_map(|(container, _)| on_app_armor(container, annotations, spec, "")).collect()
}

/// Advice on a template at a path.
pub(in crate::kinds) fn on_template(template: &Value, path: &str) -> Vec<String> {
    on_spec(template.field("metadata"), template.field("spec"), &format!("{path}."))
}

/// `at` is what stands before `metadata` and `spec`.
fn on_spec(meta: &Value, spec: &Value, at: &str) -> Vec<String> {
    let path = format!("{at}spec");
    let mut found = on_nodes(spec, &path);
    found.extend(on_annotations(meta, at, ANNOTATIONS));
    found.extend(on_volumes(spec.list("volumes"), &path));
    found.extend(on_names(spec, &path));
    let overhead = spec.field("overhead");
    let bytes = ["memory", "ephemeral-storage"];
    found.extend(bytes.iter().filter_map(|name| on_bytes(overhead, name, &format!("{path}.overhead"))));
    let annotations = meta.field("annotations");
    if !spec.field("securityContext").has("seccompProfile") && annotations.has(SECCOMP_POD) {
        found.push(format!("{at}metadata.annotations[{SECCOMP_POD}]: {SECCOMP}"));
    }
    let containers = containers(spec, &path);
    for (container, path) in &containers {
        found.extend(on_seccomp(container, annotations, at));
        if !at.is_empty() {
            found.extend(on_app_armor(container, annotations, spec, at));
        }
        found.extend(on_container(container, path));
    }
    found.extend(on_ports(&containers));
    if spec.int("terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        let text = "must be >= 0; negative values are invalid and will be treated as 1";
        found.push(format!("{path}.terminationGracePeriodSeconds: {text}"));
    }
    found.extend(on_affinity(spec.field("affinity"), &format!("{path}.affinity")));
    let servers = spec.field("dnsConfig");
    found.extend(addresses::on_list(servers, "nameservers", &format!("{path}.dnsConfig.nameservers")));
    for (index, alias) in spec.list("hostAliases").iter().enumerate() {
        found.extend(addresses::on_ip(alias.text("ip"), &format!("{path}.hostAliases[{index}].ip")));
    }
    found
}

/// All containers of a pod, with their paths.
fn containers<'a>(spec: &'a Value, path: &str) -> Vec<(&'a Value, String)> {
    let lists = ["initContainers", "containers", "ephemeralContainers"].into_iter();
    let of =
        |list: &'static str| spec.list(list).iter().enumerate().map(move |(index, one)| (list, index, one));
    lists.flat_map(of).map(|(list, index, one)| (one, format!("{path}.{list}[{index}]"))).collect()
}

/// Labels of nodes that the pod asks for.
fn on_nodes(spec: &Value, path: &str) -> Vec<String> {
    let mut found =
        labels::on_selector(spec.field("nodeSelector"), |key| format!("{path}.nodeSelector[{key}]"));
    let affinity = spec.below(&["affinity", "nodeAffinity"]);
    let path_of = |list: &str| format!("{path}.affinity.nodeAffinity.{list}");
    let terms = affinity.field(REQUIRED).list("nodeSelectorTerms");
    found.extend(labels::on_terms(terms, &format!("{}.nodeSelectorTerms", path_of(REQUIRED))));
    for (index, term) in affinity.list(PREFERRED).iter().enumerate() {
        let path = format!("{}[{index}].preference.matchExpressions", path_of(PREFERRED));
        found.extend(labels::on_expressions(term.field("preference").list("matchExpressions"), true, &path));
    }
    for (index, constraint) in spec.list("topologySpreadConstraints").iter().enumerate() {
        let (path, key) =
            (format!("{path}.topologySpreadConstraints[{index}]"), constraint.text("topologyKey"));
        found.extend(labels::deprecated(key).map(|text| format!("{path}.topologyKey: {key} is {text}")));
        found.extend(on_null_selector(constraint, &path));
    }
    found
}

fn on_null_selector(of: &Value, path: &str) -> Option<String> {
    let text = format!("{path}.labelSelector: a null labelSelector results in matching no pod");
    (!of.has("labelSelector")).then_some(text)
}

fn on_affinity(affinity: &Value, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    for kind in ["podAffinity", "podAntiAffinity"] {
        let path = format!("{path}.{kind}");
        for (index, term) in affinity.field(kind).list(REQUIRED).iter().enumerate() {
            found.extend(on_null_selector(term, &format!("{path}.{REQUIRED}[{index}]")));
        }
        for (index, term) in affinity.field(kind).list(PREFERRED).iter().enumerate() {
            let path = format!("{path}.{PREFERRED}[{index}].podAffinityTerm");
            found.extend(on_null_selector(term.field("podAffinityTerm"), &path));
        }
    }
    found
}

fn on_volumes(volumes: &[Value], path: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (index, volume) in volumes.iter().enumerate() {
        let path = format!("{path}.volumes[{index}]");
        found.extend(on_kinds(volume, &path, VOLUMES));
        let claim = volume.below(&["ephemeral", "volumeClaimTemplate", "spec"]);
        found.extend(on_claim_spec(claim, &format!("{path}.ephemeral.volumeClaimTemplate.spec")));
    }
    found.extend(files::on_volumes(volumes));
    found
}

/// Names and addresses that are there twice, or not at all.
fn on_names(spec: &Value, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (list, field) in [("hostAliases", "ip"), ("imagePullSecrets", "name")] {
        let mut seen = HashSet::new();
        for (index, one) in spec.list(list).iter().enumerate() {
            let text = one.text(field);
            if !seen.insert(text) {
                found.push(format!("{path}.{list}[{index}].{field}: duplicate {field} {text:?}"));
            }
        }
    }
    for (index, secret) in spec.list("imagePullSecrets").iter().enumerate() {
        if secret.text("name").is_empty() {
            found.push(format!("{path}.imagePullSecrets[{index}].name: invalid empty name \"\""));
        }
    }
    found
}

fn on_seccomp(container: &Value, annotations: &Value, at: &str) -> Option<String> {
    let key = format!("{SECCOMP_CONTAINER}{}", container.text("name"));
    (!container.field("securityContext").has("seccompProfile") && annotations.has(&key))
        .then(|| format!("{at}metadata.annotations[{key}]: {SECCOMP}"))
}

/// An annotation is harmless if the container has the field, or the Pod has the same profile.
fn on_app_armor(container: &Value, annotations: &Value, spec: &Value, at: &str) -> Option<String> {
    let key = format!("{APP_ARMOR}{}", container.text("name"));
    let profile = profile_from_annotation(annotations.field(&key).as_str()?);
    let of_pod = spec.field("securityContext").field("appArmorProfile");
    let is_harmless = container.field("securityContext").has("appArmorProfile")
        || profile.is_some_and(|profile| json!(profile) == *of_pod);
    let text = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
    (!is_harmless).then(|| format!("{at}metadata.annotations[{key}]: {text}"))
}

fn on_container(container: &Value, path: &str) -> Vec<String> {
    let (resources, mut found) = (container.field("resources"), Vec::new());
    for name in ["memory", "ephemeral-storage"] {
        for list in ["limits", "requests"] {
            found.extend(on_bytes(resources.field(list), name, &format!("{path}.resources.{list}")));
        }
    }
    let mut seen = HashSet::new();
    for (index, variable) in container.list("env").iter().enumerate() {
        let name = variable.text("name");
        // A value may be made of the one before.
        let (value, reference) = (variable.text("value"), format!("$({name})"));
        let hides = variable.has("valueFrom") || value == reference || !value.contains(&reference);
        if !seen.insert(name) && hides {
            let text =
                format!("hides previous definition of {name:?}, which may be dropped when using apply");
            found.push(format!("{path}.env[{index}]: {text}"));
        }
    }
    found
}

/// Ports of all containers: they share one address.
fn on_ports(containers: &[(&Value, String)]) -> Vec<String> {
    let ports = containers.iter().flat_map(|(container, path)| {
        let ports = container.list("ports").iter().enumerate();
        ports.map(move |(index, port)| (port, format!("{path}.ports[{index}]")))
    });
    let ports: Vec<(&Value, String)> = ports.collect();
    let host =
        |port: &Value| (shortened(port.text("hostIP")).to_owned(), port.int("hostPort").unwrap_or_default());
    let mut found = Vec::new();
    let mut by_number: HashMap<(&Value, &Value), Vec<(&Value, &str)>> = HashMap::new();
    for (port, path) in &ports {
        let (ip, number) = host(port);
        if !ip.is_empty() && number == 0 {
            found.push(format!(
                "{path}: hostIP set without hostPort: {{Name:{} HostPort:0 ContainerPort:{} Protocol:{} HostIP:{ip}}}",
                port.text("name"),
                port.int("containerPort").unwrap_or_default(),
                port.text("protocol")
            ));
        }
        let earlier = by_number.entry((port.field("containerPort"), port.field("protocol"))).or_default();
        for &(other, other_path) in earlier.iter() {
            let (other_ip, other_number) = host(other);
            let how = if (&ip, number) == (&other_ip, other_number) {
                "duplicate"
            } else if number == 0 || other_number == 0 {
                "overlapping"
            } else if number == other_number && ip.is_empty() != other_ip.is_empty() {
                "dangerously ambiguous"
            } else {
                continue;
            };
            found.push(format!("{path}: {how} port definition with {other_path}"));
        }
        if earlier.len() < MAX_COMPARED_PORTS {
            earlier.push((*port, path.as_str()));
        }
    }
    let mut named: HashMap<&str, &str> = HashMap::new();
    for (port, path) in ports.iter().filter(|(port, _)| !port.text("name").is_empty()) {
        let name = port.text("name");
        if let Some(other) = named.get(name) {
            found.push(format!(
                "{path}: duplicate port name {name:?} with {other}, services and probes that select ports by name will use {other}"
            ));
        } else {
            named.insert(name, path);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates() {
        let template = json!({
            "metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/a": "unconfined"}},
            "spec": {
                "nodeSelector": {"beta.kubernetes.io/arch": "x"},
                "volumes": [{"name": "g", "gitRepo": {}}],
                "imagePullSecrets": [{"name": "s"}, {"name": "s"}, {}],
                "terminationGracePeriodSeconds": -1,
                "topologySpreadConstraints": [{"topologyKey": "zone"}],
                "containers": [
                    {
                        "name": "a", "resources": {"limits": {"memory": "100m"}},
                        "env": [{"name": "P", "value": "1"}, {"name": "P", "value": "$(P):2"}, {"name": "P"}],
                        "ports": [{"containerPort": 80, "name": "http"}],
                    },
                    {"name": "b", "ports": [{"containerPort": 80, "name": "http"}]},
                ],
            },
        });
        assert_eq!(
            on_template(&template, "t"),
            [
                "t.spec.nodeSelector[beta.kubernetes.io/arch]: deprecated since v1.14; use \"kubernetes.io/arch\" instead",
                "t.spec.topologySpreadConstraints[0].labelSelector: a null labelSelector results in matching no pod",
                "t.spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
                "t.spec.imagePullSecrets[1].name: duplicate name \"s\"",
                "t.spec.imagePullSecrets[2].name: invalid empty name \"\"",
                "t.metadata.annotations[container.apparmor.security.beta.kubernetes.io/a]: deprecated since v1.30; use the \"appArmorProfile\" field instead",
                "t.spec.containers[0].resources.limits[memory]: fractional byte value \"100m\" is invalid, must be an integer",
                "t.spec.containers[0].env[2]: hides previous definition of \"P\", which may be dropped when using apply",
                "t.spec.containers[1].ports[0]: duplicate port definition with t.spec.containers[0].ports[0]",
                "t.spec.containers[1].ports[0]: duplicate port name \"http\" with t.spec.containers[0].ports[0], services and probes that select ports by name will use t.spec.containers[0].ports[0]",
                "t.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1",
            ]
        );
    }
}
