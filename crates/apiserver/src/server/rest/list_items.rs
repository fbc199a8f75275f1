//! The items of a built-in kind's list, which upstream writes without `apiVersion` and `kind`.

use crate::storage::stored::outline::member_end;

/// Copies compact JSON, and parses it only as far as the two fields, which mostly come first.
pub(super) fn append_without_type_meta(list: &mut Vec<u8>, object: &[u8]) {
    let (mut rest, mut removed) = (object.get(1..).unwrap_or_default(), 0);
    list.push(b'{');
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
    let end = member_end(json, 0).filter(|end| json.get(*end) == Some(&b','))?;
    json.split_at_checked(end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_top_level_fields_are_removed() {
        let mut list = Vec::new();
        append_without_type_meta(&mut list, br#"{"action":"a,\"","apiVersion":"v1","count":1,"data":{"kind":"x","y":1},"kind":"Event","metadata":{}}"#);
        assert_eq!(list, br#"{"action":"a,\"","count":1,"data":{"kind":"x","y":1},"metadata":{}}"#);
    }
}
