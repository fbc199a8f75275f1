//! YAML as Kubernetes reads and writes it (`sigs.k8s.io/yaml`): YAML 1.1 scalars on input,
//! libyaml's layout on output. Re-exported as `api::yaml`.
//!
//! [`parse`] and [`to_string`] work on JSON values. [`Node`] also keeps key order and the spelling
//! of scalars, for kustomize. Nesting and alias expansion are bounded, so input may be untrusted.
//!
//! ```
//! let value = yaml::parse("mode: 0644\nenabled: yes")?;
//! assert_eq!(yaml::to_string(&value), "enabled: true\nmode: 420\n");
//! # Ok::<(), yaml::YamlError>(())
//! ```

mod encoding;
mod node;
mod read;
mod resolve;
mod splice;
mod stream;
mod typed;
mod write;

pub use encoding::{decode_text, read_text};
pub use node::Node;
pub use read::{SyntaxError, duplicate_keys, nodes, nodes_v1_1, repeated};
pub use splice::{Step, splice};
pub use stream::{YamlError, parse, parse_all, parse_stream};
pub use typed::decode;
pub use write::{natural_order, node_to_string, to_string};

/// Error type of [`format`].
#[derive(Debug, thiserror::Error)]
#[error("write YAML")]
pub struct YamlWriteError(std::convert::Infallible);

/// [`to_string`] with a fallible signature.
///
/// # Errors
/// None: every JSON value can be written as YAML.
pub fn format(value: &serde_json::Value) -> Result<String, YamlWriteError> {
    Ok(to_string(value))
}

/// Deserializes a parsed document.
///
/// # Errors
/// The first field of the wrong type.
pub fn from_value<T: serde::de::DeserializeOwned>(value: serde_json::Value) -> Result<T, serde_json::Error> {
    T::deserialize(value)
}
