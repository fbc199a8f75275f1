//! Semantic versions: Kubernetes' `semver` library.

use std::cmp::Ordering;

use semver::Version;

use crate::run::{Outcome, failed};
use crate::value::Value;

pub(super) fn call(name: &str, args: &[Value]) -> Option<Outcome> {
    let is = |order: Ordering, wanted: Ordering| Value::Bool(order == wanted);
    Some(Ok(match (name, args) {
        ("semver", [Value::Text(text)]) => return Some(made(text.parse())),
        ("semver", [Value::Text(text), Value::Bool(is_lenient)]) => {
            return Some(made(read(text, *is_lenient)));
        }
        ("isSemver", [Value::Text(text)]) => Value::Bool(text.parse::<Version>().is_ok()),
        ("isSemver", [Value::Text(text), Value::Bool(is_lenient)]) => {
            Value::Bool(read(text, *is_lenient).is_ok())
        }
        ("major", [Value::Version(of)]) => number(of.major),
        ("minor", [Value::Version(of)]) => number(of.minor),
        ("patch", [Value::Version(of)]) => number(of.patch),
        ("isGreaterThan", [Value::Version(one), Value::Version(other)]) => {
            is(one.cmp_precedence(other), Ordering::Greater)
        }
        ("isLessThan", [Value::Version(one), Value::Version(other)]) => {
            is(one.cmp_precedence(other), Ordering::Less)
        }
        ("compareTo", [Value::Version(one), Value::Version(other)]) => {
            Value::Int(one.cmp_precedence(other) as i64)
        }
        _ => return None,
    }))
}

fn made(read: Result<Version, semver::Error>) -> Outcome {
    read.map_or_else(|error| failed(error.to_string()), |version| Ok(Value::Version(version.into())))
}

fn number(of: u64) -> Value {
    Value::Int(i64::try_from(of).unwrap_or(i64::MAX))
}

/// Reads a version. A lenient reader takes a `v` before it, zeros before its numbers,
/// and puts zeros where minor and patch are missing.
fn read(text: &str, is_lenient: bool) -> Result<Version, semver::Error> {
    if !is_lenient {
        return text.parse();
    }
    let mut parts: Vec<String> =
        text.strip_prefix('v').unwrap_or(text).splitn(3, '.').map(shortened).collect();
    if parts.len() < 3 && parts.iter().any(|part| part.contains(['+', '-'])) {
        // What comes after the numbers needs all three of them.
        return text.parse();
    }
    parts.resize(3, "0".to_owned());
    parts.join(".").parse()
}

fn shortened(part: &str) -> String {
    let rest = part.trim_start_matches('0');
    if part.len() > 1 && !rest.starts_with(|c: char| c.is_ascii_digit()) {
        return format!("0{rest}");
    }
    if part.len() > 1 { rest.to_owned() } else { part.to_owned() }
}
