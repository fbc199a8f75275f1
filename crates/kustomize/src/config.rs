//! Transformer configurations: the field specs for names, labels, images and the like.

use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::Value;

use super::fields::{self, FieldSpec};
use super::id::Gvk;

/// Places that hold the names of a kind's objects.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct References {
    group: String,
    version: String,
    kind: String,
    #[serde(rename = "fieldSpecs")]
    pub(crate) places: Vec<FieldSpec>,
}

impl References {
    /// The kind whose names are there.
    pub(crate) fn target(&self) -> Gvk {
        Gvk { group: self.group.clone(), version: self.version.clone(), kind: self.kind.clone() }
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) name_prefix: Vec<FieldSpec>,
    pub(crate) name_suffix: Vec<FieldSpec>,
    pub(crate) namespace: Vec<FieldSpec>,
    pub(crate) common_labels: Vec<FieldSpec>,
    pub(crate) labels: Vec<FieldSpec>,
    pub(crate) template_labels: Vec<FieldSpec>,
    pub(crate) common_annotations: Vec<FieldSpec>,
    pub(crate) name_reference: Vec<References>,
    pub(crate) var_reference: Vec<FieldSpec>,
    pub(crate) images: Vec<FieldSpec>,
    pub(crate) replicas: Vec<FieldSpec>,
}

static BUILT_IN: LazyLock<Config> = LazyLock::new(|| read(include_str!("places.tsv")));

impl Config {
    pub(crate) fn built_in() -> Self {
        BUILT_IN.clone()
    }

    /// Reads a file of `configurations`.
    pub(crate) fn parse(value: Value) -> Result<Self, String> {
        serde_json::from_value(value).map_err(|error| error.to_string())
    }

    pub(crate) fn add(&mut self, other: &Self) -> Result<(), String> {
        let lists = [
            ("NamePrefix", &mut self.name_prefix, &other.name_prefix),
            ("NameSuffix", &mut self.name_suffix, &other.name_suffix),
            ("NameSpace", &mut self.namespace, &other.namespace),
            ("CommonAnnotations", &mut self.common_annotations, &other.common_annotations),
            ("CommonLabels", &mut self.common_labels, &other.common_labels),
            ("Labels", &mut self.labels, &other.labels),
            ("TemplateLabels", &mut self.template_labels, &other.template_labels),
            ("VarReference", &mut self.var_reference, &other.var_reference),
            ("Images", &mut self.images, &other.images),
            ("Replicas", &mut self.replicas, &other.replicas),
        ];
        for (name, list, more) in lists {
            fields::add(list, more).map_err(|why| format!("failed to merge {name} fieldSpec: {why}"))?;
        }
        for more in &other.name_reference {
            self.refer(more).map_err(|why| format!("failed to merge NameReference fieldSpec: {why}"))?;
        }
        Ok(())
    }

    fn refer(&mut self, more: &References) -> Result<(), String> {
        match self.name_reference.iter_mut().find(|there| there.target() == more.target()) {
            Some(there) => fields::add(&mut there.places, &more.places),
            None => {
                self.name_reference.push(more.clone());
                Ok(())
            }
        }
    }

    /// Reads where a schema of `crds` says that names, labels and annotations are.
    pub(crate) fn of_schemas(schemas: &Value) -> Result<Self, String> {
        let mut config = Self::default();
        for (name, definition) in schemas.as_object().into_iter().flatten() {
            let has = |field| definition.pointer(&format!("/Schema/properties/{field}")).is_some();
            if has("kind") && has("apiVersion") && has("metadata") {
                let kind = name.rsplit('.').next().unwrap_or_default();
                config.read_schema(schemas, kind, name, &mut Vec::new())?;
            }
        }
        Ok(config)
    }

    fn read_schema(
        &mut self,
        schemas: &Value,
        kind: &str,
        name: &str,
        path: &mut Vec<String>,
    ) -> Result<(), String> {
        /// Types that hold themselves would never end.
        const DEEPEST: usize = 32;
        let properties = &schemas[name]["Schema"]["properties"];
        for (field, property) in properties.as_object().into_iter().flatten() {
            path.push(field.clone());
            let spec = |path: &[String]| FieldSpec {
                kind: kind.into(),
                path: path.join("/"),
                ..FieldSpec::default()
            };
            let here = [spec(path)];
            let marks = [
                ("x-kubernetes-annotation", &mut self.common_annotations),
                ("x-kubernetes-label-selector", &mut self.common_labels),
                ("x-kubernetes-identity", &mut self.name_prefix),
            ];
            for (mark, list) in marks {
                if property[mark].is_string() {
                    fields::add(list, &here)?;
                }
            }
            let text = |mark: &str| property[mark].as_str().map(str::to_owned);
            let version = text("x-kubernetes-object-ref-api-version");
            if let (Some(version), Some(kind)) = (version, text("x-kubernetes-object-ref-kind")) {
                let key = text("x-kubernetes-object-ref-name-key").unwrap_or_else(|| "name".into());
                let places = vec![spec(&[path.as_slice(), &[key]].concat())];
                self.refer(&References { group: String::new(), version, kind, places })?;
            }
            if let Some(below) = property["$ref"].as_str().filter(|_| path.len() < DEEPEST) {
                self.read_schema(schemas, kind, below, path)?;
            }
            path.pop();
        }
        Ok(())
    }
}

