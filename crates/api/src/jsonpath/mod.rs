//! JSONPath in kubectl's dialect: text with `{...}` parts, `range`, filters,
//! slices, unions, recursive descent, and dots escaped by `\`.

mod eval;
mod parse;

use std::borrow::Cow;

use serde_json::Value;

pub use eval::EvalError;
use eval::Evaluation;
pub use parse::BadPath;
use parse::Node;

/// A parsed template.
#[derive(Clone, Debug, PartialEq)]
pub struct Template {
    nodes: Vec<Node>,
    /// How many values one use may visit.
    limit: usize,
}

impl Template {
    /// Reads a template; a bare path without braces is taken too.
    ///
    /// # Errors
    /// What cannot be read.
    pub fn parse(text: &str) -> Result<Self, BadPath> {
        let braced = if text.contains('{') { text.to_owned() } else { format!("{{{}}}", rooted(text)) };
        Ok(Self { nodes: parse::parse(&braced)?, limit: usize::MAX })
    }

    /// Parses one path, with or without braces and a leading dot, as `--sort-by` takes it.
    ///
    /// # Errors
    /// Invalid syntax.
    pub fn parse_relaxed(text: &str) -> Result<Self, BadPath> {
        let path = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        Self::parse(path.filter(|path| !path.contains('{')).unwrap_or(text))
    }

    /// The results of each literal and path in output order, with upstream's errors.
    ///
    /// # Errors
    /// An index out of bounds, a value of the wrong type, or a missing key unless allowed.
    pub fn execute<'a>(
        &self,
        root: &'a Value,
        allow_missing_keys: bool,
    ) -> Result<Vec<Vec<Cow<'a, Value>>>, EvalError> {
        let (evaluation, mut results) = (Evaluation::new(self.limit, allow_missing_keys), Vec::new());
        evaluation.run(&self.nodes, root, &mut results);
        evaluation.error.into_inner().map_or(Ok(results), Err)
    }

    /// The same template, for one whose author is not trusted: a use ends after
    /// it visited this many values, with what was found by then.
    #[must_use]
    pub fn limited_to(self, values: usize) -> Self {
        Self { limit: values, ..self }
    }

    /// Renders the template, skipping paths that do not match.
    #[must_use]
    pub fn print(&self, root: &Value) -> String {
        let mut results = Vec::new();
        Evaluation::new(self.limit, true).run(&self.nodes, root, &mut results);
        results
            .iter()
            .map(|values| values.iter().map(|value| plain(value)).collect::<Vec<_>>().join(" "))
            .collect()
    }

    /// The values that the template's paths select.
    #[must_use]
    pub fn values<'a>(&self, root: &'a Value) -> Vec<&'a Value> {
        let evaluation = Evaluation::new(self.limit, true);
        let paths = self.nodes.iter().filter_map(|node| match node {
            Node::Path(steps) => Some(evaluation.select(steps, vec![root])),
            _ => None,
        });
        paths.flatten().collect()
    }
}

fn rooted(text: &str) -> String {
    if text.starts_with(['.', '$', '[']) { text.to_owned() } else { format!(".{text}") }
}

/// A value as text: strings bare, all else as JSON.
pub fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn templates_print_as_kubectls() {
        let root = json!({"kind": "List", "items": [
            {"metadata": {"name": "a", "labels": {"x.y/z": "1"}}, "n": 1, "c": [{"t": "Ready", "s": "True"}]},
            {"metadata": {"name": "b"}, "n": 2, "c": [{"t": "Ready", "s": "False"}]},
            {"metadata": {"name": "c"}, "n": 3}]});
        let table = [
            ("{.kind}", "List"),
            (".kind", "List"),
            ("kind is {.kind}!", "kind is List!"),
            ("{.items[*].metadata.name}", "a b c"),
            ("{.items[0].metadata.name}", "a"),
            ("{.items[-1].metadata.name}", "c"),
            ("{.items[0:2].metadata.name}", "a b"),
            ("{.items[0,2].metadata.name}", "a c"),
            ("{.items[::2].n}", "1 3"),
            (r#"{range .items[*]}{.metadata.name}{"\t"}{.n}{"\n"}{end}"#, "a\t1\nb\t2\nc\t3\n"),
            (r#"{.items[?(@.n>1)].metadata.name}"#, "b c"),
            (r#"{.items[*].c[?(@.t=="Ready")].s}"#, "True False"),
            (r"{.items[0].metadata.labels.x\.y/z}", "1"),
            ("{.items[0].metadata['name','labels']}", r#"a {"x.y/z":"1"}"#),
            ("{..name}", "a b c"),
            ("{.items[?(@.c)].metadata.name}", "a b"),
            ("{.missing}", ""),
            ("{.items[].n}", "1"),
            ("{range.items[*]}{.n},", "1,2,3,"),
            ("{.items[*]['metadata.name','n']}", "a b c 1 2 3"),
            (r"{.items[0].metadata.labels['x\.y/z']}", "1"),
            (r#"{"\x41\u00e9\033"}"#, "Aé\x1b"),
            ("{$.kind}", "List"),
        ];
        for (template, expected) in table {
            assert_eq!(Template::parse(template).expect(template).print(&root), expected, "{template}");
        }
    }

    #[test]
    fn an_untrusted_template_ends() {
        let mut deep = json!(0);
        for _ in 0..50 {
            deep = json!([deep]);
        }
        // Each `..` multiplies what the one before found.
        let template =
            Template::parse(&format!("{{{}}}", "..*".repeat(12))).expect("read").limited_to(10_000);
        assert!(template.values(&deep).len() <= 10_000);
        let slice = Template::parse(&format!("{{[0:5:{}]}}", i64::MAX)).expect("read");
        assert_eq!(slice.print(&json!([1, 2, 3])), "1");
        let filters = format!("{{{}{}}}", "[?(@".repeat(100_000), ")]".repeat(100_000));
        assert!(Template::parse(&filters).is_err());
        let ranges = "{range .a}".repeat(100_000) + &"{end}".repeat(100_000);
        assert!(Template::parse(&ranges).is_err());
    }

    #[test]
    fn execution_reports_upstreams_errors() {
        let root = json!({"items": [], "kind": "List", "one": [1]});
        for (template, expected) in [
            ("{.one[::0]}", "step must be > 0"),
            ("{.one[::-1]}", "step must be > 0"),
            ("{.items[0].a}", "array index out of bounds: index 0, length 0"),
            ("{.items[-1]}", "array index out of bounds: index -1, length 0"),
            ("{.kind[0]}", "string is not array or slice"),
            ("{missing}", "missing is not found"),
        ] {
            let error =
                Template::parse_relaxed(template).expect(template).execute(&root, false).expect_err(template);
            assert_eq!(error.to_string(), expected);
        }
    }

    #[test]
    fn bad_templates_are_refused() {
        for template in ["{.a", "{end}", "{.a[x]}", "{.a[0}", "{\"open}"] {
            assert!(Template::parse(template).is_err(), "{template}");
        }
    }
}
