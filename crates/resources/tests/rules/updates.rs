//! What creates and updates reset, keep and allow, as upstream's strategies do.

use api::Object;
use api::json::Fields as _;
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

fn pod(spec: Value) -> Object {
    let base = json!({"spec": {"containers": [{"name": "c", "image": "busybox"}]}});
    made("pods", &base, json!({"spec": spec}))
}

#[test]
fn pod_conditions_keep_their_observed_generation() {
    let mut old = pod(json!({}));
    let observed = |kind: &str, generation: i64| json!({"type": kind, "status": "True", "observedGeneration": generation});
    old.set_at(&["status", "conditions"], vec![observed("Ready", 2), observed("Initialized", 1)]);
    let written = [observed("Initialized", 3), observed("Ready", 0), observed("PodScheduled", 0)];
    let (new, _) = updated("pods", Part::Status, &old, json!({"status": {"conditions": written}}));
    let conditions = new.field("status").list("conditions");
    let found: Vec<_> = conditions.iter().map(|one| one.int("observedGeneration")).collect();
    assert_eq!(found, [Some(3), Some(2), None]);
}

#[test]
fn removed_features_cannot_be_written() {
    let config = json!({"status": {"config": {"error": "e"}}});
    let node = made("nodes", &config, json!({}));
    assert_eq!(node.at(&["status", "config"]), None);
    assert_eq!(updated("nodes", Part::Status, &node, config).0.at(&["status", "config"]), None);

    let slices = "discovery.k8s.io/endpointslices";
    let slice = made(slices, &json!({"addressType": "IPv4"}), json!({}));
    let endpoint = json!({"addresses": ["10.0.0.1"], "deprecatedTopology": {"a": "b"}});
    let (new, _) = updated(slices, Part::Main, &slice, json!({"endpoints": [endpoint]}));
    assert_eq!(new.field("endpoints"), &json!([{"addresses": ["10.0.0.1"], "conditions": {}}]));
}

const CSRS: &str = "certificates.k8s.io/certificatesigningrequests";

#[test]
fn only_an_approval_decides_on_a_signing_request() {
    let with = |conditions: Value| json!({"status": {"conditions": conditions}});
    let approval = |reason: &str| json!({"type": "Approved", "status": "True", "reason": reason});
    let pending = made(CSRS, &json!({}), json!({}));
    assert_eq!(
        updated(CSRS, Part::Status, &pending, with(json!([approval("a")]))).1,
        ["status.conditions: Forbidden: updates may not add a condition of type \"Approved\""]
    );
    let (approved, errors) = updated(CSRS, Part::Other("approval"), &pending, with(json!([approval("a")])));
    assert_eq!(errors, NONE);
    for part in [Part::Status, Part::Other("approval")] {
        assert_eq!(
            updated(CSRS, part, &approved, with(Value::Null)).1,
            ["status.conditions: Forbidden: updates may not remove a condition of type \"Approved\""]
        );
    }
    let written = json!([{"type": "Failed", "status": "True", "reason": "f"}, approval("b")]);
    let (new, errors) = updated(CSRS, Part::Status, &approved, with(written));
    assert_eq!(errors, NONE);
    let reasons: Vec<&str> =
        new.field("status").list("conditions").iter().map(|one| one.text("reason")).collect();
    assert_eq!(reasons, ["f", "a"]);
}

#[test]
fn a_claim_moves_its_class_from_the_annotation_to_the_field() {
    const BETA: &str = "volume.beta.kubernetes.io/storage-class";
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim = json!({"metadata": {"annotations": {BETA: "fast"}}, "spec": spec});
    let mut old = made("persistentvolumeclaims", &claim, json!({}));
    // As stored before there was a `dataSourceRef`.
    old.set_at(&["spec", "dataSource"], json!({"kind": "PersistentVolumeClaim", "name": "source"}));
    for (annotation, class, errors) in
        [(Some("fast"), "fast", 0), (None, "fast", 0), (Some("fast"), "slow", 1)]
    {
        let change =
            json!({"metadata": {"annotations": {BETA: annotation}}, "spec": {"storageClassName": class}});
        let (_, found) = updated("persistentvolumeclaims", Part::Main, &old, change);
        assert_eq!(found.len(), errors, "{annotation:?} {class}: {found:?}");
    }
}

