//! Ratcheting: a stored object may break a rule that is newer than it. A write may keep such a violation, but
//! may add none, so that the object can still be changed, scaled and finalized, and its controller goes on working.

use std::collections::HashMap;

use api::json::Fields as _;
use api::{ErrorList, FieldError, Object, names};
use serde_json::Value;

use crate::{Part, Strategy};

/// The message for a key of `matchLabelKeys` that the selector uses too.
pub(crate) const KEY_IN_SELECTOR: &str = "exists in both matchLabelKeys and labelSelector";

/// The errors of an update, without those that `old` already has.
#[must_use]
pub fn validate_update(strategy: &dyn Strategy, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
    let validate = |part, object: &Object| {
        let mut errors =
            if part == Part::Main { strategy.validate_changes(object, old) } else { ErrorList::new() };
        errors.extend(strategy.validate_update(part, object, old));
        errors
    };
    let mut errors = validate(part, new);
    if errors.is_empty() {
        return errors;
    }
    let mut stored = match part {
        Part::Main | Part::Status => validate(part, old),
        // These may refuse every write, as `resize` does for a static Pod.
        Part::Other(_) => [validate(Part::Main, old), validate(Part::Status, old)].concat(),
    };
    if strategy.document().is_some() {
        // Custom resources ratchet by their schema. A transition rule may well refuse an unchanged value.
        stored.retain(is_of_expression);
    }
    subtract(&mut errors, &stored);
    errors
}

/// The errors of an object of another cluster, without those that upstream's own ratcheting lets it keep.
#[must_use]
pub fn validate_import(strategy: &dyn Strategy, object: &Object) -> ErrorList {
    let mut errors = strategy.validate_changes(object, object);
    errors.extend(strategy.validate_update(Part::Main, object, object));
    errors.retain(|error| {
        let is_of_selector =
            ["matchExpressions", "matchLabelKeys"].iter().any(|name| error.field.contains(name));
        !(names::is_strict_address_rule(&error.detail) || is_of_expression(error) || is_of_selector)
    });
    errors
}

/// Drops the errors of a new object that come from the template of its stored `controller`.
pub fn forgive_inherited(strategy: &dyn Strategy, controller: &Object, errors: &mut ErrorList) {
    if strategy.document().is_none() {
        let stored = [strategy.validate(controller), strategy.validate_create(controller)].concat();
        subtract(errors, &stored);
        subtract(errors, &stored.iter().filter_map(of_defaulted_request).collect::<Vec<_>>());
        // This violation appears only in the Pod, whose `matchLabelKeys` are merged into its selectors.
        let affinity = controller.below(&["spec", "template", "spec", "affinity"]);
        errors.retain(|error| {
            let repeated = error.value.as_ref().filter(|_| error.detail == KEY_IN_SELECTOR);
            repeated.is_none_or(|key| !has_match_label_key(affinity, key))
        });
    }
}

/// A pod-level limit of huge pages that is too low is also the default of the Pod's request, which a template lacks.
fn of_defaulted_request(error: &FieldError) -> Option<FieldError> {
    error.detail.contains("aggregate container limits").then(|| FieldError {
        field: error.field.replace(".limits[", ".requests["),
        detail: error.detail.replace("limits", "requests"),
        ..error.clone()
    })
}

fn has_match_label_key(value: &Value, key: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| has_match_label_key(item, key)),
        Value::Object(fields) => {
            value.list("matchLabelKeys").contains(key)
                || fields.values().any(|field| has_match_label_key(field, key))
        }
        _ => false,
    }
}

fn is_of_expression(error: &FieldError) -> bool {
    ["error parsing regexp", "compilation failed"].iter().any(|rule| error.detail.contains(rule))
}

/// Removes one error for each equal violation in `stored`.
fn subtract(errors: &mut ErrorList, stored: &[FieldError]) {
    let mut counts: HashMap<String, usize> = HashMap::new();
    stored.iter().for_each(|error| *counts.entry(violation(error)).or_default() += 1);
    errors.retain(|error| {
        let count = counts.get_mut(&violation(error)).filter(|count| **count > 0);
        count.map(|count| *count -= 1).is_none()
    });
}

