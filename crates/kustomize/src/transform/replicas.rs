//! `replicas`.

use serde::Deserialize;
use serde_json::Value;

use super::{Transform, Work, settings};
use crate::Read;
use crate::config::Config;
use crate::entries::Replica;
use crate::fields::{self, FieldSpec};
use crate::kustomization::Kustomization;
use crate::set::Set;
use api::yaml::Node;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Replicas {
    replica: Replica,
    field_specs: Vec<FieldSpec>,
}

pub(super) fn wanted(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    let work = |replica: &Replica| -> Work {
        Box::new(Replicas { replica: replica.clone(), field_specs: config.replicas.clone() })
    };
    Ok(of.replicas.iter().map(work).collect())
}

pub(super) fn configured(config: Value, _: Read<'_>) -> Result<Work, String> {
    Ok(Box::new(settings::<Replicas>(config)?))
}

impl Transform for Replicas {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        let mut found = false;
        for place in &self.field_specs {
            let kind = place.gvk();
            let named =
                set.places(&self.replica.name, |id| id.name == self.replica.name && kind.selects(&id.gvk));
            for at in named {
                found = true;
                set.change(at, |resource| {
                    fields::change(resource, place, Some(fields::no_text), &mut |node| {
                        *node = Node::bare(self.replica.count.to_string());
                        Ok(())
                    })
                })?;
            }
        }
        if found {
            return Ok(());
        }
        let kinds: Vec<String> = self.field_specs.iter().map(|place| place.gvk().to_string()).collect();
        Err(format!(
            "resource with name {} does not match a config with the following GVK [{}]",
            self.replica.name,
            kinds.join(" ")
        ))
    }
}
