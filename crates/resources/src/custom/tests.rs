//! Custom resources, as their definition says.

use api::schema::structural::Structural;
use serde_json::json;

use super::*;
use crate::Part;

fn definition() -> Object {
    let schema = json!({
        "type": "object",
        "required": ["spec"],
        "properties": {
            "spec": {
                "type": "object", "required": ["size"],
                "properties": {
                    "size": {"type": "integer", "minimum": 1, "maximum": 10},
                    "color": {"type": "string", "enum": ["red", "green"], "default": "red"},
                    "name": {"type": "string", "pattern": "^[a-z]+$", "maxLength": 5},
                    "port": {"x-kubernetes-int-or-string": true},
                    "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                    "inner": {
                        "type": "object", "x-kubernetes-embedded-resource": true,
                        "x-kubernetes-preserve-unknown-fields": true,
                    },
                    "tags": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}, "maxItems": 2},
                    "parts": {
                        "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"],
                        "items": {
                            "type": "object", "required": ["id"],
                            "properties": {"id": {"type": "string"}, "n": {"type": "integer", "default": 7}},
                        },
                    },
                    "either": {
                        "type": "object",
                        "properties": {"a": {"type": "string"}, "b": {"type": "string"}},
                        "oneOf": [{"required": ["a"]}, {"required": ["b"]}],
                    },
                },
            },
            "status": {"type": "object", "properties": {"ready": {"type": "boolean"}}},
        },
    });
    let version = |name: &str, storage: bool| {
        json!({
            "name": name, "served": true, "storage": storage, "schema": {"openAPIV3Schema": schema},
            "subresources": {
                "status": {},
                "scale": {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.n"},
            },
            "additionalPrinterColumns": [{"name": "Size", "type": "integer", "jsonPath": ".spec.size"}],
            "selectableFields": [{"jsonPath": ".spec.color"}],
        })
    };
    let names = json!({
        "plural": "widgets", "singular": "widget", "kind": "Widget", "listKind": "WidgetList", "shortNames": ["w"],
    });
    Object::from_value(json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.x.io"},
        "spec": {
            "group": "x.io", "scope": "Namespaced", "names": names,
            "versions": [version("v1beta1", false), version("v1", true)],
        },
        "status": {"acceptedNames": names},
    }))
    .expect("an object")
}

fn kind() -> Descriptor {
    descriptors(&definition()).expect("usable").remove(0)
}

fn widget(spec: Value) -> Object {
    let mut widget = Object::from_value(json!({
        "apiVersion": "x.io/v1", "kind": "Widget", "metadata": {"name": "w", "namespace": "n"},
    }))
    .expect("an object");
    widget.set("spec", spec);
    widget
}

fn errors(spec: Value) -> Vec<String> {
    let kind = kind();
    let mut object = widget(spec);
    kind.conform(&mut object).expect("conforms");
    kind.strategy.default(&mut object);
    kind.strategy.validate(&object).iter().map(|error| format!("{}: {}", error.field, error.body())).collect()
}

#[test]
fn a_definition_becomes_descriptors() {
    let kinds = descriptors(&definition()).expect("usable");
    let names: Vec<String> = kinds.iter().map(|kind| format!("{kind:?}")).collect();
    assert_eq!(names, ["x.io/v1/widgets", "x.io/v1beta1/widgets"], "the preferred version first");
    let kind = &kinds[0];
    assert_eq!((kind.singular.as_str(), kind.short_names.as_slice()), ("widget", &["w".to_owned()][..]));
    let parts: Vec<&str> = kind.subresources.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(parts, ["status", "scale"]);
    let scale = kind.subresource("scale").and_then(|one| one.scale.clone()).expect("a scale");
    assert_eq!(scale.spec_replicas, ["spec", "size"]);
    let object = widget(json!({"size": 3, "color": "green"}));
    assert_eq!(kind.strategy.cells(&object, jiff::Timestamp::UNIX_EPOCH), [json!("w"), json!(3)]);
    assert_eq!(kind.strategy.selectable(&object), [("v1/spec.color", "green".to_owned())]);
    assert!(kind.strategy.converts());
    assert_eq!(
        kind.strategy.column_description(1),
        "Custom resource definition column (in JSONPath format): .spec.size"
    );
}

#[test]
fn unserved_and_deprecated_versions_are_known() {
    let mut definition = definition();
    let mut all = definition.field("spec").list("versions").to_vec();
    all[0]["deprecated"] = true.into();
    all.push(json!({"name": "v2", "served": false}));
    definition.set_at(&["spec", "versions"], all);
    let Versions { served, unserved } = versions(&definition).expect("usable");
    assert_eq!(format!("{unserved:?}"), "[x.io/v2/widgets]");
    assert_eq!(
        served[1].strategy.deprecation(),
        Some("x.io/v1beta1 Widget is deprecated; use x.io/v1 Widget")
    );
}

