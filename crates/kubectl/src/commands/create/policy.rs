//! Quotas, disruption budgets and priority classes.

use clap::Args;
use serde_json::{Map, Value, json};

use crate::changes::WriteFlags;
use crate::error::Error;

#[derive(Args)]
pub(super) struct Quota {
    name: String,
    /// Hard limits, such as cpu=1,memory=1Gi,pods=2
    #[arg(long, default_value = "", value_name = "LIMITS")]
    hard: String,
    /// Quota scopes, such as BestEffort,NotTerminating
    #[arg(long, default_value = "")]
    scopes: String,
    #[command(flatten)]
    how: WriteFlags,
}

#[derive(Args)]
pub(super) struct Budget {
    name: String,
    /// Labels of the Pods to select
    #[arg(long)]
    selector: String,
    /// Number or percentage of Pods that must stay available
    #[arg(long, default_value = "", conflicts_with = "max_unavailable", value_name = "COUNT")]
    min_available: String,
    /// Number or percentage of Pods that may be unavailable
    #[arg(long, default_value = "", value_name = "COUNT")]
    max_unavailable: String,
    #[command(flatten)]
    how: WriteFlags,
}

#[derive(Args)]
pub(super) struct PriorityClass {
    name: String,
    /// Priority; higher values are scheduled first
    #[arg(long, default_value_t = 0)]
    value: i32,
    /// Apply to Pods without a priorityClassName
    #[arg(long)]
    global_default: bool,
    /// Description of the class
    #[arg(long, default_value = "", value_name = "TEXT")]
    description: String,
    /// Preemption policy: PreemptLowerPriority or Never
    #[arg(long, default_value = "PreemptLowerPriority", value_name = "POLICY")]
    preemption_policy: String,
    #[command(flatten)]
    how: WriteFlags,
}

impl Quota {
    pub(super) fn object(self) -> Result<(Value, WriteFlags), Error> {
        let mut hard = Map::new();
        for pair in self.hard.split(',').filter(|pair| !pair.is_empty()) {
            let (name, amount) = pair.split_once('=').ok_or_else(|| {
                Error::message(format!("Invalid argument syntax {pair}, expected <resource>=<value>"))
            })?;
            amount.parse::<api::Quantity>().map_err(|error| Error::message(error.to_string()))?;
            hard.insert(name.to_owned(), amount.into());
        }
        let mut spec = json!({});
        if !hard.is_empty() {
            spec["hard"] = Value::Object(hard);
        }
        let scopes: Vec<&str> = self.scopes.split(',').filter(|scope| !scope.is_empty()).collect();
        if !scopes.is_empty() {
            spec["scopes"] = json!(scopes);
        }
        let object = json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": self.name}, "spec": spec});
        Ok((object, self.how))
    }
}

impl Budget {
    pub(super) fn object(self) -> Result<(Value, WriteFlags), Error> {
        let amount = |text: &str| text.parse::<i64>().map_or_else(|_| json!(text), |number| json!(number));
        let mut spec = json!({"selector": selector(&self.selector)?});
        match (self.min_available.as_str(), self.max_unavailable.as_str()) {
            ("", "") => {
                return Err(Error::message("one of min-available or max-unavailable must be specified"));
            }
            ("", most) => spec["maxUnavailable"] = amount(most),
            (least, _) => spec["minAvailable"] = amount(least),
        }
        let object = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
            "metadata": {"name": self.name}, "spec": spec});
        Ok((object, self.how))
    }
}

impl PriorityClass {
    pub(super) fn object(self) -> (Value, WriteFlags) {
        let mut object = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
            "metadata": {"name": self.name}, "value": self.value, "preemptionPolicy": self.preemption_policy});
        if self.global_default {
            object["globalDefault"] = true.into();
        }
        if !self.description.is_empty() {
            object["description"] = self.description.into();
        }
        (object, self.how)
    }
}

/// A `LabelSelector` object from query syntax.
fn selector(text: &str) -> Result<Value, Error> {
    api::LabelSelector::parse(text).map_err(|error| Error::message(error.to_string()))?;
    let term =
        regex::Regex::new(r"(!?)\s*([^\s,=!()]+)\s*(?:(!=|==?)\s*([^\s,]*)|(in|notin)\s*\(([^)]*)\))?")
            .expect("the pattern is valid");
    let (mut selector, mut expressions) = (json!({}), Vec::new());
    for term in term.captures_iter(text) {
        let part = |index| term.get(index).map_or("", |part| part.as_str());
        let values: std::collections::BTreeSet<_> = part(4).max(part(6)).split(',').map(str::trim).collect();
        match (part(1), part(3), part(5)) {
            (_, "=" | "==", _) => selector["matchLabels"][part(2)] = part(4).into(),
            (_, _, "in") => expressions.push(json!({"key": part(2), "operator": "In", "values": values})),
            ("", "", "") => expressions.push(json!({"key": part(2), "operator": "Exists"})),
            ("!", ..) => expressions.push(json!({"key": part(2), "operator": "DoesNotExist"})),
            _ => expressions.push(json!({"key": part(2), "operator": "NotIn", "values": values})),
        }
    }
    if !expressions.is_empty() {
        selector["matchExpressions"] = expressions.into();
    }
    Ok(selector)
}
