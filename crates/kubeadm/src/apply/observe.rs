//! The state of the hosts and of the cluster, read over SSH.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use api::release::Version;
use api::types::coordination::v1::Lease;
use api::types::core::v1::{ConfigMap, Node, PersistentVolume};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::file::digest;
use super::ssh::{Input, Remote, quote, quote_all};
use crate::cluster::backup::{self, Schedule};
use crate::cluster::configuration::{CONFIG_MAP, Cluster, ROTATION_CONFIG_MAP};
use crate::cluster::features::{self, Feature};
use crate::cluster::lock::{self, LeaseApi};
use crate::host::installation::{HostSpec, Installation};
use crate::host::journal::Journal;
use crate::host::{Host, PACKAGE_DIRECTORY};
use crate::os::files;
use crate::pki::certificate;

/// The ConfigMap in `kube-system` with the labels, taints, manifests and charts that came from the file.
pub(super) const RECORD: &str = "kubeadm-apply";
pub(super) const RECORD_VERSION: (&str, &str) = ("version", "1");

/// A reachable host.
#[derive(Clone, Default)]
pub(super) struct HostState {
    /// The output of `inspect.sh`.
    pub(super) facts: BTreeMap<String, String>,
    /// After an interrupted change, the settings before it.
    pub(super) spec: Option<HostSpec>,
    pub(super) journal: Journal,
}

#[derive(Clone)]
pub(super) struct ClusterState {
    pub(super) settings: Cluster,
    /// No daemon has a flag for `local-storage`, so only the cluster knows it.
    pub(super) has_local_storage: bool,
    pub(super) nodes: Vec<Node>,
    pub(super) volumes: Vec<PersistentVolume>,
    pub(super) schedule: Option<Schedule>,
    pub(super) record: BTreeMap<String, String>,
    pub(super) is_rotating: bool,
}

impl HostState {
    pub(super) async fn read(remote: &Remote, paths: &[&str]) -> anyhow::Result<Self> {
        let output =
            remote.run(&format!("set -- {}\n{}", quote_all(paths), include_str!("inspect.sh"))).await?;
        let fact = |line: &str| {
            let (name, value) = line.split_once(' ')?;
            Some((name.to_owned(), String::from_utf8(BASE64_STANDARD.decode(value).ok()?).ok()?))
        };
        let facts = output.lines().map(fact).collect::<Option<_>>();
        Self::of(facts.context("cannot read the host's answer")?)
    }

    /// Reads copies of the host's files as kubeadm does there, so that hosts of every release are understood.
    pub(super) fn of(facts: BTreeMap<String, String>) -> anyhow::Result<Self> {
        let root = tempfile::tempdir().context("cannot create a temporary directory")?;
        let host = Host {
            configuration: root.path().join("configuration"),
            units: root.path().join("units"),
            ..Host::new(None, "/run/containerd/containerd.sock")?
        };
        for (name, text) in &facts {
            if let Some((directory @ ("configuration" | "units"), file)) = name.split_once('/') {
                ensure!(!file.contains('/'), "the host answered with the file {name:?}");
                let path = root.path().join(directory).join(file);
                std::fs::create_dir_all(root.path().join(directory))
                    .and_then(|()| std::fs::write(path, text))?;
            }
        }
        let describe = |error: anyhow::Error| {
            anyhow!(format!("{error:#}").replace(&format!("{}/", root.path().display()), ""))
        };
        let journal = Journal::read(&host).map_err(describe)?;
        let spec = match journal.interrupted() {
            Some(change) => Some(change.previous.clone()),
            None => Installation::read(&host).map_err(describe)?.as_ref().map(HostSpec::of),
        };
        Ok(Self { facts, spec, journal })
    }

    pub(super) fn fact(&self, name: &str) -> Option<&str> {
        self.facts.get(name).map(|value| value.trim())
    }

