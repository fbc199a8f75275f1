//! Field validation: the unknown and duplicate fields of a body, named and ordered as upstream does.

use std::collections::HashSet;

use crate::request::warnings::MAX_FIELD_ERRORS;

const YAML_HEADING: &str = "yaml: unmarshal errors:";

/// The `fieldValidation` parameter, for unknown and duplicate fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// They are dropped.
    Ignore,
    /// They are dropped, and the client is told.
    #[default]
    Warn,
    /// The request is refused.
    Strict,
}

/// The mistakes of one body.
#[derive(Default)]
pub(super) struct Mistakes {
    /// The duplicate keys of a YAML body. They come first.
    yaml: Vec<String>,
    fields: Vec<String>,
}

impl Mistakes {
    pub(super) fn of_yaml(body: &[u8]) -> Self {
        let yaml = std::str::from_utf8(body).map(api::yaml::duplicate_keys).unwrap_or_default();
        Self { yaml, fields: Vec::new() }
    }

    /// The mistakes of JSON that Go decodes into a struct: in the order of the document, and without
    /// those inside an unknown field.
    pub(super) fn of_typed_json(body: &[u8], duplicates: &[String], unknown: &[String]) -> Self {
        let unknown = &unknown[..unknown.len().min(MAX_FIELD_ERRORS)];
        if duplicates.len() + unknown.len() < 2 {
            return Self::default().with_duplicates(duplicates).with_unknown(unknown);
        }
        let names: Vec<&str> = unknown.iter().filter_map(|path| path.rsplit('.').next()).collect();
        let found = api::json::parse_and_find(body, &names).map(|(_, found)| found).unwrap_or_default();
        let is_below = |path: &str, parent: &String| {
            path.strip_prefix(parent).is_some_and(|rest| rest.starts_with(['.', '[']))
        };
        let mut mistakes = Self::default();
        for (path, is_repeated) in found {
            if unknown.contains(&path) {
                mistakes = mistakes.with_unknown(&[path]);
            } else if is_repeated && !unknown.iter().any(|parent| is_below(&path, parent)) {
                mistakes = mistakes.with_duplicates(&[path]);
            }
        }
        // The search is bounded, and spells the keys of maps differently.
        mistakes.with_unknown(unknown)
    }

    pub(super) fn with_duplicates(mut self, paths: &[String]) -> Self {
        self.fields.extend(paths.iter().map(|path| format!("duplicate field {path:?}")));
        self
    }

    pub(super) fn with_unknown(mut self, paths: &[String]) -> Self {
        self.fields.extend(paths.iter().take(MAX_FIELD_ERRORS).map(|path| format!("unknown field {path:?}")));
        self
    }

    /// Says of the mistakes so far that they are in the operations of a JSON patch.
    pub(super) fn in_json_patch(mut self) -> Self {
        self.fields.iter_mut().for_each(|text| text.insert_str(0, "json patch "));
        self
    }

    /// The warnings, or the reason for a refusal.
    pub(super) fn judge(self, validation: FieldValidation) -> Result<Vec<String>, String> {
        let Self { mut yaml, mut fields } = self;
        let mut seen = HashSet::new();
        fields.retain(|text| seen.len() < MAX_FIELD_ERRORS && seen.insert(text.clone()));
        match validation {
            FieldValidation::Ignore => Ok(Vec::new()),
            FieldValidation::Strict if !yaml.is_empty() || !fields.is_empty() => {
                let yaml = (!yaml.is_empty()).then(|| format!("{YAML_HEADING}\n  {}", yaml.join("\n  ")));
                Err(yaml.into_iter().chain(fields).collect::<Vec<_>>().join(", "))
            }
            FieldValidation::Strict | FieldValidation::Warn => {
                yaml.append(&mut fields);
                Ok(yaml)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_in_the_order_of_the_document() {
        let body = br#"{"z": 1, "z": 2, "b": {"x": 1, "x": 2}, "b": {}, "a": {"y": 1, "y": 1}}"#;
        let (_, duplicates) = api::json::parse(body).unwrap();
        let mistakes = Mistakes::of_typed_json(body, &duplicates, &["a".to_owned(), "b".to_owned()]);
        let expected = r#"duplicate field "z", unknown field "b", unknown field "a""#;
        assert_eq!(mistakes.judge(FieldValidation::Strict).unwrap_err(), expected);
    }

    #[test]
    fn each_duplicate_key_of_yaml_is_a_warning() {
        let mistakes = || Mistakes::of_yaml(b"a: 1\na: 2\nb: 1\nb: 2\n").with_unknown(&["b".to_owned()]);
        let expected = [
            r#"line 2: key "a" already set in map"#,
            r#"line 4: key "b" already set in map"#,
            r#"unknown field "b""#,
        ];
        assert_eq!(mistakes().judge(FieldValidation::Warn).unwrap(), expected);
        let [first, second, unknown] = expected;
        let refusal = format!("yaml: unmarshal errors:\n  {first}\n  {second}, {unknown}");
        assert_eq!(mistakes().judge(FieldValidation::Strict), Err(refusal));
    }
}
