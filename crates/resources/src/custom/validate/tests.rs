//! Each message is that of apiextensions-apiserver.

use api::Object;
use serde_json::json;

use super::*;
use crate::Part;
use crate::custom::compiled::VersionSchema;
use crate::descriptor::ScalePaths;

fn schema_of(spec: &Value) -> VersionSchema {
    VersionSchema::new(&json!({"type": "object", "properties": {"spec": spec, "status": spec}}))
}

fn object(field: &str, value: &Value) -> Object {
    Object::from_value(json!({"metadata": {"name": "w"}, field: value})).expect("an object")
}

fn texts(errors: &[FieldError]) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

fn errors(schema: &Value, new: &Value, old: Option<&Value>) -> Vec<String> {
    let old = old.map(|old| object("spec", old));
    texts(&schema_of(schema).validate(Part::Main, &object("spec", new), old.as_ref(), None))
}

#[test]
fn a_failed_junctor_reports_its_best_branch() {
    let formats = json!([{"format": "ipv4"}, {"format": "ipv6"}]);
    assert_eq!(
        errors(&json!({"type": "string", "anyOf": formats}), &json!("x"), None),
        [
            r#"<nil>: Invalid value: "": "spec" must validate at least one schema (anyOf)"#,
            r#"spec: Invalid value: "x": spec in body must be of type ipv4: "x""#,
        ]
    );
    let branches = json!([{"required": ["b"]}, {"properties": {"a": {"minimum": 2}}}]);
    assert_eq!(
        errors(&json!({"type": "object", "oneOf": branches}), &json!({"a": 1}), None),
        [
            r#"<nil>: Invalid value: "": "spec" must validate one and only one schema (oneOf). Found none valid"#,
            "spec.a: Invalid value: 1: spec.a in body should be greater than or equal to 2",
        ]
    );
}

#[test]
fn values_must_fit_their_go_type() {
    for (schema, value, count) in [
        (json!({"type": "integer"}), json!(1e30), 2),
        (json!({"type": "integer"}), json!(u64::MAX), 2),
        (json!({"type": "integer"}), json!(i64::MAX), 0),
        (json!({"type": "integer", "format": "int32"}), json!(1_u64 << 31), 1),
        (json!({"type": "number", "format": "float"}), json!(1e39), 1),
        (json!({"type": "integer", "maximum": 1_u64 << 53}), json!((1_u64 << 53) + 1), 1),
        (json!({"type": "number", "multipleOf": 0.1}), json!(0.3), 0),
        (json!({"type": "number", "enum": [1.0]}), json!(1), 0),
        (json!({"type": "string", "nullable": true, "enum": ["a", null]}), json!(null), 1),
        (json!({"type": "string"}), json!(null), 1),
        (json!({"type": "string", "maxLength": 1, "pattern": "^a$"}), json!("bb"), 1),
        (json!({"type": "object", "additionalProperties": false}), json!({"a": 1}), 1),
    ] {
        assert_eq!(errors(&schema, &value, None).len(), count, "{value} as {schema}");
    }
    let schema = schema_of(&json!({"type": "string", "format": "date-time"}));
    let found = schema.validate(Part::Main, &object("spec", &json!("2024-01-02 03:04:05Z")), None, None);
    assert_eq!(found.iter().map(|error| error.kind).collect::<Vec<_>>(), [ErrorKind::TypeInvalid]);
}

