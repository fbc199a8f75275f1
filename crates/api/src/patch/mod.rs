//! Patches: JSON patch (RFC 6902), merge patch (RFC 7396), strategic merge
//! patch (Kubernetes), each a pure change of one JSON value.

mod operation;
mod strategic;

use json_patch::PatchOperation;
use json_patch::jsonptr::Pointer;
use serde_json::Value;

use crate::nesting::{self, MAX_DECODED_DEPTH};

use operation::RawOperation;
pub use strategic::{apply_strategic_merge_patch, strategic_merge};

/// How deep a patch may nest.
const MAX_DEPTH: usize = 10_000;

/// The largest number of operations in one JSON patch, as upstream has it.
pub const MAX_JSON_PATCH_OPERATIONS: usize = 10_000;

/// How many bytes of JSON one patch may copy: those of the largest body.
const MAX_COPIED: usize = 3 << 20;

/// How many list items one JSON patch may shift by inserting and removing others.
const MAX_SHIFTED: usize = 100_000_000;

/// How often one JSON patch may come near enough to the nesting limit that its result is measured.
const MAX_DEPTH_CHECKS: usize = 128;

/// A patch that cannot be read or applied.
#[derive(Debug, thiserror::Error)]
pub enum PatchError {
    /// The patch is not of its format.
    #[error("error decoding patch: {0}")]
    Malformed(String),
    /// The patch does not fit the object.
    #[error("{0}")]
    DoesNotApply(String),
    /// A test in the patch fails.
    #[error("{0}")]
    TestFailed(String),
    /// The patch is larger than the server takes.
    #[error("The allowed maximum operations in a JSON patch is {MAX_JSON_PATCH_OPERATIONS}, got {0}")]
    TooManyOperations(usize),
    /// The patch copies more than an object can hold.
    #[error(
        "Unable to complete the copy, the accumulated size increase of copy is {0}, exceeding the limit {MAX_COPIED}"
    )]
    CopiesTooMuch(usize),
}

/// Applies a JSON patch: all of it, or nothing. A member that an object does not have
/// is null to a test, and is added by a replacement, and places in a list can be
/// counted from its end (`-1`), as upstream's library has it.
///
/// # Errors
/// A malformed patch, a path that is not there, a test that fails.
pub fn json_patch(target: &mut Value, patch: &[u8]) -> Result<(), PatchError> {
    let patch: Option<Vec<Option<RawOperation>>> =
        serde_json::from_slice(patch).map_err(|error| PatchError::Malformed(error.to_string()))?;
    let patch = patch.unwrap_or_default();
    if patch.len() > MAX_JSON_PATCH_OPERATIONS {
        return Err(PatchError::TooManyOperations(patch.len()));
    }
    // Worked on beside the target: taking operations back is not always possible.
    let mut new = target.clone();
    let (mut copied, mut shifted, mut depth_checks) = (0, 0, 0);
    let mut depth_bound = nesting::depth(&new);
    for (index, operation) in patch.into_iter().enumerate() {
        let Some(operation) = &operation.unwrap_or_default().resolve(&new)? else { continue };
        if let PatchOperation::Copy(copy) = operation {
            // Copies of copies would grow without bound.
            copied += new.pointer(copy.from.as_str()).map_or(0, |value| value.to_string().len());
            if copied > MAX_COPIED {
                return Err(PatchError::CopiesTooMuch(copied));
            }
        }
        shifted += shifted_items(&new, operation);
        if shifted > MAX_SHIFTED {
            return Err(PatchError::Malformed(format!(
                "the operations shift more than {MAX_SHIFTED} list items"
            )));
        }
        json_patch::patch_unsafe(&mut new, std::slice::from_ref(operation)).map_err(|mut error| {
            error.operation = index;
            match error.kind {
                json_patch::PatchErrorKind::TestFailed => PatchError::TestFailed(error.to_string()),
                _ => PatchError::DoesNotApply(error.to_string()),
            }
        })?;
        // Measuring walks the whole value, so it waits until the estimate is well past the limit.
        depth_bound = depth_after(operation, depth_bound);
        if depth_bound > 2 * MAX_DECODED_DEPTH {
            depth_checks += 1;
            if depth_checks > MAX_DEPTH_CHECKS {
                return Err(PatchError::Malformed(
                    "too many operations move values to deeper paths".to_owned(),
                ));
            }
            depth_bound = checked_depth(&new)?;
        }
    }
    if depth_bound > MAX_DECODED_DEPTH {
        checked_depth(&new)?;
    }
    *target = new;
    Ok(())
}

