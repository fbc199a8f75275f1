//! Functions of lists, and of lists as sets.

use std::cmp::Ordering;

use crate::Error;
use crate::run::{Outcome, Run, failed, ordered};
use crate::value::Value;

pub(super) fn call(run: &Run<'_>, name: &str, args: &[Value]) -> Option<Outcome> {
    let count = |number: usize| Ok(Value::Int(i64::try_from(number).unwrap_or(i64::MAX)));
    let items = match args {
        [Value::Map(map)] if name == "size" => return Some(count(map.len())),
        [Value::Int(count)] if name == "lists.range" => return Some(range(run, *count)),
        [Value::List(items), ..] => items,
        _ => return None,
    };
    Some(match (name, &args[1..]) {
        ("size", []) => count(items.len()),
        ("_+_", [Value::List(other)]) => run
            .charge((items.len() + other.len()) as u64)
            .map(|()| Value::list(items.iter().chain(other.iter()).cloned().collect())),
        ("isSorted", []) => is_sorted(run, items),
        ("sum", []) => sum(run, items),
        ("min", []) => extreme(run, items, "min", Ordering::Less),
        ("max", []) => extreme(run, items, "max", Ordering::Greater),
        ("reverse", []) => {
            run.charge(items.len() as u64).map(|()| Value::list(items.iter().rev().cloned().collect()))
        }
        ("slice", [Value::Int(start), Value::Int(end)]) => slice(run, items, (*start, *end)),
        ("flatten", []) => flattened(run, items, 1),
        ("flatten", [Value::Int(depth)]) if *depth < 0 => failed("level must be non-negative"),
        ("flatten", [Value::Int(depth)]) => flattened(run, items, *depth),
        ("distinct", []) => distinct(run, items),
        ("sort", []) => sorted(run, items, items),
        ("@sortByAssociatedKeys", [Value::List(keys)]) => sorted(run, items, keys),
        ("indexOf", [wanted]) => position(run, items, wanted).map(place),
        ("lastIndexOf", [wanted]) => last_position(run, items, wanted).map(place),
        ("join", []) => join(run, items, ""),
        ("join", [Value::Text(by)]) => join(run, items, by),
        ("sets.contains", [Value::List(others)]) => contains(run, items, others).map(Value::Bool),
        ("sets.equivalent", [Value::List(others)]) => contains(run, items, others)
            .and_then(|is| Ok(is && contains(run, others, items)?))
            .map(Value::Bool),
        ("sets.intersects", [Value::List(others)]) => intersects(run, items, others),
        _ => return None,
    })
}

fn range(run: &Run<'_>, count: i64) -> Outcome {
    run.charge(u64::try_from(count).unwrap_or(0))?;
    Ok(Value::list((0..count).map(Value::Int).collect()))
}

fn slice(run: &Run<'_>, items: &[Value], (start, end): (i64, i64)) -> Outcome {
    let why = match (usize::try_from(start), usize::try_from(end)) {
        (Ok(from), Ok(to)) if from <= to => match items.get(from..to) {
            Some(part) => return run.charge(part.len() as u64).map(|()| Value::list(part.to_vec())),
            None => format!("list is length {}", items.len()),
        },
        (Ok(_), Ok(_)) => "start index must be less than or equal to end index".to_owned(),
        _ => "negative indexes not supported".to_owned(),
    };
    failed(format!("cannot slice({start}, {end}), {why}"))
}

fn flattened(run: &Run<'_>, items: &[Value], depth: i64) -> Outcome {
    let mut made = Vec::new();
    flatten(run, items, depth, &mut made)?;
    Ok(Value::list(made))
}

fn flatten(run: &Run<'_>, items: &[Value], depth: i64, to: &mut Vec<Value>) -> Result<(), Error> {
    for item in items {
        run.charge(1)?;
        match item {
            Value::List(inner) if depth > 0 => flatten(run, inner, depth - 1, to)?,
            other => to.push(other.clone()),
        }
    }
    Ok(())
}

