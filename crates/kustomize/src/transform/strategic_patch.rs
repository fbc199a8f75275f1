//! `patchesStrategicMerge`.

use serde::Deserialize;
use serde_json::{Value, json};

use super::{Transform, Work, read_text, settings, trouble};
use crate::Read;
use crate::config::Config;
use crate::documents::{self, Failure};
use crate::kustomization::Kustomization;
use crate::resource::Resource;
use crate::set::Set;

struct Patches(Vec<Resource>);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Settings {
    /// Paths of patches, or patches themselves.
    paths: Vec<String>,
    patches: String,
}

pub(super) fn wanted(of: &Kustomization, _: &Config, read: Read<'_>) -> Result<Vec<Work>, String> {
    match &of.patches_strategic_merge {
        Some(paths) if !paths.is_empty() => {
            let settings = Settings { paths: paths.clone(), patches: String::new() };
            let work = ready(&settings, read);
            Ok(vec![
                work.map_err(|why| {
                    trouble("PatchStrategicMergeTransformer", &json!({"paths": paths}), &why)
                })?,
            ])
        }
        _ => Ok(Vec::new()),
    }
}

pub(super) fn configured(config: Value, read: Read<'_>) -> Result<Work, String> {
    ready(&settings(config)?, read)
}

fn ready(settings: &Settings, read: Read<'_>) -> Result<Work, String> {
    if settings.paths.is_empty() && settings.patches.is_empty() {
        return Err("empty file path and empty patch content".to_owned());
    }
    let mut patches = Vec::new();
    for path in &settings.paths {
        match documents::resources(path) {
            Ok(objects) => patches.extend(objects),
            Err(_) => {
                let text = read_text(read, path)?;
                patches.extend(documents::resources(&text).map_err(|failure| failure.in_file(path))?);
            }
        }
    }
    patches.extend(documents::resources(&settings.patches).map_err(Failure::into_text)?);
    if patches.is_empty() {
        let (files, patch) = (settings.paths.join(" "), &settings.patches);
        return Err(format!("patch appears to be empty; files=[{files}], Patch={patch}"));
    }
    Ok(Box::new(Patches(patches)))
}

impl Transform for Patches {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        self.0.iter().try_for_each(|patch| {
            let at = set.place(&patch.id())?;
            set.patch(&[at], patch)
        })
    }
}
