//! Target selectors of patches and replacements.

use api::selector::LabelSelector as Labels;
use regex::Regex;
use serde::Deserialize;

use super::id::{Gvk, Id};
use super::resource::Resource;

/// Patterns that must match whole; what is empty matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Selector {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) label_selector: String,
    pub(crate) annotation_selector: String,
}

/// A selector that is ready for use.
pub(crate) struct Matcher {
    /// Group, version, kind, name, namespace.
    patterns: [Option<Regex>; 5],
    labels: Labels,
    annotations: Labels,
}

impl Selector {
    pub(crate) fn matcher(&self) -> Result<Matcher, String> {
        let pattern = |text: &String| match text.as_str() {
            "" => Ok(None),
            text => Regex::new(&format!("^(?:{text})$")).map(Some).map_err(|error| error.to_string()),
        };
        let labels = |text: &str| Labels::parse(text).map_err(|error| error.to_string());
        Ok(Matcher {
            patterns: [
                pattern(&self.group)?,
                pattern(&self.version)?,
                pattern(&self.kind)?,
                pattern(&self.name)?,
                pattern(&self.namespace)?,
            ],
            labels: labels(&self.label_selector)?,
            annotations: labels(&self.annotation_selector)?,
        })
    }

    /// The name, if as a pattern it matches only itself.
    pub(crate) fn literal_name(&self) -> Option<&str> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_:".contains(&byte);
        Some(self.name.as_str()).filter(|name| !name.is_empty() && name.bytes().all(is_plain))
    }

    /// Whether it says nothing of names and kinds.
    pub(crate) fn names_nothing(&self) -> bool {
        let Self { group, version, kind, name, namespace, .. } = self;
        [group, version, kind, name, namespace].into_iter().all(String::is_empty)
    }
}

fn fits(pattern: Option<&Regex>, text: &str) -> bool {
    pattern.is_none_or(|pattern| pattern.is_match(text))
}

impl Matcher {
    fn takes_kind(&self, gvk: &Gvk) -> bool {
        let [group, version, kind, ..] = &self.patterns;
        fits(group.as_ref(), &gvk.group)
            && fits(version.as_ref(), &gvk.version)
            && fits(kind.as_ref(), &gvk.kind)
    }

    /// Whether an object of this name is meant.
    pub(crate) fn takes_id(&self, id: &Id) -> bool {
        let [.., name, namespace] = &self.patterns;
        self.takes_kind(&id.gvk) && fits(name.as_ref(), &id.name) && fits(namespace.as_ref(), &id.namespace)
    }

    /// Whether its labels and annotations are as they are wanted.
    pub(crate) fn takes_labels(&self, resource: &Resource) -> bool {
        let texts = |field| -> std::collections::BTreeMap<String, String> {
            resource.texts(field).into_iter().collect()
        };
        self.labels.matches(&texts("labels")) && self.annotations.matches(&texts("annotations"))
    }

    /// Whether an object is meant, by its name now or by its first one.
    pub(crate) fn takes(&self, resource: &Resource) -> bool {
        let [.., name, namespace] = &self.patterns;
        let (now, original) = (resource.id(), resource.original_id());
        (fits(namespace.as_ref(), original.scope()) || fits(namespace.as_ref(), now.scope()))
            && (fits(name.as_ref(), &original.name) || fits(name.as_ref(), &now.name))
            && self.takes_kind(&now.gvk)
            && self.takes_labels(resource)
    }
}
