//! Bounds the searches and the unread answers of each tenant.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Status;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Half of the searches that run at once.
const SLOTS: usize = 2;
const MAX_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Slots(Mutex<HashMap<String, Weak<Semaphore>>>);

/// The right to search, and then to hold the answer in memory.
pub(crate) struct Slot(OwnedSemaphorePermit);

impl Slots {
    /// The ServiceAccounts of a namespace count as one user, since its editors can create more.
    pub(crate) async fn acquire(&self, user: &str) -> Result<Slot, Status> {
        let account = user.rsplit_once(':').filter(|_| user.starts_with("system:serviceaccount:"));
        let semaphore = self.semaphore(account.map_or(user, |(namespace, _)| namespace));
        match tokio::time::timeout(MAX_WAIT, semaphore.acquire_owned()).await {
            Ok(Ok(permit)) => Ok(Slot(permit)),
            _ => Err(Status::too_many_requests("earlier history requests are still running or unread", 1)),
        }
    }

    fn semaphore(&self, tenant: &str) -> Arc<Semaphore> {
        let mut tenants = self.0.lock();
        if let Some(semaphore) = tenants.get(tenant).and_then(Weak::upgrade) {
            return semaphore;
        }
        tenants.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(SLOTS));
        tenants.insert(tenant.to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}

impl Slot {
    /// Keeps the slot until the connection has sent or dropped the answer.
    pub(crate) fn attach(self, answer: Vec<u8>) -> Bytes {
        Bytes::from_owner(Answer { bytes: answer, _permit: self.0 })
    }
}

struct Answer {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Answer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_third_request_gets_429_after_five_seconds() {
        let slots = Slots::default();
        let _held = (slots.acquire("jane").await.ok(), slots.acquire("jane").await.ok());
        let started = tokio::time::Instant::now();
        assert_eq!(slots.acquire("jane").await.err().map(|status| status.code), Some(429));
        assert!(started.elapsed() >= Duration::from_secs(5));
    }

    #[tokio::test]
    async fn unread_answers_hold_up_only_their_tenant() {
        let slots = Slots::default();
        let take = |user: &str| Some(slots.acquire(user).now_or_never()?.ok()?.attach(vec![1]));
        let mut unread = vec![take("system:serviceaccount:loud:a"), take("system:serviceaccount:loud:b")];
        assert!(unread.iter().all(Option::is_some));
        assert!(take("system:serviceaccount:loud:c").is_none());
        assert!(take("system:serviceaccount:quiet:a").is_some());
        unread.pop();
        assert!(take("system:serviceaccount:loud:c").is_some());
    }
}
