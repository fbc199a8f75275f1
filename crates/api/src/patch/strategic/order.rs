//! The order of a merged list. Positions are looked up by hash, where upstream searches.

use std::collections::HashMap;

use serde_json::Value;

use super::errors::{go_type, no_merge_key, server_error, wrong_type};
use crate::Status;

/// The first position of each merge key in a list.
pub(super) type Positions = HashMap<Value, usize>;

/// The value of an item's merge key, or the item itself in a list of scalars.
pub(super) fn key_of<'v>(item: &'v Value, merge_key: Option<&str>) -> Result<&'v Value, Status> {
    let key = match (merge_key, item) {
        (None, _) => item,
        (Some(name), Value::Object(map)) => map.get(name).ok_or_else(|| no_merge_key(map, name))?,
        (Some(_), _) => return Err(wrong_type("map[string]interface {}", item)),
    };
    if key.is_object() || key.is_array() {
        return Err(server_error(format!("list items cannot be identified by a {}", go_type(key))));
    }
    Ok(key)
}

pub(super) fn positions(items: &[Value], merge_key: Option<&str>) -> Result<Positions, Status> {
    let mut positions = Positions::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        positions.entry(key_of(item, merge_key)?.clone()).or_insert(index);
    }
    Ok(positions)
}

/// Sorts the items that `patch` names by it, and the others by `server`. One of the others precedes
/// a named item only if it did so on the server, so what a patch adds comes first.
pub(super) fn sort(
    items: &mut Vec<Value>,
    patch: &Positions,
    server: &Positions,
    merge_key: Option<&str>,
) -> Result<(), Status> {
    let (mut named, mut others) = (Vec::new(), Vec::new());
    for item in items.drain(..) {
        let key = key_of(&item, merge_key)?;
        let on_server = server.get(key).copied();
        match patch.get(key) {
            Some(position) => named.push((*position, on_server, item)),
            None => others.push((on_server, item)),
        }
    }
    named.sort_by_key(|(position, ..)| *position);
    others.sort_by_key(|(on_server, _)| on_server.unwrap_or(usize::MAX));
    let mut others = others.into_iter().peekable();
    for (_, on_server, item) in named {
        while let Some((_, other)) = others.next_if(|(other, _)| other.is_some() && *other < on_server) {
            items.push(other);
        }
        items.push(item);
    }
    items.extend(others.map(|(_, item)| item));
    Ok(())
}
