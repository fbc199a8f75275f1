//! Configuration files as types, with errors that name the field.

use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error, Value};

/// Deserializes a parsed configuration file. As in Go, a field without a value counts as absent.
///
/// # Errors
/// The first field that does not fit, with its path.
pub fn decode<T: DeserializeOwned>(mut value: Value) -> Result<T, Error> {
    drop_nulls(&mut value);
    // serde_json reports a line, and its indented output has one value on each.
    serde_json::from_str(&format!("{value:#}")).map_err(|error| locate(&error, &value))
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

/// Replaces the position in an error by the path of that line.
fn locate(error: &Error, value: &Value) -> Error {
    let (text, mut paths) = (error.to_string(), Vec::new());
    let position = format!(" at line {} column {}", error.line(), error.column());
    let message = text.strip_suffix(&position).unwrap_or(&text);
    list_paths(value, "", &mut paths);
    let path = paths.get(error.line().saturating_sub(1)).map_or("", |path| path.trim_start_matches('.'));
    if path.is_empty() { Error::custom(message) } else { Error::custom(format!("{path}: {message}")) }
}

/// The path of each line of the indented JSON, closing brackets included.
fn list_paths(value: &Value, path: &str, paths: &mut Vec<String>) {
    paths.push(path.to_owned());
    let length = paths.len();
    for (name, field) in value.as_object().into_iter().flatten() {
        list_paths(field, &format!("{path}.{name}"), paths);
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        list_paths(item, &format!("{path}[{index}]"), paths);
    }
    if paths.len() > length {
        paths.push(path.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    type File = BTreeMap<String, Vec<BTreeMap<String, Vec<String>>>>;

    #[test]
    fn an_error_has_the_path_and_an_empty_field_is_absent() {
        let decode = |text: &str| super::decode::<File>(crate::parse(text).unwrap());
        for (text, expected) in [
            ("a: [{}, {b: [x], c: []}]\nd: [{e: [x, null]}]", "d[0].e[1]: invalid type: null"),
            ("a: [{b: {c: d}}]", "a[0].b: invalid type: map"),
            ("a: 1", "a: invalid type: integer"),
            ("[]", "invalid type: sequence"),
        ] {
            let error = decode(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("line"), "{error}");
        }
        assert_eq!(decode("a:\nb: [{c: null}]").unwrap(), decode("b: [{}]").unwrap());
    }
}