/// The list items at and after the positions where an operation inserts or removes one.
fn shifted_items(target: &Value, operation: &PatchOperation) -> usize {
    let after = |path: &Pointer| -> Option<usize> {
        let (parent, last) = path.split_back()?;
        let index: usize = last.encoded().parse().ok()?;
        target.pointer(parent.as_str())?.as_array()?.len().checked_sub(index)
    };
    match operation {
        PatchOperation::Replace(_) | PatchOperation::Test(_) => 0,
        PatchOperation::Move(moved) => after(&moved.from).unwrap_or(0) + after(&moved.path).unwrap_or(0),
        other => after(other.path()).unwrap_or(0),
    }
}

/// An upper bound on the depth of a value after an operation.
fn depth_after(operation: &PatchOperation, before: usize) -> usize {
    match operation {
        PatchOperation::Add(add) => before.max(add.path.count() + nesting::depth(&add.value)),
        PatchOperation::Replace(replace) => before.max(replace.path.count() + nesting::depth(&replace.value)),
        PatchOperation::Copy(copy) => before + copy.path.count().saturating_sub(copy.from.count()),
        PatchOperation::Move(moved) => before + moved.path.count().saturating_sub(moved.from.count()),
        PatchOperation::Remove(_) | PatchOperation::Test(_) => before,
    }
}

fn checked_depth(value: &Value) -> Result<usize, PatchError> {
    let depth = nesting::depth(value);
    if depth > MAX_DECODED_DEPTH {
        let limit = nesting::MAX_STORED_DEPTH;
        return Err(PatchError::Malformed(format!(
            "the result exceeds the maximum nesting depth of {limit}"
        )));
    }
    Ok(depth)
}

/// Applies a merge patch: null removes, objects merge, all else replaces. Unlike RFC 7396, upstream's
/// library also removes null members from the objects in a list, unless the list replaces an object.
pub fn merge_patch(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(target), Value::Object(patch)) => {
            for (key, value) in patch {
                if value.is_null() {
                    target.remove(&key);
                } else {
                    merge_patch(target.entry(key).or_insert(Value::Null), value);
                }
            }
        }
        (target, mut patch) => {
            if !target.is_object() {
                remove_null_members(&mut patch);
            }
            *target = patch;
        }
    }
}

