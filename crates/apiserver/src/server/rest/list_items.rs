//! The items of a built-in kind's list, which upstream writes without `apiVersion` and `kind`.

use bytes::{BufMut as _, BytesMut};
use serde::de::IgnoredAny;

/// Writes one item of a list.
pub(super) type Append = fn(&mut BytesMut, &[u8]);

/// Copies compact JSON, and parses it only as far as the two fields, which mostly come first.
pub(super) fn append_without_type_meta(list: &mut BytesMut, object: &[u8]) {
    let (mut rest, mut removed) = (object.get(1..).unwrap_or_default(), 0);
    list.put_u8(b'{');
    while removed < 2
        && let Some((member, after)) = next_member(rest)
    {
        if member.starts_with(b"\"kind\"") || member.starts_with(b"\"apiVersion\"") {
            removed += 1;
        } else {
            list.extend_from_slice(member);
        }
        rest = after;
    }
    list.extend_from_slice(rest);
}

/// Splits after `"name":value,`.
fn next_member(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let skip = |start: usize, separator: u8| {
        let mut values = serde_json::Deserializer::from_slice(json.get(start..)?).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let end = start + values.byte_offset();
        (json.get(end) == Some(&separator)).then_some(end + 1)
    };
    json.split_at_checked(skip(skip(0, b':')?, b',')?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_top_level_fields_are_removed() {
        let mut list = BytesMut::new();
        append_without_type_meta(&mut list, br#"{"action":"a,\"","apiVersion":"v1","count":1,"data":{"kind":"x","y":1},"kind":"Event","metadata":{}}"#);
        assert_eq!(list, r#"{"action":"a,\"","count":1,"data":{"kind":"x","y":1},"metadata":{}}"#);
    }
}
