//! Decides which objects are copied, and with which changes. Pure.

use std::collections::HashSet;

use api::Object;
use api::json::Fields as _;
use serde_json::Value;

use super::inventory::{Inventory, Key};
use super::report::{Outcome, Report};
use crate::cluster::backup;
use crate::cluster::configuration::ROTATION_CONFIG_MAP;

const DEFAULTS: (Outcome, &str) =
    (Outcome::Replaced, "default objects, credentials and settings of the control plane");
const ADDONS: (Outcome, &str) =
    (Outcome::Replaced, "the distribution's DNS, proxy, load balancer, storage and metrics add-ons");
const RUNTIME_STATE: (Outcome, &str) =
    (Outcome::Replaced, "state that controllers and nodes create again: Pods, endpoints, Leases");
/// The manifests that k3s ships and Corten replaces.
const K3S_ADDONS: [&str; 11] = [
    "aggregated-metrics-reader",
    "auth-delegator",
    "auth-reader",
    "ccm",
    "coredns",
    "local-storage",
    "metrics-apiservice",
    "metrics-server-deployment",
    "metrics-server-service",
    "resource-reader",
    "rolebindings",
];
const CONTROL_PLANE_CONFIG_MAPS: [&str; 11] = [
    "cluster-dns",
    "cluster-info",
    backup::NAME,
    backup::RESTORE_CONFIG_MAP,
    "extension-apiserver-authentication",
    "kube-apiserver-legacy-service-account-token-tracking",
    "kubeadm-config",
    "kubeadm-migration",
    ROTATION_CONFIG_MAP,
    "kubelet-config",
    client::revocation::CONFIG_MAP,
];

/// Reduces `source` to the objects to copy, as they are to be stored.
pub(super) fn plan(source: &mut Inventory, target: &Inventory, is_k3s: bool, report: &mut Report) {
    for (key, item) in target.iter().filter(|(key, _)| !source.contains_key(key)) {
        if exclusion(key, &item.object, target).is_none() {
            report.add(
                Outcome::Check,
                "exists only in this cluster; delete it if the source has dropped it",
                key,
            );
        }
    }
    let excluded = source.iter().filter_map(|(key, item)| {
        Some((
            key.clone(),
            exclusion(key, &item.object, source).or_else(|| conflict(key, &item.object, target))?,
        ))
    });
    let mut excluded: Vec<_> = excluded.collect();
    let mut gone = HashSet::new();
    while !excluded.is_empty() {
        for (key, (outcome, reason)) in excluded.drain(..) {
            report.add(outcome, reason, &key);
            gone.extend(source.remove(&key).map(|item| item.object.uid().to_owned()));
        }
        // The garbage collector would delete these.
        for (key, item) in source.iter() {
            let owners = item.object.field("metadata").list("ownerReferences");
            let is_orphan = !owners.is_empty() && owners.iter().all(|owner| gone.contains(owner.text("uid")));
            if is_orphan
                || !(key.namespace.is_empty()
                    || source.contains_key(&Key::new("", "namespaces", "", &key.namespace)))
            {
                excluded.push((key.clone(), (Outcome::Skipped, "its owner or Namespace is not copied")));
            }
        }
    }
    for (key, item) in source {
        if let Some(change) = adapt(key, &mut item.object, is_k3s) {
            report.add(Outcome::Changed, change, key);
        }
        if let Some(advice) = advice(key, &item.object) {
            report.add(Outcome::Check, advice, key);
        }
    }
}

fn label<'a>(object: &'a Object, name: &str) -> &'a str {
    object.text(&["metadata", "labels", name])
}

fn exclusion(key: &Key, object: &Object, cluster: &Inventory) -> Option<(Outcome, &'static str)> {
    let is_system = matches!(key.namespace.as_str(), "" | "kube-system" | "kube-public");
    let is_k3s_api = |name: &str| name.ends_with("k3s.cattle.io") || name.ends_with("helm.cattle.io");
    let skipped = |reason| Some((Outcome::Skipped, reason));
    match (key.group.as_str(), key.resource.as_str(), key.name.as_str()) {
        _ if object.is_terminating() => skipped("being deleted"),
        ("", "nodes", _) => skipped("join the host again, then set its labels and taints"),
        ("helm.cattle.io", ..) => {
            skipped("k3s's Helm controller does not run here; the release is copied, manage it with helm")
        }
        ("", "configmaps", "coredns" | "coredns-custom") if is_system => {
            skipped("CoreDNS does not run here; for stub domains and rewrites, see docs/dns.md")
        }
        _ if is_runtime_state(key, object, cluster) => Some(RUNTIME_STATE),
        ("", "pods", _) if matches!(object.text(&["status", "phase"]), "Succeeded" | "Failed") => {
            skipped("a finished Pod, which would run again")
        }
        ("", "configmaps", "kube-root-ca.crt") => Some(DEFAULTS),
        ("" | "discovery.k8s.io", "services" | "endpoints" | "endpointslices", "kubernetes")
            if key.namespace == "default" =>
        {
            Some(DEFAULTS)
        }
        _ if !is_system => None,
        (group, _, name) if is_k3s_api(group) || is_k3s_api(name) => Some(ADDONS),
        _ if is_default(key, object) => Some(DEFAULTS),
        (_, _, "coredns" | "system:coredns" | "kube-dns" | "kube-proxy") => Some(ADDONS),
        _ if !label(object, "svccontroller.k3s.cattle.io/svcname").is_empty() => Some(ADDONS),
        _ => {
            let is_addon = object.annotation("objectset.rio.cattle.io/owner-gvk")?.ends_with("Kind=Addon");
            (is_addon && K3S_ADDONS.contains(&object.annotation("objectset.rio.cattle.io/owner-name")?))
                .then_some(ADDONS)
        }
    }
}

