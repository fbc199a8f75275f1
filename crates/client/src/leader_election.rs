//! Leader election by a Lease object, as client-go does it: a holder renews; a
//! candidate takes over when it has seen no renewal for the lease's duration by
//! its own clock, so that clocks need not agree.

use std::time::Duration;

use api::openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use api::types::coordination::v1::{Lease, LeaseSpec};
use api::{Status, metav1};
use jiff::Timestamp;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::verbs::Client;

const DEFAULT_RENEW_DEADLINE: Duration = Duration::from_secs(10);
const DEFAULT_RETRY: Duration = Duration::from_secs(2);
/// The most by which a candidate's pause exceeds the retry period.
const JITTER_FACTOR: f64 = 1.2;

/// Leader election settings.
#[derive(Clone, Debug)]
pub struct LeaderElection {
    /// Namespace of the lease.
    pub namespace: String,
    /// Name of the lease.
    pub name: String,
    /// This candidate's unique holder identity.
    pub identity: String,
    /// A candidate waits this long after the last renewal that it saw.
    pub lease: Duration,
    /// A holder that cannot renew for this long gives up.
    pub renew_deadline: Duration,
    /// Time between tries.
    pub retry: Duration,
}

impl LeaderElection {
    /// An election in `kube-system` with upstream's times: 15, 10 and 2 seconds.
    #[must_use]
    pub fn new(name: &str, identity: &str) -> Self {
        Self {
            namespace: "kube-system".to_owned(),
            name: name.to_owned(),
            identity: identity.to_owned(),
            lease: Duration::from_secs(15),
            renew_deadline: DEFAULT_RENEW_DEADLINE,
            retry: DEFAULT_RETRY,
        }
    }

