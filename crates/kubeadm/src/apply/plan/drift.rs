//! The differences between the cluster file and one host, Node or backup schedule, as arguments and as a diff.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};

use crate::apply::file::{Desired, Host, Taint, digest};
use crate::apply::observe::{ClusterState, HostState, has_feature, internal_ips, record_key};
use crate::cluster::extra_args::{ExtraArgs, THIS_KUBELET};
use crate::cluster::features::Feature;
use crate::cluster::network::Backend;

const CONTROL_PLANE_SCOPES: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
const NODE_SCOPES: [&str; 4] = ["kubelet", "kube-proxy", "kube-dns", THIS_KUBELET];

/// Arguments for `kubeadm reconfigure`.
#[derive(Default)]
pub(super) struct Drift {
    pub(super) arguments: Vec<String>,
    pub(super) diff: Vec<String>,
}

/// The label keys and the taints that the file gave a Node. Only these are ever removed.
#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::apply) struct NodeRecord {
    labels: BTreeSet<String>,
    taints: BTreeSet<String>,
}

impl NodeRecord {
    pub(in crate::apply) fn of(host: &Host) -> Self {
        Self {
            labels: host.labels.keys().cloned().collect(),
            taints: taints(host).iter().map(Taint::id).collect(),
        }
    }
}

impl Drift {
    fn add(&mut self, flag: &str, value: impl std::fmt::Display) {
        self.arguments.push(format!("--{flag}={value}"));
        self.diff.push(format!("+ {flag} {value}"));
    }
}

fn scopes(host: &Host) -> impl Iterator<Item = &'static str> {
    let is_control_plane = host.is_control_plane();
    CONTROL_PLANE_SCOPES.into_iter().filter(move |_| is_control_plane).chain(NODE_SCOPES)
}

/// The daemon flags of a new host, for `init` and `join`.
pub(in crate::apply) fn flag_arguments(desired: &Desired, host: &Host) -> Vec<String> {
    let mut drift = Drift::default();
    flags(&mut drift, host, &ExtraArgs::default(), &desired.flags(host));
    let ignored = desired.file.ignore_preflight_errors.iter();
    drift.arguments.extend(ignored.map(|check| format!("--ignore-preflight-errors={check}")));
    drift.arguments.push(format!("--node-name={}", host.name));
    drift.arguments
}

/// The arguments of `kubeadm init`. A host that will join runs its preflight checks with them too.
pub(in crate::apply) fn init_arguments(
    desired: &Desired,
    host: &Host,
    cluster: Option<&ClusterState>,
) -> Vec<String> {
    let (file, mut drift) = (&desired.file, Drift::default());
    let existing = cluster.map(|cluster| &cluster.settings);
    let cidrs = |given: &[String], existing: Option<ipnet::IpNet>| {
        (!given.is_empty())
            .then(|| given.join(","))
            .filter(|_| existing.is_none())
            .or(existing.map(|cidr| cidr.to_string()))
    };
    let list = |items: &[String]| Some(items.join(",")).filter(|list| !list.is_empty());
    let settings = [
        ("apiserver-advertise-address", host.address.map(|address| address.to_string())),
        ("apiserver-bind-port", file.api_server.port.map(|port| port.to_string())),
        ("control-plane-endpoint", file.api_server.endpoint.clone()),
        ("apiserver-cert-extra-sans", list(&file.api_server.cert_sans)),
        ("pod-network-cidr", cidrs(&file.network.pod_cidrs, existing.map(|one| one.pod_range))),
        ("service-cidr", cidrs(&file.network.service_cidrs, existing.map(|one| one.service_range))),
        ("service-dns-domain", file.network.dns_domain.clone()),
        ("pod-network-backend", file.network.backend.clone()),
        ("disable", list(&file.disable)),
        ("ingress", file.ingress.clone()),
    ];
    settings.into_iter().for_each(|(flag, value)| value.into_iter().for_each(|value| drift.add(flag, value)));
    [drift.arguments, flag_arguments(desired, host)].concat()
}

