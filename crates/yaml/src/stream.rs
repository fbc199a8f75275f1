//! YAML and JSON documents as JSON values.

use serde_json::Value;

use crate::node::Node;
use crate::read::{SyntaxError, alias_budget, read};
use crate::resolve::Version;

/// Invalid YAML. The source has the line and the reason.
#[derive(Debug, thiserror::Error)]
#[error("parse YAML")]
pub struct YamlError(#[from] SyntaxError);

/// Parses one YAML or JSON document. The last of duplicate keys wins; empty input is null.
///
/// # Errors
/// Invalid syntax, several documents, or excessive nesting or aliasing.
pub fn parse(text: &str) -> Result<Value, YamlError> {
    if let Ok(value @ Value::Object(_)) = serde_json::from_str(text) {
        return Ok(value);
    }
    let stream = read(text, Version::V1_1, &mut alias_budget(0))?;
    let mut documents = stream.documents.into_iter().filter(|(_, node)| !node.is_null());
    match (documents.next(), documents.next()) {
        (_, Some((line, _))) => {
            Err(SyntaxError { line, message: "expected a single document".into() }.into())
        }
        (first, None) => Ok(first.map_or(Value::Null, |(_, node)| node.into_value())),
    }
}

/// Parses every non-empty document of a stream.
///
/// # Errors
/// The first error of [`parse_stream`].
pub fn parse_all(text: &str) -> Result<Vec<Value>, YamlError> {
    Ok(parse_stream(text).collect::<Result<_, _>>()?)
}

/// Parses documents separated by `---`, or concatenated JSON objects, skipping empty ones.
/// An invalid document does not affect those before it.
pub fn parse_stream(text: &str) -> impl Iterator<Item = Result<Value, SyntaxError>> {
    let mut budget = alias_budget(text.len());
    split(text).into_iter().flat_map(move |(offset, part)| {
        let mut results = parse_part(part.trim_start_matches('\u{feff}'), &mut budget);
        results.iter_mut().filter_map(|result| result.as_mut().err()).for_each(|error| error.line += offset);
        results
    })
}

/// The parts between separator lines, each with the number of lines before it.
fn split(text: &str) -> Vec<(usize, &str)> {
    let (mut parts, mut start, mut end, mut offset) = (Vec::new(), 0, 0, 0);
    let mut after_directive = false;
    for (index, line) in text.split_inclusive('\n').enumerate() {
        let rest = line.trim_start_matches('\u{feff}').strip_prefix("---").map(str::trim);
        if !after_directive && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('#')) {
            parts.push((offset, &text[start..end]));
            (start, offset) = (end + line.len(), index + 1);
        }
        after_directive = line.starts_with('%');
        end += line.len();
    }
    parts.push((offset, &text[start..]));
    parts
}

fn parse_part(text: &str, budget: &mut usize) -> Vec<Result<Value, SyntaxError>> {
    if text.trim_start().starts_with('{') {
        let results: Vec<_> = serde_json::Deserializer::from_str(text).into_iter::<Value>().collect();
        // An early error may mean a YAML flow mapping, or a comment after it.
        if results.iter().take(2).all(Result::is_ok) {
            let convert =
                |error: serde_json::Error| SyntaxError { line: error.line(), message: error.to_string() };
            return results.into_iter().map(|result| result.map_err(convert)).collect();
        }
    }
    match read(text, Version::V1_1, budget) {
        Ok(stream) => {
            let nodes = stream.documents.into_iter().map(|(_, node)| node);
            nodes.filter(|node| !node.is_null()).map(Node::into_value).map(Ok).collect()
        }
        Err(error) => vec![Err(error)],
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_resolve_as_in_go() {
        for (text, expected) in [
            ("a: \"b\"#c\nd: [1]#e", json!({"a": "b", "d": [1]})),
            ("a: 2020-01-01", json!({"a": "2020-01-01"})),
            ("on: off\n0x10: 1e3", json!({"true": false, "16": 1000})),
            ("a: !!binary aGk=\nb: !!str 1", json!({"a": "hi", "b": "1"})),
            ("'<<': 1\nb: <<", json!({"<<": 1, "b": "<<"})),
            ("\u{feff}a: 1\r\nb: |\r\n  c\r\n---\r\n", json!({"a": 1, "b": "c\n"})),
            ("a:\n  b: \"c\nd\"\n  e: [\n1]", json!({"a": {"b": "c d", "e": [1]}})),
            ("a:\tb", json!({"a": "b"})),
            (r#"{"a": "\ud83d\ude00"}"#, json!({"a": "\u{1f600}"})),
            ("# nothing", json!(null)),
        ] {
            assert_eq!(parse(text).expect(text), expected, "{text}");
        }
        assert!(parse("a: 1\n---\nb: 2").is_err());
    }

    #[test]
    fn large_streams_are_read() {
        let count = |text: &str| parse_all(text).expect("valid").len();
        assert_eq!(count(&"a: 1\n---\n".repeat(2000)), 2000);
        assert_eq!(count(&format!("a: &a {{b: c}}\nd: [{}]", "*a,".repeat(5000))), 1);
        assert_eq!(count(&(0..130_000).map(|key| format!("k{key}: 1\n")).collect::<String>()), 1);
        assert_eq!(count("{\"a\": 1}{\"a\": 2}\n{\"a\": 3}\n---\n{a: 4}"), 4);
    }

    #[test]
    fn errors_count_lines_from_the_start_of_the_stream() {
        let lines: Vec<_> = parse_stream("a: 1\n---\nb: 1\n  c: 2\n")
            .map(|result| result.err().map(|error| error.line))
            .collect();
        assert_eq!(lines, [None, Some(4)]);
    }

    #[test]
    fn expansion_is_bounded() {
        let long_scalar = format!("a: &a {}\nb: [{}]", "x".repeat(100_000), "*a,".repeat(1000));
        let chain: String = (1..200).map(|level| format!("- &a{level} [*a{}]\n", level - 1)).collect();
        for (text, reason) in [
            (long_scalar, "excessive aliasing"),
            (format!("- &a0 1\n{chain}"), "max depth"),
            ("- ".repeat(200), "max depth"),
            ("&a [*a]".to_owned(), "anchor"),
        ] {
            let error = parse(&text).expect_err(reason).0;
            assert!(error.message.contains(reason), "{error}");
        }
    }

    proptest::proptest! {
        #[test]
        fn written_strings_read_back(key in "[<a0 :\n#]{0,4}", text in "[-a1 \n\t\r:#'\"\\\\.\u{85}\u{2028}é]{0,12}|[a \n']{70,120}") {
            let value = json!({key: [text, {"k": text}]});
            proptest::prop_assert_eq!(parse(&crate::write::to_string(&value)).expect("valid"), value);
        }
    }
}
