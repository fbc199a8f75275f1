//! `configMapGenerator` and `secretGenerator`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::Value;

use super::Read;
use super::resource::{Behavior, Resource};
use api::yaml::Node;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct GeneratorOptions {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    disable_name_suffix_hash: bool,
    immutable: bool,
}

/// What an object is generated from.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Source {
    namespace: String,
    pub(crate) name: String,
    behavior: String,
    literals: Vec<String>,
    files: Vec<String>,
    envs: Vec<String>,
    env: String,
    options: Option<GeneratorOptions>,
    /// Of a secret.
    #[serde(rename = "type")]
    kind: String,
}

/// What is generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    ConfigMap,
    Secret,
}

impl Source {
    /// Reads the configuration of a generator; its name may be in its metadata.
    pub(crate) fn configured(mut config: Value) -> Result<Self, String> {
        let metadata = config["metadata"].take();
        if let Some(map) = config.as_object_mut() {
            map.retain(|key, _| !["apiVersion", "kind", "metadata"].contains(&key.as_str()));
        }
        let mut source: Self = serde_json::from_value(config).map_err(|error| error.to_string())?;
        for (field, text) in [("name", &mut source.name), ("namespace", &mut source.namespace)] {
            if text.is_empty() {
                metadata[field].as_str().unwrap_or_default().clone_into(text);
            }
        }
        source.complete(None);
        Ok(source)
    }

    /// Adds the options that hold for all.
    pub(crate) fn complete(&mut self, common: Option<&GeneratorOptions>) {
        if !self.env.is_empty() {
            self.envs.push(std::mem::take(&mut self.env));
        }
        let Some(common) = common else { return };
        let own = self.options.get_or_insert_default();
        let texts = [(&mut own.labels, &common.labels), (&mut own.annotations, &common.annotations)];
        for (own, common) in texts {
            for (key, text) in common {
                own.entry(key.clone()).or_insert_with(|| text.clone());
            }
        }
        own.disable_name_suffix_hash |= common.disable_name_suffix_hash;
        own.immutable |= common.immutable;
    }

    /// Makes the object.
    ///
    /// # Errors
    /// A source that cannot be read, or a key that is there twice.
    pub(crate) fn generate(&self, product: Product, read: Read<'_>) -> Result<Resource, String> {
        if self.name.is_empty() {
            return Err("a configmap must have a name".to_owned());
        }
        let mut body = Node::map();
        body.set("apiVersion", Node::text("v1"));
        body.set("kind", Node::text(if product == Product::Secret { "Secret" } else { "ConfigMap" }));
        let mut resource = Resource::new(body);
        resource.set_name(&self.name);
        resource.set_namespace(&self.namespace);
        if product == Product::Secret {
            let kind = if self.kind.is_empty() { "Opaque" } else { &self.kind };
            resource.body.set("type", Node::text(kind));
            resource.body.set("data", Node::map());
        }
        for (key, content) in self.data(read)? {
            let (field, text) = match String::from_utf8(content) {
                Ok(text) if product == Product::ConfigMap => ("data", text),
                Ok(text) => ("data", encoded(text.as_bytes())),
                Err(error) if product == Product::ConfigMap => ("binaryData", encoded(error.as_bytes())),
                Err(error) => ("data", encoded(error.as_bytes())),
            };
            // The keys are unique.
            if let Node::Map(entries) = resource.body.entry(field, Node::map) {
                entries.push((key, Node::text(text)));
            }
        }
        let options = self.options.clone().unwrap_or_default();
        resource.set_texts("labels", options.labels.into_iter().collect());
        resource.set_texts("annotations", options.annotations.into_iter().collect());
        if options.immutable {
            resource.body.set("immutable", Node::bare("true"));
        }
        resource.is_hashed = !options.disable_name_suffix_hash;
        resource.behavior = Behavior::parse(&self.behavior);
        Ok(resource)
    }

