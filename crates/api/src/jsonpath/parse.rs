//! Parses JSONPath templates.

use serde_json::Value;

/// A template that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error parsing jsonpath: {0}")]
pub struct BadPath(String);

/// How deep filters and ranges may nest.
const MAX_DEPTH: u32 = 32;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    Text(String),
    Path(Vec<Step>),
    Range(Vec<Step>, Vec<Node>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    Field(String),
    /// `['a.b']`: the key if it exists, otherwise the path that it spells.
    Key(String, Vec<Step>),
    Union(Vec<Step>),
    All,
    Recursive,
    /// Start, end and stride.
    Slice(i64, Option<i64>, usize),
    /// Without a comparison, a test for existence.
    Filter(Operand, Option<(&'static str, Operand)>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Operand {
    Path(Vec<Step>),
    Literal(Value),
}

pub(super) fn parse(text: &str) -> Result<Vec<Node>, BadPath> {
    nodes(&mut pieces(text)?.into_iter(), 0)
}

fn bad(why: impl std::fmt::Display) -> BadPath {
    BadPath(why.to_string())
}

enum Piece {
    Text(String),
    Code(String),
}

fn pieces(text: &str) -> Result<Vec<Piece>, BadPath> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find('{') {
        if start > 0 {
            found.push(Piece::Text(rest[..start].to_owned()));
        }
        let end = code_end(&rest[start + 1..]).ok_or_else(|| bad("unclosed action"))? + start + 1;
        found.push(Piece::Code(rest[start + 1..end].trim().to_owned()));
        rest = &rest[end + 1..];
    }
    if !rest.is_empty() {
        found.push(Piece::Text(rest.to_owned()));
    }
    Ok(found)
}

/// Where the brace closes, quotes left out.
fn code_end(text: &str) -> Option<usize> {
    let mut quote = None;
    let mut escaped = false;
    for (index, c) in text.char_indices() {
        match (quote, c) {
            _ if escaped => escaped = false,
            (_, '\\') => escaped = true,
            (Some(open), c) if c == open => quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'') => quote = Some(c),
            (None, '}') => return Some(index),
            (None, _) => {}
        }
    }
    None
}

/// Passes one level down.
fn deeper(depth: u32) -> Result<u32, BadPath> {
    if depth < MAX_DEPTH { Ok(depth + 1) } else { Err(bad(format!("nested deeper than {MAX_DEPTH} levels"))) }
}

fn nodes(pieces: &mut std::vec::IntoIter<Piece>, depth: u32) -> Result<Vec<Node>, BadPath> {
    let inside = depth > 0;
    let mut found = Vec::new();
    while let Some(piece) = pieces.next() {
        match piece {
            Piece::Text(text) => found.push(Node::Text(text)),
            Piece::Code(code) if code == "end" => {
                return if inside { Ok(found) } else { Err(bad("not in range, nothing to end")) };
            }
            Piece::Code(code) => match code.strip_prefix("range") {
                Some(path) => {
                    let steps = steps(path.trim(), 0)?;
                    found.push(Node::Range(steps, nodes(pieces, deeper(depth)?)?));
                }
                None if code.starts_with(['"', '\'']) => found.push(Node::Text(unquote(&code)?)),
                None => found.push(Node::Path(steps(&code, 0)?)),
            },
        }
    }
    Ok(found)
}

fn unquote(text: &str) -> Result<String, BadPath> {
    let quote = text.chars().next().unwrap_or_default();
    let inner = text
        .strip_prefix(quote)
        .and_then(|rest| rest.strip_suffix(quote))
        .ok_or_else(|| bad("unterminated quoted string"))?;
    let mut out = String::new();
    let mut chars = inner.chars();
    while let Some(c) = chars.next() {
        out.push(match c {
            '\\' => match chars.next() {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some(marker @ ('x' | 'u' | 'U' | '0'..='3')) => {
                    let (radix, length) = match marker {
                        'x' => (16, 2),
                        'u' => (16, 4),
                        'U' => (16, 8),
                        _ => (8, 2),
                    };
                    let digits: String = (radix == 8)
                        .then_some(marker)
                        .into_iter()
                        .chain(chars.by_ref().take(length))
                        .collect();
                    let code = u32::from_str_radix(&digits, radix).ok().and_then(char::from_u32);
                    code.ok_or_else(|| bad(format!("invalid escape in {text}")))?
                }
                Some(other) => other,
                None => return Err(bad("unterminated quoted string")),
            },
            c => c,
        });
    }
    Ok(out)
}

