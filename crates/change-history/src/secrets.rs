//! Masking of Secret values.

use serde_json::{Map, Value};

/// Whether the object is a core Secret.
#[must_use]
pub fn is_secret(object: &Value) -> bool {
    object["kind"] == "Secret" && object["apiVersion"] == "v1"
}

/// Hides the values in two versions of a Secret, but not which of them differ. Other kinds are untouched.
pub fn mask_secrets(before: Option<&mut Value>, after: Option<&mut Value>) {
    let mut sides = [before, after].map(|side| side.filter(|object| is_secret(object)));
    for field in ["/data", "/stringData"] {
        let [old, new] = sides.each_mut().map(|side| map_at(side, field).cloned().unwrap_or_default());
        for (side, (other, label)) in sides.iter_mut().zip([(new, "*** (before)"), (old, "*** (after)")]) {
            for (key, value) in map_at(side, field).into_iter().flatten() {
                *value =
                    if other.get(key).is_some_and(|other| other != value) { label } else { "***" }.into();
            }
        }
    }
    // `kubectl apply` and similar tools copy the manifest into an annotation.
    for (_, value) in sides.iter_mut().filter_map(|side| map_at(side, "/metadata/annotations")).flatten() {
        if value.as_str().is_some_and(|text| text.contains("\"data\"") || text.contains("\"stringData\"")) {
            *value = "***".into();
        }
    }
}

fn map_at<'a>(object: &'a mut Option<&mut Value>, pointer: &str) -> Option<&'a mut Map<String, Value>> {
    object.as_mut()?.pointer_mut(pointer)?.as_object_mut()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_and_copies_of_the_manifest_are_masked() {
        let secret = |data, applied| {
            let annotations = json!({"applied": applied, "owner": "ops"});
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"annotations": annotations}, "data": data})
        };
        let mut before = secret(json!({"a": "1", "b": "2"}), r#"{"data":{"b":"2"}}"#);
        let mut after = secret(json!({"a": "1", "b": "3", "c": "4"}), r#"{"stringData":{"b":"3"}}"#);
        mask_secrets(Some(&mut before), Some(&mut after));
        assert_eq!(before, secret(json!({"a": "***", "b": "*** (before)"}), "***"));
        assert_eq!(after, secret(json!({"a": "***", "b": "*** (after)", "c": "***"}), "***"));
    }
}
