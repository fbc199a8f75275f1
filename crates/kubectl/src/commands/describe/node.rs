//! Describes Node objects.

use std::collections::{BTreeMap, BTreeSet};

use api::metav1::{MicroTime, Time};
use api::pod_resources::{PodResources, ResourceList, add, parse_list};
use api::types::coordination::v1::Lease;
use api::types::core::v1::{Node, NodeCondition, NodeSystemInfo, Pod, Taint};
use api::types::resource::v1::ResourceSlice;

use super::Subject;
use super::text::{Text, age, time, unset};
use crate::related::Query;
use crate::typed::{Dict, List, at, entries, is_empty, is_true, items, joined, text};

pub(super) fn related(node: &Node) -> Vec<Query> {
    let name = text(at!(node.metadata.name));
    vec![
        Query::of::<Pod>("")
            .fields(format!("spec.nodeName={name},status.phase!=Succeeded,status.phase!=Failed")),
        Query::of::<Lease>("kube-node-lease").named(name),
        Query::of::<ResourceSlice>("").fields(format!("spec.nodeName={name}")),
    ]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Node>) {
    let node = subject.object;
    let (metadata, spec, status) = (&node.metadata, at!(node.spec), at!(node.status));
    out.field("Name", text(at!(metadata.name)));
    let roles: Vec<&str> = roles(at!(metadata.labels)).into_iter().collect();
    out.field("Roles", if roles.is_empty() { "<none>".into() } else { roles.join(",") });
    out.metadata(&node.metadata);
    out.field("CreationTimestamp", time(at!(metadata.creation_timestamp)));
    taints(out, at!(spec.taints));
    out.field("Unschedulable", is_true(at!(spec.unschedulable)));
    lease(out, subject);
    conditions(out, at!(status.conditions));
    out.line(0, "Addresses:");
    for one in items(at!(status.addresses)) {
        out.field_at(1, text(at!(one.type_)), text(at!(one.address)));
    }
    for (title, value) in [("Capacity", at!(status.capacity)), ("Allocatable", at!(status.allocatable))] {
        if entries(value).next().is_some() {
            out.line(0, format_args!("{title}:"));
        }
        for (name, quantity) in entries(value) {
            out.field_at(1, name, &quantity.0);
        }
    }
    devices(out, &subject.related.resource_slices);
    system(out, at!(status.node_info));
    if !text(at!(spec.pod_cidr)).is_empty() {
        out.field("PodCIDR", text(at!(spec.pod_cidr)));
    }
    if !is_empty(at!(spec.pod_cidrs)) {
        out.field("PodCIDRs", joined(at!(spec.pod_cidrs), ","));
    }
    if !text(at!(spec.provider_id)).is_empty() {
        out.field("ProviderID", text(at!(spec.provider_id)));
    }
    match subject.related.error::<Pod>() {
        None => used(out, subject, &subject.related.pods),
        Some(_) => out.field("Pods", "not authorized"),
    }
}

fn roles(labels: Dict<'_>) -> BTreeSet<&str> {
    entries(labels)
        .filter_map(|(key, value)| match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) => Some(role),
            None if key == "kubernetes.io/role" => Some(text(value)),
            None => None,
        })
        .filter(|role| !role.is_empty())
        .collect()
}

fn taints(out: &mut Text, taints: List<'_, Taint>) {
    let mut all: Vec<_> = items(taints).collect();
    all.sort_by_key(|one| format!("{},{}", text(at!(one.effect)), text(at!(one.key))));
    out.column("Taints", all.into_iter().map(taint));
}

/// `key=value:Effect`.
fn taint(one: &Taint) -> String {
    let (key, value, effect) = (text(at!(one.key)), text(at!(one.value)), text(at!(one.effect)));
    match (value, effect) {
        ("", "") => key.to_owned(),
        ("", effect) => format!("{key}:{effect}"),
        (value, "") => format!("{key}={value}:"),
        (value, effect) => format!("{key}={value}:{effect}"),
    }
}

