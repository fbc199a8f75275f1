//! Locates members in compact JSON without decoding it, for responses that copy only parts.

use std::ops::Range;

use super::reader::value_end;

/// Byte ranges in an object's JSON.
#[derive(Clone, Debug)]
pub(crate) struct Outline {
    /// The value of `metadata`.
    pub(crate) metadata: Range<usize>,
    /// The member `managedFields` with the comma before it; empty if there is none.
    pub(crate) managed_fields: Range<usize>,
}

impl Outline {
    /// `first` is the offset of `resourceVersion`, the first member of `metadata`.
    pub(super) fn scan(json: &[u8], first: usize) -> Option<Self> {
        let (mut start, mut managed_fields) = (first, first..first);
        loop {
            let end = member_end(json, start)?;
            if json[start..].starts_with(b"\"managedFields\"") {
                managed_fields = start - 1..end;
            }
            start = end + 1;
            if *json.get(end)? == b'}' {
                return Some(Self { metadata: first - 1..start, managed_fields });
            }
        }
    }

    /// The bytes of `range`, which includes `metadata`, before and after `managedFields`.
    pub(crate) fn around_managed_fields<'a>(&self, json: &'a [u8], range: Range<usize>) -> [&'a [u8]; 2] {
        [&json[range.start..self.managed_fields.start], &json[self.managed_fields.end..range.end]]
    }
}

/// The offset after the `"name":value` that begins at `start`.
pub(crate) fn member_end(json: &[u8], start: usize) -> Option<usize> {
    value_end(json, value_end(json, start)? + 1)
}
