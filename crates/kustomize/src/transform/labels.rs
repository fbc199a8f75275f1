//! `labels`, `commonLabels` and `commonAnnotations`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::{Transform, Work, settings};
use crate::Read;
use crate::config::Config;
use crate::fields::{self, FieldSpec};
use crate::kustomization::{Kustomization, LabelRule};
use crate::set::Set;
use api::yaml::Node;

/// MetadataTransformer that are set in some maps.
pub(crate) struct MetadataTransformer {
    pub(crate) texts: BTreeMap<String, String>,
    pub(crate) places: Vec<FieldSpec>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    field_specs: Vec<FieldSpec>,
}

pub(super) fn labels(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    let common = of.common_labels.clone().unwrap_or_default();
    if of.labels.is_empty() && common.is_empty() {
        return Ok(Vec::new());
    }
    let mut work: Vec<Work> = Vec::new();
    for rule in &of.labels {
        let places = label_places(rule, config).map_err(|why| format!("failed to merge labels: {why}"))?;
        work.push(Box::new(MetadataTransformer { texts: rule.pairs.clone(), places }));
    }
    work.push(Box::new(MetadataTransformer { texts: common, places: config.common_labels.clone() }));
    Ok(work)
}

/// Where the labels of a rule go.
fn label_places(rule: &LabelRule, config: &Config) -> Result<Vec<FieldSpec>, String> {
    let mut places = rule.fields.clone();
    fields::add(&mut places, &config.labels)?;
    if rule.include_selectors {
        fields::add(&mut places, &config.common_labels)?;
        return Ok(places);
    }
    if rule.include_templates {
        fields::add(&mut places, &config.template_labels)
            .map_err(|why| format!("failed to merge template fieldSpec: {why}"))?;
    }
    fields::add(&mut places, &[FieldSpec::everywhere("metadata/labels")])?;
    Ok(places)
}

pub(super) fn annotations(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    if of.common_annotations.is_empty() {
        return Ok(Vec::new());
    }
    let places = config.common_annotations.clone();
    Ok(vec![Box::new(MetadataTransformer { texts: of.common_annotations.clone(), places })])
}

pub(super) fn configured_labels(config: Value, _: Read<'_>) -> Result<Work, String> {
    let Settings { labels: texts, field_specs: places, .. } = settings(config)?;
    Ok(Box::new(MetadataTransformer { texts, places }))
}

pub(super) fn configured_annotations(config: Value, _: Read<'_>) -> Result<Work, String> {
    let Settings { annotations: texts, field_specs: places, .. } = settings(config)?;
    Ok(Box::new(MetadataTransformer { texts, places }))
}

impl Transform for MetadataTransformer {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        for resource in set.all() {
            for (key, text) in &self.texts {
                for place in &self.places {
                    fields::change(resource, place, Some(Node::map), &mut |node| {
                        if !node.is_null() && !matches!(node, Node::Map(_)) {
                            return Err("wrong node kind: expected MappingNode".to_owned());
                        }
                        node.set(key, Node::text(text));
                        Ok(())
                    })?;
                }
            }
        }
        Ok(())
    }
}