fn lease(out: &mut Text, subject: &Subject<'_, Node>) {
    let name = text(at!(subject.object.metadata.name));
    let Some(lease) = subject.related.leases.first() else {
        let why = match subject.related.error::<Lease>() {
            Some(why) => why.clone(),
            None => format!("leases.coordination.k8s.io {name:?} not found"),
        };
        return out.field("Lease", format_args!("Failed to get lease: {why}"));
    };
    let spec = at!(lease.spec);
    let moment = |value: Option<&MicroTime>| unset(value.map(|value| time(&Time(value.0))), "");
    out.line(0, "Lease:");
    out.field_at(1, "HolderIdentity", at!(spec.holder_identity).map(String::as_str).unwrap_or("<unset>"));
    out.field_at(1, "AcquireTime", moment(at!(spec.acquire_time)));
    out.field_at(1, "RenewTime", moment(at!(spec.renew_time)));
}

fn conditions(out: &mut Text, conditions: List<'_, NodeCondition>) {
    if is_empty(conditions) {
        return;
    }
    out.line(0, "Conditions:\n  Type\tStatus\tLastHeartbeatTime\tLastTransitionTime\tReason\tMessage");
    out.line(1, "----\t------\t-----------------\t------------------\t------\t-------");
    for one in items(conditions) {
        let line = format!(
            "{} \t{} \t{} \t{} \t{} \t{}",
            text(at!(one.type_)),
            text(at!(one.status)),
            time(at!(one.last_heartbeat_time)),
            time(at!(one.last_transition_time)),
            text(at!(one.reason)),
            text(at!(one.message))
        );
        out.line(1, line);
    }
}

/// The devices of the node alone, by driver and pool.
fn devices(out: &mut Text, slices: &[ResourceSlice]) {
    const SHOWN: usize = 10;
    let mut pools: BTreeMap<(&str, &str), (usize, usize)> = BTreeMap::new();
    for slice in slices {
        let spec = at!(slice.spec);
        let pool = pools.entry((text(at!(spec.driver)), text(at!(spec.pool.name)))).or_default();
        pool.0 += 1;
        pool.1 += items(at!(spec.devices)).count();
    }
    if pools.is_empty() {
        return;
    }
    out.line(0, "Node-Local ResourceSlices:");
    out.line(1, "Driver\tPool\tSlices\tDevices");
    out.line(1, "------\t----\t------\t-------");
    for ((driver, pool), (slices, devices)) in pools.iter().take(SHOWN) {
        out.line(1, format_args!("{driver}\t{pool}\t{slices}\t{devices}"));
    }
    if pools.len() > SHOWN {
        out.line(1, format_args!("...and {} more pools", pools.len() - SHOWN));
    }
}

fn system(out: &mut Text, info: Option<&NodeSystemInfo>) {
    out.line(0, "System Info:");
    for (title, value) in [
        ("Machine ID", at!(info.machine_id)),
        ("System UUID", at!(info.system_uuid)),
        ("Boot ID", at!(info.boot_id)),
        ("Kernel Version", at!(info.kernel_version)),
        ("OS Image", at!(info.os_image)),
        ("Operating System", at!(info.operating_system)),
        ("Architecture", at!(info.architecture)),
        ("Container Runtime Version", at!(info.container_runtime_version)),
        ("Kubelet Version", at!(info.kubelet_version)),
    ] {
        out.field_at(1, title, text(value));
    }
}

