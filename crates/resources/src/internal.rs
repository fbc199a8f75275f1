//! Structs as upstream's errors show them: the JSON of its internal types, with capital
//! names, in the order of their declaration, and with everything that is not set.

use serde_json::Value;

use api::json::Fields;

/// What a field holds, and so what stands for nothing.
#[derive(Clone, Copy)]
pub(crate) enum Holds {
    Text,
    Flag,
    Number,
    /// Anything that can be absent.
    Any,
    Struct(&'static [Field]),
    List(&'static [Field]),
    /// What is shown in its own way, where it is there.
    Shown(fn(&Value) -> String),
}

/// The name in JSON, the name in Go, and what it holds.
pub(crate) type Field = (&'static str, &'static str, Holds);

/// A struct of these fields.
pub(crate) fn show(of: &Value, known: &[Field]) -> String {
    let shown = known.iter().map(|(name, shown, holds)| format!("{shown:?}:{}", one(of.field(name), *holds)));
    format!("{{{}}}", shown.collect::<Vec<_>>().join(","))
}

/// A list of what is shown already.
pub(crate) fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

fn one(of: &Value, holds: Holds) -> String {
    match (holds, of) {
        (Holds::Text, Value::Null) => "\"\"".to_owned(),
        (Holds::Flag, Value::Null) => "false".to_owned(),
        (Holds::Number, Value::Null) => "0".to_owned(),
        (_, Value::Null) => "null".to_owned(),
        (Holds::Struct(known), of) => show(of, known),
        (Holds::List(known), Value::Array(items)) => list(items.iter().map(|item| show(item, known))),
        (Holds::Shown(show), of) => show(of),
        (_, of) => of.to_string(),
    }
}