#[test]
fn a_volume_moves_from_beta_to_ga_topology_labels() {
    let (beta, ga) = ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone");
    let affinity = |key: &str, zone: &str| {
        let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": [zone]}]});
        json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
    };
    let base = json!({"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "local": {"path": "/a"}}});
    for (from, to, zone, errors) in
        [(beta, ga, "a", 0), (beta, ga, "b", 1), (ga, beta, "a", 1), (beta, "kubernetes.io/os", "a", 1)]
    {
        let old = made("persistentvolumes", &base, affinity(from, "a"));
        let (_, found) = updated("persistentvolumes", Part::Main, &old, affinity(to, zone));
        assert_eq!(found.len(), errors, "{from} {to} {zone}: {found:?}");
    }
}

#[test]
fn a_gated_pod_loses_preferred_but_not_required_node_affinity() {
    let term = json!({"matchExpressions": [{"key": "zone", "operator": "Exists"}]});
    let preferred =
        json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": term}]});
    let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    for (affinity, errors) in [(preferred, 0), (required, 1)] {
        let old = pod(json!({"schedulingGates": [{"name": "g"}], "affinity": {"nodeAffinity": affinity}}));
        let (_, found) = updated("pods", Part::Main, &old, json!({"spec": {"affinity": null}}));
        assert_eq!(found.len(), errors, "{found:?}");
    }
}

#[test]
fn a_null_in_a_map_is_stored_as_an_empty_value() {
    for (resource, field, stored) in [
        ("secrets", "data", "data"),
        ("secrets", "stringData", "data"),
        ("configmaps", "data", "data"),
        ("configmaps", "binaryData", "binaryData"),
    ] {
        let object = made(resource, &json!({field: {"key": null}}), json!({}));
        assert_eq!(object.field(stored), &json!({"key": ""}), "{resource} {field}");
    }
}

#[test]
fn a_partial_event_converts_with_the_empty_fields_of_each_group() {
    let events = kind("events.k8s.io/events");
    let partial = json!({"apiVersion": "events.k8s.io/v1", "note": "n"});
    let mut event = Object::from_value(partial.clone()).expect("an object");
    events.strategy.to_stored(&mut event);
    assert_eq!(
        event.clone().into_value(),
        json!({"apiVersion": "v1", "message": "n", "reportingComponent": "", "reportingInstance": ""})
    );
    events.strategy.from_stored(&mut event);
    assert_eq!(event.into_value(), partial);
}

#[test]
fn fields_of_disabled_features_are_dropped_unless_in_use() {
    let container = json!({"name": "c", "image": "busybox", "lifecycle": {"stopSignal": "SIGTERM"}});
    let spec = json!({"containers": [container]});
    assert!(!pod(spec.clone()).field("spec")["containers"][0].has("lifecycle"));

    let workload = json!({"spec": {"template": {"spec": spec}}});
    let has_signal =
        |object: &Object| object.field("spec")["template"]["spec"]["containers"][0].has("lifecycle");
    for resource in
        ["apps/daemonsets", "apps/deployments", "apps/replicasets", "apps/statefulsets", "batch/jobs"]
    {
        let mut old = made(resource, &workload, json!({}));
        assert!(!has_signal(&old), "{resource}");
        let (new, _) = updated(resource, Part::Main, &old, workload.clone());
        assert_eq!((has_signal(&new), new.generation()), (false, 1), "{resource}");
        old.set_at(&["spec", "template", "spec"], spec.clone());
        assert!(has_signal(&updated(resource, Part::Main, &old, json!({})).0), "{resource}");
    }
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d", "uid": "d", "controller": true});
    assert!(has_signal(&made(
        "apps/replicasets",
        &workload,
        json!({"metadata": {"ownerReferences": [owner]}})
    )));

    let driver = made(
        "storage.k8s.io/csidrivers",
        &json!({"spec": {"preventPodSchedulingIfMissing": true}}),
        json!({}),
    );
    assert!(!driver.field("spec").has("preventPodSchedulingIfMissing"));
}

#[test]
fn an_app_armor_annotation_without_its_field_gets_a_warning() {
    const KEY: &str = "container.apparmor.security.beta.kubernetes.io/c";
    let warning = format!(
        "metadata.annotations[{KEY}]: deprecated since v1.30; use the \"appArmorProfile\" field instead"
    );
    let context = |profile: &str| json!({"appArmorProfile": {"type": profile}});
    for (of_pod, of_container, is_warned) in [
        (json!({}), json!({}), true),
        (context("RuntimeDefault"), json!({}), true),
        (context("Unconfined"), json!({}), false),
        (json!({}), context("Unconfined"), false),
    ] {
        let spec = json!({"securityContext": of_pod, "containers": [{"name": "c", "securityContext": of_container}]});
        let pod = json!({"metadata": {"annotations": {KEY: "unconfined"}}, "spec": spec});
        let object = Object::from_value(pod.clone()).expect("an object");
        let found = resources::kinds::warnings_before_create(&kind("pods"), &object);
        assert_eq!(found, Vec::from_iter(is_warned.then(|| warning.clone())), "{pod}");
        let template = Object::from_value(json!({"template": pod})).expect("an object");
        assert_eq!(
            kind("podtemplates").strategy.warnings(&template, None).len(),
            usize::from(is_warned),
            "{pod}"
        );
    }
}

const BEFORE: &str = "2026-01-01T00:00:00Z";
const NOW: &str = "2026-01-02T00:00:00Z";

/// The status that is stored when `status` is written over that of `old`.
fn stamped(resource: &str, old: &Object, status: Value) -> Value {
    let (mut new, _) = updated(resource, Part::Status, old, json!({"status": status}));
    let now = NOW.parse().expect("a time");
    resources::kinds::set_status_timestamps(&kind(resource), Part::Status, &mut new, old, now);
    new.field("status").clone()
}

#[test]
fn a_volume_records_when_its_phase_changed() {
    let old = made("persistentvolumes", &json!({}), json!({}));
    let given = "2026-01-01T12:00:00Z";
    for (status, expected) in [
        (json!({"lastPhaseTransitionTime": null}), BEFORE),
        (json!({"phase": "Bound"}), NOW),
        (json!({"phase": "Bound", "lastPhaseTransitionTime": null}), NOW),
        (json!({"phase": "Bound", "lastPhaseTransitionTime": given}), given),
    ] {
        assert_eq!(stamped("persistentvolumes", &old, status)["lastPhaseTransitionTime"], expected);
    }
}

#[test]
fn conditions_of_a_signing_request_get_their_times() {
    let mut old = made(CSRS, &json!({}), json!({}));
    old.set_at(
        &["status", "conditions"],
        json!([{"type": "A", "status": "True", "lastTransitionTime": BEFORE}]),
    );
    for (status, since) in [("True", BEFORE), ("False", NOW)] {
        let found = stamped(CSRS, &old, json!({"conditions": [{"type": "A", "status": status}]}));
        let condition = &found["conditions"][0];
        assert_eq!([condition.text("lastUpdateTime"), condition.text("lastTransitionTime")], [NOW, since]);
    }
}

#[test]
fn a_csi_driver_gets_the_token_warning_only_when_its_requests_change() {
    const DRIVERS: &str = "storage.k8s.io/csidrivers";
    let with = |audience: &str| {
        made(DRIVERS, &json!({"spec": {"tokenRequests": [{"audience": audience}]}}), json!({}))
    };
    let count = |old: Option<&Object>| kind(DRIVERS).strategy.warnings(&with("a"), old).len();
    assert_eq!([count(None), count(Some(&with("a"))), count(Some(&with("b")))], [1, 0, 1]);
}

#[test]
fn some_kinds_validate_a_changed_generate_name() {
    let with =
        |prefix: &str| Object::from_value(json!({"metadata": {"generateName": prefix}})).expect("an object");
    for (resource, old, new, errors) in [
        ("pods", "", "Not_Valid-", 1),
        ("pods", "", "valid-", 0),
        ("pods", "Not_Valid-", "Not_Valid-", 0),
        ("apps/deployments", "", "Not_Valid-", 0),
    ] {
        let found =
            resources::metadata::validate_generate_name_update(&kind(resource), &with(new), &with(old));
        assert_eq!(found.len(), errors, "{resource} {old} {new}");
    }
}