fn is_runtime_state(key: &Key, object: &Object, cluster: &Inventory) -> bool {
    match (key.group.as_str(), key.resource.as_str()) {
        ("", "pods") => {
            object.field("metadata").list("ownerReferences").iter().any(|owner| owner.flag("controller"))
        }
        ("", "endpoints") => cluster
            .get(&Key::new("", "services", &key.namespace, &key.name))
            .is_some_and(|service| service.object.field("spec").has("selector")),
        ("discovery.k8s.io", _) => {
            label(object, "endpointslice.kubernetes.io/managed-by").ends_with("-controller.k8s.io")
        }
        ("coordination.k8s.io", _)
        | ("certificates.k8s.io", "certificatesigningrequests")
        | ("networking.k8s.io", "ipaddresses")
        | ("resource.k8s.io", "resourceslices")
        | ("storage.k8s.io", "csinodes" | "csistoragecapacities" | "volumeattachments") => true,
        _ => false,
    }
}

fn is_default(key: &Key, object: &Object) -> bool {
    let name = key.name.as_str();
    match (key.group.as_str(), key.resource.as_str()) {
        ("", "configmaps") => CONTROL_PLANE_CONFIG_MAPS.contains(&name),
        ("", "secrets") => {
            name.starts_with("bootstrap-token-")
                || name.ends_with(".node-password.k3s")
                || matches!(name, "k3s-serving" | "kubeadm-certs" | backup::NAME)
        }
        ("rbac.authorization.k8s.io", _) => {
            label(object, "kubernetes.io/bootstrapping") == "rbac-defaults" || name.starts_with("kubeadm:")
        }
        ("apiregistration.k8s.io", _) => !object.field("spec").has("service"),
        ("flowcontrol.apiserver.k8s.io", _) => {
            object.annotation("apf.kubernetes.io/autoupdate-spec") == Some("true")
        }
        ("scheduling.k8s.io", "priorityclasses") => name.starts_with("system-"),
        ("networking.k8s.io", "servicecidrs") => name == "kubernetes",
        _ => false,
    }
}

/// Only the Namespaces and ServiceAccounts that every cluster has are overwritten.
fn conflict(key: &Key, object: &Object, target: &Inventory) -> Option<(Outcome, &'static str)> {
    let is_replaceable = key.group.is_empty()
        && (key.resource == "namespaces" || key.resource == "serviceaccounts" && key.name == "default");
    let is_another = target.get(key)?.object.uid() != object.uid();
    (is_another && !is_replaceable).then_some((
        Outcome::Skipped,
        "this cluster has another object of that name; delete that one to copy it",
    ))
}

fn adapt(key: &Key, object: &mut Object, is_k3s: bool) -> Option<&'static str> {
    const RECLAIM_POLICY: [&str; 2] = ["spec", "persistentVolumeReclaimPolicy"];
    match (key.group.as_str(), key.resource.as_str()) {
        ("", "persistentvolumes") if object.text(&RECLAIM_POLICY) != "Retain" => {
            let original = object.text(&RECLAIM_POLICY).to_owned();
            object.set_at(&["metadata", "annotations", "corten.dev/original-reclaim-policy"], original);
            object.set_at(&RECLAIM_POLICY, "Retain");
            Some("reclaim policy Retain, so that this cluster cannot delete the source's volume")
        }
        ("", "secrets") if object.text(&["type"]) == "kubernetes.io/service-account-token" => {
            object.remove_at(&["data", "token"]);
            object.remove_at(&["data", "ca.crt"]);
            Some("gets a new token and CA; update the clients that use the old ones")
        }
        ("", "pods") => {
            object.remove_at(&["spec", "nodeName"]);
            object.remove_at(&["spec", "ephemeralContainers"]);
            let status =
                serde_json::json!({"phase": "Pending", "qosClass": object.text(&["status", "qosClass"])});
            object.set("status", status);
            Some("a Pod without a controller, which is scheduled again")
        }
        ("", "services") if is_k3s && object.text(&["spec", "type"]) == "LoadBalancer" => {
            let is_kept = |finalizer: &&Value| **finalizer != "service.kubernetes.io/load-balancer-cleanup";
            let kept: Vec<Value> =
                object.field("metadata").list("finalizers").iter().filter(is_kept).cloned().collect();
            object.remove_at(&["metadata", "finalizers"]);
            if !kept.is_empty() {
                object.set_at(&["metadata", "finalizers"], kept);
            }
            Some("without the finalizer of k3s's load balancer")
        }
        _ => None,
    }
}