#[test]
fn old_duplicates_excuse_new_ones() {
    let set = json!({"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "integer"}});
    assert_eq!(errors(&set, &json!([1, 1, 1]), Some(&json!([1]))), ["spec[1]: Duplicate value: 1"]);
    assert_eq!(errors(&set, &json!([1, 1, 2, 2]), Some(&json!([1, 1]))), [""; 0]);
}

#[test]
fn ratcheting_follows_the_keys_of_a_list_map() {
    let item = json!({"type": "object", "properties": {"k": {"type": "string", "maxLength": 1}}});
    let list = json!({
        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"],
        "items": item, "maxItems": 1,
    });
    let old = json!([{"k": "long"}, {"k": "b"}]);
    assert_eq!(errors(&list, &json!([{"k": "b"}, {"k": "long"}]), Some(&old)), [""; 0]);
    assert_eq!(
        errors(&list, &json!([{"k": "c"}, {"k": "long"}]), Some(&old)),
        ["spec: Too many: 2: must have at most 1 item"]
    );
}

#[test]
fn a_ratcheted_rule_is_a_warning_but_an_evaluation_error_is_not() {
    let properties = json!({"a": {"type": "integer"}, "b": {"type": "integer"}});
    let with_rule = |rule: &str| json!({"type": "object", "properties": properties, "x-kubernetes-validations": [{"rule": rule}]});
    let (schema, same) = (schema_of(&with_rule("self.a > 1")), object("spec", &json!({"a": 1})));
    assert_eq!(schema.validate(Part::Main, &same, Some(&same), None), []);
    assert_eq!(
        texts(&schema.ratcheted_rules(&same, &same)),
        ["spec: Invalid value: failed rule: self.a > 1"]
    );
    assert_eq!(
        errors(&with_rule("self.b > 1"), &json!({"a": 1}), Some(&json!({"a": 1}))),
        [r#"spec: Invalid value: "object": no such key: b evaluating rule: self.b > 1"#]
    );
}

#[test]
fn rules_name_fields_by_reserved_words() {
    let text = json!({"type": "string", "nullable": true});
    let map = json!({"type": "object", "additionalProperties": text});
    for rule in [
        "self.namespace == 'n' && self.__namespace__ == 'n' && dyn(self).namespace == 'n'",
        "has(self.namespace) && !has(self.if) && self.?namespace.value() == 'n' && !self.?if.hasValue()",
        "self.package.for == 'f' && !has(self.package.as)",
    ] {
        let schema = json!({
            "type": "object", "properties": {"namespace": text, "if": text, "package": map},
            "x-kubernetes-validations": [{"rule": format!("!({rule})"), "message": "held"}],
        });
        let value = json!({"namespace": "n", "if": null, "package": {"for": "f", "__as__": "a"}});
        assert_eq!(errors(&schema, &value, None), ["spec: Invalid value: held"], "{rule}");
    }
}

#[test]
fn a_transition_rule_sees_unknown_fields_but_not_the_order_of_sets_and_maps() {
    let item = json!({"type": "object", "properties": {"k": {"type": "integer"}, "v": {"type": "integer"}}});
    let schema = json!({
        "type": "object", "x-kubernetes-preserve-unknown-fields": true,
        "properties": {
            "set": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "integer"}},
            "map": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"], "items": item},
            "list": {"type": "array", "items": {"type": "integer"}},
        },
        "x-kubernetes-validations": [
            {"rule": "self == oldSelf"},
            {"rule": "self.set + [2, 3] == [3, 2, 1] && size(self.map + oldSelf.map) == 2"},
        ],
    });
    let old = json!({"set": [1, 2], "map": [{"k": 1}, {"k": 2}], "list": [1, 2], "unknown": {"a": 1}});
    for (field, value, count) in [
        ("set", json!([2, 1]), 0),
        ("map", json!([{"k": 2}, {"k": 1}]), 0),
        ("map", json!([{"k": 2}, {"k": 1, "v": 1}]), 1),
        ("list", json!([2, 1]), 1),
        ("unknown", json!({"a": 2}), 1),
    ] {
        let mut new = old.clone();
        new[field] = value;
        assert_eq!(errors(&schema, &new, Some(&old)).len(), count, "{new}");
    }
}

#[test]
fn embedded_resources_are_validated() {
    let schema = json!({"type": "object", "x-kubernetes-embedded-resource": true});
    let value =
        json!({"apiVersion": "a/b/c", "kind": "a b", "metadata": {"name": "..", "labels": {"-": ""}}});
    let found = errors(&schema, &value, None);
    let fields: Vec<&str> = found.iter().filter_map(|error| error.split(':').next()).collect();
    assert_eq!(fields, ["spec.apiVersion", "spec.kind", "spec.metadata.name", "spec.metadata.labels"]);
    assert_eq!(errors(&schema, &value, Some(&value)), [""; 0], "an earlier release stored it");
    assert_eq!(errors(&schema, &json!({"kind": "K"}), None), ["spec.apiVersion: Required value"]);
}

#[test]
fn a_status_is_validated_by_itself() {
    let schema =
        schema_of(&json!({"type": "object", "properties": {"n": {"type": "integer", "minimum": 1}}}));
    let mut new = object("status", &json!({"n": 0}));
    new.set("spec", json!({"n": 0}));
    assert_eq!(
        texts(&schema.validate(Part::Status, &new, Some(&object("spec", &json!({}))), None)),
        ["status.n: Invalid value: 0: n in body should be greater than or equal to 1"]
    );
}

#[test]
fn the_fields_of_a_scale_are_validated() {
    let path = |field: &str| vec!["spec".to_owned(), field.to_owned()];
    let paths = ScalePaths { spec_replicas: path("a"), status_replicas: path("b"), selector: path("c") };
    let found = |spec: Value| {
        texts(&schema_of(&json!({})).validate(Part::Main, &object("spec", &spec), None, Some(&paths)))
    };
    assert_eq!(found(json!({"a": 0, "b": i32::MAX, "c": "x=y"})), [""; 0]);
    assert_eq!(
        found(json!({"a": -1, "b": 1_u64 << 31, "c": 1})),
        [
            ".spec.a: Invalid value: -1: should be a non-negative integer",
            ".spec.b: Invalid value: 2147483648: should be less than or equal to 2147483647",
            r#".spec.c: Invalid value: "": .spec.c accessor error: 1 is of the type int64, expected string"#,
        ]
    );
}
