//! Evaluates JSONPath templates.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell};

use serde_json::Value;

use super::parse::{Node, Operand, Step};

/// A template that does not fit the value it is run on.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EvalError(String);

/// One run of a template. It continues after an error, and keeps the first.
pub(super) struct Evaluation {
    /// Values that may still be visited.
    budget: Cell<usize>,
    allow_missing_keys: Cell<bool>,
    pub(super) error: OnceCell<EvalError>,
}

impl Evaluation {
    pub(super) const fn new(budget: usize, allow_missing_keys: bool) -> Self {
        Self {
            budget: Cell::new(budget),
            allow_missing_keys: Cell::new(allow_missing_keys),
            error: OnceCell::new(),
        }
    }

    /// Appends the results of each literal and path.
    pub(super) fn run<'a>(&self, nodes: &[Node], current: &'a Value, out: &mut Vec<Vec<Cow<'a, Value>>>) {
        for node in nodes {
            match node {
                Node::Text(text) => out.push(vec![Cow::Owned(text.as_str().into())]),
                Node::Path(steps) => {
                    out.push(self.select(steps, vec![current]).into_iter().map(Cow::Borrowed).collect())
                }
                Node::Range(steps, body) => {
                    self.select(steps, vec![current]).into_iter().for_each(|value| self.run(body, value, out))
                }
            }
        }
    }

    pub(super) fn select<'a>(&self, steps: &[Step], mut current: Vec<&'a Value>) -> Vec<&'a Value> {
        for step in steps {
            if current.is_empty() {
                break;
            }
            let mut next = Vec::new();
            self.step(step, &current, &mut next);
            current = next;
        }
        current
    }

    fn step<'a>(&self, step: &Step, input: &[&'a Value], next: &mut Vec<&'a Value>) {
        let values = input.iter().copied();
        match step {
            Step::Key(name, path) if !input.iter().any(|value| value.get(name).is_some()) => {
                next.extend(self.select(path, input.to_vec()))
            }
            Step::Field(name) | Step::Key(name, _) => {
                self.push(values.filter_map(|value| value.get(name)), next);
                if next.is_empty() && !self.allow_missing_keys.get() {
                    self.fail(format!("{name} is not found"));
                }
            }
            Step::Union(branches) => {
                branches.iter().take_while(|_| self.visit()).for_each(|branch| self.step(branch, input, next))
            }
            Step::All => self.push(values.flat_map(children), next),
            Step::Recursive => values.for_each(|value| self.descend(value, next)),
            Step::Slice(start, end, stride) => {
                for items in values.filter_map(|value| self.array(value)) {
                    let items = self.slice(items, *start, *end);
                    if *stride > 0 {
                        self.push(items.iter().step_by(*stride), next);
                    } else if !items.is_empty() {
                        self.fail("step must be > 0".to_owned());
                    }
                }
            }
            Step::Filter(left, comparison) => {
                let items = values.filter_map(|value| self.array(value)).flatten();
                next.extend(
                    items
                        .take_while(|_| self.visit())
                        .filter(|item| self.matches(item, left, comparison.as_ref())),
                );
            }
        }
    }

    fn array<'a>(&self, value: &'a Value) -> Option<&'a [Value]> {
        let go_type = match value {
            Value::Array(items) => return Some(items),
            Value::Null => return None,
            Value::Object(_) => "map[string]interface {}",
            Value::String(_) => "string",
            Value::Number(_) => "int64",
            Value::Bool(_) => "bool",
        };
        self.fail(format!("{go_type} is not array or slice"));
        None
    }

    fn slice<'a>(&self, items: &'a [Value], start: i64, end: Option<i64>) -> &'a [Value] {
        let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
        let absolute = |index: i64| if index < 0 { index + length } else { index };
        let (start, end) = (absolute(start), absolute(end.unwrap_or(length)));
        if start != end
            && let Some(index) =
                [start, end.saturating_sub(1)].iter().find(|index| !(0..length).contains(index))
        {
            self.fail(format!("array index out of bounds: index {index}, length {length}"));
        } else if start > end {
            self.fail(format!("starting index {start} is greater than ending index {end}"));
        }
        let clamp = |index: i64| usize::try_from(index).unwrap_or(0).min(items.len());
        items.get(clamp(start)..clamp(end)).unwrap_or_default()
    }

    fn matches(&self, item: &Value, left: &Operand, comparison: Option<&(&str, Operand)>) -> bool {
        let Some((operator, right)) = comparison else {
            let allowed = self.allow_missing_keys.replace(true);
            let exists = !self.operand(left, item).is_empty();
            self.allow_missing_keys.set(allowed);
            return exists;
        };
        let (left, right) = (self.operand(left, item), self.operand(right, item));
        if left.len() > 1 || right.len() > 1 {
            self.fail("can only compare one element at a time".to_owned());
        }
        left.first().zip(right.first()).is_some_and(|(left, right)| compare(left, operator, right))
    }

    fn operand<'a>(&self, operand: &'a Operand, item: &'a Value) -> Vec<&'a Value> {
        match operand {
            Operand::Literal(value) => vec![value],
            Operand::Path(steps) => self.select(steps, vec![item]),
        }
    }

    fn descend<'a>(&self, value: &'a Value, next: &mut Vec<&'a Value>) {
        if self.visit() {
            next.push(value);
            children(value).for_each(|child| self.descend(child, next));
        }
    }

    fn push<'a>(&self, found: impl Iterator<Item = &'a Value>, next: &mut Vec<&'a Value>) {
        next.extend(found.take_while(|_| self.visit()));
    }

    /// Counts a visit; false once the budget is spent.
    fn visit(&self) -> bool {
        self.budget.replace(self.budget.get().saturating_sub(1)) > 0
    }

    fn fail(&self, message: String) {
        self.error.get_or_init(|| EvalError(message));
    }
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|map| map.values()))
}

fn compare(left: &Value, operator: &str, right: &Value) -> bool {
    use std::cmp::Ordering::{Equal, Greater, Less};
    let order = match (left, right) {
        (Value::Number(left), Value::Number(right)) => left.as_f64().partial_cmp(&right.as_f64()),
        (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
        _ => (left == right).then_some(Equal),
    };
    match operator {
        "==" => order == Some(Equal),
        "!=" => order != Some(Equal),
        "<" => order == Some(Less),
        "<=" => matches!(order, Some(Less | Equal)),
        ">" => order == Some(Greater),
        _ => matches!(order, Some(Greater | Equal)),
    }
}