/// After an interruption it names every feature, because that command may not have told the cluster of them.
pub(super) fn settings(
    desired: &Desired,
    host: &Host,
    state: &HostState,
    cluster: Option<&ClusterState>,
) -> Drift {
    let mut drift = Drift::default();
    let Some(spec) = &state.spec else { return drift };
    flags(&mut drift, host, &spec.extra_args, &desired.flags(host));
    for feature in Feature::value_variants().iter().filter(|one| one.is_network() || host.is_control_plane())
    {
        let is_on = has_feature(spec, cluster, *feature);
        let is_wanted = !desired.disabled.contains(feature);
        if (state.journal.change.is_some() || is_on != is_wanted) && *feature != Feature::SecretsEncryption {
            drift.add(if is_wanted { "enable" } else { "disable" }, feature);
        }
    }
    let file = &desired.file;
    let differs =
        |name: &&String| Backend::from_str(name, false).is_ok_and(|one| one != spec.network.backend);
    if let Some(backend) = file.network.backend.as_ref().filter(differs) {
        drift.add("pod-network-backend", backend);
    }
    // A host that follows its default route may keep doing so.
    let current = spec.control_plane.as_ref().map(|plane| plane.address).or(spec.node_ip);
    let current = current.or_else(|| internal_ips(cluster?.node(&host.name)?).next());
    if let Some(address) = host.address.filter(|address| current.is_some_and(|current| current != *address)) {
        drift.add("node-ip", address);
    }
    if host.is_control_plane() {
        let names = state.server_names();
        let canonical = |name: &String| {
            name.parse::<std::net::IpAddr>().map_or_else(|_| name.clone(), |ip| ip.to_string())
        };
        for name in file.api_server.cert_sans.iter().filter(|name| !names.contains(&canonical(name))) {
            drift.add("apiserver-cert-extra-sans", name);
        }
        if let Some(controller) = file.ingress.as_ref().filter(|_| state.fact("ingress").is_none()) {
            drift.add("ingress", controller);
        }
    }
    drift
}

/// A flag that the file lacks is removed, or returns to its value in a new cluster.
fn flags(drift: &mut Drift, host: &Host, current: &ExtraArgs, wanted: &ExtraArgs) {
    let with_defaults = wanted.over_new_cluster_defaults();
    for scope in scopes(host) {
        let (current, wanted, with_defaults) =
            (current.scope(scope), wanted.scope(scope), with_defaults.scope(scope));
        for name in BTreeSet::from_iter(current.keys().chain(wanted.keys())) {
            let (old, new) = (current.get(name), with_defaults.get(name));
            if old == new {
                continue;
            }
            drift.diff.extend(old.into_iter().flatten().map(|value| format!("- {scope} --{name}={value}")));
            drift.diff.extend(new.into_iter().flatten().map(|value| format!("+ {scope} --{name}={value}")));
            match new {
                Some(values) => {
                    drift.arguments.extend(values.iter().map(|value| format!("--{scope}-arg={name}={value}")))
                }
                None => drift.arguments.push(format!("--{scope}-arg={name}-")),
            }
        }
    }
}

/// The index and a line of the diff for each file that differs. The content may be secret.
pub(super) fn files(desired: &Desired, host: &Host, state: &HostState) -> Vec<(usize, String)> {
    let differing =
        desired.files_of(host).filter_map(|(index, file)| match state.fact(&format!("file{}", file.path)) {
            Some(found) if found == format!("{} {}", file.digest, file.mode) => None,
            Some(_) => Some((index, format!("~ {}", file.path))),
            None => Some((index, format!("+ {}", file.path))),
        });
    differing.collect()
}

fn taints(host: &Host) -> Vec<Taint> {
    host.taints.iter().filter_map(|text| Taint::parse(text).ok()).collect()
}

/// The arguments of `kubectl label` and `kubectl taint`, and the diff; `None` if the Node and its record are right.
pub(super) fn metadata(
    host: &Host,
    cluster: Option<&ClusterState>,
) -> Option<(Vec<String>, Vec<String>, Vec<String>)> {
    let node = cluster.and_then(|cluster| cluster.node(&host.name));
    let recorded = cluster.and_then(|cluster| cluster.record.get(&record_key("node", &host.name)));
    let recorded: NodeRecord = recorded.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
    let wanted = NodeRecord::of(host);
    let has_labels = node.and_then(|node| node.metadata.labels.clone()).unwrap_or_default();
    let has_taints = Vec::from_iter(node.into_iter().flat_map(Taint::of));
    let set = host.labels.iter().filter(|(key, value)| has_labels.get(*key) != Some(value));
    let unset = recorded.labels.difference(&wanted.labels).filter(|key| has_labels.contains_key(*key));
    let labels = Vec::from_iter(
        set.map(|(key, value)| format!("{key}={value}")).chain(unset.map(|key| format!("{key}-"))),
    );
    let set =
        taints(host).into_iter().filter(|taint| !has_taints.contains(taint)).map(|taint| taint.to_string());
    let unset =
        recorded.taints.difference(&wanted.taints).filter(|id| has_taints.iter().any(|one| one.id() == **id));
    let taints = Vec::from_iter(set.chain(unset.map(|id| format!("{id}-"))));
    let line = |kind: &str, change: &String| match change.strip_suffix('-') {
        Some(removed) => format!("- {kind} {removed}"),
        None => format!("+ {kind} {change}"),
    };
    let diff = Vec::from_iter(
        labels.iter().map(|one| line("label", one)).chain(taints.iter().map(|one| line("taint", one))),
    );
    // Values that match already need no record: an exported file then changes nothing.
    let has_stale_record =
        !recorded.labels.is_subset(&wanted.labels) || !recorded.taints.is_subset(&wanted.taints);
    (!diff.is_empty() || has_stale_record).then_some((labels, taints, diff))
}

