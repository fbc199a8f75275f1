//! The Container Device Interface (CDI): spec files on the node list the edits to a container's OCI spec
//! that a device needs. The rules are those of the CDI library, which containerd uses.
//!
//! The kubelet names a container's devices with [`request`]. They are resolved at each start, so a spec
//! that a driver has rewritten takes effect.

mod apply;
mod spec;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::path::{Path, PathBuf};

pub(crate) use apply::apply;
use spec::CdiSpec;
pub(crate) use spec::Edits;

use super::ContainerEdits;
use crate::containerd::RuntimeError;

/// The default directories of specs. A later one takes precedence.
pub const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// The prefix of annotations whose value is a comma-separated list of devices.
const ANNOTATION_PREFIX: &str = "cdi.k8s.io/";
/// Carries the devices of [`request`] to the runtime. It is not written to the OCI spec.
pub(super) const REQUESTED: &str = "cdi.k8s.io/corten-kubelet_devices";

/// Gives a container the device with a qualified name, such as `vendor.com/class=name`.
pub fn request(edits: &mut ContainerEdits, name: &str) {
    let names = edits.annotations.entry(REQUESTED.to_owned()).or_default();
    if !names.is_empty() {
        names.push(',');
    }
    names.push_str(name);
}

/// The devices of [`request`], then those in the annotations of device plugins.
pub(crate) fn requested(edits: &ContainerEdits) -> Vec<&str> {
    let annotated = edits.annotations.iter().filter(|(key, _)| key.starts_with(ANNOTATION_PREFIX));
    let lists = edits.annotations.get(REQUESTED).into_iter().chain(annotated.map(|(_, names)| names));
    let mut seen = HashSet::new();
    lists.flat_map(|names| names.split(',')).filter(|name| seen.insert(*name)).collect()
}

/// The edits of devices, each preceded by the common edits of its spec if it is the first from that file.
pub(crate) fn resolve(directories: &[PathBuf], names: &[&str]) -> Result<Edits, RuntimeError> {
    let mut edits = Edits::default();
    if names.is_empty() {
        return Ok(edits);
    }
    let registry = Registry::load(directories);
    let mut applied = HashSet::new();
    for name in names {
        let (file, device) = registry.find(name).map_err(|reason| {
            RuntimeError::Unfit(format!(
                "CDI device injection failed: unresolvable CDI device {name}: {reason}"
            ))
        })?;
        if applied.insert(&file.path) {
            edits.append(&file.spec.container_edits);
        }
        edits.append(device);
    }
    Ok(edits)
}

struct SpecFile {
    path: PathBuf,
    /// The position of its directory.
    priority: usize,
    spec: CdiSpec,
}

#[derive(Default)]
struct Registry {
    files: Vec<SpecFile>,
    /// An invalid file costs only its own devices.
    errors: Vec<String>,
}

impl Registry {
    fn load(directories: &[PathBuf]) -> Self {
        let mut registry = Self::default();
        for (priority, directory) in directories.iter().enumerate() {
            for path in spec_files(directory) {
                match CdiSpec::read(&path) {
                    Ok(spec) => registry.files.push(SpecFile { path, priority, spec }),
                    Err(error) => registry.errors.push(format!("{} is invalid: {error:#}", path.display())),
                }
            }
        }
        for error in &registry.errors {
            tracing::warn!(%error, "ignoring a CDI spec");
        }
        registry
    }

    fn find(&self, name: &str) -> Result<(&SpecFile, &Edits), String> {
        let (kind, device) = name
            .split_once('=')
            .filter(|_| spec::is_qualified_name(name))
            .ok_or_else(|| "the name is not VENDOR/CLASS=NAME".to_owned())?;
        let mut found = self.files.iter().rev().filter(|file| file.spec.kind == kind).filter_map(|file| {
            Some((file, &file.spec.devices.iter().find(|one| one.name == device)?.container_edits))
        });
        match (found.next(), found.next()) {
            (Some((last, _)), Some((other, _))) if last.priority == other.priority => {
                Err(format!("both {} and {} define it", other.path.display(), last.path.display()))
            }
            (Some(last), _) => Ok(last),
            (None, _) if self.errors.is_empty() => Err("no spec defines it".to_owned()),
            (None, _) => Err(format!("no valid spec defines it; {}", self.errors.join("; "))),
        }
    }
}

fn spec_files(directory: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let is_spec =
        |path: &PathBuf| path.extension().is_some_and(|end| end == "json" || end == "yaml") && path.is_file();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(is_spec).collect();
    paths.sort();
    paths
}
