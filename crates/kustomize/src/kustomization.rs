//! The schema of `kustomization.yaml`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::entries::{Image, Patch, Replacement, Replica};
use super::fields::FieldSpec;
use super::generate::{GeneratorOptions, Source};
use super::variables::Variable;

/// The names of a kustomization file.
pub(crate) const FILES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

const COMPONENT: &str = "Component";

/// Labels, and how far they go.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct LabelRule {
    pub(crate) pairs: BTreeMap<String, String>,
    pub(crate) include_selectors: bool,
    pub(crate) include_templates: bool,
    pub(crate) fields: Vec<FieldSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
/// The `sortOptions` field.
pub struct SortOptions {
    pub(crate) order: String,
    pub(crate) legacy_sort_options: Option<LegacyOrder>,
}

impl SortOptions {
    /// By kind: what others need first.
    /// Kustomize's default order, with Namespaces first and webhooks last.
    pub fn legacy() -> Self {
        Self { order: "legacy".into(), legacy_sort_options: None }
    }
}

/// Kinds that come first, and kinds that come last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct LegacyOrder {
    pub(crate) order_first: Vec<String>,
    pub(crate) order_last: Vec<String>,
}

/// A kustomization. Fields that upstream has replaced are optional: their use is warned of.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Kustomization {
    pub(crate) kind: String,
    pub(crate) api_version: String,
    metadata: Value,
    pub(crate) openapi: BTreeMap<String, String>,
    pub(crate) name_prefix: String,
    pub(crate) name_suffix: String,
    pub(crate) namespace: String,
    pub(crate) common_labels: Option<BTreeMap<String, String>>,
    pub(crate) labels: Vec<LabelRule>,
    pub(crate) common_annotations: BTreeMap<String, String>,
    pub(crate) patches_strategic_merge: Option<Vec<String>>,
    #[serde(rename = "patchesJson6902")]
    pub(crate) json_patches: Option<Vec<Patch>>,
    pub(crate) patches: Vec<Patch>,
    pub(crate) images: Vec<Image>,
    image_tags: Option<Vec<Image>>,
    pub(crate) replacements: Vec<Replacement>,
    pub(crate) replicas: Vec<Replica>,
    pub(crate) vars: Option<Vec<Variable>>,
    pub(crate) sort_options: Option<SortOptions>,
    pub(crate) resources: Vec<String>,
    pub(crate) components: Vec<String>,
    pub(crate) crds: Vec<String>,
    bases: Option<Vec<String>>,
    pub(crate) config_map_generator: Vec<Source>,
    pub(crate) secret_generator: Vec<Source>,
    pub(crate) helm_globals: Map<String, Value>,
    pub(crate) helm_charts: Vec<Map<String, Value>>,
    helm_chart_inflation_generator: Vec<Map<String, Value>>,
    pub(crate) generator_options: Option<GeneratorOptions>,
    pub(crate) configurations: Vec<String>,
    pub(crate) generators: Vec<String>,
    pub(crate) transformers: Vec<String>,
    pub(crate) validators: Vec<String>,
    pub(crate) build_metadata: Vec<String>,
}

impl Kustomization {
    /// Reads a file's content, with warnings about what should be said otherwise.
    ///
    /// # Errors
    /// What is wrong, in upstream's words; `folder` is named in them.
    pub(crate) fn parse(value: Value, folder: &str) -> Result<(Self, Vec<String>), String> {
        let value = tidied(value, false);
        let says_nothing = |(key, value): (&String, &Value)| {
            ["kind", "apiVersion"].contains(&key.as_str()) || value.as_str() == Some("")
        };
        let is_empty = value.as_object().is_none_or(|map| map.iter().all(says_nothing));
        let mut read: Self = if value.is_null() {
            Self::default()
        } else {
            serde_json::from_value(value)
                .map_err(|error| format!("invalid Kustomization: {}", in_gos_words(&error)))?
        };
        let warnings = read.warnings();
        if is_empty {
            return Err("kustomization.yaml is empty".to_owned());
        }
        read.complete();
        read.check(folder)?;
        Ok((read, warnings))
    }

    pub(crate) fn is_component(&self) -> bool {
        self.kind == COMPONENT
    }

    fn warnings(&self) -> Vec<String> {
        let fields = [
            (self.bases.is_some(), "bases", "resources", ""),
            (self.common_labels.is_some(), "commonLabels", "labels", ""),
            (self.image_tags.is_some(), "imageTags", "images", ""),
            (self.json_patches.is_some(), "patchesJson6902", "patches", ""),
            (self.patches_strategic_merge.is_some(), "patchesStrategicMerge", "patches", ""),
            (self.vars.is_some(), "vars", "replacements", "[EXPERIMENTAL] "),
        ];
        let used = fields.into_iter().filter(|(is_used, ..)| *is_used);
        used.map(|(_, old, new, note)| {
            format!(
                "# Warning: '{old}' is deprecated. Please use '{new}' instead. {note}Run 'kustomize edit fix' to update \
                 your Kustomization automatically."
            )
        })
        .collect()
    }