fn steps(path: &str, depth: u32) -> Result<Vec<Step>, BadPath> {
    let mut found = Vec::new();
    let mut rest = path;
    while let Some(c) = rest.chars().next() {
        match c {
            '$' | '@' | ' ' => rest = &rest[1..],
            '*' => {
                found.push(Step::All);
                rest = &rest[1..];
            }
            '[' => {
                let end = bracket_end(rest).ok_or_else(|| bad("unterminated array"))?;
                found.push(bracket(rest[1..end].trim(), depth)?);
                rest = &rest[end + 1..];
            }
            '.' if rest.starts_with("..") => {
                found.push(Step::Recursive);
                rest = &rest[1..];
                if rest.starts_with(".[") {
                    rest = &rest[1..];
                }
            }
            '.' => {
                rest = &rest[1..];
                if rest.starts_with('*') || rest.starts_with('[') || rest.is_empty() {
                    continue;
                }
                let (name, length) = name(rest);
                if name.is_empty() {
                    return Err(bad(format!("invalid path {path:?}")));
                }
                found.push(Step::Field(name));
                rest = &rest[length..];
            }
            _ => return Err(bad(format!("unrecognized character in action: {c:?}"))),
        }
    }
    Ok(found)
}

/// A field name and its length in the text.
fn name(text: &str) -> (String, usize) {
    let mut out = String::new();
    let mut escaped = false;
    for (index, c) in text.char_indices() {
        match c {
            c if escaped => {
                out.push(c);
                escaped = false;
            }
            '\\' => escaped = true,
            '.' | '[' | ']' | ' ' | '=' | '!' | '<' | '>' | '(' | ')' => return (out, index),
            c => out.push(c),
        }
    }
    (out, text.len())
}

fn bracket_end(text: &str) -> Option<usize> {
    let mut depth = 0;
    let mut quote = None;
    for (index, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), c) if c == open => quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') => {
                depth -= 1;
                if depth == 0 {
                    return Some(index);
                }
            }
            (None, _) => {}
        }
    }
    None
}

fn bracket(inner: &str, depth: u32) -> Result<Step, BadPath> {
    if inner == "*" {
        return Ok(Step::All);
    }
    if let Some(filter) = inner.strip_prefix("?(").and_then(|rest| rest.strip_suffix(')')) {
        return condition(filter.trim(), deeper(depth)?);
    }
    if inner.contains(',') {
        let branches = inner.split(',').map(|branch| bracket(branch.trim(), deeper(depth)?));
        return Ok(Step::Union(branches.collect::<Result<_, _>>()?));
    }
    if inner.starts_with(['\'', '"']) {
        let key = unquote(inner)?;
        let path = steps(&format!(".{}", &inner[1..inner.len() - 1]), deeper(depth)?);
        return Ok(match path {
            Ok(path) if !path.is_empty() => Step::Key(key, path),
            _ => Step::Field(key),
        });
    }
    let invalid = || bad(format!("invalid array index {inner}"));
    let number =
        |text: &str| (!text.is_empty()).then(|| text.parse::<i64>().map_err(|_| invalid())).transpose();
    let parts: Vec<_> = inner.split(':').map(str::trim).map(number).collect::<Result<_, _>>()?;
    let start = parts[0].unwrap_or(0);
    match parts[1..] {
        [] => Ok(Step::Slice(start, start.checked_add(1).filter(|end| *end != 0), 1)),
        [end] => Ok(Step::Slice(start, end, 1)),
        // A negative stride becomes 0, which fails at evaluation, as upstream's does.
        [end, stride] => Ok(Step::Slice(start, end, usize::try_from(stride.unwrap_or(1)).unwrap_or(0))),
        _ => Err(invalid()),
    }
}

fn condition(text: &str, depth: u32) -> Result<Step, BadPath> {
    let Some(at) = text.find(['=', '!', '<', '>']) else {
        return Ok(Step::Filter(operand(text, depth)?, None));
    };
    let (left, rest) = text.split_at(at);
    let operator = ["==", "!=", "<=", ">=", "<", ">"].into_iter().find(|operator| rest.starts_with(operator));
    let operator = operator.ok_or_else(|| bad(format!("unrecognized filter operator {}", &rest[..1])))?;
    let right = operand(rest[operator.len()..].trim(), depth)?;
    Ok(Step::Filter(operand(left.trim(), depth)?, Some((operator, right))))
}

fn operand(text: &str, depth: u32) -> Result<Operand, BadPath> {
    if text.starts_with(['@', '$', '.']) {
        return Ok(Operand::Path(steps(text, depth)?));
    }
    if text.starts_with(['\'', '"']) {
        return Ok(Operand::Literal(unquote(text)?.into()));
    }
    serde_json::from_str(text).map(Operand::Literal).map_err(|_| bad(format!("unrecognized literal {text}")))
}
