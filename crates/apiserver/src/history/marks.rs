//! Stored positions in the history, which say where it is incomplete.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};
use jiff::Timestamp;
use store::{KeyValue, StoreError};

use super::author::RecordError;
use super::keys::is_within;
use crate::request::Address;

const FORMAT: u8 = 1;
/// The mark that holds for every namespace.
pub(super) const ALL: &str = "*";
/// The mark up to which revisions were spilled.
pub(super) const END: &str = "+";

/// A revision and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mark {
    pub(super) revision: u64,
    pub(super) time: Timestamp,
}

impl Mark {
    /// Format, revision and Unix milliseconds.
    pub(super) fn encode(self) -> Vec<u8> {
        let mut data = vec![FORMAT];
        data.put_u64(self.revision);
        data.put_i64(self.time.as_millisecond());
        data
    }

    pub(super) fn decode(mut data: &[u8]) -> Result<Self, RecordError> {
        RecordError::check_format(&mut data, FORMAT)?;
        let revision = data.try_get_u64().ok();
        let time = data.try_get_i64().ok().and_then(|millis| Timestamp::from_millisecond(millis).ok());
        revision.zip(time).map(|(revision, time)| Self { revision, time }).ok_or(RecordError::Damaged)
    }
}

/// The marks of one tier, each with the revision of its key. Under a namespace's name, a mark is the
/// newest change that the namespace has lost.
#[derive(Default)]
pub(super) struct Marks(BTreeMap<String, (Mark, u64)>);

impl Marks {
    /// A mark's name follows the first `prefix_length` bytes of its key.
    pub(super) fn decode(kvs: &[KeyValue], prefix_length: usize) -> Result<Self, StoreError> {
        let mut marks = BTreeMap::new();
        for kv in kvs {
            let name = String::from_utf8_lossy(kv.key.get(prefix_length..).unwrap_or_default());
            let mark = Mark::decode(&kv.value).map_err(|error| error.at(&kv.key))?;
            marks.insert(name.into_owned(), (mark, kv.mod_revision));
        }
        Ok(Self(marks))
    }

    pub(super) fn get(&self, name: &str) -> Option<Mark> {
        self.0.get(name).map(|(mark, _)| *mark)
    }

    /// 0 if there is no such mark.
    pub(super) fn written_at(&self, name: &str) -> u64 {
        self.0.get(name).map_or(0, |(_, revision)| *revision)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, Mark)> {
        self.0.iter().map(|(name, (mark, _))| (name.as_str(), *mark))
    }

    /// The losses of single namespaces that concern `address`.
    pub(super) fn losses<'a>(&'a self, address: &'a Address) -> impl Iterator<Item = (&'a str, Mark)> {
        self.iter().filter(move |&(name, _)| name != ALL && name != END && is_within(address, name))
    }

    /// The position after which the tier has all of its changes at `address`.
    pub(super) fn complete_after(&self, address: &Address) -> Option<Mark> {
        Some(self.losses(address).map(|(_, mark)| mark).fold(self.get(ALL)?, Mark::max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_is_stable() {
        let mark = Mark { revision: 7, time: Timestamp::from_millisecond(0x0102).unwrap() };
        let stored = b"\x01\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\x02";
        assert_eq!(mark.encode(), stored);
        assert_eq!(Mark::decode(stored), Ok(mark));
        assert_eq!(Mark::decode(&stored[..16]), Err(RecordError::Damaged));
        assert_eq!(Mark::decode(&[2]), Err(RecordError::NewerFormat(2)));
    }
}
