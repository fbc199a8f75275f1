//! Conditions in the status of objects that the server itself writes.

use api::Object;
use serde_json::Value;

/// Replaces the condition of its type, or appends it. `lastTransitionTime` stays while `status` does.
pub(crate) fn put(object: &mut Object, mut condition: Value) {
    let mut conditions =
        object.at(&["status", "conditions"]).and_then(Value::as_array).cloned().unwrap_or_default();
    match conditions.iter_mut().find(|old| old["type"] == condition["type"]) {
        Some(old) => {
            if old["status"] == condition["status"] && old["lastTransitionTime"].is_string() {
                condition["lastTransitionTime"] = old["lastTransitionTime"].clone();
            }
            *old = condition;
        }
        None => conditions.push(condition),
    }
    object.set_at(&["status", "conditions"], conditions);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_of_each_type() {
        let status = json!({"conditions": [{"type": "A", "status": "False"}, {"type": "B"}]});
        let mut object = Object::from_value(json!({"status": status})).expect("an object");
        put(&mut object, json!({"type": "A", "status": "True", "lastTransitionTime": "first"}));
        put(&mut object, json!({"type": "A", "status": "True", "lastTransitionTime": "second"}));
        let expected = json!([{"type": "A", "status": "True", "lastTransitionTime": "first"}, {"type": "B"}]);
        assert_eq!(object.at(&["status", "conditions"]), Some(&expected));
    }
}
