//! Estimates for rules, with and without limits in the schema; the figures are what a
//! reference server calculates for the same.

use serde_json::{Value as Json, json};

use crate::{Bounds, Extent, Program, type_of};
use api::schema::structural::Structural;

/// The schema with every `"N"` replaced by a limit, or left out.
fn limited(schema: &Json, limit: Option<u64>) -> Json {
    match schema {
        Json::Object(fields) => {
            let kept = fields.iter().filter_map(|(name, value)| match (value == "N", limit) {
                (true, None) => None,
                (true, Some(limit)) => Some((name.clone(), limit.into())),
                (false, _) => Some((name.clone(), limited(value, limit))),
            });
            Json::Object(kept.collect())
        }
        other => other.clone(),
    }
}

#[track_caller]
fn cost(schema: &Json, limit: Option<u64>, rule: &str) -> u64 {
    let schema = Structural::read(&limited(schema, limit));
    let extent = Extent::of(&schema, false).expect("an extent");
    let own = type_of(&schema, false).expect("a type");
    let known = |name: &str| ["self", "oldSelf"].contains(&name).then(|| own.clone());
    let bounds = Bounds { extent: &extent, variable: None };
    Program::compile_bounded(rule, &known, Some(bounds)).expect(rule).1
}

fn list(of: &Json) -> Json {
    json!({"type": "array", "maxItems": "N", "items": of})
}

fn map(of: &Json) -> Json {
    json!({"type": "object", "maxProperties": "N", "additionalProperties": of})
}

fn plain(kind: &str) -> Json {
    match kind {
        "int-or-string" => json!({"x-kubernetes-int-or-string": true}),
        "duration" | "date" | "date-time" => json!({"type": "string", "format": kind}),
        kind => json!({"type": kind}),
    }
}

#[test]
fn loops_over_lists_and_maps() {
    let object = json!({
        "type": "object", "required": ["required"],
        "properties": {"required": {"type": "string"}, "optional": {"type": "string"}},
    });
    let (numbers, number_map) = (
        json!({"type": "array", "items": {"type": "number"}}),
        json!({"type": "object", "additionalProperties": {"type": "number"}}),
    );
    // How many fit into a request decides; then a limit does.
    let all = [
        (list(&plain("number")), 4_718_591, 10, 32),
        (list(&plain("string")), 3_145_727, 20, 62),
        (list(&plain("boolean")), 1_887_437, 5, 17),
        (list(&plain("int-or-string")), 4_718_591, 10, 32),
        (list(&plain("duration")), 2_359_295, 5, 17),
        (list(&plain("date")), 725_936, 15, 47),
        (list(&plain("date-time")), 428_963, 25, 77),
        (list(&numbers), 3_145_727, 100, 302),
        (list(&object), 555_128, 50, 152),
        (map(&plain("number")), 1_348_169, 10, 32),
        (map(&plain("string")), 1_179_647, 3, 11),
        (map(&plain("boolean")), 943_718, 100, 302),
        (map(&plain("int-or-string")), 1_348_169, 15, 47),
        (map(&plain("duration")), 1_048_577, 5, 17),
        (map(&plain("date")), 524_288, 10, 32),
        (map(&plain("date-time")), 349_526, 25, 77),
        (map(&object), 428_963, 20, 62),
        (map(&number_map), 1_179_647, 10, 32),
        (map(&numbers), 1_179_647, 25, 77),
    ];
    for (schema, free, limit, bound) in all {
        let rule = "self.all(x, true)";
        assert_eq!((cost(&schema, None, rule), cost(&schema, Some(limit), rule)), (free, bound), "{schema}");
        if schema["type"] == "object" {
            assert_eq!(cost(&schema, None, "has(self.x)"), 1, "{schema}");
        }
    }
}