    /// Checks the times by client-go's rules.
    ///
    /// # Errors
    /// A holder could outlast its Lease, or would have no time to renew it.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.lease <= self.renew_deadline {
            Err("leaseDuration must be greater than renewDeadline")
        } else if self.renew_deadline.as_secs_f64() <= self.retry.as_secs_f64() * JITTER_FACTOR {
            Err("renewDeadline must be greater than retryPeriod*JitterFactor (1.2)")
        } else if self.retry.is_zero() {
            Err("retryPeriod must be greater than zero")
        } else {
            Ok(())
        }
    }

    /// Waits until we lead, and then renews in the background.
    pub async fn lead(
        self,
        client: &Client,
        now: impl Fn() -> Timestamp + Send + Sync + 'static,
    ) -> Leadership {
        let mut seen: Option<(Option<LeaseSpec>, Instant)> = None;
        let acquired = loop {
            let started = Instant::now();
            match self.try_until(started + self.renew_deadline, client, &mut seen, now()).await {
                Ok(true) => break started,
                Ok(false) => {}
                Err(status) => {
                    tracing::warn!(lease = %self.name, error = %status, "cannot acquire the leader lease")
                }
            }
            tokio::time::sleep(self.retry.mul_f64(rand::random_range(1.0..JITTER_FACTOR))).await;
        };
        tracing::info!(lease = %self.name, identity = %self.identity, "acquired the leader lease");
        let (stop, stopped) = oneshot::channel();
        let (lost, is_lost) = oneshot::channel();
        let client = client.clone();
        let done =
            crate::tasks::spawn_task(async move { self.hold(&client, now, acquired, stopped, lost).await });
        Leadership { stop: Some(stop), lost: is_lost, done }
    }

    async fn try_until(
        &self,
        deadline: Instant,
        client: &Client,
        seen: &mut Option<(Option<LeaseSpec>, Instant)>,
        now: Timestamp,
    ) -> Result<bool, Status> {
        let attempt = tokio::time::timeout_at(deadline, self.try_take(client, seen, now)).await;
        attempt.unwrap_or_else(|_| {
            Err(Status::new(api::Reason::Timeout, "the request to the API server timed out"))
        })
    }

    /// Time between successful renewals. They are most of an idle cluster's disk writes, so with the
    /// default times every other one is skipped. Times that an operator chose are followed exactly.
    fn renew_interval(&self) -> Duration {
        let is_default = (self.renew_deadline, self.retry) == (DEFAULT_RENEW_DEADLINE, DEFAULT_RETRY);
        if is_default { self.retry * 2 } else { self.retry }
    }

    async fn try_take(
        &self,
        client: &Client,
        seen: &mut Option<(Option<LeaseSpec>, Instant)>,
        now: Timestamp,
    ) -> Result<bool, Status> {
        let Some(mut lease) = client.find::<Lease>(&self.namespace, &self.name).await? else {
            let lease = Lease {
                metadata: metav1::ObjectMeta {
                    namespace: Some(self.namespace.clone()),
                    name: Some(self.name.clone()),
                    ..Default::default()
                },
                spec: Some(self.spec(now, now, 0)),
            };
            return match client.create(&lease).await {
                Ok(_) => Ok(true),
                Err(status) if status.reason == api::Reason::AlreadyExists => Ok(false),
                Err(status) => Err(status),
            };
        };
        let spec = lease.spec.clone().unwrap_or_default();
        let holder = spec.holder_identity.clone().unwrap_or_default();
        let changed = !matches!(seen, Some((last, _)) if *last == lease.spec);
        if changed {
            *seen = Some((lease.spec.clone(), Instant::now()));
        }
        let duration = api::time::seconds(spec.lease_duration_seconds.unwrap_or_default()).max(self.lease);
        let expired = seen.as_ref().is_some_and(|(_, at)| at.elapsed() >= duration);
        if !holder.is_empty() && holder != self.identity && !expired {
            return Ok(false);
        }
        let transitions = spec.lease_transitions.unwrap_or(0);
        let ours = holder == self.identity;
        let since = if ours { spec.acquire_time.map_or(now, |time| time.0) } else { now };
        lease.spec =
            Some(self.spec(now, since, if ours { transitions } else { transitions.saturating_add(1) }));
        match client.update(&lease).await {
            Ok(_) => Ok(true),
            Err(status) if status.reason == api::Reason::Conflict => Ok(false),
            Err(status) => Err(status),
        }
    }

    fn spec(&self, renewed: Timestamp, acquired: Timestamp, transitions: i32) -> LeaseSpec {
        LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: Some(i32::try_from(self.lease.as_secs()).unwrap_or(i32::MAX)),
            acquire_time: Some(MicroTime(acquired)),
            renew_time: Some(MicroTime(renewed)),
            lease_transitions: Some(transitions),
            ..Default::default()
        }
    }

    async fn hold(
        self,
        client: &Client,
        now: impl Fn() -> Timestamp,
        acquired: Instant,
        stopped: oneshot::Receiver<()>,
        lost: oneshot::Sender<()>,
    ) {
        tokio::select! {
            _ = stopped => self.release(client).await,
            () = self.renew(client, now, acquired) => {
                tracing::warn!(lease = %self.name, "leadership lost");
                // Nobody listening means that nobody acts as leader.
                let _ = lost.send(());
            }
        }
    }

    /// Renews until the Lease is lost. The deadline counts from when a renewal was sent, since other
    /// candidates may see it before its response arrives here.
    async fn renew(&self, client: &Client, now: impl Fn() -> Timestamp, mut renewed: Instant) {
        let mut next = renewed + self.renew_interval();
        loop {
            let deadline = renewed + self.renew_deadline;
            tokio::time::sleep_until(next.min(deadline)).await;
            let started = Instant::now();
            if started >= deadline {
                return;
            }
            next = started + self.retry / 2;
            let (mut seen, time) = (None, now());
            match self.try_until(deadline, client, &mut seen, time).await {
                Ok(true) => (renewed, next) = (started, started + self.renew_interval()),
                Ok(false) => {
                    let holder = seen.and_then(|(spec, _)| spec?.holder_identity);
                    if holder.is_some_and(|holder| holder != self.identity) {
                        return;
                    }
                }
                Err(status) => {
                    tracing::warn!(lease = %self.name, error = %status, "cannot renew the leader lease")
                }
            }
        }
    }

    /// Gives the lease up, so that another need not wait.
    async fn release(&self, client: &Client) {
        let release = || async {
            let Some(mut lease) = client.find::<Lease>(&self.namespace, &self.name).await? else {
                return Ok(());
            };
            let spec = lease.spec.get_or_insert_default();
            if spec.holder_identity.as_deref() != Some(&self.identity) {
                return Ok(());
            }
            spec.holder_identity = Some(String::new());
            spec.lease_duration_seconds = Some(1);
            client.update(&lease).await.map(drop)
        };
        let released = async {
            match release().await {
                // A renewal that was cancelled in flight has landed.
                Err(Status { reason: api::Reason::Conflict, .. }) => release().await,
                result => result,
            }
        };
        match tokio::time::timeout(Duration::from_secs(2), released).await {
            Ok(Ok(())) => {}
            Ok(Err(status)) => {
                tracing::warn!(lease = %self.name, error = %status, "cannot release the leader lease")
            }
            Err(_) => tracing::warn!(lease = %self.name, "timed out releasing the leader lease"),
        }
    }
}

/// Leadership, held until it is lost or given up.
pub struct Leadership {
    stop: Option<oneshot::Sender<()>>,
    lost: oneshot::Receiver<()>,
    done: tokio::task::JoinHandle<()>,
}

impl Leadership {
    /// Waits until leadership is lost.
    pub async fn lost(&mut self) {
        // A closed channel is as final as a message.
        let _ = (&mut self.lost).await;
    }

    /// Gives leadership up and waits until others can see it.
    pub async fn give_up(mut self) {
        if let Some(stop) = self.stop.take() {
            // The holder may have ended by itself.
            let _ = stop.send(());
        }
        if self.done.await.is_err() {
            tracing::warn!("the lease renewal task panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn election(times: [u64; 3]) -> LeaderElection {
        let [lease, renew_deadline, retry] = times.map(Duration::from_secs);
        LeaderElection { lease, renew_deadline, retry, ..LeaderElection::new("test", "a") }
    }

    #[test]
    fn times_are_validated_as_in_client_go() {
        for (times, is_valid) in [
            ([15, 10, 2], true),
            ([137, 107, 26], true),
            ([10, 10, 2], false),
            ([15, 10, 9], false),
            ([15, 0, 0], false),
            ([15, 10, 0], false),
        ] {
            assert_eq!(election(times).validate().is_ok(), is_valid, "{times:?}");
        }
    }

    #[test]
    fn a_chosen_retry_period_is_the_renewal_interval() {
        assert_eq!(election([60, 40, 5]).renew_interval(), Duration::from_secs(5));
        assert_eq!(election([15, 10, 2]).renew_interval(), Duration::from_secs(4));
    }
}
