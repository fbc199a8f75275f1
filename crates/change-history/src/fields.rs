//! Field-level differences between two versions of an object.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Characters of a value in a one-line summary.
const VALUE_WIDTH: usize = 40;
/// Fields that change as a side effect of other changes.
const BOOKKEEPING: [&str; 6] = [
    "metadata.generation",
    "metadata.annotations.kubectl.kubernetes.io/last-applied-configuration",
    "metadata.annotations.deployment.kubernetes.io/revision",
    "metadata.annotations.deprecated.daemonset.template.generation",
    "metadata.annotations.endpoints.kubernetes.io/last-change-trigger-time",
    "metadata.annotations.control-plane.alpha.kubernetes.io/leader",
];

/// A field that was added, changed or removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FieldChange {
    /// For display, such as `spec.containers[web].image`.
    pub path: String,
    /// The old value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The new value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

impl FieldChange {
    /// Whether the field is status or bookkeeping rather than desired state.
    #[must_use]
    pub fn is_routine(&self) -> bool {
        self.path.split('.').next() == Some("status") || BOOKKEEPING.contains(&self.path.as_str())
    }
}

impl fmt::Display for FieldChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [before, after] = [&self.before, &self.after].map(|value| match value {
            None => "none".to_owned(),
            Some(Value::String(text)) if !text.is_empty() => text.replace('\n', "\\n"),
            Some(other) => other.to_string(),
        });
        // Long values are cut around their first difference, such as an image's tag.
        let common = before.chars().zip(after.chars()).take_while(|(old, new)| old == new).count();
        let is_long = [&before, &after].iter().any(|text| text.chars().count() > VALUE_WIDTH);
        let skip = if is_long { common.saturating_sub(VALUE_WIDTH / 2) } else { 0 };
        write!(formatter, "{}: {} -> {}", self.path, excerpt(&before, skip), excerpt(&after, skip))
    }
}

fn excerpt(text: &str, skip: usize) -> String {
    let ellipsis = |is_cut| if is_cut { "..." } else { "" };
    let mut rest = text.chars().skip(skip);
    let shown: String = rest.by_ref().take(VALUE_WIDTH).collect();
    format!("{}{shown}{}", ellipsis(skip > 0), ellipsis(rest.next().is_some()))
}

/// The fields that differ, except `managedFields` and `resourceVersion`.
#[must_use]
pub fn diff(before: &Value, after: &Value) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    compare("", before, after, &mut changes);
    changes
}

fn compare(path: &str, before: &Value, after: &Value, changes: &mut Vec<FieldChange>) {
    if before == after || matches!(path, "metadata.managedFields" | "metadata.resourceVersion") {
        return;
    }
    let known = changes.len();
    // An added or removed list item is one change, however many fields it has.
    let is_whole_item = path.ends_with(']') && (before.is_null() || after.is_null());
    if let Some(keys) = map_keys(before, after).filter(|keys| !keys.is_empty() && !is_whole_item) {
        for key in keys {
            let inner = if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
            compare(&inner, &before[key], &after[key], changes);
        }
        return;
    }
    if let Some(key) = merge_key(&[before, after]) {
        let names: BTreeSet<_> = item_names(before, key).chain(item_names(after, key)).collect();
        for name in names {
            compare(&format!("{path}[{name}]"), item(before, key, name), item(after, key, name), changes);
        }
    } else if items(before).len() == items(after).len() {
        for (index, (old, new)) in items(before).iter().zip(items(after)).enumerate() {
            compare(&format!("{path}[{index}]"), old, new, changes);
        }
    }
    if changes.len() == known {
        let [before, after] = [before, after].map(|value| (!value.is_null()).then(|| value.clone()));
        changes.push(FieldChange { path: path.to_owned(), before, after });
    }
}

/// The keys of both values, if each is a map or absent.
pub(crate) fn map_keys<'a>(before: &'a Value, after: &'a Value) -> Option<BTreeSet<&'a str>> {
    let keys = [before, after].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys());
    let are_maps = [before, after].iter().all(|value| value.is_object() || value.is_null());
    are_maps.then(|| keys.map(String::as_str).collect())
}

/// The field that identifies the items in each of the lists.
pub(crate) fn merge_key(lists: &[&Value]) -> Option<&'static str> {
    // Items are found by linear search.
    const MAX_ITEMS: usize = 500;
    let is_list = |list: &&Value| list.is_null() || list.is_array() && items(list).len() <= MAX_ITEMS;
    let is_unique = |list, key| item_names(list, key).collect::<BTreeSet<_>>().len() == items(list).len();
    ["name", "type", "key"]
        .into_iter()
        .find(|key| lists.iter().all(|list| is_list(list) && is_unique(list, key)))
}

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn item_names<'a>(list: &'a Value, key: &'a str) -> impl Iterator<Item = &'a str> {
    items(list).iter().filter_map(move |item| item[key].as_str())
}

pub(crate) fn item<'a>(list: &'a Value, key: &str, name: &str) -> &'a Value {
    items(list).iter().find(|item| item[key] == name).unwrap_or(&Value::Null)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changed_fields_are_named_with_their_values() {
        let image = |tag| json!(format!("registry.example.com/platform/frontend/web:{tag}"));
        for (before, after, expected) in [
            (json!(null), json!({"app": "web"}), "f.app: none -> web"),
            (json!({}), json!(null), "f: {} -> none"),
            (json!([{"name": "a", "v": 1}]), json!([{"name": "a", "v": 2}]), "f[a].v: 1 -> 2"),
            (json!([{"name": "a"}, {"name": "b"}]), json!([{"name": "b"}]), r#"f[a]: {"name":"a"} -> none"#),
            (json!([1, 2]), json!([1, 3]), "f[1]: 2 -> 3"),
            (json!([1]), json!([1, 3]), "f: [1] -> [1,3]"),
            (json!("a\nb"), json!(""), r#"f: a\nb -> """#),
            (image(1), image(2), "f: ...atform/frontend/web:1 -> ...atform/frontend/web:2"),
        ] {
            let object = |version, field| json!({"metadata": {"resourceVersion": version}, "f": field});
            let changes = diff(&object("1", before), &object("2", after));
            assert_eq!(changes.iter().map(ToString::to_string).collect::<Vec<_>>(), [expected]);
        }
    }
}
