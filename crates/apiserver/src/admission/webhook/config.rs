//! The `WebhookAdmissionConfiguration` of the mutating or the validating plugin.

use std::path::PathBuf;

use anyhow::ensure;
use serde::Deserialize;
use serde_json::Value;

use crate::admission::plugin_config::{from_value, take_kind};
use crate::egress::credentials::Credentials;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Settings {
    #[serde(default)]
    kube_config_file: PathBuf,
}

/// Reads the kubeconfig that the configuration names.
pub(in crate::admission) fn read(mut value: Value) -> anyhow::Result<Credentials> {
    if value["kind"] == "WebhookAdmission" {
        take_kind(&mut value, "WebhookAdmission", &["apiserver.config.k8s.io/v1alpha1"])?;
    } else {
        take_kind(&mut value, "WebhookAdmissionConfiguration", &["apiserver.config.k8s.io/v1"])?;
    }
    let Settings { kube_config_file: path } = from_value(value)?;
    if path.as_os_str().is_empty() {
        return Ok(Credentials::default());
    }
    ensure!(path.is_absolute(), "kubeConfigFile: Invalid value: {path:?}: must be an absolute file path");
    Credentials::load(&path)
}
