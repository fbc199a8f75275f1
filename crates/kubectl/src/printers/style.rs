//! The flags that belong to `-o`.

use clap::Args;
use serde_json::Value;

use super::Format;
use crate::error::Error;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Style {
    /// The template of -o go-template, where it is not in -o itself; or its file for -o go-template-file
    #[arg(long, default_value = "", hide_default_value = true)]
    template: String,
    /// Keep managedFields in JSON and YAML
    #[arg(long)]
    show_managed_fields: bool,
    /// Whether a template may name what is not there
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_missing_template_keys: Option<bool>,
}

impl Style {
    /// The format that `-o` and `--template` say.
    pub(crate) fn format(&self, output: &str) -> Result<Format, Error> {
        match (output, self.template.as_str()) {
            (output, "") => Format::parse(output),
            ("", template) => Format::parse(&format!("go-template={template}")),
            (output, _) if output.contains('=') => Format::parse(output),
            (output @ ("json" | "yaml" | "name" | "wide"), _) => Format::parse(output),
            (output, template) => Format::parse(&format!("{output}={template}")),
        }
    }

    /// Takes out of an object, or of a list's, what is not asked for.
    pub(crate) fn trim(&self, value: &mut Value) {
        if self.show_managed_fields {
            return;
        }
        if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
        for item in value.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
            self.trim(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn templates_may_be_a_flag_of_their_own() {
        let style = |template: &str| Style { template: template.into(), ..Style::default() };
        let go = Format::parse("go-template={{.a}}").expect("a format");
        assert_eq!(style("{{.a}}").format("").expect("a format"), go);
        assert_eq!(style("{{.a}}").format("go-template").expect("a format"), go);
        assert_eq!(style("").format("json").expect("a format"), Format::Json);
        assert_eq!(
            style("{.a}").format("jsonpath").expect("a format"),
            Format::parse("jsonpath={.a}").expect("a format")
        );
    }

    #[test]
    fn managed_fields_are_kept_when_asked_for() {
        let object = json!({"items": [{"metadata": {"name": "a", "managedFields": []}}]});
        let mut trimmed = object.clone();
        Style::default().trim(&mut trimmed);
        assert_eq!(trimmed, json!({"items": [{"metadata": {"name": "a"}}]}));
        let mut whole = object.clone();
        Style { show_managed_fields: true, ..Style::default() }.trim(&mut whole);
        assert_eq!(whole, object);
    }
}
