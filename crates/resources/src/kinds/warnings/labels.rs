//! Advice on labels of nodes that have got other names.

use serde_json::Value;

use super::Deprecated;
use api::json::Fields;

const DEPRECATED: &Deprecated = &[
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    (
        "failure-domain.beta.kubernetes.io/zone",
        "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
    ),
    (
        "beta.kubernetes.io/instance-type",
        "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead",
    ),
    ("app.kubernetes.io/created-by", "deprecated since v1.9"),
    (
        "scheduler.alpha.kubernetes.io/preferAvoidPods",
        "deprecated since v1.22; use Taints and Tolerations instead",
    ),
    ("node-role.kubernetes.io/master", "use \"node-role.kubernetes.io/control-plane\" instead"),
];

/// What is said of a label that nodes should not have any more.
pub(super) fn deprecated(key: &str) -> Option<&'static str> {
    DEPRECATED.iter().find(|(known, _)| *known == key).map(|(_, text)| *text)
}

/// Advice on a map of labels; `path` says where one stands.
pub(super) fn on_selector(selector: &Value, path: impl Fn(&str) -> String) -> Vec<String> {
    let keys = selector.as_object().into_iter().flatten().map(|(key, _)| key);
    keys.filter_map(|key| Some(format!("{}: {}", path(key), deprecated(key)?))).collect()
}

/// Advice on expressions over labels, and on the labels that are their values.
pub(super) fn on_expressions(expressions: &[Value], with_values: bool, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (index, expression) in expressions.iter().enumerate() {
        let key = expression.text("key");
        if let Some(text) = deprecated(key) {
            found.push(format!("{path}[{index}].key: {key} is {text}"));
        }
        let values = expression.list("values").iter().filter_map(Value::as_str).enumerate();
        for (at, value) in values.filter(|_| with_values) {
            if let Some(text) = deprecated(value) {
                found.push(format!("{path}[{index}].values[{at}]: {value} is {text}"));
            }
        }
    }
    found
}

/// Advice on terms that select nodes.
pub(super) fn on_terms(terms: &[Value], path: &str) -> Vec<String> {
    let one = |(index, term): (usize, &Value)| {
        on_expressions(term.list("matchExpressions"), false, &format!("{path}[{index}].matchExpressions"))
    };
    terms.iter().enumerate().flat_map(one).collect()
}
