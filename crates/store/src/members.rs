//! Who belongs to the store: a table that is part of the replicated state.
//!
//! A change of it is an entry of the raft log like any other; whether it may happen is decided
//! here, from the table alone, so that every member decides alike. Raft's own view of the members
//! is derived from the table and never kept beside it.

use crate::MemberId;
use crate::codec::{Reader, Write};
use bytes::Bytes;
use prost011::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType};

/// What a member does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It votes, and counts for the majority that a change needs.
    Voter,
    /// It follows and does not count yet; it becomes a voter by itself once it has caught up.
    Learner,
}

/// A member of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: MemberId,
    /// What people call it: the node's name.
    pub name: String,
    /// Where its raft transport is served, as the transport understands it.
    pub address: String,
    /// What it does.
    pub role: Role,
}

/// All members, ascending by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Identifies the cluster: messages of others are refused.
    pub cluster: u64,
    /// The members.
    pub list: Vec<Member>,
    /// Those that were removed, the latest last: a message that is late must not bring them back.
    pub(crate) gone: Vec<MemberId>,
}

/// How many removed members are remembered.
const MOST_GONE: usize = 100;

/// The ID of a cluster that replaces `cluster`. It keeps the upper 32 bits, by which the members of both
/// recognize each other, and is never 0 or `cluster`.
#[must_use]
pub fn successor_id(cluster: u64, random: u64) -> u64 {
    let mask = u64::from(u32::MAX);
    let lower = (random & mask).max(1);
    let lower = if lower == cluster & mask { lower % mask + 1 } else { lower };
    (cluster & !mask) | lower
}

/// A change of the members, one at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberChange {
    /// A new learner, or a known member with another name or address.
    Add { id: MemberId, name: String, address: String },
    /// A learner has caught up.
    Promote { id: MemberId },
    /// A member is gone for good.
    Remove { id: MemberId },
}

impl Members {
    /// The member with this id.
    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.list.iter().find(|member| member.id == id)
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.list.iter().filter(|member| member.role == Role::Voter)
    }

    /// Whether this member is the only one.
    pub(crate) fn is_alone(&self, id: MemberId) -> bool {
        matches!(&self.list[..], [only] if only.id == id)
    }

    /// What raft has to know.
    pub(crate) fn conf_state(&self) -> ConfState {
        let ids = |role| self.list.iter().filter(move |member| member.role == role).map(|member| member.id);
        ConfState {
            voters: ids(Role::Voter).collect(),
            learners: ids(Role::Learner).collect(),
            ..ConfState::default()
        }
    }

    /// The table after a change; nothing if it is so already, as when a change was proposed twice.
    pub(crate) fn after(&self, change: &MemberChange) -> Result<Option<Self>, &'static str> {
        let mut after = self.clone();
        match change {
            MemberChange::Add { id, .. } if self.gone.contains(id) => {
                return Err("the member was removed");
            }
            MemberChange::Add { id, name, address } => {
                let (name, address) = (name.clone(), address.clone());
                match after.list.iter_mut().find(|member| member.id == *id) {
                    Some(member) if member.name == name && member.address == address => {
                        return Ok(None);
                    }
                    Some(member) => (member.name, member.address) = (name, address),
                    None => after.list.push(Member { id: *id, name, address, role: Role::Learner }),
                }
            }
            MemberChange::Promote { id } => {
                let member = after.list.iter_mut().find(|member| member.id == *id);
                let member = member.ok_or("there is no such member")?;
                if member.role == Role::Voter {
                    return Ok(None);
                }
                member.role = Role::Voter;
            }
            MemberChange::Remove { id } if self.gone.contains(id) => return Ok(None),
            MemberChange::Remove { id } => {
                let before = after.list.len();
                after.list.retain(|member| member.id != *id);
                if after.list.len() == before {
                    return Err("there is no such member");
                }
                if after.voters().next().is_none() {
                    return Err("the last voting member cannot be removed");
                }
                after.gone.push(*id);
                let forgotten = after.gone.len().saturating_sub(MOST_GONE);
                after.gone.drain(..forgotten);
            }
        }
        after.list.sort_unstable_by_key(|member| member.id);
        Ok(Some(after))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut data = Vec::new();
        data.u8(1);
        data.u64(self.cluster);
        data.u32(self.gone.len() as u32);
        self.gone.iter().for_each(|id| data.u64(*id));
        for member in &self.list {
            data.u64(member.id);
            data.u8(u8::from(member.role == Role::Learner));
            data.bytes(member.name.as_bytes());
            data.bytes(member.address.as_bytes());
        }
        data
    }

    pub(crate) fn decode(data: Bytes) -> Option<Self> {
        let mut reader = Reader::new(data);
        if reader.u8()? != 1 {
            return None;
        }
        let mut members = Self { cluster: reader.u64()?, ..Self::default() };
        for _ in 0..reader.u32()? {
            members.gone.push(reader.u64()?);
        }
        while !reader.is_empty() {
            members.list.push(Member {
                id: reader.u64()?,
                role: if reader.u8()? == 0 { Role::Voter } else { Role::Learner },
                name: text(&mut reader)?,
                address: text(&mut reader)?,
            });
        }
        Some(members)
    }
}