#[test]
fn a_new_finalizer_without_a_path_gets_a_warning() {
    let with = |finalizers: Value| {
        let mut object = widget(json!({"size": 1}));
        object.set_at(&["metadata", "finalizers"], finalizers);
        object
    };
    let new = with(json!(["old", "x.io/a", "orphan", "x.io"]));
    assert_eq!(
        kind().strategy.warnings(&new, Some(&with(json!(["old"])))),
        [
            "metadata.finalizers: \"x.io\": prefer a domain-qualified finalizer name including a path (/) to avoid accidental conflicts with other finalizer writers"
        ]
    );
}

#[test]
fn unknown_fields_go_and_defaults_come() {
    let kind = kind();
    let mut object = widget(json!({
        "size": 1, "sise": 2, "free": {"any": {"thing": 1}}, "parts": [{"id": "a", "x": 1}], "color": null,
    }));
    object.set_at(&["metadata", "nonsense"], 1);
    object.set("extra", 1);
    let mut unknown = kind.conform(&mut object).expect("conforms").unknown;
    unknown.sort();
    assert_eq!(unknown, ["extra", "metadata.nonsense", "spec.parts[0].x", "spec.sise"]);
    kind.strategy.default(&mut object);
    assert_eq!(
        object.get("spec"),
        Some(&json!({
            "size": 1, "free": {"any": {"thing": 1}}, "parts": [{"id": "a", "n": 7}], "color": "red",
        }))
    );
}

#[test]
fn objects_in_objects_have_metadata() {
    let kind = kind();
    let inner = |metadata: Value| json!({"size": 1, "inner": {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "more": 1}});
    let mut object = widget(inner(json!({"name": "a", "nome": "b"})));
    assert_eq!(kind.conform(&mut object).expect("conforms").unknown, ["spec.inner.metadata.nome"]);
    assert_eq!(object.get("spec"), Some(&inner(json!({"name": "a"}))));
    assert!(kind.conform(&mut widget(inner(json!({"labels": 1})))).is_err());
}

#[test]
fn values_are_checked_with_upstreams_words() {
    assert_eq!(errors(json!({"size": 3, "port": "http", "either": {"a": "x"}})), Vec::<String>::new());
    for (spec, wanted) in [
        (json!({}), "spec.size: Required value"),
        (
            json!({"size": "x"}),
            "spec.size: Invalid value: \"string\": spec.size in body must be of type integer: \"string\"",
        ),
        (
            json!({"size": 11}),
            "spec.size: Invalid value: 11: spec.size in body should be less than or equal to 10",
        ),
        (
            json!({"size": 1, "color": "blue"}),
            "spec.color: Unsupported value: \"blue\": supported values: \"red\", \"green\"",
        ),
        (
            json!({"size": 1, "name": "A"}),
            "spec.name: Invalid value: \"A\": spec.name in body should match '^[a-z]+$'",
        ),
        (json!({"size": 1, "tags": ["a", "a"]}), "spec.tags[1]: Duplicate value: \"a\""),
        (json!({"size": 1, "tags": ["a", "b", "c"]}), "spec.tags: Too many: 3: must have at most 2 items"),
        (
            json!({"size": 1, "parts": [{"id": "a"}, {"id": "a"}]}),
            "spec.parts[1]: Duplicate value: {\"id\":\"a\"}",
        ),
        (
            json!({"size": 1, "port": 1.5}),
            "spec.port: Invalid value: \"number\": spec.port in body must be of type integer,string: \"number\"",
        ),
        (
            json!({"size": 1, "either": {"a": "x", "b": "y"}}),
            "<nil>: Invalid value: \"\": \"spec.either\" must validate one and only one schema (oneOf). Found 2 valid alternatives",
        ),
    ] {
        let found = errors(spec);
        assert!(found.iter().any(|one| one == wanted), "{wanted} in {found:#?}");
    }
}

#[test]
fn what_is_nested_is_checked_once_a_level() {
    let mut document = json!({"type": "integer", "maximum": 1});
    for _ in 0..60 {
        document = json!({"allOf": [document]});
    }
    document["type"] = "object".into();
    let structural = Structural::read(&json!({"type": "object", "allOf": [document]}));
    let found = validate::validate_object(widget(json!({})).as_map(), None, &structural);
    assert!(!found.is_empty(), "an object is no integer");
}