/// A digest of the S3 settings, which the cluster keeps in a Secret.
pub(in crate::apply) fn backup_digest(desired: &Desired) -> Option<String> {
    let s3 = desired.file.backup.as_ref()?.s3.as_ref()?;
    let secrets = ["s3-credentials-file", "s3-ca-file"].map(|flag| desired.backup_secrets.get(flag));
    serde_json::to_vec(&(&s3.endpoint, &s3.region, &s3.addressing_style, secrets)).ok().map(digest)
}

/// The diff of the backup schedule.
pub(super) fn schedule<'a>(
    desired: &Desired,
    cluster: Option<&ClusterState>,
    mut hosts: impl Iterator<Item = &'a HostState>,
) -> Vec<String> {
    let Some(backup) = &desired.file.backup else { return Vec::new() };
    let current = cluster.and_then(|cluster| cluster.schedule.as_ref());
    // As the host normalises a directory.
    let trim = |text: &String| {
        if text.starts_with('/') {
            PathBuf::from_iter(Path::new(text).components()).display().to_string()
        } else {
            text.trim_end_matches('/').to_owned()
        }
    };
    let fields = [
        ("schedule", current.map(|one| one.calendar.clone()), Some(backup.schedule.clone())),
        ("destination", current.map(|one| trim(&one.destination)), backup.destination.as_ref().map(trim)),
        ("keep", current.map(|one| one.keep.to_string()), backup.keep.map(|keep| keep.to_string())),
        ("volumes", current.map(|one| one.volumes.to_string()), backup.volumes.map(|on| on.to_string())),
    ];
    let mut diff = Vec::new();
    for (name, old, new) in fields.into_iter().filter(|(_, old, new)| new.is_some() && old != new) {
        diff.extend(old.map(|old| format!("- {name}: {old}")));
        diff.extend(new.map(|new| format!("+ {name}: {new}")));
    }
    if current.zip(backup.keep).is_some_and(|(current, keep)| keep.get() < current.keep) {
        diff.push("! older backups will be deleted".to_owned());
    }
    if let Some(passphrase) = desired.backup_secrets.get("passphrase-file") {
        let wanted =
            digest(Vec::from_iter(passphrase.iter().copied().filter(|byte| !b"\r\n".contains(byte))));
        if !hosts.any(|host| host.installed().is_some() && host.fact("passphrase") == Some(&wanted)) {
            diff.push("~ passphrase".to_owned());
        }
    }
    let recorded = cluster.and_then(|cluster| cluster.record.get("s3"));
    if backup_digest(desired).is_some_and(|digest| recorded != Some(&digest)) {
        diff.push("~ s3".to_owned());
    }
    diff
}

/// A line for each volume that only this node can mount.
pub(super) fn stranded_volumes(node: &str, cluster: &ClusterState) -> Vec<String> {
    let lines = cluster.volumes.iter().filter_map(|volume| {
        let spec = volume.spec.as_ref()?;
        let terms = &spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
        let rules = terms.iter().flat_map(|term| term.match_expressions.iter().chain(&term.match_fields).flatten());
        let names = Vec::from_iter(rules.flat_map(|rule| rule.values.iter().flatten()));
        let claim = spec.claim_ref.as_ref().filter(|_| names == [node])?;
        let (namespace, name) = (claim.namespace.as_deref()?, claim.name.as_deref()?);
        Some(format!("! the volume of the claim {namespace}/{name} stays on this host, so its Pods cannot start elsewhere"))
    });
    lines.collect()
}