fn distinct(run: &Run<'_>, items: &[Value]) -> Outcome {
    let mut made: Vec<Value> = Vec::new();
    for item in items {
        if position(run, &made, item)?.is_none() {
            made.push(item.clone());
        }
    }
    Ok(Value::list(made))
}

/// The items in the order of their keys.
fn sorted(run: &Run<'_>, items: &[Value], keys: &[Value]) -> Outcome {
    if items.len() != keys.len() {
        return failed("no such overload");
    }
    if let Some((first, rest)) = keys.split_first() {
        if first.order(first).is_none() {
            return failed("list elements must be comparable");
        }
        if rest.iter().any(|key| key.type_name() != first.type_name()) {
            return failed("list elements must have the same type");
        }
    }
    // Each is compared about as often as the count has digits.
    for key in keys {
        run.charge_for(key)?;
        run.charge(u64::from(keys.len().ilog2()))?;
    }
    let mut order: Vec<usize> = (0..keys.len()).collect();
    // NaN goes last: `sort_by` panics without a total order.
    let is_nan = |at: &usize| keys[*at].order(&keys[*at]) != Some(Ordering::Equal);
    order.sort_by(|one, other| {
        keys[*one].order(&keys[*other]).unwrap_or_else(|| is_nan(one).cmp(&is_nan(other)))
    });
    Ok(Value::list(order.into_iter().map(|at| items[at].clone()).collect()))
}

fn place(found: Option<usize>) -> Value {
    Value::Int(found.and_then(|at| i64::try_from(at).ok()).unwrap_or(-1))
}

/// Where a list first has a value.
pub(super) fn position(run: &Run<'_>, items: &[Value], wanted: &Value) -> Result<Option<usize>, Error> {
    for (at, item) in items.iter().enumerate() {
        run.charge_for(item)?;
        if item == wanted {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

fn last_position(run: &Run<'_>, items: &[Value], wanted: &Value) -> Result<Option<usize>, Error> {
    for (at, item) in items.iter().enumerate().rev() {
        run.charge_for(item)?;
        if item == wanted {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

fn is_sorted(run: &Run<'_>, items: &[Value]) -> Outcome {
    for pair in items.windows(2) {
        run.charge_for(&pair[0])?;
        if ordered(&pair[0], &pair[1])? == Ordering::Greater {
            return Ok(Value::Bool(false));
        }
    }
    Ok(Value::Bool(true))
}

fn sum(run: &Run<'_>, items: &[Value]) -> Outcome {
    let Some((first, rest)) = items.split_first() else { return Ok(Value::Int(0)) };
    let mut total = first.clone();
    for item in rest {
        run.charge(1)?;
        let added = super::numbers::call("_+_", &[total, item.clone()]);
        total = added.unwrap_or_else(|| failed("no such overload"))?;
    }
    Ok(total)
}

fn extreme(run: &Run<'_>, items: &[Value], name: &str, wanted: Ordering) -> Outcome {
    let Some((first, rest)) = items.split_first() else {
        return failed(format!("{name} called on empty list"));
    };
    let mut found = first;
    for item in rest {
        run.charge_for(item)?;
        if ordered(item, found)? == wanted {
            found = item;
        }
    }
    Ok(found.clone())
}

fn join(run: &Run<'_>, items: &[Value], by: &str) -> Outcome {
    let mut made = String::new();
    for (at, item) in items.iter().enumerate() {
        let Value::Text(text) = item else { return failed("no such overload") };
        run.charge_text(text.len() + by.len())?;
        if at > 0 {
            made.push_str(by);
        }
        made.push_str(text);
    }
    Ok(Value::text(&made))
}

fn contains(run: &Run<'_>, items: &[Value], others: &[Value]) -> Result<bool, Error> {
    for other in others {
        if position(run, items, other)?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn intersects(run: &Run<'_>, items: &[Value], others: &[Value]) -> Outcome {
    for other in others {
        if position(run, items, other)?.is_some() {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}
