//! `patchesJson6902`.

use serde_json::{Value, json};

use super::patch::{operate, operations};
use super::{Transform, Work, read_text, settings, trouble};
use crate::Read;
use crate::config::Config;
use crate::entries::Patch;
use crate::kustomization::Kustomization;
use crate::selector::Selector;
use crate::set::Set;

struct Operations {
    target: Selector,
    operations: String,
}

pub(super) fn wanted(of: &Kustomization, _: &Config, read: Read<'_>) -> Result<Vec<Work>, String> {
    let patches = of.json_patches.iter().flatten();
    let work = patches.map(|patch| {
        ready(patch, read).map_err(|why| {
            let mut shown = json!({});
            for (key, text) in [("jsonOp", &patch.patch), ("path", &patch.path)] {
                if !text.is_empty() {
                    shown[key] = text.as_str().into();
                }
            }
            trouble("PatchJson6902Transformer", &shown, &why)
        })
    });
    work.collect()
}

pub(super) fn configured(config: Value, read: Read<'_>) -> Result<Work, String> {
    let text = |key: &str| config[key].as_str().unwrap_or_default().to_owned();
    let target = match config.get("target") {
        Some(target) => Some(settings(target.clone())?),
        None => None,
    };
    ready(&Patch { path: text("path"), patch: text("jsonOp"), target, ..Patch::default() }, read)
}

fn ready(patch: &Patch, read: Read<'_>) -> Result<Work, String> {
    let target = patch.target.clone().unwrap_or_default();
    if target.name.is_empty() {
        return Err("must specify the target name".to_owned());
    }
    let text = match (patch.path.as_str(), patch.patch.as_str()) {
        ("", "") => return Err("empty file path and empty jsonOp".to_owned()),
        ("", text) => text.to_owned(),
        (path, "") => read_text(read, path)?,
        _ => return Err("must specify a file path or jsonOp, not both".to_owned()),
    };
    Ok(Box::new(Operations { target, operations: operations(&text)? }))
}

impl Transform for Operations {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        set.select(&self.target)?
            .into_iter()
            .try_for_each(|at| set.change(at, |resource| operate(resource, &self.operations)))
    }
}