#[test]
fn parts_and_generations_are_kept_apart() {
    let kind = kind();
    let mut old = widget(json!({"size": 1}));
    kind.strategy.prepare_create(&mut old);
    old.set("status", json!({"ready": true}));
    let mut new = old.clone();
    new.set_at(&["spec", "size"], 2);
    new.set("status", json!({"ready": false}));
    kind.strategy.prepare_update(Part::Main, &mut new, &old);
    assert_eq!((new.generation(), new.at(&["status", "ready"])), (2, Some(&json!(true))));
    let mut reported = old.clone();
    reported.set_at(&["spec", "size"], 9);
    reported.set_at(&["metadata", "labels", "a"], "b");
    reported.set("status", json!({"ready": false}));
    kind.strategy.prepare_update(Part::Status, &mut reported, &old);
    assert_eq!(reported.at(&["spec", "size"]), Some(&json!(1)));
    assert_eq!((reported.generation(), reported.at(&["status", "ready"])), (1, Some(&json!(false))));
    assert_eq!(reported.labels(), None);
}

#[test]
fn definitions_are_checked() {
    let catalogue = crate::Catalogue::built_in();
    let crd = catalogue.find("apiextensions.k8s.io", "v1", "customresourcedefinitions").expect("the kind");
    let check = |change: &dyn Fn(&mut Object)| -> Vec<String> {
        let mut object = definition();
        change(&mut object);
        crd.strategy.prepare_create(&mut object);
        crd.strategy
            .validate_create(&object)
            .iter()
            .map(|error| format!("{}: {}", error.field, error.body()))
            .collect()
    };
    assert_eq!(check(&|_| {}), Vec::<String>::new());
    let schema = |object: &mut Object, change: &dyn Fn(&mut Value)| {
        let mut versions = object.at(&["spec", "versions"]).expect("versions").clone();
        change(&mut versions[0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]);
        object.set_at(&["spec", "versions"], versions);
    };
    let at = "spec.versions[0].schema.openAPIV3Schema.properties[spec].properties";
    for (found, wanted) in [
        (
            check(&|object| object.set_at(&["metadata", "name"], "x")),
            "metadata.name: Invalid value: \"x\": must be spec.names.plural+\".\"+spec.group".to_owned(),
        ),
        (
            check(&|object| object.set_at(&["spec", "scope"], "Galaxy")),
            "spec.scope: Unsupported value: \"Galaxy\": supported values: \"Cluster\", \"Namespaced\""
                .to_owned(),
        ),
        (
            check(&|object| schema(object, &|of| of["size"] = json!({}))),
            format!("{at}[size].type: Required value: must not be empty for specified object fields"),
        ),
        (
            check(&|object| schema(object, &|of| of["color"]["default"] = json!("blue"))),
            format!("{at}[color].default: Unsupported value: \"blue\": supported values: \"red\", \"green\""),
        ),
        (
            check(&|object| schema(object, &|of| of["name"]["pattern"] = json!("["))),
            format!("{at}[name].pattern: Invalid value: \"[\""),
        ),
    ] {
        assert!(found.iter().any(|one| one.starts_with(&wanted)), "{wanted} in {found:#?}");
    }
}

/// What a definition with one version of this schema is told.
fn told(schema: Value) -> Vec<String> {
    let catalogue = crate::Catalogue::built_in();
    let crd = catalogue.find("apiextensions.k8s.io", "v1", "customresourcedefinitions").expect("the kind");
    let mut object = definition();
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    object.set_at(&["spec", "versions"], json!([version]));
    crd.strategy.prepare_create(&mut object);
    crd.strategy.validate_create(&object).iter().map(ToString::to_string).collect()
}

#[test]
fn expensive_rules_are_refused() {
    const HINT: &str = "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)";
    let lists = |limit: Value, rule: &str| {
        let mut list = json!({
            "type": "array", "items": {"type": "string", "maxLength": 10},
            "x-kubernetes-validations": [{"rule": rule}],
        });
        api::patch::merge_patch(&mut list, limit);
        json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {"list": list}}}})
    };
    let every_pair = "self.all(x, self.all(y, x == y))";
    let at = "spec.validation.openAPIV3Schema";
    let rule = format!("{at}.properties[spec].properties[list].x-kubernetes-validations[0].rule");
    assert_eq!(told(lists(json!({"maxItems": 100}), every_pair)), [""; 0]);
    assert_eq!(
        told(lists(json!({}), every_pair)),
        [
            format!(
                "{rule}: Forbidden: estimated rule cost exceeds budget by factor of more than 100x {HINT}"
            ),
            format!(
                "{rule}: Forbidden: contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
            ),
            format!(
                "{at}: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget by factor of more than 100x {HINT}"
            ),
        ]
    );
    // It costs 3 + 9 units for each pair, and little more.
    let found = told(lists(json!({"maxItems": 1300}), every_pair));
    assert!(found[0].contains("exceeds budget by factor of 1.") && found[0].contains("x (try"), "{found:?}");
}

