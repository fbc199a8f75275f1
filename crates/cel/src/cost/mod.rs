//! What an expression can cost at most, before it ever ran, following `checker.Cost`
//! of cel-go and the estimator of `k8s.io/apiserver/pkg/cel/library`.
//!
//! A definition whose rules could take too long is refused by this figure, so it has
//! to be upstream's to the unit: what looks odd here is odd there. Macros cost what
//! the loops cost that cel-go makes of them.

mod extent;
mod functions;
mod size;

use std::collections::HashMap;

use super::ast::{Comprehension, Expr, Gives, Node};
use super::signatures::matching;
use super::types::Type;
use super::value::Value;

pub use extent::Extent;
use functions::{Call, LIST, MAP, STRUCT};
use size::Size;

/// The types that the checker found, by node.
pub(super) type Types = HashMap<*const Node, Type>;

/// The variables whose values have known bounds.
#[derive(Clone, Copy, Debug)]
pub struct Bounds<'b> {
    /// Maximum sizes of the value.
    pub extent: &'b Extent,
    /// The one variable that has them; without a name, all have the same.
    pub variable: Option<&'static str>,
}

/// How big the keys and values of a list or a map are.
#[derive(Clone, Copy, Debug)]
struct Parts {
    is_list: bool,
    key: Size,
    value: Size,
}

impl Parts {
    fn or(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        let (one, other) = (one?, other?);
        Some(Self { is_list: one.is_list, key: one.key.or(other.key), value: one.value.or(other.value) })
    }
}

/// What is known of an expression.
#[derive(Clone, Debug, Default)]
struct Seen {
    cost: u64,
    /// Where its value is, from a variable on; empty if it is made here.
    path: Vec<String>,
    size: Option<Size>,
    parts: Option<Parts>,
}

/// An expression as an argument.
struct Arg<'a> {
    node: &'a Node,
    of: &'a Type,
    seen: Seen,
}

/// Walks a checked expression.
pub(super) struct Estimator<'e> {
    types: &'e Types,
    bounds: Bounds<'e>,
    /// Names that macros bind; their cost does not count.
    names: Vec<(&'e str, Seen)>,
}

/// The most that a checked expression can cost.
pub(super) fn estimate(node: &Node, types: &Types, bounds: Bounds<'_>) -> u64 {
    Estimator { types, bounds, names: Vec::new() }.see(node).cost
}

/// The size of a value that always has the same.
fn fixed_size(of: &Type) -> Option<Size> {
    match of {
        Type::Bool | Type::Int | Type::Uint | Type::Double | Type::Timestamp | Type::Duration => {
            Some(Size::exactly(1))
        }
        Type::Optional(of) => fixed_size(of),
        _ => None,
    }
}

fn with(path: &[String], step: &str) -> Vec<String> {
    let mut longer = path.to_vec();
    longer.push(step.to_owned());
    longer
}

