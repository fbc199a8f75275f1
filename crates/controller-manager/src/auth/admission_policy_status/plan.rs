//! From a policy to its status, by way of the definitions of the custom resources in it.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::Object;
use api::types::admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec};
use cel::Type;
use client::Target;
use reconcile::action::Continuation;
use reconcile::{Action, Plan};
use resources::descriptor::cel_type;
use resources::{Catalogue, Descriptor};
use serde_json::{Value, json};

use super::check::{Checked, warnings};

/// How many kinds of a policy are looked at.
const MOST_KINDS: usize = 10;

/// Group, version and resource.
type Path = (String, String, String);

pub(super) fn plan(policy: &Arc<ValidatingAdmissionPolicy>) -> Plan {
    let observed = policy.status.as_ref().and_then(|status| status.observed_generation).unwrap_or_default();
    let Some(spec) = policy.spec.as_ref().filter(|_| policy.metadata.generation > Some(observed)) else {
        return Plan::default();
    };
    let catalogue = Catalogue::built_in();
    let mut inquiry =
        Inquiry { policy: Arc::clone(policy), kinds: Vec::new(), params: None, open: Vec::new() };
    inquiry.params = spec.param_kind.as_ref().and_then(|wanted| {
        let api_version = wanted.api_version.as_deref().unwrap_or_default();
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let kind = catalogue.find_kind(group, version, wanted.kind.as_deref().unwrap_or_default())?;
        Some(cel_type(kind))
    });
    for path in paths(spec) {
        match catalogue.find(&path.0, &path.1, &path.2) {
            Some(kind) => inquiry.kinds.push(checked(kind)),
            None if path.0.contains('.') => inquiry.open.push(path),
            None => {}
        }
    }
    Plan::of(vec![inquiry.next()])
}

/// What a policy's rules name without wildcards.
fn paths(spec: &ValidatingAdmissionPolicySpec) -> Vec<Path> {
    let rules = spec.match_constraints.iter().flat_map(|all| all.resource_rules.iter().flatten());
    let mut found = BTreeSet::new();
    for rule in rules {
        let exact = |texts: &Option<Vec<String>>| {
            let texts = texts.clone().unwrap_or_default();
            if texts.iter().any(|text| text.contains('*')) { Vec::new() } else { texts }
        };
        let resources = rule.resources.iter().flatten().filter(|name| !name.contains(['*', '/']));
        let resources: Vec<&String> = resources.collect();
        for group in exact(&rule.api_groups) {
            for version in exact(&rule.api_versions) {
                found.extend(resources.iter().map(|name| (group.clone(), version.clone(), (*name).clone())));
            }
        }
    }
    found.into_iter().take(MOST_KINDS).collect()
}

fn checked(kind: &Descriptor) -> Checked {
    (format!("{}, Kind={}", kind.api_version(), kind.kind), cel_type(kind))
}

/// A policy on the way to its status.
#[derive(Clone, Debug)]
struct Inquiry {
    policy: Arc<ValidatingAdmissionPolicy>,
    /// The kinds that are known already.
    kinds: Vec<Checked>,
    /// The type of parameters, if their kind is built in.
    params: Option<Type>,
    /// Custom resources whose definitions are yet to be read.
    open: Vec<Path>,
}

impl Inquiry {
    /// Reads the next definition, or writes the status.
    fn next(mut self) -> Action {
        if let Some((group, _, resource)) = self.open.last() {
            let target = Target {
                group: "apiextensions.k8s.io".to_owned(),
                version: "v1".to_owned(),
                resource: "customresourcedefinitions".to_owned(),
                name: format!("{resource}.{group}"),
                ..Target::default()
            };
            return Action::Ask { target, question: None, then: Arc::new(self) };
        }
        self.kinds.sort_by(|one, two| one.0.cmp(&two.0));
        let spec = self.policy.spec.clone().unwrap_or_default();
        let found = warnings(&spec, &self.kinds, self.params.as_ref());
        // In a merge, null takes away what was there; the object around it says that all was checked.
        let found = if found.is_empty() { Value::Null } else { found.into() };
        let status = json!({
            "observedGeneration": self.policy.metadata.generation,
            "typeChecking": {"expressionWarnings": found},
        });
        Action::patch_status(&*self.policy, json!({"status": status}))
    }
}

