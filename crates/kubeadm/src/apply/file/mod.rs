//! The cluster file. The comments of these types are the descriptions in `deploy/cluster.schema.json`.

mod load;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

pub(super) use self::load::{Content, Desired, HostFile, Taint, digest};

pub(super) const API_VERSION: &str = "kubeadm.corten.dev/v1";
pub(super) const KIND: &str = "Cluster";

macro_rules! sections {
    ($($(#[$attribute:meta])* struct $name:ident { $($(#[$field_attribute:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Deserialize, Serialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(rename_all = "camelCase", deny_unknown_fields)]
        pub(super) struct $name { $($(#[$field_attribute])* pub(super) $field: $type,)* }
    )*};
}

sections! {
    /// A Corten cluster, for `kubeadm apply`. Paths are relative to this file.
    struct ClusterFile {
        /// kubeadm.corten.dev/v1
        api_version: String,
        /// Cluster
        kind: String,
        release: Release,
        /// The first control plane creates a new cluster.
        hosts: Vec<Host>,
        /// A configuration file for ssh, instead of ~/.ssh/config.
        ssh_config: Option<PathBuf>,
        /// Where the administrator's kubeconfig is written. Defaults to this file's name with `.kubeconfig`.
        kubeconfig: Option<PathBuf>,
        /// How many workers change at a time. Defaults to 3.
        worker_batch_size: Option<std::num::NonZeroUsize>,
        #[serde(default)]
        api_server: ApiServer,
        #[serde(default)]
        network: Network,
        /// Built-in features to disable, such as servicelb.
        #[serde(default)]
        disable: Vec<String>,
        /// The controller for Ingress and Gateway API: traefik.
        ingress: Option<String>,
        certificate_authority: Option<CertificateAuthority>,
        /// Flags by daemon, such as kube-apiserver or kubelet.
        #[serde(default)]
        flags: BTreeMap<String, Flags>,
        /// Files for the hosts, such as those that flags name.
        #[serde(default)]
        files: Vec<File>,
        backup: Option<Backup>,
        /// Manifests, applied in this order when they are new or have changed.
        #[serde(default)]
        manifests: Vec<PathBuf>,
        /// Helm charts, installed in this order after the manifests.
        #[serde(default)]
        charts: Vec<Chart>,
        /// Preflight checks whose errors become warnings.
        #[serde(default)]
        ignore_preflight_errors: Vec<String>,
    }

    /// The release that all hosts run.
    struct Release {
        /// Corten's .deb or .rpm for each kind of host, all of one version and with their original names.
        packages: Vec<PathBuf>,
        /// Further packages to install with it, for hosts that reach no package repository.
        #[serde(default)]
        dependencies: Vec<PathBuf>,
        /// Image archives that every kubelet imports, for hosts that reach no registry.
        #[serde(default)]
        images: Vec<PathBuf>,
    }

    struct Host {
        /// The name of the Node.
        name: String,
        role: Role,
        /// The destination for ssh, such as ops@192.0.2.10. Defaults to the address, else to the name.
        ssh: Option<String>,
        /// The node's fixed IP address. By default the host follows its default route.
        address: Option<IpAddr>,
        #[serde(default, skip_serializing_if = "State::is_present")]
        state: State,
        #[serde(default)]
        labels: BTreeMap<String, String>,
        /// Each is KEY=VALUE:EFFECT or KEY:EFFECT.
        #[serde(default)]
        taints: Vec<String>,
        /// Flags for this host's kubelet alone.
        #[serde(default)]
        kubelet_flags: Flags,
        /// A directory on another disk for the store of a new control plane.
        store_directory: Option<String>,
        /// A directory on another disk for the kubelet's data on a new host.
        kubelet_directory: Option<String>,
    }

    #[derive(Default)]
    struct ApiServer {
        /// Defaults to 6443, and cannot change.
        port: Option<std::num::NonZeroU16>,
        /// HOST:PORT of a load balancer or virtual IP for all control planes. It cannot change.
        endpoint: Option<String>,
        /// Further DNS names and IP addresses for the certificate.
        #[serde(default, rename = "certSANs")]
        cert_sans: Vec<String>,
    }

    /// Only the backend can change in an existing cluster.
    #[derive(Default)]
    struct Network {
        /// One CIDR for each IP family.
        #[serde(default, rename = "podCIDRs")]
        pod_cidrs: Vec<String>,
        /// One CIDR for each IP family.
        #[serde(default, rename = "serviceCIDRs")]
        service_cidrs: Vec<String>,
        /// Defaults to cluster.local.
        dns_domain: Option<String>,
        /// vxlan, wireguard or host-gw.
        backend: Option<String>,
    }

    /// Your own CA for a new cluster, in PEM.
    struct CertificateAuthority {
        certificate: Source,
        key: Source,
    }

    /// Content by reference, so that the cluster file holds no secret. Give one of the two fields.
    struct Source {
        file: Option<PathBuf>,
        /// The name of an environment variable.
        env: Option<String>,
    }

    struct File {
        /// The absolute path on the hosts.
        path: String,
        content: Source,
        /// Only hosts of this role get the file.
        role: Option<Role>,
        /// Whether all users may read it, as the scheduler, the controller manager and kube-dns need.
        #[serde(default)]
        world_readable: bool,
    }

    /// The backup schedule. Fields that are left out stay as they are.
    struct Backup {
        /// A systemd calendar expression, such as daily.
        schedule: String,
        /// A directory of the control planes, or s3://BUCKET/PREFIX.
        destination: Option<String>,
        keep: Option<std::num::NonZeroUsize>,
        /// Whether local volumes are saved too.
        volumes: Option<bool>,
        passphrase: Option<Source>,
        s3: Option<S3>,
    }

    struct S3 {
        endpoint: Option<String>,
        region: Option<String>,
        /// An AWS credentials file.
        credentials: Source,
        /// A CA bundle for the endpoint.
        ca: Option<Source>,
        /// path or virtual.
        addressing_style: Option<String>,
    }

    struct Chart {
        /// The name of the Helm release.
        name: String,
        /// A path, an oci:// reference, or a name in the repository.
        chart: String,
        /// The URL of a chart repository.
        repository: Option<String>,
        version: Option<String>,
        /// Defaults to default, and is created if it is missing.
        namespace: Option<String>,
        /// Files of values.
        #[serde(default)]
        values: Vec<PathBuf>,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub(super) enum Role {
    ControlPlane,
    Worker,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub(super) enum State {
    #[default]
    Present,
    /// Drain the host, reset it and delete its Node.
    Absent,
    /// Delete the Node and the store member of a host that is gone, without contacting it.
    Lost,
}

pub(super) type Flags = BTreeMap<String, FlagValue>;

#[derive(Clone, Debug, Deserialize, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(
    untagged,
    expecting = "expected a string, an integer, a boolean or a list of strings; quote other values"
)]
pub(super) enum FlagValue {
    Boolean(bool),
    Integer(i64),
    Text(String),
    /// The flag is repeated for each item.
    List(Vec<String>),
}

impl State {
    fn is_present(&self) -> bool {
        *self == Self::Present
    }
}

impl FlagValue {
    pub(super) fn values(&self) -> Vec<String> {
        match self {
            Self::Boolean(value) => vec![value.to_string()],
            Self::Integer(value) => vec![value.to_string()],
            Self::Text(value) => vec![value.clone()],
            Self::List(values) => values.clone(),
        }
    }
}

impl Host {
    pub(super) fn destination(&self) -> String {
        self.ssh
            .clone()
            .or(self.address.map(|address| address.to_string()))
            .unwrap_or_else(|| self.name.clone())
    }

    pub(super) fn is_control_plane(&self) -> bool {
        self.role == Role::ControlPlane
    }

    /// The directories that are bind-mounted, each with its mount point.
    pub(super) fn mounts(&self) -> impl Iterator<Item = (&str, &'static str)> {
        let all =
            [(&self.store_directory, "/var/lib/corten/store"), (&self.kubelet_directory, "/var/lib/kubelet")];
        all.into_iter().filter_map(|(source, target)| Some((source.as_deref()?, target)))
    }
}
