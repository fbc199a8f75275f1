//! The built-in transformers, which run in the order of [`TABLE`].

mod affix;
pub(crate) mod hash;
mod images;
mod json_patch;
mod labels;
mod namespace;
mod patch;
mod replacement;
mod replicas;
mod strategic_patch;
mod value_add;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::config::Config;
use super::fields::FieldSpec;
use super::kustomization::Kustomization;
use super::set::Set;
use super::{Read, VERSION};

pub(crate) use hash::Hash;

/// A change of all objects of a kustomization, or of some.
pub(crate) trait Transform {
    fn apply(&self, set: &mut Set) -> Result<(), String>;
}

pub(crate) type Work = Box<dyn Transform>;

/// One kind of change.
pub(crate) struct Entry {
    /// Its name as a plugin.
    pub(crate) kind: &'static str,
    /// The changes that a kustomization's own fields ask for.
    pub(crate) wanted: fn(&Kustomization, &Config, Read<'_>) -> Result<Vec<Work>, String>,
    /// The change that a plugin's configuration asks for.
    pub(crate) configured: fn(Value, Read<'_>) -> Result<Work, String>,
}

/// A change that only plugins ask for.
const fn plugin(kind: &'static str, configured: fn(Value, Read<'_>) -> Result<Work, String>) -> Entry {
    Entry { kind, wanted: |_, _, _| Ok(Vec::new()), configured }
}

/// Every kind of change, in the order in which a kustomization does them.
pub(crate) const TABLE: &[Entry] = &[
    Entry {
        kind: "PatchStrategicMergeTransformer",
        wanted: strategic_patch::wanted,
        configured: strategic_patch::configured,
    },
    Entry { kind: "PatchTransformer", wanted: patch::wanted, configured: patch::configured },
    Entry { kind: "NamespaceTransformer", wanted: namespace::wanted, configured: namespace::configured },
    Entry { kind: "PrefixTransformer", wanted: affix::prefix, configured: affix::configured_prefix },
    Entry { kind: "SuffixTransformer", wanted: affix::suffix, configured: affix::configured_suffix },
    Entry { kind: "LabelTransformer", wanted: labels::labels, configured: labels::configured_labels },
    Entry {
        kind: "AnnotationsTransformer",
        wanted: labels::annotations,
        configured: labels::configured_annotations,
    },
    Entry {
        kind: "PatchJson6902Transformer",
        wanted: json_patch::wanted,
        configured: json_patch::configured,
    },
    Entry { kind: "ReplicaCountTransformer", wanted: replicas::wanted, configured: replicas::configured },
    Entry { kind: "ImageTagTransformer", wanted: images::wanted, configured: images::configured },
    Entry {
        kind: "ReplacementTransformer",
        wanted: replacement::wanted,
        configured: replacement::configured,
    },
    plugin("PrefixSuffixTransformer", affix::configured_both),
    plugin("ValueAddTransformer", value_add::configured),
    plugin("HashTransformer", |_, _| Ok(Box::new(Hash))),
];

/// The label that tells who made the objects.
pub(crate) fn managed_by_label() -> impl Transform {
    labels::MetadataTransformer {
        texts: [("app.kubernetes.io/managed-by".to_owned(), format!("kustomize-{VERSION}"))].into(),
        places: vec![FieldSpec::everywhere("metadata/labels")],
    }
}

/// Reads a plugin's configuration.
fn settings<T: DeserializeOwned>(config: Value) -> Result<T, String> {
    serde_json::from_value(config).map_err(|error| error.to_string())
}

/// Reads a file that is text.
fn read_text(read: Read<'_>, path: &str) -> Result<String, String> {
    Ok(api::yaml::decode_text(&read(path)?).into_owned())
}

/// A setting that is wrong, with the settings as upstream shows them.
pub(crate) fn trouble(kind: &str, settings: &Value, why: &str) -> String {
    let shown = api::yaml::to_string(settings);
    format!("trouble configuring builtin {kind} with config: `\n{shown}`: {why}")
}
