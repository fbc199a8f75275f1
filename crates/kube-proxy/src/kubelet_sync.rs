//! The directory shared with the kubelet (`--pod-network-dir`).
//!
//! | File | Writer | Content |
//! |---|---|---|
//! | `pods/SANDBOX.json` | kubelet | A v1 Pod with its labels, ports, IPs and bridge port, while its sandbox exists |
//! | `sync.sock` | kube-proxy | Reads a namespace and a newline; replies `ok` once `pods/` is programmed |
//! | `status.json` | kube-proxy | [`Status`], which the kubelet publishes on the Node |

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::types::core::v1::Pod;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};

/// The state of the rules, and of the pod network as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, tag = "version", rename = "v1", rename_all = "camelCase")]
pub(crate) struct Status {
    /// Whether the first sync is still to come.
    pub(crate) is_starting: bool,
    /// The error of the last sync, also across a restart.
    pub(crate) rules_error: Option<String>,
    /// A sentence for each fault of the pod network, with its remedy.
    pub(crate) problems: Vec<String>,
    pub(crate) wireguard_public_key: Option<String>,
    /// Addresses that the built-in network may use, apart from those of this node's Pods.
    pub(crate) built_in_cidrs: Vec<String>,
    /// Ranges that overlap this node's pod CIDRs, and that a CNI plugin uses on other nodes.
    pub(crate) foreign_cidrs: Vec<String>,
    /// The Nodes that claim those ranges.
    pub(crate) foreign_nodes: Vec<String>,
}

#[derive(Clone, Debug)]
pub(crate) struct SharedDirectory {
    path: PathBuf,
    runs_pod_network: bool,
    /// The current status, and whether the file has it.
    status: Arc<Mutex<(Status, bool)>>,
}

impl SharedDirectory {
    /// Opens the directory, and records that kube-proxy is starting.
    pub(crate) fn create(path: &Path, runs_pod_network: bool) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path.join("pods"))?;
        let json = fs::read(path.join("status.json")).unwrap_or_default();
        let mut status: Status = serde_json::from_slice(&json).unwrap_or_default();
        if !runs_pod_network {
            status = Status { rules_error: status.rules_error, ..Status::default() };
        }
        let directory =
            Self { path: path.to_owned(), runs_pod_network, status: Arc::new(Mutex::new((status, false))) };
        directory.update_status(|status| status.is_starting = true);
        Ok(directory)
    }

    pub(crate) fn listen(&self) -> io::Result<UnixListener> {
        let path = self.path.join("sync.sock");
        atomic_file::remove(&path)?;
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).map(|()| listener)
    }

    /// The Pods that have a sandbox on this node. A malformed file is logged and skipped.
    pub(crate) fn pods(&self) -> io::Result<Vec<Pod>> {
        let mut pods = Vec::new();
        for entry in fs::read_dir(self.path.join("pods"))? {
            let path = entry?.path();
            if path.extension().is_none_or(|extension| extension != "json") {
                continue;
            }
            match fs::read(&path).map(|json| api::json::decode(&json)) {
                Ok(Ok(pod)) => pods.push(pod),
                Ok(Err(error)) => tracing::error!(file = %path.display(), %error, "skipping a malformed Pod"),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(pods)
    }

    /// Changes the status. A failed write is logged, and repeated by the next call.
    pub(crate) fn update_status(&self, change: impl FnOnce(&mut Status)) {
        let mut guard = self.status.lock();
        let (status, is_written) = &mut *guard;
        let before = status.clone();
        change(status);
        if *status != before || !*is_written {
            let written = self.write_status(status);
            *is_written = written
                .inspect_err(|error| tracing::error!(%error, "cannot write the status for the kubelet"))
                .is_ok();
        }
    }

    fn write_status(&self, status: &Status) -> io::Result<()> {
        let path = self.path.join("status.json");
        // The kubelet reports on the pod network only while the file exists.
        if !self.runs_pod_network && *status == Status::default() {
            return atomic_file::remove(&path);
        }
        atomic_file::replace(&path, &serde_json::to_vec(status)?, 0o666)
    }
}

/// Reads a sync request: the namespace of a new Pod, or nothing after a Pod's removal.
pub(crate) async fn read_request(stream: &mut UnixStream) -> io::Result<String> {
    let mut line = String::new();
    BufReader::new(stream.take(256)).read_line(&mut line).await?;
    Ok(line.trim().to_owned())
}

/// Whether the kubelet still waits for the reply to a request that was read.
pub(crate) fn is_awaited(stream: &UnixStream) -> bool {
    stream.try_read(&mut [0]).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

/// Tells the kubelet that its Pod may start.
pub(crate) async fn acknowledge(mut stream: UnixStream) {
    // A kubelet that has stopped waiting asks again.
    let _ = stream.write_all(b"ok\n").await;
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test]
    async fn a_request_is_awaited_until_the_kubelet_closes_it() {
        let (mut kubelet, mut request) = UnixStream::pair().expect("a pair");
        kubelet.write_all(b"default\n").await.expect("written");
        assert_eq!(read_request(&mut request).await.expect("read"), "default");
        assert!(is_awaited(&request));
        drop(kubelet);
        request.readable().await.expect("closed");
        assert!(!is_awaited(&request));
    }

    #[test]
    fn an_error_outlives_a_restart_until_a_sync_succeeds() {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("status.json");
        let first = SharedDirectory::create(dir.path(), false).expect("created");
        first.update_status(|status| {
            (status.is_starting, status.rules_error) = (false, Some("nft failed".to_owned()))
        });
        let second = SharedDirectory::create(dir.path(), false).expect("opened");
        let file: Value = serde_json::from_slice(&fs::read(&path).expect("read")).expect("JSON");
        let fields = ["version", "problems", "isStarting", "rulesError"].map(|name| &file[name]);
        assert_eq!(json!(fields), json!(["v1", [], true, "nft failed"]));
        second.update_status(|status| (status.is_starting, status.rules_error) = (false, None));
        assert!(!path.exists());
    }
}