/// What identifies an error wherever its field moves: within a list, or from a template to a Pod.
fn violation(error: &FieldError) -> String {
    let path = error.field.strip_suffix(']').and_then(|path| path.rsplit_once('['));
    let name = path.map_or(error.field.as_str(), |(path, _)| path).rsplit('.').next().unwrap_or_default();
    // A struct also changes with its valid fields.
    let value = error.value.as_ref().filter(|value| !value.is_object());
    format!("{name} {:?} {value:?} {}", error.kind, error.detail)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Catalogue;

    fn policy(cidrs: &[&str]) -> Object {
        let peers: Value = cidrs.iter().map(|cidr| json!({"ipBlock": {"cidr": cidr}})).collect();
        Object::from_value(json!({"spec": {"podSelector": {}, "ingress": [{"from": peers}]}}))
            .expect("an object")
    }

    #[test]
    fn a_stored_claim_template_with_a_name_keeps_working() {
        let catalogue = Catalogue::built_in();
        let strategy = &*catalogue.find("", "v1", "podtemplates").expect("built in").strategy;
        let template = |metadata: Value| {
            let volume = json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"metadata": metadata}}});
            Object::from_value(json!({"template": {"spec": {"volumes": [volume]}}})).expect("an object")
        };
        let count = |errors: ErrorList| errors.iter().filter(|error| error.detail == "cannot be set").count();
        let (clean, named) = (template(json!({})), template(json!({"name": "a"})));
        assert_eq!(count(validate_update(strategy, Part::Main, &named, &clean)), 1);
        assert_eq!(count(validate_update(strategy, Part::Main, &named, &named)), 0);
        for (owner, expected) in [(&clean, 1), (&named, 0)] {
            let mut errors = strategy.validate(&named);
            forgive_inherited(strategy, owner, &mut errors);
            assert_eq!(count(errors), expected);
        }
    }

    #[test]
    fn a_template_with_too_few_pod_level_huge_pages_keeps_getting_pods() {
        let catalogue = Catalogue::built_in();
        let pods = &*catalogue.find("", "v1", "pods").expect("built in").strategy;
        let sets = &*catalogue.find("apps", "v1", "replicasets").expect("built in").strategy;
        let resources = json!({"limits": {"memory": "1Gi", "hugepages-2Mi": "2Mi"}});
        let containers = ["a", "b"].map(|name| json!({"name": name, "image": "i", "resources": resources}));
        let spec = json!({"resources": resources, "containers": containers});
        let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": spec});
        let mut pod = Object::from_value(template.clone()).expect("an object");
        pods.default(&mut pod);
        for (template, expected) in [(json!({}), 2), (template, 0)] {
            let spec = json!({"selector": {"matchLabels": {"app": "a"}}, "template": template});
            let set = Object::from_value(json!({"spec": spec})).expect("an object");
            let mut errors = pods.validate(&pod);
            forgive_inherited(sets, &set, &mut errors);
            errors.retain(|error| error.field.contains("hugepages-2Mi"));
            assert_eq!(errors.len(), expected, "{errors:?}");
        }
    }

    #[test]
    fn a_subresource_keeps_its_own_refusals() {
        let catalogue = Catalogue::built_in();
        let strategy = &*catalogue.find("", "v1", "pods").expect("built in").strategy;
        let mirror =
            json!({"metadata": {"annotations": {crate::kinds::pod::MIRROR: "m"}}, "spec": {"nodeName": "n"}});
        let mirror = Object::from_value(mirror).expect("an object");
        assert_eq!(validate_update(strategy, Part::Other("resize"), &mirror, &mirror).len(), 1);
    }

    #[test]
    fn a_stored_ambiguous_cidr_may_stay_but_none_may_be_added() {
        let catalogue = Catalogue::built_in();
        let strategy =
            &*catalogue.find("networking.k8s.io", "v1", "networkpolicies").expect("built in").strategy;
        for cidr in ["010.0.0.0/8", "10.0.0.0/08", "10.0.0.1/8", "::ffff:10.0.0.0/104"] {
            let old = policy(&[cidr]);
            let errors = |new: &[&str]| validate_update(strategy, Part::Main, &policy(new), &old).len();
            assert_eq!(strategy.validate(&old).len(), 1, "{cidr}");
            assert_eq!(errors(&["192.0.2.0/24", cidr]), 0, "{cidr}");
            assert_eq!(errors(&["011.0.0.0/8", cidr]), 1, "{cidr}");
        }
    }

    #[test]
    fn a_template_with_a_key_in_both_match_label_keys_and_its_selector_keeps_getting_pods() {
        let catalogue = Catalogue::built_in();
        let pods = &*catalogue.find("", "v1", "pods").expect("built in").strategy;
        let sets = &*catalogue.find("apps", "v1", "replicasets").expect("built in").strategy;
        let term = json!({"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "a"}}, "matchLabelKeys": ["app"]});
        let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
        let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": {"affinity": affinity}});
        let mut pod = Object::from_value(template.clone()).expect("an object");
        pods.prepare_create(&mut pod);
        for (template, expected) in [(json!({}), 1), (template, 0)] {
            let set = Object::from_value(json!({"spec": {"template": template}})).expect("an object");
            let mut errors = pods.validate(&pod);
            forgive_inherited(sets, &set, &mut errors);
            assert_eq!(errors.iter().filter(|error| error.detail == KEY_IN_SELECTOR).count(), expected);
        }
    }
}
