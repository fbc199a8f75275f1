//! What creates and updates reset, keep and allow, as upstream's strategies do.

use api::Object;
use resources::Part;
use serde_json::{Value, json};

use super::{kind, made, updated};

const NONE: [&str; 0] = [];

#[test]
fn generations_start_and_rise_as_upstream_has_them() {
    let cases: [(&str, Value, Value, [i64; 2]); 2] = [
        ("storage.k8s.io/csidrivers", json!({}), json!({"spec": {"requiresRepublish": true}}), [0, 1]),
        ("scheduling.k8s.io/priorityclasses", json!({"value": 1}), json!({"description": "d"}), [1, 1]),
    ];
    for (resource, base, change, expected) in cases {
        let old = made(resource, &base, json!({}));
        let (new, errors) = updated(resource, Part::Main, &old, change);
        assert_eq!(errors, NONE);
        assert_eq!([old.generation(), new.generation()], expected, "{resource}");
    }
}

#[test]
fn a_namespace_with_a_generated_name_has_the_name_label() {
    let namespaces = kind("namespaces");
    let mut namespace = Object::default();
    namespaces.strategy.default(&mut namespace);
    namespace.set_at(&["metadata", "name"], "test-abcde");
    namespaces.strategy.prepare_create(&mut namespace);
    assert_eq!(namespace.text(&["metadata", "labels", "kubernetes.io/metadata.name"]), "test-abcde");
}

#[test]
fn a_daemon_set_keeps_its_template_generation() {
    const ANNOTATION: &str = "deprecated.daemonset.template.generation";
    let with = |value: Value| json!({"metadata": {"annotations": {ANNOTATION: value}}});
    let restored = made("apps/daemonsets", &with(json!("7")), json!({}));
    assert_eq!(restored.annotation(ANNOTATION), Some("7"));
    for part in [Part::Main, Part::Status] {
        for value in [json!("9"), Value::Null] {
            let (new, _) = updated("apps/daemonsets", part, &restored, with(value));
            assert_eq!(new.annotation(ANNOTATION), Some("7"), "{part:?}");
        }
    }
}
