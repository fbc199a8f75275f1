//! The Lease `kube-system/kubeadm-lock`, which lets one `kubeadm apply` or `upgrade apply` run at a time.
//!
//! No clocks are compared: a Lease has expired once it was seen unchanged for its duration.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use api::metav1::ObjectMeta;
use api::types::coordination::v1::{Lease, LeaseSpec};
use client::Client;

pub(crate) const NAMESPACE: &str = "kube-system";
pub(crate) const NAME: &str = "kubeadm-lock";
/// The variable in which `kubeadm apply` tells the commands that it runs that it holds the lock.
pub(crate) const HOLDER_VARIABLE: &str = "KUBEADM_LOCK_HOLDER";
const RENEW_INTERVAL: Duration = Duration::from_secs(4);
/// The number of missed renewals after which the Lease has expired.
const MISSED_RENEWALS: u32 = 10;

/// A way to the Lease.
pub(crate) trait LeaseApi {
    async fn read(&self) -> anyhow::Result<Option<Lease>>;

    /// Creates the Lease, or replaces the version that it names.
    async fn write(&self, lease: &Lease) -> anyhow::Result<()>;
}

impl LeaseApi for Client {
    async fn read(&self) -> anyhow::Result<Option<Lease>> {
        Ok(self.find(NAMESPACE, NAME).await?)
    }

    async fn write(&self, lease: &Lease) -> anyhow::Result<()> {
        if lease.metadata.resource_version.is_some() {
            self.update(lease).await?
        } else {
            self.create(lease).await?
        };
        Ok(())
    }
}

/// Runs `work` while `holder` has the lock. If the lock passes to another, the work is dropped.
pub(crate) async fn hold<T>(
    api: &impl LeaseApi,
    holder: &str,
    say: &dyn Fn(&str),
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let free = wait_until_free(api, holder, say).await?;
    api.write(&held_by(free, Some(holder)))
        .await
        .context("cannot take the cluster's lock; nothing was changed")?;
    let outcome = tokio::select! {
        outcome = Box::pin(work) => outcome,
        other = renew(api, holder) => Err(anyhow!("the cluster's lock has passed to {other}; this command stops")),
    };
    release(api, holder).await;
    outcome
}

/// Returns the Lease once no other than `holder` has it. It is an error if another keeps renewing it.
pub(crate) async fn wait_until_free(
    api: &impl LeaseApi,
    holder: &str,
    say: &dyn Fn(&str),
) -> anyhow::Result<Option<Lease>> {
    let read = async || api.read().await.context("cannot read the cluster's lock");
    let first = read().await?;
    let Some(other) = holder_of(first.as_ref()).filter(|other| *other != holder) else { return Ok(first) };
    say(&format!("[lock] Checking whether {other:?} is still running"));
    for _ in 0..MISSED_RENEWALS {
        tokio::time::sleep(RENEW_INTERVAL).await;
        let current = read().await?;
        let Some(other) = holder_of(current.as_ref()) else { return Ok(current) };
        ensure!(
            current == first,
            "{other:?} is changing the cluster; nothing was changed. Try again when it ends"
        );
    }
    Ok(first)
}

/// Frees the lock if `holder` has it. After a failure it expires by itself.
pub(crate) async fn release(api: &impl LeaseApi, holder: &str) {
    // A renewal that was dropped may still arrive, and make the first attempt conflict.
    for _ in 0..2 {
        let Ok(lease) = api.read().await else { return };
        if holder_of(lease.as_ref()) != Some(holder) || api.write(&held_by(lease, None)).await.is_ok() {
            return;
        }
    }
}

/// Renews the Lease until it has another holder, and returns that. API servers restart meanwhile.
async fn renew(api: &impl LeaseApi, holder: &str) -> String {
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;
        let Ok(lease) = api.read().await else { continue };
        match holder_of(lease.as_ref()) {
            Some(current) if current == holder => {}
            other => return format!("{:?}", other.unwrap_or("another command")),
        }
        if let Err(error) = api.write(&held_by(lease, Some(holder))).await {
            tracing::debug!(error = format!("{error:#}"), "the lock was not renewed");
        }
    }
}

fn holder_of(lease: Option<&Lease>) -> Option<&str> {
    lease?.spec.as_ref()?.holder_identity.as_deref().filter(|holder| !holder.is_empty())
}

/// The next version of the Lease. Each write counts as a transition, so that it changes the object.
fn held_by(lease: Option<Lease>, holder: Option<&str>) -> Lease {
    let Lease { metadata, spec } = lease.unwrap_or_default();
    let writes = spec.and_then(|spec| spec.lease_transitions).unwrap_or(0);
    Lease {
        metadata: ObjectMeta {
            name: Some(NAME.to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            ..metadata
        },
        spec: Some(LeaseSpec {
            holder_identity: holder.map(str::to_owned),
            lease_duration_seconds: i32::try_from((RENEW_INTERVAL * MISSED_RENEWALS).as_secs()).ok(),
            lease_transitions: Some(writes.checked_add(1).unwrap_or(0)),
            ..LeaseSpec::default()
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    impl LeaseApi for RefCell<Option<Lease>> {
        async fn read(&self) -> anyhow::Result<Option<Lease>> {
            Ok(self.borrow().clone())
        }

        async fn write(&self, lease: &Lease) -> anyhow::Result<()> {
            self.replace(Some(lease.clone()));
            Ok(())
        }
    }

    async fn work(api: &RefCell<Option<Lease>>, holder: &str, from: u64, seconds: u64) -> anyhow::Result<()> {
        tokio::time::sleep(Duration::from_secs(from)).await;
        let work = async {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(())
        };
        hold(api, holder, &|_| {}, work).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_holder_excludes_others_and_a_dead_one_does_not() {
        let api = RefCell::new(Some(held_by(None, Some("killed"))));
        let (first, second) = tokio::join!(work(&api, "first", 0, 600), work(&api, "second", 300, 1));
        assert!(
            first.is_ok() && second.unwrap_err().to_string().contains("\"first\" is changing the cluster")
        );
        assert_eq!(holder_of(api.borrow().as_ref()), None);
    }

    #[tokio::test(start_paused = true)]
    async fn work_stops_when_the_lock_has_passed_to_another() {
        let api = RefCell::new(None);
        let take = async {
            tokio::time::sleep(Duration::from_secs(9)).await;
            api.replace(Some(held_by(None, Some("second"))));
        };
        let (first, ()) = tokio::join!(work(&api, "first", 0, 600), take);
        assert!(first.unwrap_err().to_string().contains("passed to \"second\""));
        assert_eq!(holder_of(api.borrow().as_ref()), Some("second"));
    }
}