    /// Moves what is said in old fields to where it is looked for.
    fn complete(&mut self) {
        if self.kind.is_empty() {
            "Kustomization".clone_into(&mut self.kind);
        }
        self.resources.extend(self.bases.take().unwrap_or_default());
        self.images.extend(self.image_tags.take().unwrap_or_default());
        self.helm_charts.append(&mut self.helm_chart_inflation_generator);
        for source in self.config_map_generator.iter_mut().chain(&mut self.secret_generator) {
            source.complete(self.generator_options.as_ref());
        }
    }

    fn check(&self, folder: &str) -> Result<(), String> {
        let mut wrong = Vec::new();
        if !["Kustomization", COMPONENT].contains(&self.kind.as_str()) {
            wrong.push("kind should be Kustomization or Component".to_owned());
        }
        let version = if self.is_component() { "v1alpha1" } else { "v1beta1" };
        let version = format!("kustomize.config.k8s.io/{version}");
        if !self.api_version.is_empty() && self.api_version != version {
            wrong.push(format!("apiVersion for {} should be {version}", self.kind));
        }
        if wrong.is_empty() {
            return Ok(());
        }
        Err(format!("Failed to read kustomization file under {folder}:\n{}", wrong.join("\n")))
    }
}

/// Every name of a field, here and below: upstream reads them in any case.
const FIELDS: &str = "\
    allowKindChange allowNameChange annotationSelector annotations apiVersion bases behavior buildMetadata \
    commonAnnotations commonLabels components configMapGenerator configurations count crds create delimiter digest \
    disableNameSuffixHash encoding env envs fieldPath fieldPaths fieldref fields files generatorOptions generators \
    group helmChartInflationGenerator helmCharts helmGlobals imageTags images immutable includeSelectors \
    includeTemplates index kind labelSelector labels legacySortOptions literals metadata name namePrefix nameSuffix \
    namespace newName newTag objref openapi options order orderFirst orderLast pairs patch patches patchesJson6902 \
    patchesStrategicMerge path reject replacements replicas resources secretGenerator select sortOptions source \
    sourceValue tagSuffix target targets transformers type validators vars version";

/// Maps whose keys are the user's.
const FREE: [&str; 6] = ["annotations", "commonAnnotations", "commonLabels", "labels", "openapi", "pairs"];

/// The fields under their proper names. Null says as much as nothing.
fn tidied(value: Value, is_free: bool) -> Value {
    let proper = |key: String| {
        let known = FIELDS.split(' ').find(|field| field.eq_ignore_ascii_case(&key)).filter(|_| !is_free);
        known.map_or(key, str::to_owned)
    };
    match value {
        Value::Object(map) => {
            let filled = map.into_iter().filter(|(_, value)| !value.is_null());
            let named = filled.map(|(key, value)| {
                let key = proper(key);
                let below = tidied(value, FREE.contains(&key.as_str()));
                (key, below)
            });
            Value::Object(named.collect())
        }
        // The items of a list of labels have fields of their own.
        Value::Array(list) => list.into_iter().map(|item| tidied(item, false)).collect(),
        other => other,
    }
}

fn in_gos_words(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`')) {
        Some((field, _)) => format!("json: unknown field {field:?}"),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fails(value: Value) -> String {
        Kustomization::parse(value, "/x").expect_err("wrong")
    }

    #[test]
    fn old_fields_move_and_are_warned_of() {
        let value = json!({
            "Bases": ["b"], "resources": ["a"], "patches": null, "vars": [], "labels": [{"Pairs": {"Name": "x"}}]
        });
        let (read, warnings) = Kustomization::parse(value, "/x").expect("read");
        assert_eq!(read.resources, ["a", "b"]);
        assert_eq!(read.labels[0].pairs["Name"], "x");
        assert_eq!(
            warnings,
            [
                "# Warning: 'bases' is deprecated. Please use 'resources' instead. Run 'kustomize edit fix' to update \
                 your Kustomization automatically.",
                "# Warning: 'vars' is deprecated. Please use 'replacements' instead. [EXPERIMENTAL] Run 'kustomize edit \
                 fix' to update your Kustomization automatically."
            ]
        );
    }

    #[test]
    fn wrong_files_are_refused() {
        assert_eq!(fails(json!({"kind": "Kustomization"})), "kustomization.yaml is empty");
        assert_eq!(fails(json!({"foo": 1})), "invalid Kustomization: json: unknown field \"foo\"");
        assert_eq!(
            fails(json!({"kind": "X", "resources": []})),
            "Failed to read kustomization file under /x:\nkind should be Kustomization or Component"
        );
        assert_eq!(
            fails(json!({"kind": "Component", "apiVersion": "v1", "resources": []})),
            "Failed to read kustomization file under /x:\napiVersion for Component should be \
             kustomize.config.k8s.io/v1alpha1"
        );
    }
}
