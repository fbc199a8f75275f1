//! Limits on the nesting of JSON, which bound every recursion over an object.

use std::collections::BTreeMap;

use serde_json::Value;
use serde_json::value::RawValue;

/// The deepest object that is stored, `managedFields` included. `serde_json` reads 127 levels; the
/// difference is left for the List, Table, watch event or review around the object.
pub const MAX_STORED_DEPTH: usize = 120;

/// The deepest value that is decoded. Release 0.1.0 stored objects of any depth.
pub const MAX_DECODED_DEPTH: usize = 256;

/// The levels of maps and lists in a value; 0 for a scalar.
#[must_use]
pub fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => container_depth(items),
        Value::Object(fields) => container_depth(fields.values()),
        _ => 0,
    }
}

/// The depth of a map or list with these members.
pub fn container_depth<'a>(members: impl IntoIterator<Item = &'a Value>) -> usize {
    1 + members.into_iter().map(depth).max().unwrap_or(0)
}

/// Decodes stored JSON of any depth. Maps and lists at [`MAX_DECODED_DEPTH`] are read as empty.
///
/// # Errors
/// Bytes that are not JSON.
pub fn decode(json: &[u8]) -> Result<Value, serde_json::Error> {
    // `RawValue` is scanned without recursion, so only invalid JSON fails twice.
    serde_json::from_slice(json).or_else(|_| decode_levels(serde_json::from_slice(json)?, MAX_DECODED_DEPTH))
}

fn decode_levels(raw: &RawValue, levels: usize) -> Result<Value, serde_json::Error> {
    let text = raw.get();
    if text.starts_with('{') {
        let mut fields = serde_json::Map::new();
        if levels > 1 {
            for (name, field) in serde_json::from_str::<BTreeMap<String, &RawValue>>(text)? {
                fields.insert(name, decode_levels(field, levels - 1)?);
            }
        }
        return Ok(Value::Object(fields));
    }
    if text.starts_with('[') {
        let mut items = Vec::new();
        if levels > 1 {
            for item in serde_json::from_str::<Vec<&RawValue>>(text)? {
                items.push(decode_levels(item, levels - 1)?);
            }
        }
        return Ok(Value::Array(items));
    }
    serde_json::from_str(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(pairs: usize) -> String {
        format!("{}1{}", r#"{"a":["#.repeat(pairs), "]}".repeat(pairs))
    }

    #[test]
    fn json_of_any_depth_is_decoded() {
        for pairs in [0, 1, 70, 127] {
            let value = decode(nested(pairs).as_bytes()).expect("JSON");
            assert_eq!((depth(&value), value.to_string()), (2 * pairs, nested(pairs)));
        }
        assert_eq!(depth(&decode(nested(5_000).as_bytes()).expect("JSON")), MAX_DECODED_DEPTH);
        assert!(decode(&nested(70).as_bytes()[..300]).is_err());
    }
}