#[test]
fn rules_of_many_kinds() {
    let (text, bytes) = (
        json!({"type": "string", "maxLength": "N"}),
        json!({"type": "string", "format": "byte", "maxLength": "N"}),
    );
    let allowed = json!({"type": "string", "maxLength": "N", "enum": ["A", "B", "C", "LongValue"]});
    let numbers = list(&plain("number"));
    let texts = list(&text);
    let inner = |limit: &str| {
        json!({
            "type": "object", "maxProperties": limit, "required": ["required"],
            "properties": {"required": {"type": "string"}, "optional": {"type": "string"}},
        })
    };
    let replaces = json!({"type": "object", "properties": {
        "str": text, "before": {"type": "string", "maxLength": 2}, "after": {"type": "string", "maxLength": 4},
    }});
    let splits = json!({"type": "object", "properties": {"str": text, "separator": text}});
    let quantity = json!({"x-kubernetes-int-or-string": true, "maxLength": "N"});
    let table = [
        (&text, "self.contains('test')", 314_574, 10, 5),
        (&text, "self.startsWith('test')", 2, 15, 2),
        (&text, "self.endsWith('test')", 2, 30, 2),
        (&text, "size(self + \"hello\") > size(\"hello\")", 314_578, 4, 7),
        (&text, "self.matches(\"x\")", 314_574, 50, 22),
        (&text, "\"\".matches(\"(((((((((())))))))))[0-9]\")", 7, 10, 7),
        (&text, "self.matches(\"\")", 1, 100, 1),
        (&text, "self == \"x\"", 2, 0, 1),
        (&text, "self.find('[0-9]+') == ''", 629_147, 10, 11),
        (&text, "self.lowerAscii() == 'lower!'", 314_575, 10, 6),
        (&bytes, "self == b\"x\"", 2, 0, 1),
        (&allowed, "self.contains('A')", 2, 1000, 401),
        (&numbers, "self[1] == 0.0", 2, 5000, 2),
        (&numbers, "self[3] == 0.0", 2, 0, 2),
        (&numbers, "self.all(x, x == 0.0)", 6_291_454, 3 * 1024 * 2048, 25_165_826),
        (&list(&plain("string")), "self[1] == self[1]", 314_577, 8, 314_577),
        (&list(&plain("int-or-string")), "self[0] == 5", 3, 10, 3),
        (&list(&plain("boolean")), "self[0] == false", 2, 25, 2),
        (&list(&inner("")), "self[0] == null", 2, 422, 2),
        (&list(&json!({"type": "array", "items": {"type": "number"}})), "self[0][0] == -1.0", 3, 51, 3),
        (&list(&plain("duration")), "self[0].getHours() == 2", 4, 525, 4),
        (&list(&plain("date")), "self[2].getDayOfMonth() == 13", 4, 42, 4),
        (&list(&plain("date-time")), "self[2].getMinutes() == 45", 4, 99, 4),
        (
            &list(&json!({"type": "object", "additionalProperties": {"type": "number"}})),
            "self.all(x, x.y == 25.2)",
            6_291_452,
            12,
            74,
        ),
        (
            &list(&json!({"type": "object", "additionalProperties": {"type": "number"}})),
            "self[0].x > 2.0",
            4,
            3000,
            4,
        ),
        (&list(&map(&inner("N"))), "self.all(x, x[\"y\"].required == \"z\")", 7_340_027, 10, 72),
        (&map(&plain("number")), "self[\"x\"] == 0.0", 2, 0, 2),
        (&map(&text), "self.all(x, x.contains(self[x]))", 2_752_507, 10, 72),
        (&map(&plain("integer")), "oldSelf.size() == self.size()", 5, 10, 5),
        (&map(&plain("date-time")), "self[\"a\"] == self[\"b\"]", 8, 7, 8),
        (&map(&plain("duration")), "self[\"c\"] == self[\"d\"]", 8, 42, 8),
        (&texts, "self.join(' ') == 'aa bb'", 329_853_068_905, 10, 43),
        (&texts, "self.isSorted() == true", 329_854_432_052, 10, 52),
        (&replaces, "self.str.replace(self.before, self.after) == 'does not matter'", 629_154, 4, 12),
        (&splits, "self.str.split(self.separator) == []", 629_160, 10, 22),
        (&quantity, "isQuantity(self)", 314_574, 20, 9),
    ];
    for (schema, rule, free, limit, bound) in table {
        let found = (cost(schema, None, rule), cost(schema, Some(limit), rule));
        assert_eq!(found, (free, bound), "{rule} {schema}");
    }
}

#[test]
fn loops_in_loops() {
    let numbers = list(&plain("number"));
    assert_eq!(cost(&numbers, Some(10), "self.all(x, self.all(y, true))"), 352);
    assert_eq!(cost(&numbers, Some(10), "self.all(x, self.all(y, self.all(z, true)))"), 3552);
    assert!(cost(&numbers, None, "self.all(x, self.all(y, true))") > 10_000_000);
}
