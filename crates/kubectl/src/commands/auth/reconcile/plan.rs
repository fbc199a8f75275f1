//! Plans the changes that reconcile an RBAC object.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A rule of a role.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Rule {
    verbs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    api_groups: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resources: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs", skip_serializing_if = "Vec::is_empty")]
    urls: Vec<String>,
}

/// What is to be done with an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    None,
    Create,
    Update,
    /// The role of a binding cannot change.
    Recreate,
}

/// The object as it is to be, and what that changes.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) operation: Operation,
    pub(super) object: Value,
    /// Whether the object says that it is not to be touched.
    pub(super) protected: bool,
    pub(super) missing: Vec<Value>,
    pub(super) extra: Vec<Value>,
}

/// The field that is reconciled: a role's rules, a binding's subjects.
pub(super) fn field_of(kind: &str) -> &'static str {
    if kind.ends_with("Binding") { "subjects" } else { "rules" }
}

/// Compares what there is with what a file says.
pub(super) fn plan(existing: Option<&Value>, wanted: &Value, removes_extra: bool) -> Plan {
    let field = field_of(wanted["kind"].as_str().unwrap_or_default());
    let list = |object: &Value| object[field].as_array().cloned().unwrap_or_default();
    let fresh = |operation, missing, protected| Plan {
        operation,
        object: wanted.clone(),
        protected,
        missing,
        extra: Vec::new(),
    };
    let Some(existing) = existing else { return fresh(Operation::Create, list(wanted), false) };
    let protected =
        existing["metadata"]["annotations"]["rbac.authorization.kubernetes.io/autoupdate"] == "false";
    if existing["roleRef"] != wanted["roleRef"] {
        return fresh(Operation::Recreate, Vec::new(), protected);
    }
    let mut object = existing.clone();
    for texts in ["annotations", "labels"] {
        add_texts(&mut object, wanted, texts);
    }
    let compare = if field == "rules" { uncovered } else { without };
    let missing = compare(&list(existing), &list(wanted));
    let is_aggregated = !wanted["aggregationRule"].is_null() && !existing["aggregationRule"].is_null();
    let extra = if is_aggregated { Vec::new() } else { compare(&list(wanted), &list(existing)) };
    if removes_extra && !(missing.is_empty() && extra.is_empty()) {
        object[field] = list(wanted).into();
    } else if !missing.is_empty() {
        object[field] = [list(existing), missing.clone()].concat().into();
    }
    aggregate(&mut object, wanted, removes_extra);
    let operation = if object == *existing { Operation::None } else { Operation::Update };
    Plan { operation, object, protected, missing, extra }
}

/// Adds labels or annotations that the object does not have.
fn add_texts(object: &mut Value, wanted: &Value, field: &str) {
    let Some(new) = wanted["metadata"][field].as_object().filter(|new| !new.is_empty()) else { return };
    let mut texts: Map<String, Value> = new.clone();
    texts.extend(object["metadata"][field].as_object().cloned().unwrap_or_default());
    object["metadata"][field] = texts.into();
}

fn aggregate(object: &mut Value, wanted: &Value, removes_extra: bool) {
    const PATH: &str = "/aggregationRule/clusterRoleSelectors";
    let selectors = |of: &Value| of.pointer(PATH).and_then(Value::as_array).cloned().unwrap_or_default();
    let (there, new) = (selectors(object), selectors(wanted));
    let (missing, extra) = (without(&there, &new), without(&new, &there));
    if wanted["aggregationRule"].is_null() {
        if let Some(map) = object.as_object_mut() {
            map.remove("aggregationRule");
        }
    } else if removes_extra && !(missing.is_empty() && extra.is_empty()) {
        object["aggregationRule"] = wanted["aggregationRule"].clone();
    } else if !missing.is_empty() {
        object["aggregationRule"]["clusterRoleSelectors"] = [there, missing].concat().into();
    }
}

/// The items of the second list that the first does not have.
fn without(owned: &[Value], asked: &[Value]) -> Vec<Value> {
    let mut found: Vec<Value> = Vec::new();
    for item in asked.iter().filter(|item| !owned.contains(item)) {
        if !found.contains(item) {
            found.push(item.clone());
        }
    }
    found
}

/// What the second rules allow and the first do not, each verb on each resource by itself.
fn uncovered(owned: &[Value], asked: &[Value]) -> Vec<Value> {
    let read = |rules: &[Value]| -> Vec<Rule> {
        rules.iter().filter_map(|rule| serde_json::from_value(rule.clone()).ok()).collect()
    };
    let owned = read(owned);
    let parts = read(asked).into_iter().flat_map(|rule| rule.parts());
    let missing = parts.filter(|part| !owned.iter().any(|rule| rule.covers(part)));
    missing.filter_map(|part| serde_json::to_value(part).ok()).collect()
}

