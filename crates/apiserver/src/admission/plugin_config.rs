//! Decodes a plugin's part of the AdmissionConfiguration.

use anyhow::{Context as _, ensure};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A value as what it should be.
pub(super) fn from_value<T: DeserializeOwned>(value: Value) -> anyhow::Result<T> {
    serde_json::from_value(value).context("invalid configuration")
}

/// Takes the kind off a plugin's configuration, which must be one of these groups.
pub(super) fn take_kind(value: &mut Value, kind: &str, groups: &[&str]) -> anyhow::Result<()> {
    let mut take = |field: &str| match value.as_object_mut().and_then(|object| object.remove(field)) {
        Some(Value::String(text)) => text,
        _ => String::new(),
    };
    let (api_version, found) = (take("apiVersion"), take("kind"));
    ensure!(
        found == kind && groups.contains(&api_version.as_str()),
        "is {api_version:?} {found:?}, not {} {kind}",
        groups.join(" or ")
    );
    Ok(())
}