impl<'e> Estimator<'e> {
    fn type_of(&self, node: &Node) -> &'e Type {
        self.types.get(&std::ptr::from_ref(node)).unwrap_or(&Type::Dyn)
    }

    /// The size of what a path leads to.
    fn at(&self, path: &[String]) -> Option<Size> {
        let (variable, rest) = path.split_first()?;
        let is_known = self.bounds.variable.is_none_or(|known| known == variable);
        if is_known { self.bounds.extent.at(rest) } else { None }
    }

    fn size(&self, path: &[String], of: &Type) -> Option<Size> {
        self.at(path).or_else(|| fixed_size(of))
    }

    /// The type and size of a list's elements, or a map's keys.
    fn element(&self, list: &Arg<'_>) -> Option<(&'e Type, Size)> {
        let of = match self.type_of(list.node) {
            Type::List(of) | Type::Optional(of) => &**of,
            Type::Map(of) => &of.0,
            _ => return None,
        };
        let size = if list.seen.path.is_empty() { None } else { self.at(&with(&list.seen.path, "@items")) };
        Some((of, size.unwrap_or(Size::ANY)))
    }

    fn see(&mut self, node: &'e Node) -> Seen {
        let of = self.type_of(node);
        match &node.expr {
            Expr::Literal(value) => Seen { size: literal(value), ..Seen::default() },
            Expr::Ident(name) => self.ident(name, of),
            Expr::Select { of: operand, is_optional: true, .. } => {
                let cost = self.see(operand).cost.saturating_add(1);
                Seen { cost, size: fixed_size(of), ..Seen::default() }
            }
            Expr::Select { of: operand, field, .. } => {
                let seen = self.see(operand);
                let is_looked_up =
                    matches!(self.type_of(operand), Type::Map(_) | Type::Object(_) | Type::Param(_));
                let path = with(&seen.path, node.escaped_field(field).as_deref().unwrap_or(field));
                let size = self.size(&path, of);
                Seen { cost: seen.cost.saturating_add(is_looked_up.into()), path, size, parts: None }
            }
            Expr::Has { of: operand, .. } => {
                Seen { cost: self.see(operand).cost, size: fixed_size(of), ..Seen::default() }
            }
            Expr::Index { of: operand, index, is_optional } => self.index(node, operand, index, *is_optional),
            Expr::Junction { all, .. } => {
                let cost = all.iter().fold(0_u64, |sum, one| sum.saturating_add(self.see(one).cost));
                Seen { cost, size: fixed_size(of), ..Seen::default() }
            }
            Expr::Conditional(parts) => {
                let [asked, one, other] = parts.each_ref().map(|part| self.see(part));
                choice(asked.cost, &one, &other)
            }
            Expr::Call { name, is_method, args } => self.call(node, name, *is_method, args),
            Expr::List(items) => {
                let seen: Vec<Seen> = items.iter().map(|(_, item)| self.see(item)).collect();
                made(LIST, None, &seen)
            }
            Expr::Map(entries) => {
                let keys: Vec<Seen> = entries.iter().map(|(_, key, _)| self.see(key)).collect();
                let values: Vec<Seen> = entries.iter().map(|(_, _, value)| self.see(value)).collect();
                made(MAP, Some(&keys), &values)
            }
            Expr::Made { of, .. } => {
                let seen = self.see(of);
                Seen { cost: seen.cost.saturating_add(STRUCT - MAP), ..Seen::default() }
            }
            Expr::Comprehension(of) => self.comprehension(of),
            Expr::Bind { name, value, body } => {
                let value = self.see(value);
                self.bind(name, value, body)
            }
            Expr::OptMap { of: operand, name, body, is_flat } => {
                // Whether there is a value is asked, then it is taken.
                let asked = self.see(operand).cost.saturating_add(1);
                let of_value = match self.type_of(operand) {
                    Type::Optional(of) => fixed_size(of),
                    _ => None,
                };
                let value = Seen { cost: asked, size: of_value, ..Seen::default() };
                let mut given = self.bind(name, value, body);
                if !is_flat {
                    given =
                        Seen { cost: given.cost.saturating_add(1), size: fixed_size(of), ..Seen::default() };
                }
                choice(asked, &given, &Seen { cost: 1, ..Seen::default() })
            }
        }
    }

    fn ident(&self, name: &str, of: &Type) -> Seen {
        let bound = self.names.iter().rev().find(|(known, _)| *known == name);
        let Some((_, bound)) = bound else {
            let path = vec![name.to_owned()];
            return Seen { cost: 1, size: self.size(&path, of), path, parts: None };
        };
        let size = self.size(&bound.path, of).or(bound.size);
        Seen { cost: 1, size, ..bound.clone() }
    }

    fn index(&mut self, node: &'e Node, operand: &'e Node, index: &'e Node, is_optional: bool) -> Seen {
        let (seen, by) = (self.see(operand), self.see(index));
        let cost = seen.cost.saturating_add(by.cost).saturating_add(1);
        let of = self.type_of(node);
        let step = match self.type_of(operand) {
            Type::Optional(_) => None,
            _ if is_optional => None,
            Type::List(_) => Some("@items"),
            _ => Some("@values"),
        };
        let Some(step) = step else { return Seen { cost, size: fixed_size(of), ..Seen::default() } };
        let path = with(&seen.path, step);
        let size = seen.parts.map(|parts| parts.value).or_else(|| self.size(&path, of));
        Seen { cost, path, size, parts: None }
    }

    fn call(&mut self, node: &'e Node, name: &str, is_method: bool, args: &'e [Node]) -> Seen {
        let mut seen = Vec::with_capacity(args.len());
        for arg in args {
            seen.push(Arg { node: arg, of: self.type_of(arg), seen: self.see(arg) });
        }
        let cost = seen.iter().fold(0_u64, |sum, arg| sum.saturating_add(arg.seen.cost));
        if let ("dyn", [of]) = (name, seen.as_slice()) {
            return Seen { cost: cost.saturating_add(1), path: Vec::new(), ..of.seen.clone() };
        }
        let types: Vec<Type> = seen.iter().map(|arg| arg.of.clone()).collect();
        let (target, rest) = if is_method { seen.split_at(1) } else { seen.split_at(0) };
        let (mut own, mut size) = (0, None);
        for (way, _) in matching(name, is_method, &types) {
            let call = Call { name, way, target: target.first(), args: rest };
            let (units, result) = call.cost(self);
            own = own.max(units);
            size = match (size, result) {
                (Some(one), Some(other)) => Some(Size::or(one, other)),
                (one, other) => one.or(other),
            };
            size = size.or_else(|| fixed_size(self.type_of(node)));
        }
        let parts = match (name, seen.as_slice()) {
            ("_+_", [one, other]) => Parts::or(one.seen.parts, other.seen.parts),
            _ => None,
        };
        Seen { cost: cost.saturating_add(own), path: Vec::new(), size, parts }
    }

    /// What it costs to give a value a name, and to use it.
    fn bind(&mut self, name: &'e str, value: Seen, body: &'e Node) -> Seen {
        let before = value.cost.saturating_add(LIST);
        self.names.push((name, value));
        let seen = self.see(body);
        self.names.pop();
        Seen { cost: seen.cost.saturating_add(before), path: Vec::new(), ..seen }
    }

    fn comprehension(&mut self, of: &'e Comprehension) -> Seen {
        let range = self.see(&of.range);
        let type_of_range = self.type_of(&of.range);
        let is_list = range.parts.map_or(matches!(type_of_range, Type::List(_)), |parts| parts.is_list);
        let part =
            |step: &str, size: Option<Size>| Seen { path: with(&range.path, step), size, ..Seen::default() };
        let (key, value) = (range.parts.map(|parts| parts.key), range.parts.map(|parts| parts.value));
        let bound = match (of.names.len(), is_list) {
            (1, true) => vec![part("@items", value)],
            (1, false) => vec![part("@keys", key)],
            (_, true) => vec![part("@indices", key), part("@items", value)],
            (_, false) => vec![part("@keys", key), part("@values", value)],
        };
        let before = self.names.len();
        self.names.extend(of.names.iter().map(String::as_str).zip(bound));
        let condition = of.condition.as_ref().map(|node| self.see(node).cost);
        let body = self.see(&of.body);
        let kept = match (of.gives, type_of_range) {
            (Gives::Filtered, Type::List(of_item)) => self.ident(&of.names[0], of_item).size,
            (Gives::Filtered, _) => self.ident(&of.names[0], &Type::Dyn).size,
            _ => body.size,
        };
        self.names.truncate(before);
        let (once, turn) = turns(of.gives, condition, body.cost);
        let count = range.size.unwrap_or(Size::ANY);
        let cost = count.most.saturating_mul(turn).saturating_add(once).saturating_add(range.cost);
        let (size, parts) = match of.gives {
            Gives::All | Gives::Exists | Gives::ExistsOne => (Size::exactly(1), None),
            Gives::Map | Gives::MapEntry => (count, None),
            Gives::List | Gives::Filtered => {
                let value = Size::up_to(kept.map_or(u64::MAX, |size| size.most));
                (count, Some(Parts { is_list: true, key: Size::exactly(1), value }))
            }
        };
        Seen { cost, path: Vec::new(), size: Some(size), parts }
    }
}

