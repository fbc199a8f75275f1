//! The items of a list: without `apiVersion` and `kind`, as upstream writes those of built-in kinds, and as YAML.

use api::Status;
use serde_json::{Map, Value};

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

/// The YAML of a list or a Table before and after its items, from its JSON up to the first item.
pub(super) fn yaml_around_items(head: &[u8], is_empty: bool) -> Result<(Vec<u8>, Vec<u8>), Status> {
    let list: Value = serde_json::from_slice(&[head, b"]}"].concat()).map_err(Status::internal)?;
    let key = if list.get("rows").is_some() { "rows" } else { "items" };
    let text = api::yaml::format(&list).map_err(Status::internal)?;
    Ok(match text.split_once(&format!("\n{key}: []\n")).filter(|_| !is_empty) {
        Some((before, after)) => (format!("{before}\n{key}:\n").into_bytes(), after.as_bytes().to_vec()),
        None => (text.into_bytes(), Vec::new()),
    })
}

/// Appends an item, indented as it is below a top-level key.
pub(super) fn append_as_yaml(list: &mut Vec<u8>, json: &[u8]) -> Result<(), Status> {
    let item = api::nesting::decode(json).map_err(Status::internal)?;
    let document = Value::Object(Map::from_iter([("items".to_owned(), Value::Array(vec![item]))]));
    let text = api::yaml::format(&document).map_err(Status::internal)?;
    list.extend_from_slice(text.trim_start_matches("items:\n").as_bytes());
    Ok(())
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
    fn yaml_in_pieces_equals_the_whole_document() {
        let item = serde_json::json!({"data": {"a": "line\n\n", "b": "word ".repeat(40), "z": "last\n\n"}});
        for key in ["items", "rows"] {
            for count in [0, 2] {
                let head =
                    format!(r#"{{"kind":"K","apiVersion":"v1","metadata":{{"continue":"x"}},"{key}":["#);
                let (mut text, tail) = yaml_around_items(head.as_bytes(), count == 0).unwrap();
                let items = vec![item.to_string(); count];
                for item in &items {
                    append_as_yaml(&mut text, item.as_bytes()).unwrap();
                }
                text.extend(tail);
                let whole: Value = serde_json::from_str(&format!("{head}{}]}}", items.join(","))).unwrap();
                assert_eq!(String::from_utf8(text).unwrap(), api::yaml::format(&whole).unwrap());
            }
        }
    }

    #[test]
    fn only_the_top_level_fields_are_removed() {
        let mut list = Vec::new();
        append_without_type_meta(&mut list, br#"{"action":"a,\"","apiVersion":"v1","count":1,"data":{"kind":"x","y":1},"kind":"Event","metadata":{}}"#);
        assert_eq!(list, br#"{"action":"a,\"","count":1,"data":{"kind":"x","y":1},"metadata":{}}"#);
    }
}
