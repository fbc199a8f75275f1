//! `namePrefix` and `nameSuffix`.

use serde::Deserialize;
use serde_json::Value;

use super::{Transform, Work, settings};
use crate::Read;
use crate::config::Config;
use crate::fields::{self, FieldSpec};
use crate::id::Gvk;
use crate::kustomization::Kustomization;
use crate::set::Set;
use api::yaml::Node;

/// Kinds whose names mean something, as group and kind.
const FIXED: [(&str, &str); 3] =
    [("", "CustomResourceDefinition"), ("apiregistration.k8s.io", "APIService"), ("", "Namespace")];

struct Affix {
    prefix: String,
    suffix: String,
    places: Vec<FieldSpec>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    prefix: String,
    suffix: String,
    field_specs: Option<Vec<FieldSpec>>,
}

pub(super) fn prefix(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    Ok(work(of.name_prefix.clone(), String::new(), &config.name_prefix))
}

pub(super) fn suffix(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    Ok(work(String::new(), of.name_suffix.clone(), &config.name_suffix))
}

fn work(prefix: String, suffix: String, places: &[FieldSpec]) -> Vec<Work> {
    if prefix.is_empty() && suffix.is_empty() {
        return Vec::new();
    }
    vec![Box::new(Affix { prefix, suffix, places: places.to_vec() })]
}

pub(super) fn configured_prefix(config: Value, read: Read<'_>) -> Result<Work, String> {
    configured(Settings { suffix: String::new(), ..settings(config)? }, read)
}

pub(super) fn configured_suffix(config: Value, read: Read<'_>) -> Result<Work, String> {
    configured(Settings { prefix: String::new(), ..settings(config)? }, read)
}

pub(super) fn configured_both(config: Value, read: Read<'_>) -> Result<Work, String> {
    configured(settings(config)?, read)
}

fn configured(settings: Settings, _: Read<'_>) -> Result<Work, String> {
    let places = settings.field_specs.ok_or("fieldSpecs is not expected to be nil")?;
    Ok(Box::new(Affix { prefix: settings.prefix, suffix: settings.suffix, places }))
}

impl Transform for Affix {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        for resource in set.all() {
            let original = resource.original_id().gvk;
            let fixed = |(group, kind): &(&str, &str)| {
                Gvk { group: (*group).into(), version: String::new(), kind: (*kind).into() }
                    .selects(&original)
            };
            if FIXED.iter().any(fixed) {
                continue;
            }
            for place in self.places.iter().filter(|place| place.gvk().selects(&original)) {
                if place.path == "metadata/name" {
                    for (affix, known) in
                        [(&self.prefix, &mut resource.prefixes), (&self.suffix, &mut resource.suffixes)]
                    {
                        if !affix.is_empty() {
                            known.push(affix.clone());
                        }
                    }
                    resource.remember_id();
                }
                fields::change(resource, place, Some(fields::no_text), &mut |node| {
                    match node {
                        Node::Scalar { text, .. } => *text = format!("{}{text}{}", self.prefix, self.suffix),
                        _ => return Err("a name must be a string".to_owned()),
                    }
                    Ok(())
                })?;
            }
        }
        Ok(())
    }
}
