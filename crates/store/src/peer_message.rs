//! What members send each other: raft's messages, and snapshots in parts.

use crate::codec::{Reader, Write};
use bytes::Bytes;
use prost011::Message as _;
use raft::eraftpb::Message;

const RAFT: u8 = 1;
const ASK: u8 = 2;
const PART: u8 = 3;
const GONE: u8 = 4;
const HELLO: u8 = 5;
const FULL: u8 = 6;
const RESIGNED: u8 = 7;
const REVERTED: u8 = 8;
const DIVERGED: u8 = 9;

/// A message between members.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PeerMessage {
    /// Raft's own.
    Raft(Box<Message>),
    /// Send the part of a snapshot that begins at `offset`.
    Ask { snapshot: u64, offset: u64 },
    /// That part.
    Part { snapshot: u64, offset: u64, bytes: Bytes },
    /// There is no such snapshot any more.
    Gone { snapshot: u64 },
    /// Nothing; but the transport tells with it where the sender is.
    Hello,
    /// The sender leads, its disk is full, and nobody else has more room: changes are refused.
    Full,
    /// The sender led and hears too few members to go on: another should lead.
    Resigned,
    /// The sender's log ends at `last`, before entries that it has acknowledged: its disk was reverted.
    Reverted { last: u64 },
    /// The sender leads a quorum that lacks the receiver's committed entry `index`. It only answers a
    /// fingerprint, because earlier releases close the connection on a message that they do not know.
    Diverged { index: u64 },
}

impl PeerMessage {
    pub(crate) fn encode(&self) -> Bytes {
        let mut data = Vec::new();
        match self {
            Self::Raft(message) => {
                data.reserve(message.encoded_len() + 1);
                data.u8(RAFT);
                message.encode_raw(&mut data);
            }
            Self::Ask { snapshot, offset } => {
                data.u8(ASK);
                data.u64(*snapshot);
                data.u64(*offset);
            }
            Self::Part { snapshot, offset, bytes } => {
                data.reserve(bytes.len() + 17);
                data.u8(PART);
                data.u64(*snapshot);
                data.u64(*offset);
                data.extend_from_slice(bytes);
            }
            Self::Gone { snapshot } => {
                data.u8(GONE);
                data.u64(*snapshot);
            }
            Self::Hello => data.u8(HELLO),
            Self::Full => data.u8(FULL),
            Self::Resigned => data.u8(RESIGNED),
            Self::Reverted { last } => {
                data.u8(REVERTED);
                data.u64(*last);
            }
            Self::Diverged { index } => {
                data.u8(DIVERGED);
                data.u64(*index);
            }
        }
        data.into()
    }

    pub(crate) fn decode(data: Bytes) -> Option<Self> {
        let mut reader = Reader::new(data);
        Some(match reader.u8()? {
            RAFT => Self::Raft(Box::new(Message::decode(reader.rest()).ok()?)),
            ASK => Self::Ask { snapshot: reader.u64()?, offset: reader.u64()? },
            PART => Self::Part { snapshot: reader.u64()?, offset: reader.u64()?, bytes: reader.rest() },
            GONE => Self::Gone { snapshot: reader.u64()? },
            HELLO => Self::Hello,
            FULL => Self::Full,
            RESIGNED => Self::Resigned,
            REVERTED => Self::Reverted { last: reader.u64()? },
            DIVERGED => Self::Diverged { index: reader.u64()? },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_survive_encoding() {
        let message = Message { to: 2, from: 1, term: 3, ..Message::default() };
        for letter in [
            PeerMessage::Raft(Box::new(message)),
            PeerMessage::Ask { snapshot: 1, offset: 2 },
            PeerMessage::Part { snapshot: 1, offset: 2, bytes: Bytes::from_static(b"part") },
            PeerMessage::Gone { snapshot: 1 },
            PeerMessage::Hello,
            PeerMessage::Full,
            PeerMessage::Resigned,
            PeerMessage::Reverted { last: 1 },
            PeerMessage::Diverged { index: 1 },
        ] {
            assert_eq!(PeerMessage::decode(letter.encode()), Some(letter));
        }
        assert_eq!(PeerMessage::decode(Bytes::from_static(b"\xff")), None);
    }
}
