//! Validation of updates, with ratcheting: an IP address, a regular expression, a CEL expression or a field of
//! a claim's template that was stored before validation became strict may stay, so that its object can still be
//! changed and finalized.

use std::collections::HashSet;

use api::{ErrorList, FieldError, Object};

use crate::{Part, Strategy};
use api::names;

/// The errors of an update, without those about values that `old` already has.
#[must_use]
pub fn validate_update(strategy: &dyn Strategy, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
    let validate = |object: &Object| {
        let mut errors =
            if part == Part::Main { strategy.validate_changes(object, old) } else { ErrorList::new() };
        errors.extend(strategy.validate_update(part, object, old));
        errors
    };
    let is_strict = |error: &FieldError| {
        names::is_strict_address_rule(&error.detail)
            || is_of_claim_template(error)
            || error.field.starts_with("status.resourceClaimStatuses")
            || ["error parsing regexp", "compilation failed"].iter().any(|rule| error.detail.contains(rule))
    };
    let mut errors = validate(new);
    if errors.iter().any(is_strict) {
        let stored: HashSet<_> =
            validate(old).into_iter().filter(is_strict).map(|error| error.value).collect();
        errors.retain(|error| !is_strict(error) || !stored.contains(&error.value));
    }
    errors
}

/// Drops the errors of a new object that its controller has copied from a stored template.
pub fn forgive_inherited(object: &Object, errors: &mut ErrorList) {
    if !errors.is_empty() && object.owner_references().any(|owner| owner.controller) {
        errors.retain(|error| !is_of_claim_template(error));
    }
}

fn is_of_claim_template(error: &FieldError) -> bool {
    error.detail == crate::fields::CANNOT_BE_SET || error.field.contains(".volumeClaimTemplate.metadata.")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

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
        let template = |metadata: Value, owners: Value| {
            let volume = json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"metadata": metadata}}});
            let object =
                json!({"metadata": {"ownerReferences": owners}, "template": {"spec": {"volumes": [volume]}}});
            Object::from_value(object).expect("an object")
        };
        let count = |errors: ErrorList| errors.iter().filter(|error| is_of_claim_template(error)).count();
        let (clean, named) = (template(json!({}), json!([])), template(json!({"name": "a"}), json!([])));
        assert_eq!(count(validate_update(strategy, Part::Main, &named, &clean)), 1);
        assert_eq!(count(validate_update(strategy, Part::Main, &named, &named)), 0);
        for (is_controller, expected) in [(false, 1), (true, 0)] {
            let owner = json!({"apiVersion": "v1", "kind": "A", "name": "a", "uid": "u", "controller": is_controller});
            let made = template(json!({"name": "a"}), json!([owner]));
            let mut errors = strategy.validate(&made);
            forgive_inherited(&made, &mut errors);
            assert_eq!(count(errors), expected);
        }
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
}
