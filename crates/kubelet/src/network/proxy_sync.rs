//! The kubelet's side of `--pod-network-dir`, whose files kube-proxy's `kubelet_sync` module
//! describes. A sandbox is registered there, and its containers start only after kube-proxy has
//! programmed its NetworkPolicies and host ports.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use api::metav1::ObjectMeta;
use api::types::core::v1::{Container, ContainerPort, Pod, PodIP, PodSpec, PodStatus};
use container_runtime::pod;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// After this long the sandbox fails with an Event, and is retried.
const SYNC_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub(super) enum SyncError {
    #[error(
        "kube-proxy has not applied the Pod's NetworkPolicies within {SYNC_TIMEOUT:?}; check that it runs on this node"
    )]
    Timeout,
    #[error("{0}")]
    Fault(ProxyFault),
}

/// The reason why kube-proxy's rules are not up to date.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProxyFault {
    #[error("kube-proxy has not programmed its rules yet")]
    Starting,
    #[error("kube-proxy is not running")]
    Down,
    #[error("kube-proxy cannot program its rules: {0}")]
    Failed(String),
}

/// kube-proxy's `status.json`. Release 0.2 writes only the problems and the key.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ProxyStatus {
    is_starting: bool,
    rules_error: Option<String>,
    pub(super) problems: Vec<String>,
    pub(super) wireguard_public_key: Option<String>,
    /// Addresses that the built-in network may use, apart from those of this node's Pods.
    pub(super) built_in_cidrs: Vec<String>,
    /// Ranges that overlap this node's pod CIDRs, and that a CNI plugin uses on other nodes.
    pub(super) foreign_cidrs: Vec<String>,
    /// The Nodes that claim those ranges.
    pub(super) foreign_nodes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(tag = "version", rename_all = "camelCase")]
enum StatusFile {
    V1(ProxyStatus),
}

#[derive(Clone, Debug)]
pub(super) struct ProxyDirectory(pub(super) PathBuf);

impl ProxyDirectory {
    /// Records a sandbox. Its host ports are left out if a CNI plugin maps them. The Pod's own
    /// annotations are never copied: kube-proxy trusts these.
    pub(super) fn register(
        &self,
        sandbox: &str,
        pod: &Pod,
        addresses: &[IpAddr],
        with_host_ports: bool,
        annotations: Option<BTreeMap<String, String>>,
    ) -> io::Result<()> {
        let ports = pod::containers(pod).flat_map(|(_, container)| container.ports.iter().flatten());
        let ports = ports.map(|port| ContainerPort {
            host_port: port.host_port.filter(|_| with_host_ports),
            ..port.clone()
        });
        let containers = vec![Container { ports: Some(ports.collect()), ..Container::default() }];
        let pod_ips = Some(addresses.iter().map(|address| PodIP { ip: address.to_string() }).collect());
        let ObjectMeta { namespace, name, uid, labels, .. } = pod.metadata.clone();
        let record = Pod {
            metadata: ObjectMeta { namespace, name, uid, labels, annotations, ..ObjectMeta::default() },
            spec: Some(PodSpec {
                containers,
                node_name: pod::spec(pod).node_name.clone(),
                ..PodSpec::default()
            }),
            status: Some(PodStatus { pod_ips, ..PodStatus::default() }),
        };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.0.join("pods"))?;
        atomic_file::replace(&self.file(sandbox), &api::json::encode(&record)?, 0o666)
    }

    /// Waits until kube-proxy has programmed all registered sandboxes, with the current policies
    /// of `namespace`.
    pub(super) async fn sync(&self, namespace: &str) -> Result<(), SyncError> {
        let confirmed = async {
            while !self.request(namespace).await.is_ok_and(|reply| reply == "ok\n") {
                tokio::time::sleep(RETRY_DELAY).await;
            }
        };
        tokio::time::timeout(SYNC_TIMEOUT, confirmed).await.map_err(|_| match self.fault() {
            Some(fault @ (ProxyFault::Failed(_) | ProxyFault::Starting)) => SyncError::Fault(fault),
            _ => SyncError::Timeout,
        })
    }

    /// Removes a sandbox's record, without waiting for kube-proxy.
    pub(super) async fn unregister(&self, sandbox: &str) -> io::Result<()> {
        if self.file(sandbox).exists() {
            fs::remove_file(self.file(sandbox))?;
            // A kube-proxy that is down reads the directory when it starts.
            let _ = self.connect().await;
        }
        Ok(())
    }

    /// Removes the records of all sandboxes but the live ones.
    pub(super) fn retain(&self, live: &[&str]) -> io::Result<()> {
        let files =
            fs::read_dir(self.0.join("pods")).into_iter().flatten().flatten().map(|entry| entry.path());
        files
            .filter(|path| !live.iter().any(|sandbox| path.file_prefix() == Some(sandbox.as_ref())))
            .try_for_each(fs::remove_file)
    }

    /// `None` if kube-proxy does not run the pod network, and has no fault to report.
    pub(super) fn status(&self) -> Option<ProxyStatus> {
        let json = fs::read(self.0.join("status.json")).ok()?;
        Some(match serde_json::from_slice(&json) {
            Ok(StatusFile::V1(status)) => status,
            Err(error) => ProxyStatus {
                problems: vec![format!("cannot read kube-proxy's status: {error}")],
                ..ProxyStatus::default()
            },
        })
    }

    pub(super) fn fault(&self) -> Option<ProxyFault> {
        // A datagram socket is refused only if nothing listens, and does not cause a sync as a stream would.
        let probe = UnixDatagram::unbound().and_then(|socket| socket.connect(self.0.join("sync.sock")));
        if probe.is_err_and(|error| {
            matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound)
        }) {
            return Some(ProxyFault::Down);
        }
        let status = self.status()?;
        status.rules_error.map(ProxyFault::Failed).or(status.is_starting.then_some(ProxyFault::Starting))
    }

    fn file(&self, sandbox: &str) -> PathBuf {
        self.0.join(format!("pods/{sandbox}.json"))
    }

    async fn connect(&self) -> io::Result<UnixStream> {
        UnixStream::connect(self.0.join("sync.sock")).await
    }

    async fn request(&self, namespace: &str) -> io::Result<String> {
        let (mut stream, mut reply) = (self.connect().await?, String::new());
        stream.write_all(format!("{namespace}\n").as_bytes()).await?;
        stream.read_to_string(&mut reply).await.map(|_| reply)
    }
}
