//! Upstream's JSON of a built-in kind starts with `kind` and `apiVersion`; that of a custom resource is
//! sorted. Stored JSON is always sorted, so the two members move while a response is copied together.

use std::ops::Range;

use crate::storage::stored::outline::member_end;

/// The built-in groups that have a dot in their name, without `.k8s.io`. A CRD's group must have one.
const DOTTED_GROUPS: [&str; 19] = [
    "admissionregistration",
    "apiextensions",
    "apiregistration",
    "authentication",
    "authorization",
    "certificates",
    "coordination",
    "discovery",
    "events",
    "flowcontrol.apiserver",
    "meta",
    "metrics",
    "networking",
    "node",
    "rbac.authorization",
    "resource",
    "scheduling",
    "storage",
    "storagemigration",
];

/// Appends the compact JSON of an object.
pub(super) fn append(out: &mut Vec<u8>, json: &[u8]) {
    let Some((version, kind)) = find_type_meta(json) else { return out.extend_from_slice(json) };
    let (before, between, after) = (1..version.start, version.end..kind.start, kind.end..json.len());
    for range in [0..1, kind, version, before, between, after] {
        out.extend_from_slice(&json[range]);
    }
}

/// The members `apiVersion` and `kind` with their commas, if they have to move.
fn find_type_meta(json: &[u8]) -> Option<(Range<usize>, Range<usize>)> {
    let (mut start, mut version) = (1, None);
    loop {
        let end = member_end(json, start).filter(|end| json.get(*end) == Some(&b','))? + 1;
        let member = &json[start..end];
        if member.starts_with(b"\"kind\":") {
            return Some((version?, start..end));
        }
        if let Some(value) = member.strip_prefix(b"\"apiVersion\":\"") {
            if !is_built_in(str::from_utf8(value).ok()?) {
                return None;
            }
            version = Some(start..end);
        }
        start = end;
    }
}

fn is_built_in(api_version: &str) -> bool {
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    !group.contains('.') || group.strip_suffix(".k8s.io").is_some_and(|name| DOTTED_GROUPS.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_built_in_kinds_start_with_their_kind() {
        for (json, expected) in [
            (
                r#"{"action":"a,","apiVersion":"v1","data":{"kind":"x"},"kind":"Event","metadata":{}}"#,
                Some(r#"{"kind":"Event","apiVersion":"v1","action":"a,","data":{"kind":"x"},"metadata":{}}"#),
            ),
            (r#"{"apiVersion":"gateway.networking.k8s.io/v1","kind":"Gateway","metadata":{}}"#, None),
            (r#"{"kind":"Status","apiVersion":"v1","metadata":{}}"#, None),
            ("{}", None),
            ("", None),
        ] {
            let mut out = Vec::new();
            append(&mut out, json.as_bytes());
            assert_eq!(String::from_utf8(out).unwrap(), expected.unwrap_or(json));
        }
    }

    #[test]
    fn every_built_in_group_is_known() {
        for kind in resources::Catalogue::built_in().iter() {
            assert!(is_built_in(&kind.api_version()), "{}", kind.group);
        }
    }
}
