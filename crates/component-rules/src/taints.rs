//! Taints and tolerations, of Nodes and of devices.

use api::types::core::v1::{Taint, Toleration};
use api::types::resource::v1::{DeviceTaint, DeviceToleration};

/// Whether any of the tolerations tolerates a taint.
#[must_use]
pub fn is_tolerated(taint: &Taint, tolerations: &[Toleration]) -> bool {
    tolerations.iter().any(|toleration| tolerates(toleration, taint))
}

/// Whether a toleration tolerates a Node's taint.
#[must_use]
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    selects(toleration.effect.as_deref(), &taint.effect)
        && selects(toleration.key.as_deref(), &taint.key)
        && value_matches(toleration.operator.as_deref(), toleration.value.as_deref(), taint.value.as_deref())
}

/// Whether a ResourceClaim's toleration tolerates a device's taint.
#[must_use]
pub fn tolerates_device(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    selects(toleration.effect.as_deref(), &taint.effect)
        && selects(toleration.key.as_deref(), &taint.key)
        && value_matches(toleration.operator.as_deref(), toleration.value.as_deref(), taint.value.as_deref())
}

/// An empty key or effect selects all.
fn selects(tolerated: Option<&str>, actual: &str) -> bool {
    tolerated.is_none_or(|tolerated| tolerated.is_empty() || tolerated == actual)
}

fn value_matches(operator: Option<&str>, tolerated: Option<&str>, actual: Option<&str>) -> bool {
    let (tolerated, actual) = (tolerated.unwrap_or_default(), actual.unwrap_or_default());
    let numbers = || actual.parse::<i64>().ok().zip(tolerated.parse::<i64>().ok());
    match operator.unwrap_or_default() {
        "" | "Equal" => actual == tolerated,
        "Exists" => true,
        "Lt" => numbers().is_some_and(|(actual, tolerated)| actual < tolerated),
        "Gt" => numbers().is_some_and(|(actual, tolerated)| actual > tolerated),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn tolerations_cover_taints_as_upstream_has_it() {
        let taint: Taint = from_value(json!({"key": "k", "value": "v", "effect": "NoExecute"})).unwrap();
        let table = [
            (json!({"operator": "Exists"}), true),
            (json!({"key": "k", "operator": "Exists"}), true),
            (json!({"key": "k", "value": "v"}), true),
            (json!({"key": "k", "value": "w"}), false),
            (json!({"key": "k", "operator": "Exists", "effect": "NoSchedule"}), false),
            (json!({"key": "j", "operator": "Exists"}), false),
        ];
        for (toleration, expected) in table {
            assert_eq!(tolerates(&from_value(toleration.clone()).unwrap(), &taint), expected, "{toleration}");
        }
    }
}
