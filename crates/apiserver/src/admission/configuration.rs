//! The file behind `--admission-control-config-file`: what single plugins are told
//! (`AdmissionConfiguration` of `apiserver.config.k8s.io/v1`).
//!
//! A plugin's configuration stands in the file itself or in one of its own, and is
//! the plugin's to read. Names of plugins without one, unknown fields and wrong
//! values are errors.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use daemon::Clock;
use serde::Deserialize;
use serde_json::Value;

use super::default_tolerations::DefaultTolerationSeconds;
use super::event_rate_limit::Limits;
use super::image_policy::ImagePolicy;
use super::plugin_config::from_value;
use super::pod_node_selector::NodeSelectors;
use super::pod_security::Settings as PodSecurity;
use super::pod_tolerations::Tolerations;
use super::webhook;
use crate::egress::credentials::Credentials;
use crate::options::ServerOptions;

/// Both have the same fields.
const VERSIONS: [&str; 2] = ["apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1"];

/// What plugins are told.
#[derive(Default)]
pub struct Configuration {
    pub(super) pod_security: PodSecurity,
    pub(super) event_limits: Limits,
    pub(super) image_policy: Option<ImagePolicy>,
    pub(super) node_selectors: NodeSelectors,
    pub(super) tolerations: Tolerations,
    pub(super) default_tolerations: DefaultTolerationSeconds,
    pub(super) mutating_webhooks: Credentials,
    pub(super) validating_webhooks: Credentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    #[serde(default)]
    plugins: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    #[serde(default)]
    path: PathBuf,
    #[serde(default)]
    configuration: Value,
}

impl Configuration {
    /// Sets the one plugin that flags configure.
    pub(crate) fn with_default_tolerations(self, options: &ServerOptions) -> Self {
        Self { default_tolerations: DefaultTolerationSeconds::new(options), ..self }
    }

    /// Reads the file, and those that it names.
    ///
    /// # Errors
    /// What cannot be read, or makes no sense; with the file and the plugin.
    pub fn load(path: &Path, clock: &Arc<dyn Clock>) -> anyhow::Result<Self> {
        let read = || -> anyhow::Result<Self> {
            let file: File = from_value(read_yaml(path)?)?;
            ensure!(
                VERSIONS.contains(&file.api_version.as_str()) && file.kind == "AdmissionConfiguration",
                "is {} {}, not apiserver.config.k8s.io/v1 AdmissionConfiguration",
                file.api_version,
                file.kind
            );
            let directory = path.parent().unwrap_or(Path::new("."));
            let mut configuration = Self::default();
            for entry in file.plugins {
                let name = entry.name.clone();
                configuration.take(entry, directory, clock).with_context(|| format!("plugin {name:?}"))?;
            }
            Ok(configuration)
        };
        read().with_context(|| format!("--admission-control-config-file {}", path.display()))
    }

    fn take(&mut self, entry: Entry, directory: &Path, clock: &Arc<dyn Clock>) -> anyhow::Result<()> {
        let value = match (entry.path.as_os_str().is_empty(), entry.configuration) {
            (true, Value::Null) => return Ok(()),
            (true, value) => value,
            (false, Value::Null) => read_yaml(&directory.join(&entry.path))?,
            (false, _) => bail!("path and configuration are mutually exclusive"),
        };
        match entry.name.as_str() {
            "PodSecurity" => self.pod_security = PodSecurity::read(value)?,
            "ImagePolicyWebhook" => self.image_policy = Some(ImagePolicy::read(value, directory, clock)?),
            "EventRateLimit" => self.event_limits = Limits::read(value)?,
            "PodNodeSelector" => self.node_selectors = NodeSelectors::read(value)?,
            "PodTolerationRestriction" => self.tolerations = Tolerations::read(value)?,
            "MutatingAdmissionWebhook" => self.mutating_webhooks = webhook::config::read(value)?,
            "ValidatingAdmissionWebhook" => self.validating_webhooks = webhook::config::read(value)?,
            "ResourceQuota" => bail!("takes no configuration, because limitedResources is not supported"),
            _ => bail!("takes no configuration"),
        }
        Ok(())
    }
}

fn read_yaml(path: &Path) -> anyhow::Result<Value> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    api::yaml::parse(&text).with_context(|| format!("{} is not valid YAML", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<Configuration, String> {
        let clock: Arc<dyn Clock> = Arc::new(daemon::SystemClock);
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("admission.yaml");
        std::fs::write(&path, text).expect("write");
        let other = "podNodeSelectorPluginConfig: {clusterDefaultNodeSelector: zone=a}\n";
        std::fs::write(directory.path().join("other.yaml"), other).expect("write");
        Configuration::load(&path, &clock).map_err(|error| format!("{error:#}"))
    }

    const HEAD: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins:\n";

    #[test]
    fn plugins_are_told() {
        let found = load(&format!("{HEAD}- {{name: PodNodeSelector, path: other.yaml}}\n")).expect("reads");
        assert_eq!(
            found.node_selectors,
            NodeSelectors::read(serde_json::json!({
                "podNodeSelectorPluginConfig": {"clusterDefaultNodeSelector": "zone=a"}
            }))
            .expect("reads")
        );
        for (entry, why) in [
            ("- {name: Priority, configuration: {}}", "plugin \"Priority\": takes no configuration"),
            (
                "- {name: PodNodeSelector, path: other.yaml, configuration: {}}",
                "path and configuration are mutually exclusive",
            ),
            ("- {name: ResourceQuota, configuration: {}}", "limitedResources is not supported"),
            ("- {name: PodNodeSelector, path: absent.yaml}", "absent.yaml"),
            ("- {name: PodSecurity, configuration: {kind: Other}}", "PodSecurityConfiguration"),
            ("- {nome: PodSecurity}", "unknown field `nome`"),
        ] {
            let told = load(&format!("{HEAD}{entry}\n")).err().expect("an error");
            assert!(told.contains("admission.yaml") && told.contains(why), "{told}");
        }
    }
}