    /// The spec of a host whose installation has finished.
    pub(super) fn installed(&self) -> Option<&HostSpec> {
        self.spec.as_ref().filter(|_| self.journal.installing.is_none())
    }

    /// The release of the installed programs.
    pub(super) fn version(&self) -> Option<Version> {
        self.fact("version")?.rsplit(' ').next()?.parse().ok()
    }

    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.fact("addresses")
            .unwrap_or_default()
            .split_whitespace()
            .filter_map(|one| one.parse().ok())
            .collect()
    }

    /// The subject alternative names of the API server.
    pub(super) fn server_names(&self) -> Vec<String> {
        let read = self.fact("certificate").and_then(|pem| certificate::read(pem).ok());
        read.map(|certificate| certificate.subject.hosts).unwrap_or_default()
    }

    /// The source of what `/etc/fstab` mounts at a path.
    pub(super) fn mount_source(&self, target: &str) -> Option<&str> {
        self.fact("fstab")?.lines().find_map(|line| {
            let mut fields = line.split_whitespace();
            fields.next().filter(|source| !source.starts_with('#') && fields.next() == Some(target))
        })
    }

    pub(super) fn programs(&self) -> PathBuf {
        self.spec.as_ref().map_or_else(|| PACKAGE_DIRECTORY.into(), |spec| spec.programs.clone())
    }
}

impl ClusterState {
    pub(super) async fn read(api: &Api) -> anyhow::Result<Self> {
        let map = async |name: &str| api.find::<ConfigMap>("configmap", name).await;
        let config = map(CONFIG_MAP).await?.context("the cluster has no ConfigMap kubeadm-config")?;
        let record = map(RECORD).await?.and_then(|map| map.data).unwrap_or_default();
        let version = record.get(RECORD_VERSION.0).map_or(RECORD_VERSION.1, String::as_str);
        ensure!(
            version == RECORD_VERSION.1,
            "the ConfigMap {RECORD} of version {version} needs a newer kubeadm"
        );
        Ok(Self {
            settings: Cluster::from_config_map(&config)?,
            has_local_storage: features::of_config_map(&config).contains(&Feature::LocalStorage),
            nodes: api.list("nodes").await?,
            volumes: api.list("persistentvolumes").await?,
            schedule: map(backup::NAME).await?.as_ref().map_or(Ok(None), Schedule::of)?,
            record,
            is_rotating: map(ROTATION_CONFIG_MAP).await?.is_some(),
        })
    }

    pub(super) fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.metadata.name.as_deref() == Some(name))
    }
}

/// Whether a feature is on, for a host of this cluster.
pub(super) fn has_feature(spec: &HostSpec, cluster: Option<&ClusterState>, feature: Feature) -> bool {
    match cluster {
        Some(cluster) if feature == Feature::LocalStorage => cluster.has_local_storage,
        _ if feature.is_network() => spec.network.has(feature),
        _ => spec.features.contains(&feature),
    }
}

/// The key in [`RECORD`] for a Node, a manifest or a chart. Their names need not be valid keys.
pub(super) fn record_key(kind: &str, name: &str) -> String {
    format!("{kind}.{}", &digest(name)[..16])
}

pub(super) fn internal_ips(node: &Node) -> impl Iterator<Item = IpAddr> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter(|one| one.type_ == "InternalIP").filter_map(|one| one.address.parse().ok())
}

pub(super) fn is_control_plane(node: &Node) -> bool {
    node.metadata
        .labels
        .as_ref()
        .is_some_and(|labels| labels.contains_key("node-role.kubernetes.io/control-plane"))
}

/// The API, through the programs of any control plane: the operator's machine may reach only SSH.
pub(super) struct Api {
    /// Each with its directory of programs.
    control_planes: Vec<(Remote, PathBuf)>,
    /// The one that answered last.
    preferred: Cell<usize>,
}

