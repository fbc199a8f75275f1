//! KYAML: YAML in flow style with quoted strings, in which indentation has no meaning.

use serde_json::Value;

pub(super) fn to_string(value: &Value) -> String {
    format!("---\n{}\n", render(value, ""))
}

fn render(value: &Value, indent: &str) -> String {
    let inner = format!("{indent}  ");
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            let lines: String = fields
                .iter()
                .map(|(name, field)| format!("{inner}{}: {},\n", key(name), render(field, &inner)))
                .collect();
            format!("{{\n{lines}{indent}}}")
        }
        Value::Array(items) if items.iter().all(|item| item.is_object() || item.is_array()) => {
            format!("[{}]", items.iter().map(|item| render(item, indent)).collect::<Vec<_>>().join(", "))
        }
        Value::Array(items) => format!(
            "[\n{}{indent}]",
            items.iter().map(|item| format!("{inner}{},\n", render(item, &inner))).collect::<String>()
        ),
        Value::String(text) if text.contains('\n') => {
            let line = |line: &str| {
                let quoted = Value::from(line).to_string();
                // A backslash keeps leading spaces from being folded away.
                format!(
                    "{inner}{}{}\\\n",
                    if line.starts_with(' ') { '\\' } else { ' ' },
                    &quoted[1..quoted.len() - 1]
                )
            };
            format!("\"\\\n{}{inner}\"", text.split_inclusive('\n').map(line).collect::<String>())
        }
        scalar => scalar.to_string(),
    }
}

fn key(name: &str) -> String {
    let is_edge = |character: char| character.is_alphanumeric() || character == '_';
    let is_simple = name.starts_with(is_edge)
        && name.ends_with(is_edge)
        && name.chars().all(|character| is_edge(character) || "-./".contains(character));
    if is_simple {
        api::yaml::to_string(&name.into()).trim_end().to_owned()
    } else {
        Value::from(name).to_string()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn output_reads_back() {
        let value = serde_json::json!({"on": ["a\n  b\n\n\tc", 1], "a b": [{}, {"1": null}], "e": []});
        assert_eq!(api::yaml::parse(&super::to_string(&value)).expect("YAML"), value);
    }
}
