//! Origin and transformer annotations, for `buildMetadata`.

use super::git::Remote;
use super::paths;
use api::yaml::{Node, node_to_string};

/// The file that an object is from, or the configuration that made it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Origin {
    pub(crate) path: String,
    pub(crate) repo: String,
    pub(crate) reference: String,
    pub(crate) configured_in: String,
    /// API version, kind, name and namespace of the configuration.
    pub(crate) configured_by: [String; 4],
}

impl Origin {
    /// The origin of what is at a path from here.
    pub(crate) fn below(&self, path: &str) -> Self {
        match Remote::parse(path) {
            Ok(remote) => Self {
                repo: remote.repository(),
                reference: remote.reference.clone(),
                path: paths::clean(&remote.folder),
                ..Self::default()
            },
            Err(_) => Self { path: paths::join(&self.path, path), ..self.clone() },
        }
    }

    /// The origin of what a built-in plugin does by order of a kustomization's file.
    pub(crate) fn of_builtin(&self, file: &str, kind: &str) -> Self {
        Self {
            path: String::new(),
            configured_in: paths::join(&self.path, file),
            configured_by: ["builtin".into(), kind.into(), String::new(), String::new()],
            ..self.clone()
        }
    }

    fn node(&self) -> Node {
        let pairs = |pairs: &[(&str, &String)]| {
            let filled = pairs.iter().filter(|(_, text)| !text.is_empty());
            Node::Map(filled.map(|(key, text)| ((*key).to_owned(), Node::text(*text))).collect())
        };
        let mut node = pairs(&[
            ("path", &self.path),
            ("repo", &self.repo),
            ("ref", &self.reference),
            ("configuredIn", &self.configured_in),
        ]);
        let [api_version, kind, name, namespace] = &self.configured_by;
        let by =
            pairs(&[("apiVersion", api_version), ("kind", kind), ("name", name), ("namespace", namespace)]);
        if !by.is_empty() {
            node.set("configuredBy", by);
        }
        node
    }

    pub(crate) fn text(&self) -> String {
        node_to_string(&self.node())
    }

    pub(crate) fn list_text(origins: &[Self]) -> String {
        node_to_string(&Node::List(origins.iter().map(Self::node).collect()))
    }
}
