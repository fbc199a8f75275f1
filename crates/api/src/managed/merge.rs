//! An applied configuration laid over a live object.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::atom::{Atom, Keys, Nameless, Place, list_element, place_of};
use super::set::shown;
use crate::schema::Schema;

/// Lays `config` over `live`: leaves are taken from the configuration where it
/// has them, lists keep the order in which it has their elements.
pub(super) fn merge(
    schema: &Schema,
    place: Place<'_>,
    live: &Value,
    config: &Value,
) -> Result<Value, Nameless> {
    let atom = place.atom(schema);
    if config.is_null() && atom.has_parts(live) {
        // Other managers may own the parts. Pruning removes the applier's own.
        return Ok(live.clone());
    }
    if !atom.splits(live) || !atom.splits(config) {
        return Ok(config.clone());
    }
    match (&atom, live, config) {
        (Atom::Struct(of), Value::Object(live), Value::Object(config)) => {
            maps(schema, live, config, |name| place_of(of, name))
        }
        (Atom::Map(of), Value::Object(live), Value::Object(config)) => maps(schema, live, config, |_| *of),
        (Atom::Keyed(of, keys), Value::Array(live), Value::Array(config)) => {
            lists(schema, Some((*of, keys)), live, config)
        }
        (_, Value::Array(live), Value::Array(config)) => lists(schema, None, live, config),
        _ => Ok(config.clone()),
    }
}

/// Puts the nulls of `config` where pruning has left no parts. An empty struct would still count as set,
/// as `emptyDir: {}` does beside another volume source.
pub(super) fn restore_nulls(schema: &Schema, place: Place<'_>, pruned: &mut Value, config: &Value) {
    let atom = place.atom(schema);
    match (&atom, pruned, config) {
        (_, pruned, Value::Null) if !atom.has_parts(pruned) => *pruned = Value::Null,
        (Atom::Struct(_) | Atom::Map(_), Value::Object(pruned), Value::Object(config)) => {
            for (key, wanted) in config {
                if let Some(value) = pruned.get_mut(key) {
                    restore_nulls(schema, atom.entry(key), value, wanted);
                } else if wanted.is_null() {
                    pruned.insert(key.clone(), Value::Null);
                }
            }
        }
        (Atom::Keyed(of, keys), Value::Array(pruned), Value::Array(config)) => {
            let element = |item: &Value| list_element(schema, Some((*of, keys)), item).ok();
            let wanted: HashMap<String, &Value> =
                config.iter().filter_map(|item| Some((element(item)?, item))).collect();
            for item in pruned {
                if let Some(wanted) = element(item).and_then(|element| wanted.get(&element)) {
                    restore_nulls(schema, *of, item, wanted);
                }
            }
        }
        _ => {}
    }
}

fn maps<'s>(
    schema: &'s Schema,
    live: &Map<String, Value>,
    config: &Map<String, Value>,
    place: impl Fn(&str) -> Place<'s>,
) -> Result<Value, Nameless> {
    let kept = live.iter().filter(|(key, _)| !config.contains_key(*key));
    let mut merged: Map<String, Value> = kept.map(|(key, value)| (key.clone(), value.clone())).collect();
    for (key, wanted) in config {
        let value = match live.get(key) {
            Some(live) => merge(schema, place(key), live, wanted)?,
            None => wanted.clone(),
        };
        merged.insert(key.clone(), value);
    }
    Ok(Value::Object(merged))
}

fn elements(schema: &Schema, keys: Keys<'_>, items: &[Value]) -> Result<Vec<String>, Nameless> {
    items
        .iter()
        .enumerate()
        .map(|(index, item)| {
            list_element(schema, keys, item).map_err(|why| Nameless(format!("element {index}: {why}")))
        })
        .collect()
}

fn lists(schema: &Schema, keys: Keys<'_>, live: &[Value], config: &[Value]) -> Result<Value, Nameless> {
    let live_elements = elements(schema, keys, live)?;
    let config_elements = elements(schema, keys, config)?;
    let in_config: HashSet<&String> = config_elements.iter().collect();
    if let Some(twice) = repeated(&config_elements) {
        return Err(Nameless(format!("duplicate entries for key {}", shown(twice))));
    }
    // Elements of the live list that share a key have no position: they are replaced, not merged.
    let mut in_live: HashMap<&String, Option<usize>> = HashMap::new();
    for (at, element) in live_elements.iter().enumerate() {
        in_live.entry(element).and_modify(|position| *position = None).or_insert(Some(at));
    }
    let joined = |index: usize| match (in_live.get(&config_elements[index]), keys) {
        (Some(Some(at)), Some((place, _))) => merge(schema, place, &live[*at], &config[index]),
        _ => Ok(config[index].clone()),
    };
    let mut shared = config_elements.iter().filter(|one| in_live.contains_key(one)).peekable();
    let mut done = HashSet::new();
    let mut merged = Vec::with_capacity(live.len().max(config.len()));
    let (mut l, mut c) = (0, 0);
    while l < live.len() || c < config.len() {
        let (ours, theirs) = (live_elements.get(l), config_elements.get(c));
        let is_shared = ours.is_some_and(|one| in_config.contains(one));
        if ours.is_some() && theirs.is_some() && ours != theirs {
            let is_next = shared.peek().copied() == ours;
            if is_shared && shared.peek().is_some() && !is_next {
                // It comes later, where the configuration has it.
                l += 1;
                continue;
            }
        }
        match ours {
            Some(_) if !is_shared => {
                merged.push(live[l].clone());
                l += 1;
                continue;
            }
            Some(one) if ours == theirs || done.contains(one) => l += 1,
            _ => {}
        }
        if let Some(one) = theirs {
            merged.push(joined(c)?);
            done.insert(one);
            c += 1;
            shared.next_if(|next| *next == one);
        }
    }
    Ok(Value::Array(merged))
}

fn repeated(elements: &[String]) -> Option<&String> {
    let mut seen = HashSet::new();
    elements.iter().find(|one| !seen.insert(*one))
}