impl Continuation for Inquiry {
    fn follow(&self, definition: Option<Value>) -> Result<Action, String> {
        let mut inquiry = self.clone();
        let (_, version, _) = inquiry.open.pop().ok_or("no CRD was requested")?;
        // What is not there, or cannot be read, is not checked.
        let definition = definition.and_then(|value| Object::from_value(value).ok());
        let kinds = definition.and_then(|of| resources::custom::descriptors(&of).ok()).unwrap_or_default();
        inquiry.kinds.extend(kinds.iter().find(|kind| kind.version == version).map(checked));
        Ok(inquiry.next())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault_simulation::{Trial, merge};
    use crate::testing::{object, told_status};

    fn policy(group: &str, resource: &str, expressions: &[&str]) -> Arc<ValidatingAdmissionPolicy> {
        let rule = json!({"apiGroups": [group], "apiVersions": ["v1"], "resources": [resource, "*/scale"], "operations": ["*"]});
        let validations: Vec<Value> = expressions.iter().map(|one| json!({"expression": one})).collect();
        let variable = json!({"name": "wanted", "expression": "object.spec.replicas"});
        Arc::new(object(json!({
            "metadata": {"name": "p", "uid": "u", "generation": 2},
            "spec": {"matchConstraints": {"resourceRules": [rule]}, "variables": [variable], "validations": validations},
            "status": {"observedGeneration": 1},
        })))
    }

    #[test]
    fn expressions_that_do_not_fit_a_kind_are_told() {
        let right = plan(&policy("apps", "deployments", &["object.spec.replicas > 1"]));
        assert_eq!(
            told_status(&right),
            json!({"observedGeneration": 2, "typeChecking": {"expressionWarnings": null}})
        );
        let wrong = plan(&policy("apps", "deployments", &["true", "variables.wanted > '1'"]));
        let warnings = &told_status(&wrong)["typeChecking"]["expressionWarnings"];
        assert_eq!(warnings[0]["fieldRef"], "spec.validations[1].expression");
        let text = warnings[0]["warning"].as_str().expect("a text");
        assert!(text.starts_with("apps/v1, Kind=Deployment: compilation failed: ERROR"), "{text}");
        for (group, resource) in [("*", "deployments"), ("apps", "*"), ("apps", "deployments/scale")] {
            let anything = plan(&policy(group, resource, &["variables.wanted > '1'"]));
            let told = &told_status(&anything)["typeChecking"]["expressionWarnings"];
            assert_eq!(*told, Value::Null, "{group} {resource}: nobody knows which kinds there will be");
        }
        let mut speaks = (*policy("apps", "deployments", &["true"])).clone();
        let validations = speaks.spec.as_mut().and_then(|spec| spec.validations.as_mut()).expect("some");
        validations[0].message_expression = Some("'has ' + object.spec.replicas".to_owned());
        let told = told_status(&plan(&Arc::new(speaks)));
        let place = &told["typeChecking"]["expressionWarnings"][0]["fieldRef"];
        assert_eq!(place, "spec.validations[0].messageExpression");
        let mut done = (*policy("apps", "deployments", &["1"])).clone();
        done.metadata.generation = Some(1);
        assert_eq!(plan(&Arc::new(done)), Plan::default());
    }

    #[test]
    fn custom_resources_are_known_by_their_definitions() {
        let asked = plan(&policy("example.com", "tabs", &["object.spec.replicas > '1'"]));
        let [Action::Ask { target, question: None, then }] = &asked.actions[..] else { panic!("{asked:?}") };
        assert_eq!(target.name, "tabs.example.com");
        let schema = json!({"type": "object", "properties": {
            "spec": {"type": "object", "properties": {"replicas": {"type": "integer"}}},
        }});
        let names = json!({"plural": "tabs", "singular": "tab", "kind": "Tab", "listKind": "TabList"});
        let version =
            json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
        let definition = json!({
            "metadata": {"name": "tabs.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
            "status": {"acceptedNames": names},
        });
        let warned = |answer: Option<Value>| {
            let status = told_status(&Plan::of(vec![then.follow(answer).expect("an action")]));
            status["typeChecking"]["expressionWarnings"].as_array().map(Vec::len)
        };
        assert_eq!(warned(Some(definition)), Some(1));
        assert_eq!(warned(None), None, "nothing is known of it");
    }

    #[test]
    fn in_any_order_and_with_faults_a_policy_has_the_warnings_of_its_expressions() {
        let end = Trial {
            loops: vec![crate::auth::admission_policy_status::start],
            given: |world| {
                let mut fresh = (*policy("apps", "deployments", &["object.spec.replicas > '1'"])).clone();
                fresh.status = None;
                world.put(&fresh);
            },
            deeds: vec![|world| {
                let right = json!([{"expression": "object.spec.replicas > 1"}]);
                merge::<ValidatingAdmissionPolicy>(world, "", "p", json!({"spec": {"validations": right}}))
            }],
            ..Trial::default()
        }
        .endure();
        let status = &end.objects["validatingadmissionpolicies//p"]["status"];
        assert_eq!(status["typeChecking"], json!({}), "all is well in the end");
    }
}
