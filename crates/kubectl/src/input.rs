//! Reads input: manifests from files, directories, URLs, standard input and kustomizations, and
//! other text files.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use api::Object;
use api::json::Fields as _;
use api::yaml::decode_text;
use clap::Args;
use kustomize::download;
use serde_json::Value;

use crate::error::Error;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Files {
    /// Manifest file, directory, glob or URL; - reads standard input
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    pub(crate) filenames: Vec<String>,
    /// Kustomization directory or git URL to build and use as input
    #[arg(short = 'k', long, value_name = "DIR", default_value = "")]
    pub(crate) kustomize: String,
    /// Read the directories given with -f recursively
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
}

/// An object with the name of its source, or the error that took its place.
pub(crate) type Manifest = Result<(String, Object), Error>;

impl Files {
    pub(crate) const fn is_empty(&self) -> bool {
        self.filenames.is_empty() && self.kustomize.is_empty()
    }

    /// Every object, with Lists flattened. A missing path is an error; an invalid file does not
    /// affect the others.
    pub(crate) async fn read(&self) -> Result<Vec<Manifest>, Error> {
        if !self.kustomize.is_empty() {
            return self.build().await;
        }
        let mut manifests = Vec::new();
        let names = self.filenames.iter().flat_map(|list| split_paths(list));
        for name in names.map(|name| self.expand(name)).collect::<Result<Vec<_>, _>>()?.concat() {
            let bytes = if download::is_url(&name) {
                download::fetch(&name).await.map_err(|error| Error::message(error.to_string()))
            } else {
                read_bytes(&name)
            };
            match bytes {
                Ok(bytes) => parse(if name == "-" { "STDIN" } else { &name }, &bytes, &mut manifests),
                Err(error) => manifests.push(Err(error)),
            }
        }
        Ok(manifests)
    }

    async fn build(&self) -> Result<Vec<Manifest>, Error> {
        if !self.filenames.is_empty() {
            return Err(Error::message("only one of -f or -k can be specified"));
        }
        if self.recursive {
            return Err(Error::message("the -k flag can't be used with -f or -R"));
        }
        let options =
            kustomize::Options { order: Some(kustomize::SortOptions::legacy()), ..Default::default() };
        let built = kustomize::build(&self.kustomize, options).await?;
        built.warnings.iter().for_each(|warning| eprintln!("{warning}"));
        let mut manifests = Vec::new();
        built.objects.into_iter().for_each(|object| flatten(&self.kustomize, object, &mut manifests));
        Ok(manifests)
    }

    fn expand(&self, name: &str) -> Result<Vec<String>, Error> {
        if name == "-" || download::is_url(name) {
            return Ok(vec![name.to_owned()]);
        }
        let paths: Vec<PathBuf> = if Path::new(name).exists() {
            vec![name.into()]
        } else {
            glob::glob(name)
                .map_err(|error| Error::message(format!("pattern {name:?} is not valid: {error}")))?
                .flatten()
                .collect()
        };
        if paths.is_empty() {
            return Err(Error::message(format!("the path {name:?} does not exist")));
        }
        let mut files = Vec::new();
        for path in paths {
            if path.is_dir() {
                self.walk(&path, &mut files)?;
            } else {
                files.push(path.display().to_string());
            }
        }
        if files.is_empty() && self.filenames.len() == 1 {
            return Err(Error::message(format!(
                "error reading [{name}]: recognized file extensions are [.json .yaml .yml]"
            )));
        }
        Ok(files)
    }

    fn walk(&self, directory: &Path, files: &mut Vec<String>) -> Result<(), Error> {
        let entries = std::fs::read_dir(directory).map_err(|error| open_error(directory, &error))?;
        let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
        entries.sort_by_key(std::fs::DirEntry::file_name);
        for entry in entries {
            let path = entry.path();
            // Links to directories are not followed: they may form a loop.
            if entry.file_type()?.is_dir() {
                if self.recursive {
                    self.walk(&path, files)?;
                }
            } else if matches!(
                path.extension().and_then(|extension| extension.to_str()),
                Some("yaml" | "yml" | "json")
            ) {
                files.push(path.strip_prefix(".").unwrap_or(&path).display().to_string());
            }
        }
        Ok(())
    }
}

/// Splits a flag's comma-separated paths, unless the comma is part of an existing name.
pub(crate) fn split_paths(list: &str) -> Vec<&str> {
    if Path::new(list.rsplit('=').next().unwrap_or(list)).exists()
        && !list.split_once(',').is_some_and(|(_, rest)| rest.contains('='))
    {
        vec![list]
    } else {
        list.split(',').collect()
    }
}

/// A file's bytes; `-` is standard input.
pub(crate) fn read_bytes(name: &str) -> Result<Vec<u8>, Error> {
    if name != "-" {
        return std::fs::read(name).map_err(|error| open_error(Path::new(name), &error));
    }
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A text file in UTF-8 or UTF-16, without its byte order mark.
pub(crate) fn read_text(name: &str) -> Result<String, Error> {
    Ok(decode_text(&read_bytes(name)?).into_owned())
}

/// The `KEY=VALUE` lines of an env file. A key without a value takes it from the environment.
pub(crate) fn read_env_file(name: &str) -> Result<Vec<(String, String)>, Error> {
    let text = read_text(name)?.replace("\r\n", "\n").replace('\r', "\n");
    let lines = text
        .lines()
        .map(str::trim_start)
        .zip(1..)
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(line, number)| match line.split_once('=') {
            _ if line.contains(char::REPLACEMENT_CHARACTER) => {
                Err(Error::message(format!("env file {name} contains invalid utf8 bytes at line {number}")))
            }
            Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
            None => Ok((line.to_owned(), std::env::var(line).unwrap_or_default())),
        })
        .collect()
}

