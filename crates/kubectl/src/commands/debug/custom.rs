//! Custom profiles: `--custom`.

use std::path::Path;

use serde_json::Value;

use crate::error::Error;

/// Lists of a container whose items are known by a field; others are replaced whole.
const KEYS: [(&str, &str); 3] = [("env", "name"), ("ports", "containerPort"), ("volumeMounts", "mountPath")];

/// Fields that flags say, or that no debugging container has.
const FIXED: [&str; 5] = ["name", "command", "image", "lifecycle", "volumeDevices"];

/// Reads a part of a container.
///
/// # Errors
/// A file that cannot be read, or that says what it may not.
pub(super) fn read(path: &Path) -> Result<Value, Error> {
    let text = api::yaml::read_text(path).map_err(|error| {
        Error::message(format!(
            "must pass a container spec json file for custom profile: open {}: {error}",
            path.display()
        ))
    })?;
    let invalid = |why: String| {
        Error::message(format!("{} does not contain a valid container spec: {why}", path.display()))
    };
    let custom = api::yaml::parse(&text).map_err(|error| invalid(api::text::chain(&error)))?;
    let fields = custom.as_object().ok_or_else(|| invalid("expected a YAML mapping".to_owned()))?;
    if FIXED.iter().any(|field| fields.contains_key(*field)) {
        return Err(Error::message(
            "name, command, image, lifecycle and volume devices are not modifiable via custom profile",
        ));
    }
    Ok(custom)
}

/// Puts it over a container.
pub(super) fn apply(container: &mut Value, custom: &Value) {
    let (Some(fields), Some(more)) = (container.as_object_mut(), custom.as_object()) else {
        container.clone_from(custom);
        return;
    };
    for (name, value) in more {
        if value.is_null() {
            continue;
        }
        let key = KEYS.iter().find(|(list, _)| list == name).map(|(_, key)| *key);
        match (fields.get_mut(name), key) {
            (Some(Value::Array(items)), Some(key)) => {
                for new in value.as_array().into_iter().flatten() {
                    match items.iter_mut().find(|item| item[key] == new[key]) {
                        Some(item) => apply(item, new),
                        None => items.push(new.clone()),
                    }
                }
            }
            (Some(there @ Value::Object(_)), _) => apply(there, value),
            _ => {
                fields.insert(name.clone(), value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parts_are_put_over_a_container() {
        let mut container = json!({
            "name": "d", "env": [{"name": "A", "value": "1"}],
            "securityContext": {"capabilities": {"add": ["SYS_PTRACE"]}},
        });
        let custom = json!({
            "env": [{"name": "A", "value": "2"}, {"name": "B"}],
            "securityContext": {"runAsUser": 0, "capabilities": {"add": ["NET_ADMIN"]}},
            "resources": {"limits": {"cpu": "1"}},
        });
        apply(&mut container, &custom);
        assert_eq!(
            container,
            json!({
                "name": "d", "env": [{"name": "A", "value": "2"}, {"name": "B"}],
                "securityContext": {"runAsUser": 0, "capabilities": {"add": ["NET_ADMIN"]}},
                "resources": {"limits": {"cpu": "1"}},
            })
        );
    }

    #[test]
    fn what_flags_say_is_no_part() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "image: x").expect("written");
        assert!(read(file.path()).expect_err("refused").to_string().contains("not modifiable"));
        std::fs::write(file.path(), "env: []").expect("written");
        assert_eq!(read(file.path()).expect("read"), json!({"env": []}));
    }
}
