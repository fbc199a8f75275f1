//! Paths in a definition that lead through its schema, such as `.spec.parts['a.b']`.

use api::schema::structural::{JsonType, Structural};

/// Where a path leads.
#[derive(Debug)]
pub(crate) struct FieldPath<'s> {
    /// As errors show it: `spec.parts[a.b]`.
    pub(crate) shown: String,
    pub(crate) schema: &'s Structural,
}

/// Follows a path through a schema; names in brackets may be forbidden.
///
/// # Errors
/// Why it leads nowhere, as upstream says it.
pub(crate) fn field_path<'s>(
    path: &str,
    of: &'s Structural,
    takes_brackets: bool,
) -> Result<FieldPath<'s>, String> {
    let (mut shown, mut schema, mut rest) = (String::new(), of, path);
    while let Some(first) = rest.chars().next() {
        rest = &rest[first.len_utf8()..];
        let name;
        match first {
            '.' => {
                let end = rest.find(['.', '[', ']']).unwrap_or(rest.len());
                if rest.is_empty() {
                    return Err("unexpected end of JSON path".to_owned());
                }
                (name, rest) = (rest[..end.max(1)].to_owned(), &rest[end.max(1)..]);
            }
            '[' if !takes_brackets => return Err("array notation is not allowed".to_owned()),
            '[' => (name, rest) = quoted(rest)?,
            _ => {
                let whole = &path[path.len() - rest.len() - first.len_utf8()..];
                let end = whole.find(['.', '[', ']']).unwrap_or(whole.len());
                return Err(format!("expected [ or . but got: {}", &whole[..end.max(1)]));
            }
        }
        let unknown = || "does not refer to a valid field".to_owned();
        if schema.properties.is_empty() {
            schema = schema.additional.as_ref().and_then(Option::as_ref).ok_or_else(unknown)?;
            shown = format!("{shown}[{name}]");
        } else {
            schema = schema.properties.get(&name).ok_or_else(unknown)?;
            shown = if shown.is_empty() { name } else { format!("{shown}.{name}") };
        }
    }
    Ok(FieldPath { shown, schema })
}

/// A name in single quotes and the bracket that closes it; what comes after.
fn quoted(rest: &str) -> Result<(String, &str), String> {
    let end = || "unexpected end of JSON path".to_owned();
    let Some(inner) = rest.strip_prefix('\'') else {
        if rest.is_empty() {
            return Err(end());
        }
        let to = rest.find(['.', '[', ']']).unwrap_or(rest.len()).max(1);
        return Err(format!("expected single quoted string but got {}", &rest[..to]));
    };
    let (mut name, mut chars) = (String::new(), inner.char_indices());
    while let Some((at, c)) = chars.next() {
        match c {
            '\'' => {
                let after = &inner[at + 1..];
                let closed = after.strip_prefix(']');
                return closed.map(|rest| (name, rest)).ok_or_else(|| match after.chars().next() {
                    None => end(),
                    Some(other) => format!("expected ] but got {other}"),
                });
            }
            '\\' => name.push(match chars.next().ok_or_else(end)?.1 {
                'a' => '\u{7}',
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\u{b}',
                c @ ('\'' | '\\') => c,
                c => return Err(format!("invalid string literal: invalid escape char \\{c}")),
            }),
            c => name.push(c),
        }
    }
    Err(format!("expected single quoted string but got {rest}"))
}

/// Whether selectors may ask for values of a schema.
pub(crate) fn can_be_selected(schema: &Structural) -> bool {
    matches!(schema.kind, Some(JsonType::String | JsonType::Boolean | JsonType::Integer))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_lead_through_schemas() {
        let text = json!({"type": "string"});
        let schema = Structural::read(&json!({"type": "object", "properties": {
            "a": {"type": "object", "properties": {"b.c": text, "d": text}},
            "m": {"type": "object", "additionalProperties": {"type": "object", "properties": {"x": text}}},
        }}));
        for (path, shown) in [
            (".a.d", Ok("a.d")),
            (".a['b.c']", Ok("a.b.c")),
            (".m.k.x", Ok("m[k].x")),
            (".m['it\\'s'].x", Ok("m[it's].x")),
            (".m['a\\tb'].x", Ok("m[a\tb].x")),
            ("a.d", Err("expected [ or . but got: a")),
            (".a.z", Err("does not refer to a valid field")),
            (".a.d.e", Err("does not refer to a valid field")),
            (".a.", Err("unexpected end of JSON path")),
            (".a[0]", Err("expected single quoted string but got 0")),
            (".a['d'", Err("unexpected end of JSON path")),
        ] {
            let found = field_path(path, &schema, true);
            assert_eq!(
                found.as_ref().map(|found| found.shown.as_str()).map_err(String::as_str),
                shown,
                "{path}"
            );
        }
        let refused = field_path(".a['d']", &schema, false).map(|found| found.shown);
        assert_eq!(refused, Err("array notation is not allowed".to_owned()));
    }
}