/// Where a kind's objects have the specification of pods.
fn pod_of(kind: &str) -> &'static str {
    match kind {
        "Pod" => "spec",
        "PodTemplate" => "template/spec",
        "CronJob" => "spec/jobTemplate/spec/template/spec",
        _ => "spec/template/spec",
    }
}

/// Reads the table: the use, the kinds that have the place as `[group/]Kind[@version]`
/// with `*` for all, `+` where the place is made if it is missing, and its path, in which
/// `POD` is the specification of the kind's pods. A use of another kind's name is that kind.
fn read(table: &str) -> Config {
    let mut config = Config::default();
    for line in table.lines().filter(|line| !line.starts_with('#')) {
        let mut columns = line.split('\t');
        let mut column = || columns.next().unwrap_or_default();
        let (usage, kinds, create, path) = (column(), column(), column() == "+", column());
        let places: Vec<FieldSpec> = kinds
            .split(',')
            .map(|kind| {
                let (kind, version) = kind.split_once('@').unwrap_or((kind, ""));
                let (group, kind) = kind.rsplit_once('/').unwrap_or(("", kind));
                let path = path.replace("POD", pod_of(kind));
                let kind = if kind == "*" { "" } else { kind };
                FieldSpec { group: group.into(), version: version.into(), kind: kind.into(), path, create }
            })
            .collect();
        let list = match usage {
            "namePrefix" => &mut config.name_prefix,
            "nameSuffix" => &mut config.name_suffix,
            "namespace" => &mut config.namespace,
            "commonLabels" => &mut config.common_labels,
            "templateLabels" => &mut config.template_labels,
            "commonAnnotations" => &mut config.common_annotations,
            "varReference" => &mut config.var_reference,
            "images" => &mut config.images,
            "replicas" => &mut config.replicas,
            target => {
                let (kind, version) = target.split_once('@').unwrap_or((target, ""));
                let (group, kind) = kind.rsplit_once('/').unwrap_or(("", kind));
                let same = |there: &&mut References| there.kind == kind && there.group == group;
                if let Some(there) = config.name_reference.iter_mut().find(same) {
                    there.places.extend(places);
                } else {
                    let (group, version) = (group.into(), version.into());
                    config.name_reference.push(References { group, version, kind: kind.into(), places });
                }
                continue;
            }
        };
        list.extend(places);
    }
    config
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_table_is_read() {
        let config = Config::built_in();
        let target = |kind: &str| {
            config.name_reference.iter().find(|one| one.kind == kind).unwrap_or_else(|| panic!("{kind}"))
        };
        let place = |kind: &str, path: &str| FieldSpec {
            kind: kind.into(),
            path: path.into(),
            ..FieldSpec::default()
        };
        let secrets = &target("Secret").places;
        assert!(secrets.contains(&place("Deployment", "spec/template/spec/imagePullSecrets/name")));
        assert!(
            secrets.contains(&place("Ingress", "metadata/annotations/ingress.kubernetes.io\\/auth-secret"))
        );
        assert_eq!(target("StorageClass").target(), Gvk::new("storage.k8s.io/v1", "StorageClass"));
        assert_eq!(config.images.len(), 6);
    }

    #[test]
    fn schemas_say_where_names_are() {
        let schemas = json!({
            "com.example.Bee": {"Schema": {"properties": {
                "kind": {}, "apiVersion": {}, "metadata": {}, "spec": {"$ref": "com.example.BeeSpec"}
            }}},
            "com.example.BeeSpec": {"Schema": {"properties": {"key": {
                "x-kubernetes-object-ref-api-version": "v1", "x-kubernetes-object-ref-kind": "Secret"
            }}}},
        });
        let config = Config::of_schemas(&schemas).expect("read");
        assert_eq!(config.name_reference[0].places[0].path, "spec/key/name");
        assert_eq!(config.name_reference[0].places[0].kind, "Bee");
    }
}