    fn data(&self, read: Read<'_>) -> Result<BTreeMap<String, Vec<u8>>, String> {
        let mut pairs: Vec<(String, Vec<u8>)> = Vec::new();
        let blame = |why: String, what: &str, sources: &[String]| {
            format!("loading KV pairs: {what} [{}]: {why}", sources.join(" "))
        };
        for path in &self.envs {
            let blame = |why| blame(why, "env source files:", &self.envs);
            let content = read(path).map_err(blame)?;
            pairs.extend(variables(&content).map_err(blame)?);
        }
        for literal in &self.literals {
            let (key, text) =
                literal.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(|| {
                    let why = format!("invalid literal source {literal}, expected key=value");
                    blame(why, "literal sources", &self.literals)
                })?;
            pairs.push((key.to_owned(), unquoted(text).into()));
        }
        for file in &self.files {
            let blame = |why| blame(why, "file sources:", &self.files);
            let (key, path) = file_source(file).map_err(blame)?;
            pairs.push((key.to_owned(), read(path).map_err(blame)?));
        }
        let mut data = BTreeMap::new();
        for (key, content) in pairs {
            if data.contains_key(&key) {
                return Err(format!("configmap {} illegally repeats the key `{key}`", self.name));
            }
            data.insert(key, content);
        }
        Ok(data)
    }
}

/// A file's key and its path: `key=path`, or a path whose last part is the key.
fn file_source(source: &str) -> Result<(&str, &str), String> {
    match source.split('=').collect::<Vec<_>>().as_slice() {
        [path] => Ok((path.trim_end_matches('/').rsplit('/').next().unwrap_or(*path), *path)),
        ["", path] => Err(format!("missing key name for file path {path:?} in source {source:?}")),
        [key, ""] => Err(format!("missing file path for key name {key:?} in source {source:?}")),
        [key, path] => Ok((*key, *path)),
        _ => Err(format!("source {source:?} key name or file path contains '='")),
    }
}

/// The variables of a file with a line for each.
fn variables(content: &[u8]) -> Result<Vec<(String, Vec<u8>)>, String> {
    let text = api::yaml::decode_text(content);
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Err("a line has invalid utf8 bytes".to_owned());
    }
    let lines = text.lines().map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let pair = |line: &str| {
        let (key, text) = line.split_once('=').unwrap_or((line, ""));
        (key.to_owned(), text.into())
    };
    Ok(lines.map(pair).filter(|(key, _)| !key.is_empty()).collect())
}

/// A text without the quotes around it.
fn unquoted(text: &str) -> &str {
    let inside = |quote| text.strip_prefix(quote).and_then(|rest: &str| rest.strip_suffix(quote));
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

/// Base 64, long texts in lines.
fn encoded(content: &[u8]) -> String {
    const LINE: usize = 70;
    let text = BASE64_STANDARD.encode(content);
    if text.len() < LINE {
        return text;
    }
    let lines = text.as_bytes().chunks(LINE).map(String::from_utf8_lossy);
    lines.map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(path: &str) -> Result<Vec<u8>, String> {
        match path {
            "a/vars.env" => Ok(b"# note\n\n  A=1\nB\nC=x=y\n".to_vec()),
            "a/bytes" => Ok(vec![0xff, 0xfe]),
            _ => Err(format!("no {path}")),
        }
    }

    fn generate(config: Value, product: Product) -> Result<Value, String> {
        Ok(Source::configured(config)?.generate(product, &read)?.body.value())
    }

    #[test]
    fn data_comes_from_everywhere() {
        let config = json!({
            "kind": "ConfigMapGenerator", "metadata": {"name": "a"}, "envs": ["a/vars.env"],
            "files": ["a/bytes", "k=a/bytes"], "literals": ["q='a b'", "e="], "options": {"immutable": true}
        });
        assert_eq!(
            generate(config, Product::ConfigMap).expect("made"),
            json!({
                "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "immutable": true,
                "data": {"A": "1", "B": "", "C": "x=y", "q": "a b", "e": ""},
                "binaryData": {"bytes": "//4=", "k": "//4="}
            })
        );
        let long =
            generate(json!({"name": "s", "literals": [format!("k={}", "x".repeat(60))]}), Product::Secret);
        let long = long.expect("made");
        assert_eq!(long["type"], "Opaque");
        let text = long["data"]["k"].as_str().expect("text");
        assert_eq!(text.lines().map(str::len).collect::<Vec<_>>(), [70, 10]);
        assert!(text.ends_with('\n'));
    }

    #[test]
    fn wrong_sources_are_refused() {
        let fails = |config| generate(config, Product::ConfigMap).expect_err("wrong");
        assert_eq!(fails(json!({})), "a configmap must have a name");
        assert_eq!(
            fails(json!({"name": "a", "literals": ["x"]})),
            "loading KV pairs: literal sources [x]: invalid literal source x, expected key=value"
        );
        assert_eq!(
            fails(json!({"name": "a", "literals": ["x=1", "x=2"]})),
            "configmap a illegally repeats the key `x`"
        );
        assert!(
            fails(json!({"name": "a", "files": ["=x"]})).contains("missing key name for file path \"x\"")
        );
    }
}