fn open_error(path: &Path, error: &std::io::Error) -> Error {
    let errno = error.raw_os_error().map(nix::errno::Errno::from_raw);
    Error::message(format!(
        "open {}: {}",
        path.display(),
        errno.map_or_else(|| error.to_string(), |errno| errno.desc().to_lowercase())
    ))
}

fn parse(source: &str, bytes: &[u8], manifests: &mut Vec<Manifest>) {
    let is_utf8 = std::str::from_utf8(bytes).is_ok();
    for document in api::yaml::parse_stream(&decode_text(bytes)) {
        match document {
            Ok(mut document) => {
                normalize_numbers(&mut document);
                if !is_utf8 && document.to_string().contains(char::REPLACEMENT_CHARACTER) {
                    eprintln!(
                        "Warning: {source} is not valid UTF-8; invalid bytes were replaced with U+FFFD"
                    );
                }
                flatten(source, document, manifests);
            }
            Err(error) => {
                return manifests.push(Err(Error::message(format!(
                    "error parsing {source}: error converting YAML to JSON: {error}"
                ))));
            }
        }
    }
}

/// Go writes `3.0` as `3`, so upstream accepts it for an integer field.
fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        Value::Number(number) => {
            if let Some(Ok(whole)) = number.to_string().strip_suffix(".0").map(str::parse::<i64>) {
                *number = whole.into();
            }
        }
        _ => {}
    }
}

fn flatten(source: &str, mut document: Value, manifests: &mut Vec<Manifest>) {
    let item_kind = document.text("kind").strip_suffix("List").map(str::to_owned);
    if let Some(kind) = item_kind
        && let Some(items) = document.get_mut("items").filter(|items| items.is_array() || items.is_null())
    {
        for mut item in items.as_array_mut().map(std::mem::take).unwrap_or_default() {
            // The items of a PodList have no type of their own.
            if item.is_object() && !item.has("kind") && !item.has("apiVersion") {
                item["kind"] = kind.as_str().into();
                item["apiVersion"] = document["apiVersion"].clone();
            }
            flatten(source, item, manifests);
        }
        return;
    }
    let object =
        validate(document).map_err(|reason| Error::message(format!("error validating {source:?}: {reason}")));
    manifests.push(object.map(|object| (source.to_owned(), object)));
}

fn validate(document: Value) -> Result<Object, String> {
    let object =
        Object::from_value(document).map_err(|_| "error validating data: invalid object to validate")?;
    if object.kind().is_empty() {
        return Err("error validating data: kind not set (Object 'Kind' is missing)".into());
    }
    if object.api_version().is_empty() {
        return Err("error validating data: apiVersion not set".into());
    }
    // Adding the last-applied annotation or a label would silently replace a list.
    for field in ["annotations", "labels"] {
        if object.at(&["metadata", field]).is_some_and(|value| !value.is_object() && !value.is_null()) {
            return Err(format!("metadata.{field} must be a map of keys to strings"));
        }
    }
    // An unquoted `namespace: 123` must not fall back to the default namespace.
    let is_mistyped = |field: &&str| {
        object.at(&["metadata", field]).is_some_and(|value| !value.is_string() && !value.is_null())
    };
    match ["name", "namespace"].into_iter().find(is_mistyped) {
        Some(field) => Err(format!("metadata.{field} must be a string; put it in quotes")),
        None => Ok(object),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn lists_are_flattened_and_invalid_documents_are_reported_in_place() {
        let text = "kind: List\nitems: [{apiVersion: v1, kind: A}, {apiVersion: v1, kind: BList, items: [{}]}]\n---\n[1]\n---\n\
                    {apiVersion: v1, kind: C, metadata: {namespace: 1}}\n---\n{apiVersion: v1, kind: D}";
        let mut manifests = Vec::new();
        super::parse("file", text.as_bytes(), &mut manifests);
        let kinds: Vec<_> = manifests
            .iter()
            .map(|manifest| manifest.as_ref().map_or("error", |(_, object)| object.kind()))
            .collect();
        assert_eq!(kinds, ["A", "B", "error", "error", "D"]);
    }

    #[test]
    fn annotations_and_labels_must_be_maps() {
        for (metadata, is_valid) in [
            ("{annotations: [{a: b}]}", false),
            ("{labels: a=b}", false),
            ("{annotations: null, labels: {a: b}}", true),
        ] {
            let (text, mut manifests) =
                (format!("apiVersion: v1\nkind: A\nmetadata: {metadata}"), Vec::new());
            super::parse("file", text.as_bytes(), &mut manifests);
            assert_eq!(manifests[0].is_ok(), is_valid, "{metadata}");
        }
    }
}
