//! CNI's inputs: network configuration lists and attachments.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

/// A network operation that failed.
#[derive(Debug, thiserror::Error)]
pub enum CniError {
    /// There is no configuration yet.
    #[error("no CNI configuration in {}", .0.display())]
    NoConfiguration(PathBuf),
    /// A configuration is malformed.
    #[error("CNI configuration {}: {why}", path.display())]
    Configuration {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// There is no such plugin.
    #[error("CNI plugin {0} is in none of the plugin directories")]
    NoPlugin(String),
    /// A plugin failed.
    #[error("CNI plugin {plugin} failed ({operation}): {why}")]
    Plugin {
        /// Its name.
        plugin: String,
        /// The CNI command.
        operation: &'static str,
        /// Its message.
        why: String,
    },
    /// A result is unusable.
    #[error("CNI result: {0}")]
    Result(String),
    /// A file cannot be read or written.
    #[error("CNI file {}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}

/// A configuration: plugins to call in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkList {
    /// The network's name.
    pub name: String,
    /// Version of the specification that it is written for.
    pub version: String,
    /// The plugins' configurations.
    pub plugins: Vec<Value>,
    /// Whether the network forbids CHECK.
    pub is_check_disabled: bool,
}

impl NetworkList {
    /// Reads a `.conflist`, or a `.conf` with a single plugin.
    ///
    /// # Errors
    /// When the file is malformed.
    pub fn read(path: &Path) -> Result<Self, CniError> {
        let text =
            api::yaml::read_text(path).map_err(|source| CniError::Io { path: path.to_owned(), source })?;
        let bad = |why: String| CniError::Configuration { path: path.to_owned(), why };
        let value: Value = serde_json::from_str(&text).map_err(|error| bad(error.to_string()))?;
        Self::from_value(&value).ok_or_else(|| bad("name or plugins are missing".to_owned()))
    }

    pub(super) fn from_value(value: &Value) -> Option<Self> {
        let plugins = match value["plugins"].as_array() {
            Some(plugins) => plugins.clone(),
            None => vec![value.clone()],
        };
        let all_typed = plugins.iter().all(|plugin| plugin["type"].is_string());
        (all_typed && !plugins.is_empty()).then_some(())?;
        Some(Self {
            name: value["name"].as_str()?.to_owned(),
            version: value["cniVersion"].as_str().unwrap_or("0.1.0").to_owned(),
            plugins,
            is_check_disabled: value["disableCheck"] == true,
        })
    }

    pub(super) fn to_value(&self) -> Value {
        json!({
            "name": self.name, "cniVersion": self.version, "plugins": self.plugins,
            "disableCheck": self.is_check_disabled,
        })
    }
}

/// The attachment of a sandbox to a network.
#[derive(Clone, Debug)]
pub struct Attachment {
    /// The sandbox.
    pub container_id: String,
    /// Its network namespace.
    pub namespace: PathBuf,
    /// The interface's name inside.
    pub interface: String,
    /// `CNI_ARGS`.
    pub arguments: Vec<(String, String)>,
    /// Values for plugins that declare the capability.
    pub capabilities: BTreeMap<String, Value>,
    /// Plugin directories.
    pub bin_dirs: Vec<PathBuf>,
    /// The directory of cached results.
    pub cache_dir: PathBuf,
}

impl Attachment {
    pub(super) fn cache_file(&self) -> PathBuf {
        self.cache_dir.join("results").join(format!("{}-{}", self.container_id, self.interface))
    }
}
