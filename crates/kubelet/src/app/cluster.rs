//! Connects the kubelet to its cluster, and keeps the node's record of which cluster that is.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use client::checkpoint::Checkpoint;
use client::{Client, Session, cluster_id, failover};

use crate::cluster::Cluster;
use crate::cluster::api_server::ApiServer;
use crate::cluster::standalone::Standalone;
use crate::flags::Flags;

const RECORD_RETRY: Duration = Duration::from_secs(2);
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon a deleted record, or one that an earlier API server could not give, is written.
const RECORD_INTERVAL: Duration = Duration::from_mins(1);

/// The API server, or its absence.
pub(super) fn connect(
    flags: &Flags,
    name: &str,
    checkpoint: Option<Checkpoint>,
) -> anyhow::Result<Arc<dyn Cluster>> {
    let Some(kubeconfig) = &flags.kubeconfig else { return Ok(Arc::new(Standalone)) };
    let session =
        Session::from_file(kubeconfig).with_context(|| format!("kubeconfig {}", kubeconfig.display()))?;
    let beside_servers = session.servers_file.as_deref().map(cluster_id::beside);
    let record = beside_servers.unwrap_or_else(|| flags.root_dir.join(cluster_id::FILE));
    let client = Client::new(&session, "kubelet").map_err(|status| anyhow::anyhow!(status.message))?;
    let client = client.with_cluster_file(&record);
    daemon::tasks::spawn("cluster-id", keep_record(client.clone(), record));
    daemon::tasks::spawn("certificate", crate::client_certificate::report_expiry(kubeconfig.clone()));
    if let Some(file) = session.servers_file {
        let client = client.clone();
        daemon::tasks::spawn("api-servers", async move { failover::keep(&client, &file).await });
    }
    Ok(Arc::new(ApiServer::new(client.with_checkpoint(checkpoint), name)))
}

async fn keep_record(client: Client, file: PathBuf) {
    let mut has_logged = false;
    loop {
        let recorded = tokio::time::timeout(RECORD_TIMEOUT, failover::record_cluster(&client, &file)).await;
        let failure = recorded.unwrap_or_else(|elapsed| Err(elapsed.into())).err();
        if let Some(error) = failure.as_ref().filter(|_| !has_logged) {
            tracing::warn!(%error, file = %file.display(), "cannot record the cluster ID; retrying");
        }
        has_logged = failure.is_some();
        tokio::time::sleep(if failure.is_some() { RECORD_RETRY } else { RECORD_INTERVAL }).await;
    }
}