impl Rule {
    fn parts(&self) -> Vec<Self> {
        let one = |text: &String| vec![text.clone()];
        let mut parts = Vec::new();
        let names: Vec<Vec<String>> = if self.resource_names.is_empty() {
            vec![Vec::new()]
        } else {
            self.resource_names.iter().map(one).collect()
        };
        for (group, resource) in self
            .api_groups
            .iter()
            .flat_map(|group| self.resources.iter().map(move |resource| (group, resource)))
        {
            for (verb, name) in self.verbs.iter().flat_map(|verb| names.iter().map(move |name| (verb, name)))
            {
                parts.push(Self {
                    verbs: one(verb),
                    api_groups: one(group),
                    resources: one(resource),
                    resource_names: name.clone(),
                    urls: Vec::new(),
                });
            }
        }
        for (url, verb) in self.urls.iter().flat_map(|url| self.verbs.iter().map(move |verb| (url, verb))) {
            parts.push(Self { verbs: one(verb), urls: one(url), ..Self::default() });
        }
        parts
    }

    /// Whether this rule allows all of a part.
    fn covers(&self, part: &Self) -> bool {
        let all = |own: &[String], asked: &[String]| {
            own.iter().any(|one| one == "*") || asked.iter().all(|one| own.contains(one))
        };
        let resource = |asked: &String| {
            self.resources.contains(asked)
                || asked
                    .split_once('/')
                    .is_some_and(|(_, below)| self.resources.contains(&format!("*/{below}")))
        };
        let url = |asked: &String| {
            self.urls.iter().any(|own| {
                own == asked || own.strip_suffix('*').is_some_and(|start| asked.starts_with(start))
            })
        };
        all(&self.verbs, &part.verbs)
            && all(&self.api_groups, &part.api_groups)
            && (self.resources.iter().any(|one| one == "*") || part.resources.iter().all(resource))
            && part.urls.iter().all(url)
            && (self.resource_names.is_empty()
                || (!part.resource_names.is_empty()
                    && part.resource_names.iter().all(|name| self.resource_names.contains(name))))
    }
}

/// An item as upstream's messages show it.
pub(super) fn shown(field: &str, item: &Value) -> String {
    let names: &[(&str, &str)] = if field == "rules" {
        &[
            ("Verbs", "verbs"),
            ("APIGroups", "apiGroups"),
            ("Resources", "resources"),
            ("ResourceNames", "resourceNames"),
            ("NonResourceURLs", "nonResourceURLs"),
        ]
    } else {
        &[("Kind", "kind"), ("APIGroup", "apiGroup"), ("Name", "name"), ("Namespace", "namespace")]
    };
    let text = |value: &Value| match value {
        Value::String(text) => text.clone(),
        other if field == "rules" => {
            let all: Vec<&str> = other.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            format!("[{}]", all.join(" "))
        }
        _ => String::new(),
    };
    let fields: Vec<String> =
        names.iter().map(|(name, key)| format!("{name}:{}", text(&item[key]))).collect();
    format!("{{{}}}", fields.join(" "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn role(rules: Value) -> Value {
        json!({"kind": "Role", "metadata": {"name": "a"}, "rules": rules})
    }

    #[test]
    fn roles_get_the_rules_that_they_lack() {
        let there = role(json!([{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]}]));
        let wanted = role(json!([{"verbs": ["get", "watch"], "apiGroups": [""], "resources": ["pods"]}]));
        let planned = plan(Some(&there), &wanted, false);
        let watch = json!({"verbs": ["watch"], "apiGroups": [""], "resources": ["pods"]});
        assert_eq!(planned.operation, Operation::Update);
        assert_eq!(planned.missing, std::slice::from_ref(&watch));
        assert_eq!(planned.object["rules"], json!([there["rules"][0], watch]));
        assert_eq!(plan(Some(&there), &wanted, true).object["rules"], wanted["rules"]);
        assert_eq!(plan(Some(&there), &there, true).operation, Operation::None);
        let all = role(json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]));
        assert_eq!(plan(Some(&all), &wanted, false).operation, Operation::None);
        assert_eq!(
            shown("rules", &watch),
            "{Verbs:[watch] APIGroups:[] Resources:[pods] ResourceNames:[] NonResourceURLs:[]}"
        );
    }

    #[test]
    fn bindings_of_another_role_are_made_anew() {
        let binding = |role: &str, subjects: Value| json!({"kind": "RoleBinding", "metadata": {"name": "a"}, "roleRef": {"name": role}, "subjects": subjects});
        let there = binding("r", json!([{"kind": "User", "name": "a"}]));
        assert_eq!(plan(Some(&there), &binding("s", json!([])), false).operation, Operation::Recreate);
        let planned = plan(Some(&there), &binding("r", json!([{"kind": "User", "name": "b"}])), false);
        assert_eq!((planned.missing.len(), planned.extra.len()), (1, 1));
        assert_eq!(planned.object["subjects"].as_array().map(Vec::len), Some(2));
        assert_eq!(plan(None, &there, false).operation, Operation::Create);
    }
}
