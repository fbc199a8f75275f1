//! Plugins: those that are built in. All others would run programs of others,
//! and are refused as upstream refuses them without its flags.

use super::Read;
use super::generate::{Product, Source};
use super::origin::Origin;
use super::resource::Resource;
use super::transform::{TABLE, Work};

/// The configuration of a built-in plugin.
pub(super) struct Plugin(Resource);

impl Plugin {
    pub(super) fn new(config: Resource) -> Result<Self, String> {
        if config.gvk().api_version() == "builtin" {
            return Ok(Self(config));
        }
        Err(format!("external plugins disabled; unable to load external plugin '{}'", config.kind()))
    }

    /// What is told of the changes that it makes.
    pub(super) fn origin(&self) -> Option<Origin> {
        let origin = self.0.origin.as_ref()?;
        let (name, namespace) = (self.0.name().to_owned(), self.0.namespace().to_owned());
        Some(Origin {
            path: String::new(),
            configured_in: origin.path.clone(),
            configured_by: [self.0.gvk().api_version(), self.0.kind().to_owned(), name, namespace],
            ..origin.clone()
        })
    }

    fn unknown(&self) -> String {
        format!("unable to load builtin {}", self.0.gvk())
    }

    pub(super) fn generate(&self, read: Read<'_>) -> Result<Resource, String> {
        let product = match self.0.kind() {
            "ConfigMapGenerator" => Product::ConfigMap,
            "SecretGenerator" => Product::Secret,
            kind if TABLE.iter().any(|entry| entry.kind == kind) => {
                return Err(format!(
                    "failed to load generator: plugin {} not a generator",
                    self.0.original_id()
                ));
            }
            _ => return Err(self.unknown()),
        };
        Source::configured(self.0.body.value())?.generate(product, read)
    }

    pub(super) fn transformer(&self, read: Read<'_>) -> Result<Work, String> {
        let entry = TABLE.iter().find(|entry| entry.kind == self.0.kind()).ok_or_else(|| self.unknown())?;
        (entry.configured)(self.0.body.value(), read)
            .map_err(|why| format!("plugin {} fails configuration: {why}", self.0.original_id()))
    }
}
