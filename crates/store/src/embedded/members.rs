//! Who belongs to the store, its leases, and the times of its revisions: what is asked of the member
//! in this process and is not part of [`Store`].

use super::{Command, Embedded, Input};
use crate::members::{MemberChange, Members};
use crate::status::Progress;
use crate::{LeaseId, LeaseStatus, MemberId, StoreError};
use std::time::Duration;
use tokio::sync::oneshot;

impl Embedded {
    /// The members, as far as this one knows.
    pub fn members(&self) -> Members {
        self.shared.read().as_ref().map(|shared| shared.members.lock().clone()).unwrap_or_default()
    }

    /// How far each member is, if this one leads; else nothing.
    pub fn progress(&self) -> Vec<Progress> {
        let progress = self.status.progress().into_iter();
        progress.map(|(member, lag, is_active)| Progress { member, lag, is_active }).collect()
    }

    /// Takes a new member in. It begins as a learner and votes once it has caught up. A known member
    /// gets another name or address.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if it is there already; otherwise as of a change.
    pub async fn add_member(&self, id: MemberId, name: &str, address: &str) -> Result<(), StoreError> {
        let (name, address) = (name.to_owned(), address.to_owned());
        self.change_members(MemberChange::Add { id, name, address }).await
    }

    /// Takes a new member in, under an id that nobody had before; gives the id.
    ///
    /// # Errors
    /// As of a change.
    pub async fn invite_member(&self, name: &str, address: &str) -> Result<MemberId, StoreError> {
        let id = ((self.host.random)() >> 1).max(1);
        self.add_member(id, name, address).await.map(|()| id)
    }

    /// Lets another member lead.
    ///
    /// # Errors
    /// This member does not lead.
    pub async fn move_leader(&self, to: MemberId) -> Result<(), StoreError> {
        let (reply, answer) = oneshot::channel();
        self.inbox.push(Input::MoveLeader { to, reply }, 0).map_err(|_| self.stopped())?;
        self.patiently(answer).await?.ok_or(StoreError::NoLeader)
    }

    /// Lets another member lead, if this one does: it is about to go.
    pub fn yield_leadership(&self) {
        // A closed store leads nobody.
        let _ = self.inbox.push(Input::Yield, 0);
    }

    /// The newest revision that this member has; others may have newer ones.
    pub fn revision(&self) -> u64 {
        self.shared.read().as_ref().map_or(0, |shared| shared.mvcc.revision())
    }

    /// The newest revision at a time of day, in milliseconds since 1970, as finely as it was noted;
    /// nothing if history does not reach back so far.
    pub fn revision_at(&self, unix_millis: u64) -> Option<u64> {
        let shared = self.shared.read().clone()?;
        let revision = shared.marks.lock().revision_at(unix_millis);
        revision.filter(|revision| *revision >= shared.mvcc.compacted())
    }

    /// Whether this member, as the leader, has stopped `member` for committed writes that the others lack. A
    /// restart forgets it.
    pub fn has_diverged(&self, member: MemberId) -> bool {
        self.status.has_diverged(member)
    }

    /// Whether changes are refused because the disk is full.
    pub fn is_disk_full(&self) -> bool {
        let free = (self.config.free_space)(&self.config.data_dir);
        free.is_ok_and(|free| free < self.config.min_free)
    }

    /// Whether changes are refused because the data directory no longer holds the files that this member has
    /// open. Reads and backups go on.
    pub fn has_lost_files(&self) -> bool {
        self.anchor.as_ref().is_some_and(|anchor| anchor.has_lost_files(self.host.clock.monotonic()))
    }

    /// All leases, ascending.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn leases(&self) -> Result<Vec<LeaseId>, StoreError> {
        self.confirm().await?;
        Ok(self.shared()?.leases.lock().ids())
    }

    /// Creates a lease with an id of the caller's; 0 chooses one.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if the id is taken; otherwise as of a change.
    pub async fn lease_grant_as(&self, id: LeaseId, ttl: Duration) -> Result<LeaseStatus, StoreError> {
        let seconds = ttl.as_secs();
        if seconds == 0 {
            return Err(StoreError::Invalid("a lease's TTL must be at least one second"));
        }
        // etcd's ids are signed and positive.
        let id = if id == 0 { ((self.host.random)() >> 1).max(1) } else { id };
        self.submit(Command::LeaseGrant { id, seconds }).await?;
        let granted = Duration::from_secs(seconds);
        Ok(LeaseStatus { id, granted, remaining: granted, keys: Vec::new() })
    }

    /// Removes a member for good; its directory is of no use any more.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] if there is no such member, or it is the last that votes; otherwise as
    /// of a change.
    pub async fn remove_member(&self, id: MemberId) -> Result<(), StoreError> {
        self.change_members(MemberChange::Remove { id }).await
    }

    async fn change_members(&self, change: MemberChange) -> Result<(), StoreError> {
        let (reply, answer) = oneshot::channel();
        self.inbox.push(Input::Change { change, reply }, 0).map_err(|_| self.stopped())?;
        self.patiently(answer).await?.ok_or(StoreError::OutcomeUnknown)?;
        // Whoever asks this member next finds the change. It was made, whatever becomes of this.
        let _ = self.confirm().await;
        Ok(())
    }
}
