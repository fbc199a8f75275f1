//! Removes repeated owner references, which would otherwise count as two controllers.

use std::collections::HashSet;

use api::Object;
use serde_json::Value;

const PATH: [&str; 2] = ["metadata", "ownerReferences"];

/// Keeps the first of identical owner references; returns a warning if there were others. `when` is the
/// part of upstream's warning that names the step.
pub(super) fn deduplicate(object: &mut Object, when: &str) -> Option<String> {
    let references = object.at(&PATH)?.as_array().filter(|references| references.len() > 1)?;
    let mut seen = HashSet::new();
    let (unique, repeated): (Vec<&Value>, Vec<&Value>) =
        references.iter().partition(|reference| seen.insert(*reference));
    if repeated.is_empty() {
        return None;
    }
    let uids: Vec<&str> = repeated.iter().filter_map(|reference| reference["uid"].as_str()).collect();
    let warning = format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, \
         and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
        uids.join(", ")
    );
    let unique: Vec<Value> = unique.into_iter().cloned().collect();
    object.set_at(&PATH, unique);
    Some(warning)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_identical_references_are_removed() {
        let (first, second) = (json!({"uid": "1", "controller": true}), json!({"uid": "1"}));
        let metadata = json!({"ownerReferences": [first, second, first]});
        let mut object = Object::from_value(json!({"metadata": metadata})).expect("an object");
        assert!(deduplicate(&mut object, "").is_some_and(|warning| warning.ends_with("observed: 1")));
        assert_eq!(object.at(&PATH), Some(&json!([first, second])));
        assert_eq!(deduplicate(&mut object, ""), None);
    }
}