fn advice(key: &Key, object: &Object) -> Option<&'static str> {
    let spec = object.field("spec");
    match (key.group.as_str(), key.resource.as_str()) {
        ("", "persistentvolumes") if spec.has("hostPath") || spec.has("local") => {
            Some("its data is on a node: keep that node's name and the directory")
        }
        ("batch", "jobs") if object.field("status").int("active").is_some_and(|active| active > 0) => {
            Some("a running Job, whose Pods start again")
        }
        ("batch", "cronjobs") if !spec.flag("suspend") => {
            Some("runs in both clusters until the source is stopped")
        }
        ("apiregistration.k8s.io", _) => {
            Some("objects that this aggregated API stores itself are not copied")
        }
        ("admissionregistration.k8s.io", _)
            if object.list("webhooks").iter().any(|webhook| webhook.text("failurePolicy") == "Fail") =>
        {
            Some("refuses requests until its Pods run, so it must not match those Pods")
        }
        ("storage.k8s.io", "storageclasses")
            if object.annotation("storageclass.kubernetes.io/is-default-class") == Some("true") =>
        {
            Some("the default only if this cluster's local-storage feature is disabled")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::migrate::inventory::Item;

    fn inventory(objects: &[(&str, Value)]) -> Inventory {
        let entry = |(path, metadata): &(&str, Value)| {
            let parts: Vec<&str> = path.split('/').collect();
            let object = Object::from_value(json!({"metadata": metadata})).unwrap();
            (Key::new(parts[0], parts[1], parts[2], parts[3]), Item { version: "v1".into(), object })
        };
        objects.iter().map(entry).collect()
    }

    #[test]
    fn the_report_never_advises_deleting_the_state_of_the_control_plane() {
        let target = inventory(&[
            ("/configmaps/kube-system/corten-backup", json!({})),
            ("/configmaps/kube-system/corten-restore", json!({})),
            ("/configmaps/kube-system/kubeadm-rotation", json!({})),
            ("/configmaps/kube-system/revoked-certificates", json!({})),
            ("/secrets/kube-system/corten-backup", json!({})),
            ("/secrets/kube-system/dropped", json!({})),
        ]);
        let mut report = Report::default();
        plan(&mut inventory(&[]), &target, true, &mut report);
        assert_eq!(report.keys(Outcome::Check).map(|key| &key.name).collect::<Vec<_>>(), ["dropped"]);
    }

    #[test]
    fn k3s_addons_and_their_dependents_stay_behind_but_the_users_manifests_do_not() {
        let addon = |name: &str| {
            json!({"uid": name, "annotations": {
                "objectset.rio.cattle.io/owner-gvk": "k3s.cattle.io/v1, Kind=Addon",
                "objectset.rio.cattle.io/owner-name": name,
            }})
        };
        let mut source = inventory(&[
            ("/namespaces//kube-system", json!({"uid": "old"})),
            ("/namespaces//leaving", json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})),
            ("/secrets/leaving/password", json!({})),
            ("/secrets/kube-system/n1.node-password.k3s", json!({})),
            ("/secrets/kube-system/taken", json!({"uid": "old"})),
            ("apps/deployments/kube-system/local-path-provisioner", addon("local-storage")),
            (
                "apps/replicasets/kube-system/local-path-1",
                json!({"ownerReferences": [{"uid": "local-storage"}]}),
            ),
            ("apps/deployments/kube-system/mine", addon("mine")),
            ("helm.cattle.io/helmcharts/kube-system/traefik", json!({})),
        ]);
        let target = inventory(&[
            ("/namespaces//kube-system", json!({"uid": "new"})),
            ("/secrets/kube-system/taken", json!({"uid": "new"})),
        ]);
        let mut report = Report::default();
        plan(&mut source, &target, true, &mut report);
        assert_eq!(source.keys().map(|key| &key.name).collect::<Vec<_>>(), ["kube-system", "mine"]);
        assert_eq!([Outcome::Replaced, Outcome::Skipped].map(|outcome| report.keys(outcome).count()), [2, 5]);
    }
}
