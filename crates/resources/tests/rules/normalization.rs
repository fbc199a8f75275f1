//! What upstream's conversions and read-time defaults fill in or clear.

use api::Object;
use api::json::Fields as _;
use resources::Part;
use serde_json::json;

use super::{kind, made, updated};

#[test]
fn a_rolling_update_has_both_limits_whatever_the_strategy() {
    for (resource, field, strategy) in
        [("apps/daemonsets", "updateStrategy", "OnDelete"), ("apps/deployments", "strategy", "Recreate")]
    {
        let with = json!({"spec": {field: {"type": strategy, "rollingUpdate": {}}}});
        assert_eq!(
            made(resource, &with, json!({})).below(&["spec", field, "rollingUpdate"]),
            &json!({"maxSurge": 0, "maxUnavailable": 0})
        );
        let without = made(resource, &json!({"spec": {field: {"type": strategy}}}), json!({}));
        assert!(!without.below(&["spec", field]).has("rollingUpdate"));
    }
}

#[test]
fn the_type_of_a_volume_claim_template_is_fixed() {
    let with = |version: &str, name: &str| {
        let claim = json!({"apiVersion": version, "kind": name, "metadata": {"name": "data"}});
        json!({"spec": {"volumeClaimTemplates": [claim]}})
    };
    let old = made("apps/statefulsets", &with("v2", "Other"), json!({}));
    let claim = &old.field("spec").list("volumeClaimTemplates")[0];
    assert_eq!([claim.text("apiVersion"), claim.text("kind")], ["v1", "PersistentVolumeClaim"]);
    let (new, _) = updated("apps/statefulsets", Part::Main, &old, with("v3", "Third"));
    assert_eq!((new.field("spec"), new.generation()), (old.field("spec"), 1));
}

#[test]
fn an_external_name_service_has_no_internal_traffic_policy() {
    let external = json!({"spec": {"type": "ExternalName", "externalName": "example.com"}});
    let policy = |value: &str| json!({"spec": {"internalTrafficPolicy": value}});
    let created = made("services", &external, policy("Local"));
    assert!(!created.field("spec").has("internalTrafficPolicy"));
    let (patched, errors) = updated("services", Part::Main, &created, policy("Local"));
    assert_eq!((patched.field("spec").has("internalTrafficPolicy"), errors.len()), (false, 0));
    assert_eq!(updated("services", Part::Main, &created, policy("Other")).1.len(), 1);

    let internal = made("services", &json!({"spec": {"ports": [{"port": 80}]}}), json!({}));
    let (retyped, _) = updated("services", Part::Main, &internal, external);
    assert!(!retyped.field("spec").has("internalTrafficPolicy"));
}

#[test]
fn empty_rules_reach_the_field_manager_but_not_the_store() {
    for resource in ["rbac.authorization.k8s.io/roles", "rbac.authorization.k8s.io/clusterroles"] {
        let roles = kind(resource);
        let mut created = Object::from_value(json!({"rules": []})).expect("an object");
        roles.conform(&mut created).expect("conforms");
        assert_eq!(created.get("rules"), Some(&json!([])));
        let mut replaced = created.clone();
        roles.strategy.prepare_create(&mut created);
        roles.strategy.prepare_update(Part::Main, &mut replaced, &created);
        assert_eq!([created.get("rules"), replaced.get("rules")], [Some(&json!(null)); 2]);
    }
}

#[test]
fn a_job_without_labels_has_those_of_its_template() {
    let (jobs, labels) = (kind("batch/jobs"), json!({"app": "a"}));
    let base = json!({"spec": {"template": {"metadata": {"labels": labels}}}});
    let mut job = Object::from_value(base.clone()).expect("an object");
    assert!(!resources::kinds::default_job_labels(&kind("apps/deployments"), &mut job));
    assert!(resources::kinds::default_job_labels(&jobs, &mut job));
    assert_eq!(job.below(&["metadata", "labels"]), &labels);
    assert!(!resources::kinds::default_job_labels(&jobs, &mut job));
    resources::kinds::release_job_labels(&mut job);
    jobs.strategy.prepare_create(&mut job);
    assert!(job.below(&["metadata", "labels"]).has("job-name"));

    let manual = made("batch/jobs", &base, json!({"spec": {"manualSelector": true}}));
    assert_eq!(manual.below(&["metadata", "labels"]), &labels);
    let (new, _) = updated("batch/jobs", Part::Status, &manual, json!({"metadata": {"labels": null}}));
    assert_eq!(new.below(&["metadata", "labels"]), &labels);
}

#[test]
fn a_service_that_becomes_external_name_loses_a_cluster_ip_sent_without_the_list() {
    for address in ["None", "10.0.0.9"] {
        let base = json!({"spec": {"clusterIP": address, "ports": [{"port": 80}]}});
        let old = made("services", &base, json!({}));
        let change =
            json!({"spec": {"type": "ExternalName", "externalName": "example.com", "clusterIPs": null}});
        let (new, errors) = updated("services", Part::Main, &old, change);
        assert_eq!(errors, Vec::<String>::new());
        assert_eq!((new.at(&["spec", "clusterIP"]), new.at(&["spec", "clusterIPs"])), (None, None));
    }
}
