//! `kubeadm export`: the cluster file of an existing cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use api::types::core::v1::Node;
use clap::ValueEnum as _;
use serde_json::{Value, json};

use super::file::{API_VERSION, KIND, Role, Taint};
use super::observe::{Api, ClusterState, HostState, has_feature, internal_ips};
use super::ssh::{Remote, check_destination};
use crate::cluster::extra_args::{ExtraArgs, THIS_KUBELET};
use crate::cluster::features::Feature;
use crate::host::installation::HostSpec;

/// Reads the cluster from one control plane, and every node at its InternalIP, as the same user.
pub(crate) async fn export(destination: &str, ssh_config: Option<PathBuf>) -> anyhow::Result<String> {
    check_destination(destination)?;
    let first = Remote { destination: destination.to_owned(), config: ssh_config.clone() };
    let state = HostState::read(&first, &[]).await?;
    let spec = state.installed().filter(|spec| spec.control_plane.is_some());
    let spec = spec.with_context(|| format!("{destination} is no control plane"))?;
    let cluster = ClusterState::read(&Api::new(vec![(first.clone(), state.programs())])).await?;
    let user = destination
        .trim_start_matches("ssh://")
        .split_once('@')
        .map_or_else(String::new, |(user, _)| format!("{user}@"));
    let mut hosts = Vec::new();
    for node in &cluster.nodes {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let read = async {
            let address = internal_ips(node).next().context("it has no InternalIP")?;
            let destination =
                if name == spec.node_name { destination.to_owned() } else { format!("{user}{address}") };
            let remote = Remote { destination, config: ssh_config.clone() };
            let state = HostState::read(&remote, &[]).await?;
            ensure!(
                state.installed().is_some_and(|spec| spec.node_name == name),
                "{address} is another host"
            );
            Ok((remote.destination, state))
        };
        let (destination, state) = read.await.with_context(|| format!("cannot read the node {name}"))?;
        hosts.push((destination, state, node));
    }
    let mut file = describe(&state, &cluster, &hosts)?;
    if let Some(path) = ssh_config {
        file["sshConfig"] = json!(std::path::absolute(path)?);
    }
    Ok(api::yaml::to_string(&file))
}

pub(super) fn describe(
    first: &HostState,
    cluster: &ClusterState,
    hosts: &[(String, HostState, &Node)],
) -> anyhow::Result<Value> {
    let spec = first.spec.as_ref().context("the control plane has no spec")?;
    let is_off = |feature: &&Feature| !has_feature(spec, Some(cluster), **feature);
    let defaults = ExtraArgs::default().over_new_cluster_defaults();
    let scopes =
        ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy", "kube-dns"];
    let mut packages = Vec::from_iter(hosts.iter().filter_map(|(_, state, _)| package_name(first, state)));
    packages.sort();
    packages.dedup();
    let mut described = Vec::from_iter(
        hosts.iter().filter_map(|(ssh, state, node)| Some(describe_host(ssh, state.spec.as_ref()?, node))),
    );
    described.sort_by_key(|host| host["role"] != json!(Role::ControlPlane));
    let mut file = json!({
        "apiVersion": API_VERSION,
        "kind": KIND,
        "release": {"packages": packages},
        "hosts": described,
        "apiServer": {
            "port": spec.control_plane.as_ref().map(|plane| plane.port),
            "endpoint": cluster.settings.shared_endpoint(),
        },
        "network": {
            "podCIDRs": Vec::from_iter(spec.pod_cidrs().split(',')),
            "serviceCIDRs": Vec::from_iter(spec.service_cidrs().split(',')),
            "dnsDomain": spec.dns_domain,
            "backend": spec.network.backend,
        },
        "disable": Vec::from_iter(Feature::value_variants().iter().filter(is_off).map(Feature::to_string)),
        "ingress": first.fact("ingress").map(|_| "traefik"),
        "flags": BTreeMap::from(scopes.map(|scope| (scope, flags(&spec.extra_args, scope, &defaults)))),
        "backup": cluster.schedule.as_ref().map(|schedule| json!({
            "schedule": schedule.calendar, "destination": schedule.destination,
            "keep": schedule.keep, "volumes": schedule.volumes,
        })),
    });
    drop_empty(&mut file);
    Ok(file)
}

fn package_name(first: &HostState, host: &HostState) -> Option<String> {
    let (version, machine) = (first.version()?.to_string().replace('-', "~"), host.fact("machine")?);
    Some(match host.fact("format")? {
        "deb" => format!("corten_{version}_{}.deb", if machine == "aarch64" { "arm64" } else { "amd64" }),
        _ => format!("corten-{version}-1.{machine}.rpm"),
    })
}

fn describe_host(ssh: &str, spec: &HostSpec, node: &Node) -> Value {
    // The kubelet, the controllers and kubeadm keep these themselves.
    let is_own = |key: &str| {
        let domain = key.split_once('/').map_or("", |(domain, _)| domain);
        let is_system = ["kubernetes.io", "k8s.io", "corten.dev"].iter().any(|end| domain.ends_with(end));
        !is_system || domain == "node-role.kubernetes.io" || domain == "topology.kubernetes.io"
    };
    let labels = node.metadata.labels.iter().flatten();
    let labels = labels.filter(|(key, _)| is_own(key) && *key != "node-role.kubernetes.io/control-plane");
    json!({
        "name": spec.node_name,
        "role": if spec.control_plane.is_some() { Role::ControlPlane } else { Role::Worker },
        "ssh": ssh,
        "address": spec.node_ip,
        "labels": BTreeMap::from_iter(labels),
        "taints": Vec::from_iter(Taint::of(node).filter(|taint| is_own(&taint.key)).map(|taint| taint.to_string())),
        "kubeletFlags": flags(&spec.extra_args, THIS_KUBELET, &ExtraArgs::default()),
    })
}

/// The flags of a scope, without those that have their value of a new cluster.
fn flags(all: &ExtraArgs, scope: &str, defaults: &ExtraArgs) -> BTreeMap<String, Value> {
    let (mut flags, defaults) = (all.scope(scope), defaults.scope(scope));
    // The kubelet's defaults depend on its other flags, so they are left out only if they are all that it has.
    if scope != "kubelet" || flags == defaults {
        flags.retain(|name, values| defaults.get(name) != Some(values));
    }
    let value = |values: Vec<String>| if let [one] = &values[..] { json!(one) } else { json!(values) };
    flags.into_iter().map(|(name, values)| (name, value(values))).collect()
}

fn drop_empty(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_empty),
        Value::Object(fields) => {
            fields.values_mut().for_each(drop_empty);
            fields.retain(|_, field| !field.is_null() && *field != json!([]) && *field != json!({}));
        }
        _ => {}
    }
}
