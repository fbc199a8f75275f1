//! Adds the history record to the transaction of a write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daemon::{Clock, Shutdown, tasks};
use store::{Embedded, Operation, Store, StoreError, Txn};
use tokio::sync::Semaphore;

use super::archive::{Archive, Content, Retention};
use super::author::{Author, WriteKind};
use super::revisions::Revisions;
use crate::request::{Address, Caller, client};
use crate::storage::encryption::Encryption;
use crate::storage::stored::Stored;

const CONCURRENT_SEARCHES: usize = 4;
const MIN_EXPIRY_PERIOD: Duration = Duration::from_millis(200);
const MAX_EXPIRY_PERIOD: Duration = Duration::from_secs(15);

/// A write of one object.
pub(crate) struct Write<'a> {
    pub(crate) kind: WriteKind,
    pub(crate) caller: &'a Caller,
    pub(crate) address: &'a Address,
    pub(crate) before: Option<&'a Stored>,
    /// The value that is stored.
    pub(crate) after: Option<&'a Bytes>,
}

/// The change history of one API server.
pub(crate) struct History {
    pub(crate) revisions: Revisions,
    pub(super) archive: Archive,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) searches: Semaphore,
}

impl History {
    /// `store` is the backend below encryption; `member` is the same store, if it is embedded.
    pub(crate) fn new(
        store: Arc<dyn Store>,
        member: Option<Arc<Embedded>>,
        encryption: Option<Arc<Encryption>>,
        retention: Retention,
        clock: Arc<dyn Clock>,
    ) -> Self {
        // Outside the watch cache's range if possible; in etcd, only the configured prefix is writable.
        let root = if member.is_some() { "#" } else { "/registry/#" };
        Self {
            archive: Archive::new(
                Arc::clone(&store),
                encryption.clone(),
                format!("{root}change:"),
                retention,
            ),
            revisions: Revisions { store, member, encryption, author_key: format!("{root}by").into() },
            clock,
            searches: Semaphore::new(CONCURRENT_SEARCHES),
        }
    }

    /// Appends the record of `write` to the transaction's success branch.
    pub(crate) fn record(&self, write: &Write<'_>, txn: &mut Txn) -> Result<(), StoreError> {
        let Caller { user, field_manager } = write.caller;
        let client = client::of(user);
        let product = || client.user_agent.as_ref()?.to_str().ok()?.split(['/', ' ']).next();
        let author = Author {
            kind: write.kind,
            time: self.clock.now(),
            user: user.name.as_str(),
            impersonator: client.impersonator.as_ref().map_or("", |user| &user.name),
            client: match field_manager.as_str() {
                // The gRPC library's default agent identifies no program.
                "" => product().filter(|product| *product != "tonic").unwrap_or_default(),
                manager => manager,
            },
        };
        txn.success.push(Operation::put(self.revisions.author_key.clone(), author.encode()));
        let kind = &write.address.kind;
        if !author.is_person() || self.archive.retention.age.is_zero() || is_ephemeral(kind) {
            return Ok(());
        }
        let mut content = Content::default();
        if !(kind.group.is_empty() && kind.resource == "secrets") {
            content.before = write.before.map(|stored| stored.json.clone()).unwrap_or_default();
            content.after = write.after.cloned().unwrap_or_default();
        }
        txn.success.push(self.archive.put(&write.address.key(), &author, content, self.clock.monotonic())?);
        Ok(())
    }

    /// Enforces the archive's limits until shutdown.
    pub(crate) fn start_expiry(self: Arc<Self>, shutdown: Shutdown) {
        tasks::spawn("history-expiry", async move {
            tokio::select! {
                () = shutdown.begun() => {}
                () = self.expire_periodically() => {}
            }
        });
    }

    async fn expire_periodically(&self) {
        let period = match self.archive.retention.age {
            Duration::ZERO => MAX_EXPIRY_PERIOD,
            age => (age / 100).clamp(MIN_EXPIRY_PERIOD, MAX_EXPIRY_PERIOD),
        };
        loop {
            let status = self.revisions.member.as_ref().map(|member| member.status());
            if status.is_none_or(|status| status.leader == status.member)
                && let Err(error) = self.archive.expire(self.clock.now()).await
            {
                tracing::warn!(%error, "cannot delete expired history entries");
            }
            tokio::time::sleep(period).await;
        }
    }
}

/// Events and Leases are never archived, and are searched only on request.
pub(super) fn is_ephemeral(kind: &resources::Descriptor) -> bool {
    matches!((&*kind.storage.0, &*kind.storage.1), ("", "events") | ("coordination.k8s.io", "leases"))
}
