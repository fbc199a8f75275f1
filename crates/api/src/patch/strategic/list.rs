//! Lists in a strategic merge patch.

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::errors::{go_list, go_type, list_of_lists, server_error, unknown_directive, wrong_type};
use super::order::{Positions, key_of, positions, sort};
use super::{Merge, PATCH, PatchMeta, SET_ORDER, remove_directives};
use crate::Status;
use crate::schema::Shape;

/// Bytes of list items that a patch may merge into again, by repeating their merge keys.
pub(super) const MAX_REMERGED: usize = 16 << 20;

impl Merge<'_> {
    /// Merges and sorts the list that a `$setElementOrder` directive names, and takes both out of `patch`.
    pub(super) fn ordered_list(
        &self,
        parent: &Shape,
        directive: &str,
        target: &mut Map<String, Value>,
        patch: &mut Map<String, Value>,
        depth: usize,
    ) -> Result<(), Status> {
        let Some(order) = take_list(patch, directive)? else { return Ok(()) };
        let field = directive[SET_ORDER.len()..].strip_prefix('/');
        let field =
            field.ok_or_else(|| Status::bad_request("invalid patch format of setElementOrder list"))?;
        let (old, new) = (take_list(target, field)?, take_list(patch, field)?);
        let meta = self.lookup(parent, field)?;
        let merge_key = meta.strategy.merge_key.as_deref();
        check_order(new.as_deref().unwrap_or_default(), &order, merge_key)?;
        if old.is_none() && new.is_none() {
            return Ok(());
        }
        if first_item(old.as_deref().unwrap_or_default(), new.as_deref().unwrap_or_default())?.is_none() {
            return Err(server_error("no elements in any of the given slices"));
        }
        let (mut items, server) = match (old, new) {
            (Some(mut old), Some(new)) if meta.strategy.merge => {
                let server = self.list(meta, &mut old, new, false, depth)?;
                (old, server)
            }
            (Some(old), new) => {
                let server = positions(&old, merge_key)?;
                (new.unwrap_or(old), server)
            }
            (None, new) => {
                let mut new = new.unwrap_or_default();
                new.retain_mut(remove_directives);
                (new, Positions::new())
            }
        };
        sort(&mut items, &positions(&order, merge_key)?, &server, merge_key)?;
        target.insert(field.to_owned(), items.into());
        Ok(())
    }

    /// Merges `patch` into `items`. Returns the server's order, as `$setElementOrder` sees it.
    pub(super) fn list(
        &self,
        meta: PatchMeta<'_>,
        items: &mut Vec<Value>,
        patch: Vec<Value>,
        is_delete_list: bool,
        depth: usize,
    ) -> Result<Positions, Status> {
        let merge_key = meta.strategy.merge_key.as_deref();
        match (first_item(items, &patch)?, merge_key) {
            (None, _) => Ok(Positions::new()),
            (Some(Value::Object(_)), None) => {
                Err(server_error("cannot merge lists without merge key for struct"))
            }
            (Some(Value::Object(_)), Some(merge_key)) => {
                let item_shape = if let Shape::List(item) = meta.shape { item } else { meta.shape };
                self.keyed_list(item_shape, merge_key, items, patch, depth)
            }
            _ if is_delete_list => {
                let deleted: HashSet<Value> = patch.into_iter().collect();
                items.retain(|item| !deleted.contains(item));
                Ok(Positions::new())
            }
            _ => {
                let (order, server) = (positions(&patch, merge_key)?, positions(items, merge_key)?);
                let mut seen = HashSet::new();
                items.extend(patch);
                items.retain(|item| seen.insert(item.clone()));
                sort(items, &order, &server, merge_key)?;
                Ok(server)
            }
        }
    }

    fn keyed_list(
        &self,
        item_shape: &Shape,
        merge_key: &str,
        items: &mut Vec<Value>,
        patch: Vec<Value>,
        depth: usize,
    ) -> Result<Positions, Status> {
        let (old_length, key) = (items.len(), Some(merge_key));
        let (patch, is_replacement) = apply_item_directives(items, patch, merge_key)?;
        if is_replacement {
            let server = positions(items, key)?;
            *items = patch;
            let own = positions(items, key)?;
            sort(items, &Positions::new(), &own, key)?;
            return Ok(server);
        }
        let (order, server) = (positions(&patch, key)?, positions(items, key)?);
        let mut current = server.clone();
        for (index, item) in patch.into_iter().enumerate() {
            let name = key_of(&item, key)?;
            let Some(existing) = current.get(name).and_then(|position| items.get_mut(*position)) else {
                current.insert(name.clone(), items.len());
                items.push(item);
                continue;
            };
            if order.get(name) != Some(&index) {
                self.charge_remerge(existing, merge_key)?;
            }
            if let (Value::Object(existing), Value::Object(item)) = (existing, item) {
                self.map(item_shape, existing, item, depth + 1)?;
            }
        }
        sort(items, &order, &server, key)?;
        // Upstream deletes and appends in place, so added items fill the room of deleted ones in
        // the list that it then takes for the server's. A renamed item thus follows injected ones.
        current.retain(|_, position| *position < old_length);
        Ok(current)
    }

    /// Each repetition of a merge key walks its item again, which would be quadratic without a limit.
    fn charge_remerge(&self, item: &Value, merge_key: &str) -> Result<(), Status> {
        self.remerged.set(self.remerged.get() + item.to_string().len());
        if self.remerged.get() > MAX_REMERGED {
            return Err(Status::bad_request(format!(
                "too many list items repeat their merge key {merge_key:?}"
            )));
        }
        Ok(())
    }
}