fn used(out: &mut Text, subject: &Subject<'_, Node>, pods: &[Pod]) {
    let status = at!(subject.object.status);
    let allocatable =
        if at!(status.allocatable).is_some() { at!(status.allocatable) } else { at!(status.capacity) };
    let allocatable = parse_list(allocatable);
    out.field("Non-terminated Pods", format_args!("({} in total)", pods.len()));
    out.line(1, "Namespace\tName\t\tCPU Requests\tCPU Limits\tMemory Requests\tMemory Limits\tAge");
    out.line(1, "---------\t----\t\t------------\t----------\t---------------\t-------------\t---");
    let (mut requests, mut limits) = (ResourceList::new(), ResourceList::new());
    for pod in pods {
        let resources = at!(pod.spec).map(PodResources::from_spec).unwrap_or_default();
        let (requested, limit) = (resources.requests(), resources.limits());
        let cells: Vec<String> =
            [("cpu", &requested), ("cpu", &limit), ("memory", &requested), ("memory", &limit)]
                .iter()
                .map(|(name, amounts)| share(name, amounts, &allocatable))
                .collect();
        let metadata = &pod.metadata;
        let line = format!(
            "{}\t{}\t\t{}\t{}",
            text(at!(metadata.namespace)),
            text(at!(metadata.name)),
            cells.join("\t"),
            age(at!(metadata.creation_timestamp), subject.now)
        );
        out.line(1, line);
        add(&mut requests, &requested);
        add(&mut limits, &limit);
    }
    out.line(0, "Allocated resources:\n  (Total limits may be over 100 percent, i.e., overcommitted.)");
    out.line(1, "Resource\tRequests\tLimits");
    out.line(1, "--------\t--------\t------");
    let huge = allocatable.keys().map(String::as_str).filter(|name| name.starts_with("hugepages-"));
    for name in ["cpu", "memory", "ephemeral-storage"].into_iter().chain(huge) {
        let (requested, limit) = (share(name, &requests, &allocatable), share(name, &limits, &allocatable));
        out.line(1, format_args!("{name}\t{requested}\t{limit}"));
    }
    for name in allocatable.keys().filter(|name| is_extended(name)) {
        let of = |amounts: &ResourceList| amounts.get(name).copied().unwrap_or_default().to_string();
        out.line(1, format_args!("{name}\t{}\t{}", of(&requests), of(&limits)));
    }
}

fn is_extended(name: &str) -> bool {
    !["cpu", "memory", "ephemeral-storage", "pods"].contains(&name) && !name.starts_with("hugepages-")
}

/// `100m (5%)`.
fn share(name: &str, amounts: &ResourceList, allocatable: &ResourceList) -> String {
    let of = |amounts: &ResourceList| amounts.get(name).copied().unwrap_or_default();
    let (amount, whole) = (of(amounts), of(allocatable));
    let percent = if whole.is_zero() { 0.0 } else { amount.to_f64() / whole.to_f64() * 100.0 };
    format!("{amount} ({}%)", percent.trunc())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::typed::fixture;

    fn of_pod(pod: &serde_json::Value, list: &str) -> ResourceList {
        let resources = PodResources::from_json(&pod["spec"]);
        if list == "limits" { resources.limits() } else { resources.requests() }
    }

    #[test]
    fn a_pod_asks_for_all_its_containers() {
        let container = |cpu: &str, restart: &str| json!({"resources": {"requests": {"cpu": cpu}}, "restartPolicy": restart});
        let pod = json!({"spec": {"containers": [container("100m", ""), container("200m", "")],
            "initContainers": [container("50m", "Always"), container("1", "")], "overhead": {"cpu": "10m"}}});
        // The last init container runs beside the first: 1050m is more than 350m.
        assert_eq!(of_pod(&pod, "requests")["cpu"].to_string(), "1060m");
        assert!(of_pod(&pod, "limits").is_empty());
    }

    #[test]
    fn pieces_are_shown() {
        assert_eq!(
            taint(&fixture(&json!({"key": "a", "value": "b", "effect": "NoExecute"}))),
            "a=b:NoExecute"
        );
        assert_eq!(taint(&fixture(&json!({"key": "a", "effect": "NoExecute"}))), "a:NoExecute");
        let labels = json!({"node-role.kubernetes.io/control-plane": "", "kubernetes.io/role": "x"});
        assert_eq!(roles(Some(&fixture(&labels))).into_iter().collect::<Vec<_>>(), ["control-plane", "x"]);
        let whole = api::pod_resources::list_from_json(&json!({"cpu": "2"}));
        assert_eq!(
            share("cpu", &api::pod_resources::list_from_json(&json!({"cpu": "150m"})), &whole),
            "150m (7%)"
        );
        assert_eq!(share("cpu", &ResourceList::new(), &whole), "0 (0%)");
    }
}
