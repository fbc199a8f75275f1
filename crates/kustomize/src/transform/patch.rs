//! `patches`: strategic merge patches and JSON patches.

use serde_json::{Value, json};

use super::{Transform, Work, read_text, settings, trouble};
use crate::Read;
use crate::config::Config;
use crate::documents::{self, Failure};
use crate::entries::Patch;
use crate::kustomization::Kustomization;
use crate::resource::Resource;
use crate::selector::Selector;
use crate::set::Set;
use api::yaml::{self, Node};

enum Content {
    /// Objects to merge into others.
    Merge(Vec<Resource>),
    /// Operations, as JSON.
    Operations(String),
}

struct Ready {
    content: Content,
    target: Option<Selector>,
    /// How the patch is named in messages.
    source: String,
}

pub(super) fn wanted(of: &Kustomization, _: &Config, read: Read<'_>) -> Result<Vec<Work>, String> {
    of.patches.iter().map(|patch| ready(patch, read)).collect()
}

pub(super) fn configured(mut config: Value, read: Read<'_>) -> Result<Work, String> {
    if let Some(map) = config.as_object_mut() {
        map.retain(|key, _| !["apiVersion", "kind", "metadata"].contains(&key.as_str()));
    }
    ready(&settings(config)?, read)
}

fn ready(patch: &Patch, read: Read<'_>) -> Result<Work, String> {
    let inline = patch.patch.trim();
    let fails = |why: String| {
        let mut shown = json!({});
        for (key, text) in [("patch", inline), ("path", &patch.path)] {
            if !text.is_empty() {
                shown[key] = text.into();
            }
        }
        trouble("PatchTransformer", &shown, &why)
    };
    let (text, source) = match (inline, patch.path.as_str()) {
        ("", "") => return Err(fails("must specify one of patch and path in\n".to_owned())),
        (text, "") => (text.to_owned(), format!("[patch: {text:?}]")),
        ("", path) => {
            let text = read_text(read, path)
                .map_err(|why| fails(format!("failed to get the patch file from path({path}): {why}")))?;
            (text, format!("[path: {path:?}]"))
        }
        _ => return Err(fails("patch and path can't be set at the same time\n".to_owned())),
    };
    let objects = documents::resources(&text).map_err(Failure::into_text);
    let content = match (objects, operations(&text)) {
        (Ok(objects), Err(_)) => Content::Merge(objects),
        (Err(_), Ok(operations)) => Content::Operations(operations),
        (Err(_), Err(_)) => return Err(fails(format!("unable to parse SM or JSON patch from {source}"))),
        (Ok(objects), Ok(_)) if objects.is_empty() => Content::Merge(objects),
        (Ok(_), Ok(_)) => {
            return Err(fails(format!("illegally qualifies as both an SM and JSON patch: {source}")));
        }
    };
    let content = match content {
        Content::Merge(mut objects) => {
            for object in &mut objects {
                object.may_rename = patch.options.allow_name_change;
                object.may_change_kind = patch.options.allow_kind_change;
            }
            Content::Merge(objects)
        }
        operations @ Content::Operations(_) => operations,
    };
    Ok(Box::new(Ready { content, target: patch.target.clone(), source }))
}

/// The operations of a JSON patch, which may be written as YAML.
pub(super) fn operations(text: &str) -> Result<String, String> {
    match yaml::nodes_v1_1(text)
        .map_err(|error| error.to_string())?
        .first()
        .map(Node::value)
        .unwrap_or_default()
    {
        Value::Array(items) if items.iter().all(|item| item["op"].is_string()) => {
            Ok(Value::Array(items).to_string())
        }
        _ => Err("json patch has to be a list of operations".to_owned()),
    }
}

/// Applies operations to an object.
pub(super) fn operate(resource: &mut Resource, operations: &str) -> Result<(), String> {
    let mut body = resource.body.value();
    api::patch::json_patch(&mut body, operations.as_bytes()).map_err(|error| error.to_string())?;
    resource.body = Node::from(&body);
    Ok(())
}

impl Transform for Ready {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        match (&self.content, &self.target) {
            (Content::Operations(_), None) => {
                Err(format!("must specify a target for JSON patch {}", self.source))
            }
            (Content::Operations(operations), Some(target)) => {
                for at in set.select(target)? {
                    set.change(at, |resource| {
                        resource.remember_id();
                        operate(resource, operations)
                    })?;
                }
                Ok(())
            }
            (Content::Merge(patches), Some(target)) => match patches.as_slice() {
                [] => Ok(()),
                [patch] => {
                    let places = set.select(target)?;
                    set.patch(&places, patch)
                }
                _ => Err(format!(
                    "Multiple Strategic-Merge Patches in one `patches` entry is not allowed to set `patches.target` \
                     field: {}",
                    self.source
                )),
            },
            (Content::Merge(patches), None) => patches.iter().try_for_each(|patch| {
                let id = patch.id();
                let at = set
                    .place(&id)
                    .map_err(|why| format!("no resource matches strategic merge patch \"{id}\": {why}"))?;
                set.change(at, |resource| resource.patch(patch))
            }),
        }
    }
}