/// What the loop of a macro costs once, and each turn.
fn turns(gives: Gives, condition: Option<u64>, body: u64) -> (u64, u64) {
    let (once, turn) = match gives {
        Gives::All => (1, 3),
        Gives::Exists => (1, 4),
        Gives::ExistsOne => (2, 2),
        Gives::List => (1 + LIST, 2 + LIST),
        Gives::Filtered => (1 + LIST, 3 + LIST),
        Gives::Map => (1 + MAP, 3),
        Gives::MapEntry => (1 + MAP, 2),
    };
    (once, body.saturating_add(turn).saturating_add(condition.unwrap_or(0)))
}

/// One of two values.
fn choice(asked: u64, one: &Seen, other: &Seen) -> Seen {
    let size = |seen: &Seen| seen.size.unwrap_or(Size::ANY);
    Seen {
        cost: asked.saturating_add(one.cost.max(other.cost)),
        path: Vec::new(),
        size: Some(size(one).or(size(other))),
        parts: Parts::or(one.parts, other.parts),
    }
}

/// A list, or with keys a map, that is written out.
fn made(base: u64, keys: Option<&[Seen]>, values: &[Seen]) -> Seen {
    let all = keys.into_iter().flatten().chain(values);
    let cost = all.fold(base, |sum, seen| sum.saturating_add(seen.cost));
    let size = |seen: &[Seen]| Size::of_any(seen.iter().map(|one| one.size.unwrap_or(Size::ANY)));
    let key = keys.map_or(Size::exactly(1), size);
    let parts = Parts { is_list: keys.is_none(), key, value: size(values) };
    Seen { cost, path: Vec::new(), size: Some(Size::exactly(values.len() as u64)), parts: Some(parts) }
}

fn literal(value: &Value) -> Option<Size> {
    Some(Size::exactly(match value {
        Value::Text(text) => text.chars().count() as u64,
        Value::Bytes(bytes) => bytes.len() as u64,
        _ => 1,
    }))
}

#[cfg(test)]
mod tests;
