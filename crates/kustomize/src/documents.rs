//! Parses manifests into resources.

use super::resource::Resource;
use api::yaml::{self, Node};

/// Why a text describes no objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// It is not YAML.
    Malformed(String),
    /// The server of its address refused: nothing else is tried.
    Refused(String),
    Other(String),
}

impl Failure {
    pub(crate) fn into_text(self) -> String {
        match self {
            Self::Malformed(text) | Self::Refused(text) | Self::Other(text) => text,
        }
    }

    /// Adds the name of the file, as upstream does for what is not YAML.
    pub(crate) fn in_file(self, path: &str) -> String {
        match self {
            Self::Malformed(text) => format!("MalformedYAMLError: {text} in File: {path}"),
            other => other.into_text(),
        }
    }
}

/// Reads objects; lists are taken apart, behind the objects beside them.
pub(crate) fn resources(text: &str) -> Result<Vec<Resource>, Failure> {
    let mut nodes = yaml::nodes(text).map_err(|error| Failure::Malformed(error.to_string()))?;
    let mut found = Vec::new();
    while !nodes.is_empty() {
        let mut more = Vec::new();
        for mut node in nodes {
            if node.is_empty() {
                continue;
            }
            check(&node).map_err(Failure::Other)?;
            let is_list = node.scalar_at(&["kind"]).ends_with("List");
            match if is_list { node.remove("items") } else { None } {
                None => found.push(Resource::new(node)),
                Some(Node::List(items)) => more.extend(items),
                Some(items) if items.is_null() => {}
                Some(_) => {
                    let kind = node.scalar_at(&["kind"]);
                    return Err(Failure::Other(format!("expected array in {kind}/items")));
                }
            }
        }
        nodes = more;
    }
    Ok(found)
}

/// Whether a node says what it is and what it is called.
fn check(node: &Node) -> Result<(), String> {
    let metadata = node.get("metadata");
    let texts = |field: &str| -> String {
        let map = metadata.and_then(|metadata| metadata.get(field));
        let mut entries: Vec<String> = map
            .map(Node::entries)
            .unwrap_or_default()
            .iter()
            .map(|(key, text)| format!("{key}:{}", text.as_scalar().unwrap_or_default()))
            .collect();
        entries.sort_unstable();
        entries.join(" ")
    };
    let (api_version, kind) = (node.scalar_at(&["apiVersion"]), node.scalar_at(&["kind"]));
    let (name, namespace) =
        (node.scalar_at(&["metadata", "name"]), node.scalar_at(&["metadata", "namespace"]));
    if api_version.is_empty() && kind.is_empty() && metadata.is_none_or(Node::is_empty) {
        return Err("missing Resource metadata".to_owned());
    }
    let missing = match (kind, name) {
        ("", _) => "kind",
        (kind, "") if !kind.ends_with("List") => "metadata.name",
        _ => return Ok(()),
    };
    Err(format!(
        "missing {missing} in object {{{{{api_version} {kind}}} {{{{{name} {namespace}}} map[{}] map[{}]}}}}",
        texts("labels"),
        texts("annotations")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_taken_apart() {
        let text = "kind: PodList\nitems:\n- {kind: Pod, metadata: {name: a}}\n---\n---\nkind: FooList\nmetadata: {name: c}\n\
                    ---\nkind: B\nmetadata: {name: b}\n";
        let found = resources(text).expect("read");
        assert_eq!(found.iter().map(Resource::name).collect::<Vec<_>>(), ["c", "b", "a"]);
    }

    #[test]
    fn what_is_no_object_is_refused() {
        for (text, why) in [
            ("a: 1", "missing Resource metadata"),
            ("kind: A", "missing metadata.name in object {{ A} {{ } map[] map[]}}"),
            ("metadata: {name: a, labels: {x: y}}", "missing kind in object {{ } {{a } map[x:y] map[]}}"),
        ] {
            assert_eq!(resources(text).expect_err("no object"), Failure::Other(why.into()));
        }
        let malformed = resources("a: 1\n  b: 2").expect_err("no YAML");
        assert!(malformed.in_file("f.yaml").ends_with(" in File: f.yaml"));
    }
}
