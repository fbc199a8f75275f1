//! Lists of a custom resource whose `x-kubernetes-list-type` is `set` or `map`. On the left of `==` their
//! order does not count, and on the left of `+` they take a union.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use super::value::{Key, Value};

type List = Arc<Vec<Value>>;

/// Makes values of custom resources, and remembers which of their lists are sets or maps.
/// An evaluation finds it through [`crate::Variables::list_types`].
#[derive(Debug, Default)]
pub struct ListTypes {
    /// By the list's address, which the entry keeps from being reused.
    lists: RefCell<HashMap<*const Vec<Value>, Keyed>>,
}

#[derive(Debug)]
struct Keyed {
    _list: List,
    /// The key fields of a map; none for a set.
    keys: Arc<[Key]>,
}

impl ListTypes {
    pub(crate) fn is_empty(&self) -> bool {
        self.lists.borrow().is_empty()
    }

    pub(crate) fn keyed_list(&self, items: Vec<Value>, keys: Arc<[Key]>) -> Value {
        let list = Arc::new(items);
        self.lists.borrow_mut().insert(Arc::as_ptr(&list), Keyed { _list: Arc::clone(&list), keys });
        Value::List(list)
    }

    pub(crate) fn keys(&self, list: &List) -> Option<Arc<[Key]>> {
        self.lists.borrow().get(&Arc::as_ptr(list)).map(|keyed| Arc::clone(&keyed.keys))
    }

    pub(crate) fn equal(&self, left: &Value, right: &Value) -> bool {
        match (left, right) {
            (Value::List(left), Value::List(right)) if left.len() == right.len() => match self.keys(left) {
                Some(keys) => {
                    let by_key: HashMap<String, &Value> =
                        left.iter().map(|item| (identity(item, &keys), item)).collect();
                    right.iter().all(|item| {
                        by_key.get(&identity(item, &keys)).is_some_and(|own| self.equal(own, item))
                    })
                }
                None => left.iter().zip(right.iter()).all(|(left, right)| self.equal(left, right)),
            },
            (Value::Map(left), Value::Map(right)) => {
                left.keys().eq(right.keys())
                    && left.values().zip(right.values()).all(|(left, right)| self.equal(left, right))
            }
            (Value::Optional(Some(left)), Value::Optional(Some(right))) => self.equal(left, right),
            _ => left == right,
        }
    }

    /// Items of `right` replace those of `left` with the same key, or else follow them.
    pub(crate) fn union(&self, left: &[Value], right: &[Value], keys: Arc<[Key]>) -> Value {
        let mut items = left.to_vec();
        let mut positions: HashMap<String, usize> =
            left.iter().map(|item| identity(item, &keys)).zip(0..).collect();
        for item in right {
            let position = *positions.entry(identity(item, &keys)).or_insert(items.len());
            match items.get_mut(position) {
                Some(existing) => existing.clone_from(item),
                None => items.push(item.clone()),
            }
        }
        self.keyed_list(items, keys)
    }
}

fn identity(item: &Value, keys: &[Key]) -> String {
    match item {
        Value::Map(fields) if !keys.is_empty() => {
            format!("{:?}", keys.iter().map(|key| fields.get(key)).collect::<Vec<_>>())
        }
        _ => format!("{item:?}"),
    }
}
