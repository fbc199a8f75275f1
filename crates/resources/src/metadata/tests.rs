use serde_json::json;

use super::*;
use crate::Catalogue;

fn object(metadata: Value) -> Object {
    Object::from_value(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}))
        .expect("object")
}

fn errors(metadata: Value) -> Vec<String> {
    let catalogue = Catalogue::built_in();
    let kind = catalogue.find("", "v1", "configmaps").expect("config maps");
    validate(kind, &object(metadata)).iter().map(ToString::to_string).collect()
}

#[test]
fn metadata_is_judged_as_upstream_judges_it() {
    let none: Vec<String> = Vec::new();
    assert_eq!(errors(json!({"name": "a", "namespace": "n", "labels": {"app": "x"}})), none);
    assert_eq!(
        errors(json!({})),
        [
            "metadata.name: Required value: name or generateName is required",
            "metadata.namespace: Required value"
        ]
    );
    assert_eq!(
        errors(json!({"name": "a", "namespace": "n", "labels": {"a/b/c": "x"}})),
        [
            "metadata.labels: Invalid value: \"a/b/c\": a valid label key must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
        ]
    );
    let large = "x".repeat(MAX_ANNOTATIONS);
    assert_eq!(
        errors(json!({"name": "a", "namespace": "n", "annotations": {"a": large}})),
        ["metadata.annotations: Too long: may not be more than 262144 bytes"]
    );
    let owner =
        |kind: &str| json!({"apiVersion": "v1", "kind": kind, "name": "x", "uid": "u", "controller": true});
    let found =
        errors(json!({"name": "a", "namespace": "n", "ownerReferences": [owner("Pod"), owner("Node")]}));
    assert!(found[0].ends_with(
        "Only one reference can have Controller set to true. Found \"true\" in references for Pod/x and Node/x"
    ));
}

#[test]
fn what_may_not_change_is_named() {
    let catalogue = Catalogue::built_in();
    let kind = catalogue.find("", "v1", "configmaps").expect("config maps");
    let old = object(json!({"name": "a", "namespace": "n", "uid": "u", "resourceVersion": "1",
        "creationTimestamp": "2026-01-01T00:00:00Z"}));
    let mut new = old.clone();
    assert_eq!(validate_update(kind, &new, &old), ErrorList::new());
    new.set_at(&["metadata", "uid"], "v");
    new.remove_at(&["metadata", "resourceVersion"]);
    let found: Vec<String> = validate_update(kind, &new, &old).iter().map(ToString::to_string).collect();
    assert_eq!(
        found,
        [
            "metadata.resourceVersion: Invalid value: \"\": must be specified for an update",
            "metadata.uid: Invalid value: \"v\": field is immutable"
        ]
    );
    let mut dying = old.clone();
    dying.set_at(&["metadata", "deletionTimestamp"], "2026-01-01T00:00:00Z");
    let mut new = dying.clone();
    new.set_at(&["metadata", "finalizers"], json!(["a.b/c"]));
    assert_eq!(
        validate_update(kind, &new, &dying)[0].to_string(),
        "metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers []string{\"a.b/c\"}"
    );
}

#[test]
fn managed_fields_entries_are_validated() {
    let entry = |entry: Value| errors(json!({"name": "a", "namespace": "n", "managedFields": [entry]}));
    assert_eq!(entry(json!({"operation": "Apply", "manager": "e\u{301} \"x\""})), Vec::<String>::new());
    for (value, expected) in [
        (json!({}), "operation: Invalid value: \"\": must be `Apply` or `Update`"),
        (
            json!({"operation": "Update", "fieldsType": "V2"}),
            "fieldsType: Invalid value: \"V2\": must be `FieldsV1`",
        ),
        (
            json!({"operation": "Update", "manager": "m".repeat(129)}),
            "manager: Too long: may not be more than 128 bytes",
        ),
        (
            json!({"operation": "Update", "manager": "a\n"}),
            "manager: Invalid value: \"a\\n\": invalid character U+000A (at position 1)",
        ),
        (
            json!({"operation": "Update", "subresource": "s".repeat(257)}),
            "subresource: Too long: may not be more than 256 bytes",
        ),
    ] {
        assert_eq!(entry(value), [format!("metadata.managedFields[0].{expected}")]);
    }
}

#[test]
fn an_update_may_keep_invalid_metadata_but_not_add_it() {
    let catalogue = Catalogue::built_in();
    let kind = catalogue.find("", "v1", "configmaps").expect("config maps");
    let valid = object(json!({"name": "a", "namespace": "n", "resourceVersion": "1"}));
    for (field, value) in [
        ("finalizers", json!(["example.com/not valid"])),
        ("finalizers", json!(["orphan", "foregroundDeletion"])),
        ("generateName", json!("a/")),
        ("managedFields", json!([{"operation": "Update", "manager": "a\n"}])),
    ] {
        let mut invalid = valid.clone();
        invalid.set_at(&["metadata", field], value);
        assert_eq!(validate_update(kind, &invalid, &valid).len(), 1, "{invalid:?}");
        assert_eq!(validate_update(kind, &invalid, &invalid), ErrorList::new());
    }
}

#[test]
fn every_name_is_a_path_segment() {
    let catalogue = Catalogue::built_in();
    let kind = catalogue.find("certificates.k8s.io", "v1", "certificatesigningrequests").expect("built in");
    let found: Vec<String> =
        validate(kind, &object(json!({"name": "a/b"}))).iter().map(ToString::to_string).collect();
    assert_eq!(found, ["metadata.name: Invalid value: \"a/b\": may not contain '/'"]);
}
