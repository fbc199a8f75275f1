//! A member whose disk was reverted, as by a VM snapshot, gets its lost entries again.
//!
//! A leader remembers how far each follower has acknowledged, and raft-rs panics on a follower that has less.
//! Forgetting that progress is safe: every new leader starts without it.

use super::Driver;
use crate::MemberId;
use crate::peer_message::PeerMessage;
use raft::eraftpb::Message;

impl Driver {
    /// A heartbeat commits only what this member has acknowledged.
    pub(super) fn check_for_lost_entries(&mut self, heartbeat: &mut Message) {
        let last = self.raw.raft.raft_log.last_index();
        if heartbeat.commit <= last {
            return;
        }
        if !std::mem::replace(&mut self.has_logged_revert, true) {
            tracing::warn!(
                last,
                acknowledged = heartbeat.commit,
                "this member's disk has lost writes, as after a revert to a snapshot; fetching them from the leader"
            );
        }
        // The end of this log may be entries that were never committed.
        heartbeat.commit = 0;
        self.parts.transport.send(heartbeat.from, PeerMessage::Reverted { last }.encode());
    }

    /// Makes the leader find out anew where a follower's log matches its own.
    pub(super) fn replicate_again(&mut self, member: MemberId, last: u64) {
        if self.is_leader()
            && let Some(progress) = self.raw.raft.mut_prs().get_mut(member)
            && progress.matched > last
        {
            progress.matched = 0;
            progress.become_probe();
            progress.next_idx = last + 1;
        }
    }
}