/// Defines `kubectl` and `kubeadm` for a script on a host.
pub(super) fn programs_prelude(programs: &Path) -> String {
    let directory = quote(programs.to_string_lossy());
    format!(
        "export KUBECONFIG=/etc/kubernetes/super-admin.conf\n\
         kubectl() {{ {directory}/kubectl \"$@\"; }}\nkubeadm() {{ {directory}/kubeadm \"$@\"; }}\n"
    )
}

impl Api {
    pub(super) const fn new(control_planes: Vec<(Remote, PathBuf)>) -> Self {
        Self { control_planes, preferred: Cell::new(0) }
    }

    /// Starts again with the control planes that stay.
    pub(super) fn prefer_first(&self) {
        self.preferred.set(0);
    }

    /// Runs a script on the first control plane whose API server is ready.
    pub(super) async fn run(
        &self,
        script: &str,
        input: &[u8],
        progress: &dyn Fn(&str),
    ) -> anyhow::Result<String> {
        const READY: &str = "kubeadm-apply-ready";
        let mut errors = Vec::new();
        for index in (self.preferred.get()..).take(self.control_planes.len()) {
            let index = index % self.control_planes.len();
            let (remote, programs) = &self.control_planes[index];
            let probe = format!(
                "kubectl get --raw /readyz --request-timeout=5s > /dev/null < /dev/null; echo {READY}\n"
            );
            let is_ready = Cell::new(false);
            let progress = |line: &str| {
                if is_ready.replace(true) {
                    progress(line);
                }
            };
            match remote
                .stream(&(programs_prelude(programs) + &probe + script), Input::Bytes(input), &progress)
                .await
            {
                Err(error) if !is_ready.get() => errors.push(format!("{}: {error:#}", remote.destination)),
                outcome => {
                    self.preferred.set(index);
                    return outcome.map(|output| output[READY.len() + 1..].to_owned());
                }
            }
        }
        Err(anyhow!("no API server is ready:\n\t{}", errors.join("\n\t")))
    }

    pub(super) async fn kubectl(&self, arguments: &[&str], input: &[u8]) -> anyhow::Result<String> {
        self.run(&format!("kubectl --request-timeout=30s {}", quote_all(arguments)), input, &|_| {}).await
    }

    /// An object in `kube-system`.
    async fn find<K: DeserializeOwned>(&self, resource: &str, name: &str) -> anyhow::Result<Option<K>> {
        let json = self
            .kubectl(&["get", "-n=kube-system", resource, name, "--ignore-not-found", "-o=json"], &[])
            .await?;
        let parsed = (!json.trim().is_empty()).then(|| serde_json::from_str(&json)).transpose();
        parsed.with_context(|| format!("cannot read the {resource} {name}"))
    }

    async fn list<K: DeserializeOwned>(&self, resource: &str) -> anyhow::Result<Vec<K>> {
        #[derive(Deserialize)]
        struct List<K> {
            items: Vec<K>,
        }
        let json = self.kubectl(&["get", resource, "-o=json"], &[]).await?;
        Ok(serde_json::from_str::<List<K>>(&json)
            .with_context(|| format!("cannot read the {resource}"))?
            .items)
    }

    /// Writes `admin.conf` to a file of the operator's.
    pub(super) async fn write_kubeconfig(&self, path: &Path) -> anyhow::Result<()> {
        files::write(path, self.run("cat /etc/kubernetes/admin.conf", &[], &|_| {}).await?, 0o600)
    }
}

impl LeaseApi for Api {
    async fn read(&self) -> anyhow::Result<Option<Lease>> {
        self.find("leases.coordination.k8s.io", lock::NAME).await
    }

    async fn write(&self, lease: &Lease) -> anyhow::Result<()> {
        let verb = if lease.metadata.resource_version.is_some() { "replace" } else { "create" };
        self.kubectl(&[verb, "--validate=false", "-f", "-"], &serde_json::to_vec(lease)?).await.map(drop)
    }
}
