//! Validation and admission read untyped JSON, where a misspelt field compiles and reads as empty.
//! So every field name in that code must be one of the API's field table.

use std::collections::BTreeSet;

use regex::Regex;

/// The string literals that a source file uses as field names.
fn field_names(source: &str) -> Vec<&str> {
    static ACCESS: std::sync::LazyLock<Regex> = std::sync::LazyLock::new(|| {
        let forms = [
            r#"\.(field|text|int|flag|has|list|entries|get|get_mut|remove)\("\w+"\)"#,
            r#"\.(below|at|at_mut|set_at|remove_at|text|integer)\(\s*&\[[^\]]*\]"#,
            r#"\b(default_\w+|objects?_(at|in))\([^,"]*, "\w+""#,
            r#"[\w)](\["\w+"\])+"#,
        ];
        Regex::new(&forms.join("|")).expect("valid patterns")
    });
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    ACCESS.find_iter(code).flat_map(|access| access.as_str().split('"').skip(1).step_by(2)).collect()
}

#[test]
fn field_names_are_in_the_field_table() {
    let table = std::fs::read_to_string(crate::root().join("crates/resources/tables/fields.tsv"))
        .expect("the field table");
    let fields = table.lines().filter_map(|row| row.split('\t').nth(2));
    let known: BTreeSet<&str> = fields.collect();
    let mut unknown = BTreeSet::new();
    for folder in ["crates/resources/src", "crates/apiserver/src/admission", "crates/api/src/quota"] {
        for (file, source) in crate::files(folder, "rs")
            .iter()
            .filter(|(file, _)| !["test", "/tables", "/field_table"].iter().any(|part| file.contains(part)))
        {
            let names =
                field_names(source).into_iter().filter(|name| !known.contains(name) && !name.contains('/'));
            unknown.extend(names.map(|name| format!("{file}: {name}")));
        }
    }
    assert!(unknown.is_empty(), "{unknown:#?}");
}

#[test]
fn each_form_of_access_is_seen() {
    let source =
        r#"x.text("a"); x.below(&["b", "c"]); default_to(x, "d", "value"); x["e"]["f"]; let y = ["z"];"#;
    assert_eq!(field_names(source), ["a", "b", "c", "d", "e", "f"]);
}