#[test]
fn schemas_are_structural() {
    let of = |spec: Value| json!({"type": "object", "properties": {"spec": spec}});
    let at = "spec.validation.openAPIV3Schema.properties[spec]";
    let table = [
        (
            json!({"type": "null"}),
            vec![
                "type: Unsupported value: \"null\": supported values: \"array\", \"boolean\", \"integer\", \"number\", \"object\", \"string\"",
                "type: Forbidden: type cannot be set to null, use nullable as an alternative",
            ],
        ),
        (
            json!({"type": "object", "x-kubernetes-embedded-resource": true, "properties": {"kind": {"type": "string", "default": ""}}}),
            vec![
                "properties[kind].default: Invalid value: \"\": must result in valid metadata: kind: Invalid value: \"\": must not be empty",
            ],
        ),
        (json!({"type": "array"}), vec!["items: Required value: must be specified"]),
        (
            json!({"type": "object", "not": {"type": "string"}}),
            vec!["not.type: Forbidden: must be empty to be structural"],
        ),
        (
            json!({"type": "object", "properties": {"a": {"type": "string"}}, "default": {"b": 1}}),
            vec!["default: Invalid value: {\"b\":1}: must not have unknown fields"],
        ),
        (
            json!({"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "object"}}),
            vec![
                "items.x-kubernetes-map-type: Invalid value: null: must be atomic as item of a list with x-kubernetes-list-type=set",
            ],
        ),
        (
            json!({"type": "string", "x-kubernetes-int-or-string": true, "x-kubernetes-preserve-unknown-fields": true}),
            vec![
                "x-kubernetes-preserve-unknown-fields: Invalid value: true: must be false if x-kubernetes-int-or-string is true",
            ],
        ),
        (
            json!({"type": "string", "x-kubernetes-validations": [{"rule": "self == oldSelf", "fieldPath": ".a"}]}),
            vec!["x-kubernetes-validations[0].fieldPath: Invalid value: \".a\": must be a valid path"],
        ),
    ];
    for (schema, expected) in table {
        let expected: Vec<String> = expected.into_iter().map(|text| format!("{at}.{text}")).collect();
        assert_eq!(told(of(schema.clone())), expected, "{schema}");
    }
    let root = json!({"type": "object", "properties": {"metadata": {"type": "object", "description": "x"}}});
    assert_eq!(
        told(root),
        [
            "spec.validation.openAPIV3Schema.properties[metadata]: Forbidden: must not specify anything other than name and generateName, but metadata is implicitly specified"
        ]
    );
    // What a junctor restricts has to be there; only the root's are looked at.
    let root = json!({"type": "object", "anyOf": [{"properties": {"a": {"minLength": 1}}}]});
    assert_eq!(
        told(root),
        [
            "spec.validation.openAPIV3Schema.properties[a]: Required value: because it is defined in spec.validation.openAPIV3Schema.anyOf[0].properties[a]"
        ]
    );
}

#[test]
fn rules_are_checked() {
    let shown = |rule: &str, path: &str| {
        format!(
            "{{\"Rule\":\"{rule}\",\"Message\":\"\",\"MessageExpression\":\"\",\"Reason\":null,\"FieldPath\":\"{path}\",\"OptionalOldSelf\":null}}"
        )
    };
    for (rule, expected) in [
        (json!({"rule": "self.a == 'x'", "fieldPath": ".a", "reason": "FieldValueRequired"}), vec![]),
        (json!({"rule": " "}), vec!["rule: Required value: rule is not specified".to_owned()]),
        (
            json!({"rule": "self.b == 'x'"}),
            vec![format!("rule: Invalid value: {}: compilation failed: ERROR: <input>:1:5: undefined field 'b'\n | self.b == 'x'\n | ....^", shown("self.b == 'x'", ""))],
        ),
        (
            json!({"rule": "self.a", "fieldPath": ".b"}),
            vec!["fieldPath: Invalid value: \".b\": must be a valid path".to_owned()],
        ),
        (
            json!({"rule": "self.a"}),
            vec![format!("rule: Invalid value: {}: cel expression must evaluate to a bool", shown("self.a", ""))],
        ),
        (
            json!({"rule": "true", "reason": "x"}),
            vec!["reason: Unsupported value: \"x\": supported values: \"FieldValueDuplicate\", \"FieldValueForbidden\", \"FieldValueInvalid\", \"FieldValueRequired\"".to_owned()],
        ),
    ] {
        let spec = json!({"type": "object", "properties": {"a": {"type": "string"}}, "x-kubernetes-validations": [rule]});
        let found = told(json!({"type": "object", "properties": {"spec": spec}}));
        let at = "spec.validation.openAPIV3Schema.properties[spec].x-kubernetes-validations[0].";
        let found: Vec<&str> = found.iter().map(|one| one.strip_prefix(at).unwrap_or(one)).collect();
        assert_eq!(found, expected, "{rule}");
    }
}