fn text(reader: &mut Reader) -> Option<String> {
    String::from_utf8(reader.bytes()?.into()).ok()
}

impl MemberChange {
    /// The log entry that makes the change; whoever waits for it knows it by its ticket.
    pub(crate) fn to_entry(&self, members: &Members, ticket: u64) -> Entry {
        let (kind, node_id) = match self {
            // A voter that only moves stays one.
            Self::Add { id, .. } => match members.get(*id).map(|member| member.role) {
                Some(Role::Voter) => (ConfChangeType::AddNode, *id),
                _ => (ConfChangeType::AddLearnerNode, *id),
            },
            Self::Promote { id } => (ConfChangeType::AddNode, *id),
            Self::Remove { id } => (ConfChangeType::RemoveNode, *id),
        };
        let mut single = ConfChangeSingle { node_id, ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        let raft = ConfChangeV2 { changes: vec![single], ..ConfChangeV2::default() };
        let mut entry =
            Entry { data: raft.encode_to_vec(), context: self.encode(ticket), ..Entry::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        entry
    }

    /// Reads an entry back: raft's part, the change, and its ticket.
    pub(crate) fn from_entry(entry: &Entry) -> Option<(ConfChangeV2, Self, u64)> {
        let raft = ConfChangeV2::decode(&entry.data[..]).ok()?;
        let mut reader = Reader::new(Bytes::copy_from_slice(&entry.context));
        let (ticket, kind, id) = (reader.u64()?, reader.u8()?, reader.u64()?);
        let change = match kind {
            1 => Self::Add { id, name: text(&mut reader)?, address: text(&mut reader)? },
            2 => Self::Promote { id },
            3 => Self::Remove { id },
            _ => return None,
        };
        Some((raft, change, ticket))
    }

    fn encode(&self, ticket: u64) -> Vec<u8> {
        let mut data = Vec::new();
        data.u64(ticket);
        match self {
            Self::Add { id, name, address } => {
                data.u8(1);
                data.u64(*id);
                data.bytes(name.as_bytes());
                data.bytes(address.as_bytes());
            }
            Self::Promote { id } => {
                data.u8(2);
                data.u64(*id);
            }
            Self::Remove { id } => {
                data.u8(3);
                data.u64(*id);
            }
        }
        data
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(id: MemberId) -> MemberChange {
        MemberChange::Add { id, name: format!("node-{id}"), address: format!("10.0.0.{id}:6443") }
    }

    fn grown(changes: &[MemberChange]) -> Members {
        let alone = Members {
            cluster: 7,
            list: vec![Member { id: 1, name: "node-1".into(), address: "a".into(), role: Role::Voter }],
            gone: Vec::new(),
        };
        changes.iter().fold(alone, |members, change| members.after(change).unwrap().unwrap())
    }

    #[test]
    fn a_member_begins_as_learner_and_is_promoted() {
        let members = grown(&[add(3), add(2), MemberChange::Promote { id: 3 }]);
        let conf = members.conf_state();
        assert_eq!((conf.voters, conf.learners), (vec![1, 3], vec![2]));
        assert_eq!(Members::decode(members.encode().into()), Some(members));
    }

    #[test]
    fn what_may_not_happen_changes_nothing() {
        let members = grown(&[add(2)]);
        for change in [add(2), MemberChange::Promote { id: 1 }] {
            assert_eq!(members.after(&change), Ok(None), "{change:?}");
        }
        for change in
            [MemberChange::Promote { id: 9 }, MemberChange::Remove { id: 9 }, MemberChange::Remove { id: 1 }]
        {
            assert!(members.after(&change).is_err(), "{change:?}");
        }
    }

    #[test]
    fn who_was_removed_does_not_come_back() {
        let members = grown(&[add(2), MemberChange::Remove { id: 2 }]);
        assert!(members.after(&add(2)).is_err());
        assert_eq!(Members::decode(members.encode().into()), Some(members));
    }

    #[test]
    fn a_successor_has_another_id_with_the_same_upper_half() {
        for (cluster, random) in
            [(0, 0), (1, 0), (0x7_0000_0005, 0x9_0000_0005), (u64::MAX, u64::MAX), (9, 4)]
        {
            let id = successor_id(cluster, random);
            assert!(id != 0 && id != cluster && id >> 32 == cluster >> 32, "{cluster:x}: {id:x}");
        }
    }

    #[test]
    fn changes_survive_the_log() {
        let members = grown(&[add(2)]);
        let moved = MemberChange::Add { id: 1, name: "node-1".into(), address: "b".into() };
        for (change, kind) in [
            (add(3), ConfChangeType::AddLearnerNode),
            (moved, ConfChangeType::AddNode),
            (MemberChange::Promote { id: 2 }, ConfChangeType::AddNode),
            (MemberChange::Remove { id: 2 }, ConfChangeType::RemoveNode),
        ] {
            let (raft, read, ticket) = MemberChange::from_entry(&change.to_entry(&members, 77)).unwrap();
            assert_eq!((read, ticket, raft.changes[0].change_type()), (change, 77, kind));
        }
    }
}
