//! The hashes of contents in the names of what is generated.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Transform;
use crate::resource::Resource;
use crate::set::Set;
use api::json::escape_html;

pub(crate) struct Hash;

impl Transform for Hash {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        for resource in set.all().iter_mut().filter(|resource| resource.is_hashed) {
            let name = format!("{}-{}", resource.name(), hash(resource));
            resource.remember_id();
            resource.set_name(&name);
        }
        Ok(())
    }
}

/// Ten characters that change with an object's content, and spell no word.
fn hash(resource: &Resource) -> String {
    let body = resource.body.value();
    let field =
        |name: &str| body.get(name).filter(|value| !value.is_null()).cloned().unwrap_or_else(|| "".into());
    // The name was never a part of it, though upstream has a place for one.
    let mut content = json!({"kind": resource.kind(), "name": "", "data": field("data")});
    let more = match resource.kind() {
        "ConfigMap" => "binaryData",
        "Secret" => {
            content["type"] = field("type");
            "stringData"
        }
        _ => {
            content = body.clone();
            ""
        }
    };
    if let Some(map @ Value::Object(_)) = body.get(more) {
        content[more] = map.clone();
    }
    name_suffix(&content)
}

/// The name suffix for a generated object's content, also used by `kubectl create --append-hash`.
pub fn name_suffix(content: &Value) -> String {
    let digest = Sha256::digest(escape_html(content.to_string()));
    let letters = digest.iter().flat_map(|byte| [byte >> 4, byte & 15]).take(10);
    letters.map(|digit| b"gh2k456789mbcdtf"[usize::from(digit)] as char).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::yaml::Node;

    #[test]
    fn hashes_are_upstreams() {
        for (object, expected) in [
            (json!({"kind": "ConfigMap", "data": {"a": "1"}}), "h29d89cmmt"),
            (json!({"kind": "ConfigMap", "data": {"a": "<b> & c"}}), "hb8276m598"),
            (json!({"kind": "Secret", "type": "Opaque", "data": {"a": "MQ=="}}), "25khgmg44c"),
            (json!({"kind": "ConfigMap"}), "6ct58987ht"),
        ] {
            assert_eq!(hash(&Resource::new(Node::from(&object))), expected, "{object}");
        }
    }
}
