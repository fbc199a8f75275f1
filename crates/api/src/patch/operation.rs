//! Operations of a JSON patch as `evanphx/json-patch` reads them, which upstream uses. It takes more
//! than RFC 6902 does: negative indices, a missing `value`, and members that an object lacks.

use json_patch::jsonptr::{PointerBuf, Token};
use json_patch::{
    AddOperation, CopyOperation, MoveOperation, PatchOperation, RemoveOperation, ReplaceOperation,
    TestOperation,
};
use serde::Deserialize;
use serde_json::Value;

use super::PatchError;

/// An operation as it was sent. A mistake in it is found when it is applied.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RawOperation {
    op: Value,
    path: Value,
    from: Value,
    value: Value,
}

impl RawOperation {
    /// The RFC 6902 operation with the same effect on `target`, if it has any.
    pub(super) fn resolve(self, target: &Value) -> Result<Option<PatchOperation>, PatchError> {
        let (op, value) = (self.op.as_str().unwrap_or("unknown"), self.value);
        let pointer = |text: &Value, is_insertion: bool| {
            text.as_str().and_then(|text| resolve_pointer(target, text, is_insertion)).ok_or_else(|| {
                PatchError::DoesNotApply(format!(
                    "{op} operation does not apply: doc is missing path: {text}"
                ))
            })
        };
        let existing =
            || if self.path == "" { Ok((PointerBuf::new(), false)) } else { pointer(&self.path, false) };
        let inserted = || pointer(&self.path, true).map(|(path, _)| path);
        Ok(Some(match op {
            "add" => PatchOperation::Add(AddOperation { path: inserted()?, value }),
            "remove" => PatchOperation::Remove(RemoveOperation { path: pointer(&self.path, false)?.0 }),
            "replace" if self.path == "" && !value.is_object() && !value.is_array() => {
                return Err(PatchError::DoesNotApply(
                    "replace operation value must be object or array".to_owned(),
                ));
            }
            "replace" => match existing()? {
                (path, true) => PatchOperation::Add(AddOperation { path, value }),
                (path, false) => PatchOperation::Replace(ReplaceOperation { path, value }),
            },
            "test" => match existing()? {
                (_, true) if value.is_null() => return Ok(None),
                (path, true) => {
                    return Err(PatchError::TestFailed(format!("testing value {path} failed: test failed")));
                }
                (path, false) => PatchOperation::Test(TestOperation { path, value }),
            },
            "move" => {
                PatchOperation::Move(MoveOperation { from: pointer(&self.from, false)?.0, path: inserted()? })
            }
            "copy" => match pointer(&self.from, false)? {
                (_, true) => PatchOperation::Add(AddOperation { path: inserted()?, value: Value::Null }),
                (from, false) => PatchOperation::Copy(CopyOperation { from, path: inserted()? }),
            },
            _ => return Err(PatchError::DoesNotApply(format!("Unexpected kind: {op}"))),
        }))
    }
}

/// A pointer with canonical indices, and whether it names a member that an existing object lacks.
/// Text before the first `/` is ignored.
fn resolve_pointer(target: &Value, text: &str, is_insertion: bool) -> Option<(PointerBuf, bool)> {
    let mut segments = text.split_once('/')?.1.split('/').peekable();
    let (mut pointer, mut current, mut is_missing_member) = (PointerBuf::new(), Some(target), false);
    while let Some(segment) = segments.next() {
        is_missing_member = false;
        if let Some(Value::Array(items)) = current {
            let length = items.len() + usize::from(is_insertion && segments.peek().is_none());
            if let Some(index) = resolve_index(segment, length) {
                pointer.push_back(Token::from(index));
                current = items.get(index);
                continue;
            }
        }
        let key = segment.replace("~1", "/").replace("~0", "~");
        let object = current.and_then(Value::as_object);
        current = object.and_then(|object| object.get(&key));
        is_missing_member = object.is_some() && current.is_none();
        pointer.push_back(Token::new(key));
    }
    Some((pointer, is_missing_member))
}

fn resolve_index(segment: &str, length: usize) -> Option<usize> {
    let index: isize = segment.parse().ok()?;
    usize::try_from(index).ok().or_else(|| length.checked_add_signed(index))
}
