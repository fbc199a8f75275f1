//! Pauses the scheduler and the controllers by holding their leader election Leases. Otherwise the garbage
//! collector would delete objects whose owners are not copied yet, and Deployments would roll out.

use std::time::Duration;

use anyhow::Context as _;
use api::types::coordination::v1::Lease;
use client::verbs::target;
use client::{Client, Patch, WriteOptions};
use serde_json::json;

const LEASES: [&str; 2] = ["kube-controller-manager", "kube-scheduler"];
const HOLDER: &str = "kubeadm-migrate";
/// A leader stops within its renew deadline.
const HANDOVER: Duration = Duration::from_secs(11);

/// The pause outlasts this process, so that an interrupted migration can be resumed.
pub(super) async fn pause(client: &Client) -> anyhow::Result<()> {
    set_holder(client, HOLDER, i32::MAX)
        .await
        .context("cannot pause the controllers, which must use leader election")?;
    tokio::time::sleep(HANDOVER).await;
    Ok(())
}

pub(super) async fn resume(client: &Client) -> anyhow::Result<()> {
    set_holder(client, "", 1).await.context("cannot resume the controllers")
}

pub(super) async fn is_paused(client: &Client) -> anyhow::Result<bool> {
    let lease = client.find::<Lease>("kube-system", LEASES[1]).await?;
    Ok(lease.and_then(|lease| lease.spec?.holder_identity).is_some_and(|holder| holder == HOLDER))
}

async fn set_holder(client: &Client, holder: &str, seconds: i32) -> anyhow::Result<()> {
    let patch = Patch::Merge(json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": seconds}}));
    for name in LEASES {
        client.patch_json(target::<Lease>("kube-system", name), &patch, &WriteOptions::default()).await?;
    }
    Ok(())
}
