//! The functions: CEL's own, its string extensions, and Kubernetes'.
//!
//! Each library looks at a name and its arguments and answers `None` when it has no
//! function that takes them.

mod convert;
mod format;
mod lists;
mod named_formats;
pub(super) mod net;
mod numbers;
mod strings;
pub(super) mod time;
mod versions;

use super::Error;
use super::run::{Outcome, Run, failed, ordered};
use super::value::{Key, Value};

/// Calls an operator or a function.
pub(super) fn call(run: &Run<'_>, name: &str, args: &[Value]) -> Option<Outcome> {
    if let Err(error) = run.charge_text(args.iter().map(bytes).sum()) {
        return Some(Err(error));
    }
    operators(run, name, args)
        .or_else(|| numbers::call(name, args))
        .or_else(|| strings::call(run, name, args))
        .or_else(|| lists::call(run, name, args))
        .or_else(|| convert::call(run, name, args))
        .or_else(|| time::call(name, args))
        .or_else(|| net::call(name, args))
        .or_else(|| versions::call(name, args))
        .or_else(|| named_formats::call(run, name, args))
        .or_else(|| optionals(run, name, args))
}

/// The bytes that a function goes through for an argument, whatever it asks of them.
fn bytes(of: &Value) -> usize {
    match of {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        _ => 0,
    }
}

fn operators(run: &Run<'_>, name: &str, args: &[Value]) -> Option<Outcome> {
    let (one, other) = match args {
        [Value::Bool(is)] if name == "!_" => return Some(Ok(Value::Bool(!is))),
        [one, other] => (one, other),
        _ => return None,
    };
    let order = |wanted: fn(std::cmp::Ordering) -> bool| {
        Some(ordered(one, other).map(|order| Value::Bool(wanted(order))))
    };
    match name {
        "_==_" | "_!=_" => {
            let equal = equal(run, one, other);
            Some(equal.map(|equal| Value::Bool(equal == (name == "_==_"))))
        }
        "_+_" => {
            let (Value::List(left), Value::List(right)) = (one, other) else { return None };
            let lists = run.variables.list_types()?;
            let keys = lists.keys(left)?;
            let charged = run.charge_for(one).and_then(|()| run.charge_for(other));
            Some(charged.map(|()| lists.union(left, right, keys)))
        }
        "_<_" => order(std::cmp::Ordering::is_lt),
        "_<=_" => order(std::cmp::Ordering::is_le),
        "_>_" => order(std::cmp::Ordering::is_gt),
        "_>=_" => order(std::cmp::Ordering::is_ge),
        "@in" => match other {
            Value::List(items) => Some(lists::position(run, items, one).map(|at| Value::Bool(at.is_some()))),
            Value::Map(map) => Some(Ok(Value::Bool(Key::of(one).is_some_and(|key| map.contains_key(&key))))),
            Value::Foreign(of) => Some(Ok(Value::Bool(of.contains(&Key::of(one)?)?))),
            _ => None,
        },
        _ => None,
    }
}

fn equal(run: &Run<'_>, one: &Value, other: &Value) -> Result<bool, Error> {
    run.charge_for(one)?;
    let has_parts = matches!(one, Value::List(_) | Value::Map(_) | Value::Optional(_));
    match run.variables.list_types().filter(|lists| has_parts && !lists.is_empty()) {
        _ if one == other => Ok(true),
        Some(lists) => run.charge_for(other).map(|()| lists.equal(one, other)),
        None => Ok(false),
    }
}

fn optionals(run: &Run<'_>, name: &str, args: &[Value]) -> Option<Outcome> {
    let found = match (name, args) {
        ("optional.none", []) => Value::Optional(None),
        ("optional.of", [of]) => Value::optional(Some(of.clone())),
        ("optional.ofNonZeroValue", [of]) => Value::optional(Some(of.clone()).filter(|of| !of.is_zero())),
        ("hasValue", [Value::Optional(of)]) => Value::Bool(of.is_some()),
        ("value", [Value::Optional(Some(of))]) => (**of).clone(),
        ("value", [Value::Optional(None)]) => return Some(failed("optional.none() dereference")),
        ("first", [Value::List(items)]) => Value::optional(items.first().cloned()),
        ("last", [Value::List(items)]) => Value::optional(items.last().cloned()),
        ("optional.unwrap" | "unwrapOpt", [Value::List(items)]) => {
            let mut present = Vec::new();
            for item in items.iter() {
                let Value::Optional(value) = item else { return None };
                present.extend(value.as_deref().cloned());
            }
            return Some(run.charge(items.len() as u64).map(|()| Value::list(present)));
        }
        _ => return None,
    };
    Some(Ok(found))
}