fn take_list(map: &mut Map<String, Value>, key: &str) -> Result<Option<Vec<Value>>, Status> {
    match map.remove(key) {
        None => Ok(None),
        Some(Value::Array(items)) => Ok(Some(items)),
        Some(other) => Err(wrong_type("[]interface {}", &other)),
    }
}

/// The items of a patch must be a subsequence of its `$setElementOrder`.
fn check_order(patch: &[Value], order: &[Value], merge_key: Option<&str>) -> Result<(), Status> {
    if order.is_empty() {
        return Ok(());
    }
    let mismatch = || {
        let (patch, order) = (go_list(patch), go_list(order));
        server_error(format!(
            "The order in patch list:\n{patch}\n doesn't match {SET_ORDER} list:\n{order}\n"
        ))
    };
    let mut rest = order.iter();
    for item in patch {
        match item.get(PATCH) {
            Some(directive) if directive == "delete" || rest.len() > 0 => {}
            Some(_) => return Err(mismatch()),
            None => {
                let key = key_of(item, merge_key)?;
                while key_of(rest.next().ok_or_else(mismatch)?, merge_key)? != key {}
            }
        }
    }
    Ok(())
}

/// The first item of two lists, all of whose items must have one type.
fn first_item<'v>(old: &'v [Value], new: &'v [Value]) -> Result<Option<&'v Value>, Status> {
    let mut all = old.iter().chain(new);
    let Some(first) = all.next() else { return Ok(None) };
    if first.is_array() {
        return Err(list_of_lists());
    }
    if first.is_null() || all.any(|item| go_type(item) != go_type(first)) {
        let (old, new) = (go_list(old), go_list(new));
        return Err(server_error(format!("list element types are not identical: [{old} {new}]")));
    }
    Ok(Some(first))
}

/// Deletes what `$patch: delete` names. Returns the items without a directive, and whether they
/// replace the list.
fn apply_item_directives(
    items: &mut Vec<Value>,
    patch: Vec<Value>,
    merge_key: &str,
) -> Result<(Vec<Value>, bool), Status> {
    let (mut plain, mut deleted, mut is_replacement) =
        (Vec::with_capacity(patch.len()), HashSet::new(), false);
    for item in patch {
        let Some((map, directive)) = item.as_object().zip(item.get(PATCH)) else {
            plain.push(item);
            continue;
        };
        match directive.as_str() {
            Some("delete") => drop(deleted.insert(key_of(&item, Some(merge_key))?.clone())),
            Some("replace") => is_replacement = true,
            Some("merge") => return Err(server_error("merging lists cannot yet be specified in the patch")),
            _ => return Err(unknown_directive(directive, map)),
        }
    }
    items.retain(|item| item.get(merge_key).is_none_or(|key| !deleted.contains(key)));
    Ok((plain, is_replacement))
}