/// Removes null members of objects at any depth. Null items of lists stay.
fn remove_null_members(value: &mut Value) {
    match value {
        Value::Object(map) => map.retain(|_, member| {
            remove_null_members(member);
            !member.is_null()
        }),
        Value::Array(items) => items.iter_mut().for_each(remove_null_members),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_patches_apply_whole_or_not_at_all() {
        let mut target = json!({"a": [{"b": 1}], "c": 2});
        let before = target.clone();
        // A move into a place that the next operation takes away could not be taken back.
        let patch = br#"[{"op":"move","from":"/a","path":"/c"},{"op":"replace","path":"/c","value":3},{"op":"remove","path":"/x"}]"#;
        let error = json_patch(&mut target, patch).expect_err("no such path");
        assert!(error.to_string().contains("'/2'"), "{error}");
        let same = br#"[{"op":"replace","path":"/a/0","value":1},{"op":"remove","path":"/a/0/b"}]"#;
        assert!(json_patch(&mut target, same).is_err());
        assert_eq!(target, before);
    }

    #[test]
    fn places_are_counted_from_the_end() {
        for (patch, expected) in [
            (r#"{"op":"remove","path":"/a/-1"}"#, json!({"a": [{"b": 1}], "-1": 0})),
            (r#"{"op":"add","path":"/a/-1","value":3}"#, json!({"a": [{"b": 1}, 2, 3], "-1": 0})),
            (r#"{"op":"add","path":"/a/-3","value":3}"#, json!({"a": [3, {"b": 1}, 2], "-1": 0})),
            (r#"{"op":"replace","path":"/a/-2/b","value":3}"#, json!({"a": [{"b": 3}, 2], "-1": 0})),
            (r#"{"op":"copy","from":"/a/-1","path":"/a/0/b"}"#, json!({"a": [{"b": 2}, 2], "-1": 0})),
            (r#"{"op":"test","path":"/a/-1","value":2}"#, json!({"a": [{"b": 1}, 2], "-1": 0})),
            (r#"{"op":"remove","path":"/-1"}"#, json!({"a": [{"b": 1}, 2]})),
        ] {
            let mut target = json!({"a": [{"b": 1}, 2], "-1": 0});
            json_patch(&mut target, format!("[{patch}]").as_bytes()).expect(patch);
            assert_eq!(target, expected, "{patch}");
        }
        for path in ["/a/-3", "/a/-1x"] {
            let patch = format!(r#"[{{"op":"remove","path":"{path}"}}]"#);
            assert!(json_patch(&mut json!({"a": [1, 2]}), patch.as_bytes()).is_err(), "{path}");
        }
    }

    #[test]
    fn members_that_are_not_there_are_null_and_can_be_replaced() {
        let mut target = json!({"a": {}});
        // What kube-rs sends for the first finalizer.
        let patch = br#"[{"op":"test","path":"/a/f","value":null},{"op":"add","path":"/a/f","value":["x"]},{"op":"replace","path":"/a/r","value":1}]"#;
        json_patch(&mut target, patch).expect("applies");
        assert_eq!(target, json!({"a": {"f": ["x"], "r": 1}}));
        for patch in [
            r#"[{"op":"test","path":"/a/f","value":null}]"#,
            r#"[{"op":"test","path":"/a/x","value":1}]"#,
            r#"[{"op":"test","path":"/x/y","value":null}]"#,
            r#"[{"op":"replace","path":"/x/y","value":1}]"#,
            r#"[{"op":"replace","path":"/a/f/1","value":1}]"#,
        ] {
            assert!(json_patch(&mut target, patch.as_bytes()).is_err(), "{patch}");
        }
    }

    #[test]
    fn operations_are_read_as_leniently_as_upstream() {
        for (operation, expected) in [
            (r#"{"op":"add","path":"/b"}"#, json!({"a": [1, 2], "b": null})),
            (r#"{"op":"copy","from":"/x","path":"/b"}"#, json!({"a": [1, 2], "b": null})),
            (r#"{"op":"remove","path":"/a/01"}"#, json!({"a": [1]})),
            (r#"{"op":"remove","path":"spec/a"}"#, json!({})),
            (r#"{"op":"move","from":"/a","path":"/~1~x~0"}"#, json!({"/~x~": [1, 2]})),
            (r#"{"op":"replace","path":"","value":{}}"#, json!({})),
        ] {
            let mut target = json!({"a": [1, 2]});
            json_patch(&mut target, format!("[{operation}]").as_bytes()).expect(operation);
            assert_eq!(target, expected, "{operation}");
        }
        for operation in [
            "null",
            r#"{"op":"merge","path":"/a"}"#,
            r#"{"op":"remove"}"#,
            r#"{"op":"add","path":"","value":{}}"#,
        ] {
            let outcome = json_patch(&mut json!({"a": 1}), format!("[{operation}]").as_bytes());
            assert!(matches!(outcome, Err(PatchError::DoesNotApply(_))), "{operation}");
        }
    }

    #[test]
    fn copies_are_bounded() {
        let before = json!({"a": ["x".repeat(1_000)]});
        let mut target = before.clone();
        let again = r#"{"op":"copy","from":"/a","path":"/a/-"}"#;
        let patch = format!("[{}]", vec![again; 100].join(","));
        assert!(matches!(json_patch(&mut target, patch.as_bytes()), Err(PatchError::CopiesTooMuch(_))));
        assert_eq!(target, before);
    }

    #[test]
    fn shifts_of_list_items_are_bounded() {
        // Each move counts the list twice.
        let patch = format!("[{}]", vec![r#"{"op":"move","from":"/0","path":"/0"}"#; 1_000].join(","));
        for (length, applies) in [(MAX_SHIFTED / 2_000, true), (MAX_SHIFTED / 2_000 + 1, false)] {
            let mut target = Value::Array(vec![Value::Null; length]);
            assert_eq!(json_patch(&mut target, patch.as_bytes()).is_ok(), applies, "{length}");
        }
    }

    #[test]
    fn depth_checks_are_bounded() {
        // Each round adds 100 to the estimate, so that every fifth one measures the depth of 101.
        let deep = format!("{}/b", "/a".repeat(100));
        let round = [
            json!({"op": "move", "from": "/b", "path": deep}),
            json!({"op": "move", "from": deep, "path": "/b"}),
        ];
        for (rounds, applies) in [(5 * MAX_DEPTH_CHECKS + 4, true), (5 * MAX_DEPTH_CHECKS + 5, false)] {
            let mut target = (0..100).fold(json!({}), |inner, _| json!({"a": inner}));
            target["b"] = 1.into();
            let patch: Value = round.iter().cycle().take(2 * rounds).cloned().collect();
            assert_eq!(json_patch(&mut target, patch.to_string().as_bytes()).is_ok(), applies, "{rounds}");
        }
    }

    #[test]
    fn no_operation_nests_without_bound() {
        let nested = (0..100).fold(json!({}), |inner, _| json!({"a": inner}));
        let add = |path: String| json!({"op": "add", "path": path, "value": nested});
        let innermost = |hundreds: usize| "/a".repeat(100 * hundreds);
        let copies =
            (0..8).map(|round| json!({"op": "copy", "from": "/a", "path": "/a".repeat((99 << round) + 1)}));
        let adds = (1..100).map(|round| add(innermost(round)));
        let moves = (1..100).flat_map(|round| {
            [add("/b".to_owned()), json!({"op": "move", "from": "/b", "path": innermost(round)})]
        });
        for patch in [copies.collect::<Value>(), adds.collect(), moves.collect()] {
            let error = json_patch(&mut nested.clone(), patch.to_string().as_bytes()).expect_err("too deep");
            assert!(error.to_string().contains("nesting depth"), "{error}");
        }
    }

    #[test]
    fn merge_patch_removes_nulls_as_upstream() {
        let table = [
            (json!({"a":"b"}), json!({"a":"c"}), json!({"a":"c"})),
            (json!({"a":"b"}), json!({"a":null}), json!({})),
            (json!({"a":[{"b":"c"}]}), json!({"a":[1]}), json!({"a":[1]})),
            (json!({"a":{"b":"c"}}), json!({"a":{"b":"d","c":null}}), json!({"a":{"b":"d"}})),
            (json!({}), json!({"a":{"bb":{"ccc":null}}}), json!({"a":{"bb":{}}})),
            (json!(["a"]), json!({"a":1}), json!({"a":1})),
            (
                json!({"a":[1]}),
                json!({"a":[null, {"b":null,"c":[{"d":null}]}]}),
                json!({"a":[null, {"c":[{}]}]}),
            ),
            (json!({"a":{}}), json!({"a":[{"b":null}]}), json!({"a":[{"b":null}]})),
        ];
        for (mut target, patch, expected) in table {
            merge_patch(&mut target, patch);
            assert_eq!(target, expected);
        }
    }

    #[test]
    fn a_json_patch_that_fails_changes_nothing() {
        let mut target = json!({"a": 1});
        let patch = br#"[{"op":"replace","path":"/a","value":2},{"op":"test","path":"/a","value":3}]"#;
        assert!(matches!(
            json_patch(&mut target, patch),
            Err(PatchError::DoesNotApply(_) | PatchError::TestFailed(_))
        ));
        assert_eq!(target, json!({"a": 1}));
        assert!(matches!(json_patch(&mut target, b"{}"), Err(PatchError::Malformed(_))));
    }
}
