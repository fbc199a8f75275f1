//! The manifest files of the add-on directory.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use anyhow::{Context as _, ensure};
use api::Object;
use jiff::Timestamp;
use serde_json::Value;

const MAX_FILE_SIZE: u64 = 32 << 20;

/// The change time of each manifest, by its path below the directory. It is the inode's, so that an
/// older file that is copied into place counts as new.
pub(super) fn scan(directory: &Path) -> io::Result<BTreeMap<String, Timestamp>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            found.extend(
                scan(&entry.path())?.into_iter().map(|(file, time)| (format!("{name}/{file}"), time)),
            );
        } else if [".yaml", ".yml", ".json"].iter().any(|suffix| name.to_lowercase().ends_with(suffix)) {
            let file = fs::metadata(entry.path()).or_else(|_| entry.metadata())?;
            let nanos = i32::try_from(file.ctime_nsec()).unwrap_or_default();
            found.insert(name, Timestamp::new(file.ctime(), nanos).unwrap_or_default());
        }
    }
    Ok(found)
}

/// The objects of a manifest, Namespaces and CRDs first.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Object>> {
    let file = fs::metadata(path)?;
    ensure!(file.is_file() && file.len() <= MAX_FILE_SIZE, "not a regular file of at most 32 MiB");
    let text = api::yaml::read_text(path).context("cannot read it as UID 0 without capabilities")?;
    let mut objects = Vec::new();
    for (index, document) in api::yaml::parse_all(&text)?.into_iter().enumerate() {
        flatten(document, &mut objects).with_context(|| format!("document {}", index + 1))?;
    }
    // A failed download leaves an empty file, which must not prune anything.
    ensure!(!objects.is_empty(), "it has no objects");
    objects.sort_by_key(|object| !matches!(object.kind(), "Namespace" | "CustomResourceDefinition"));
    Ok(objects)
}

fn flatten(document: Value, objects: &mut Vec<Object>) -> anyhow::Result<()> {
    let mut object = Object::from_value(document).ok().context("not a Kubernetes object")?;
    if object.kind().ends_with("List")
        && let Some(Value::Array(items)) = object.remove("items")
    {
        return items.into_iter().try_for_each(|item| flatten(item, objects));
    }
    let identity = [object.api_version(), object.kind(), object.name()];
    ensure!(!identity.contains(&""), "apiVersion, kind and metadata.name are required");
    // The output of `kubectl get -o yaml` is a manifest too.
    for field in ["uid", "resourceVersion", "creationTimestamp", "generation", "managedFields"] {
        object.remove_at(&["metadata", field]);
    }
    objects.push(object);
    Ok(())
}
