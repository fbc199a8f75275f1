//! `namespace`.

use serde::Deserialize;
use serde_json::Value;

use super::{Transform, Work, settings};
use crate::Read;
use crate::config::Config;
use crate::fields::{self, FieldSpec};
use crate::kustomization::Kustomization;
use crate::resource::Resource;
use crate::set::Set;
use api::yaml::Node;

/// Which subjects of role bindings are moved too.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
enum Subjects {
    #[default]
    #[serde(rename = "defaultOnly", alias = "")]
    Default,
    #[serde(rename = "allServiceAccounts")]
    ServiceAccounts,
    #[serde(rename = "none")]
    None,
}

#[derive(Default)]
pub(super) struct Namespace {
    name: String,
    places: Vec<FieldSpec>,
    /// Whether objects with a namespace keep it.
    unset_only: bool,
    subjects: Subjects,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    metadata: Metadata,
    field_specs: Vec<FieldSpec>,
    unset_only: bool,
    set_role_binding_subjects: Subjects,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    namespace: String,
}

pub(super) fn wanted(of: &Kustomization, config: &Config, _: Read<'_>) -> Result<Vec<Work>, String> {
    if of.namespace.is_empty() {
        return Ok(Vec::new());
    }
    let places = config.namespace.clone();
    Ok(vec![Box::new(Namespace { name: of.namespace.clone(), places, ..Namespace::default() })])
}

pub(super) fn configured(config: Value, _: Read<'_>) -> Result<Work, String> {
    let settings: Settings = settings(config)?;
    Ok(Box::new(Namespace {
        name: settings.metadata.namespace,
        places: settings.field_specs,
        unset_only: settings.unset_only,
        subjects: settings.set_role_binding_subjects,
    }))
}

impl Transform for Namespace {
    fn apply(&self, set: &mut Set) -> Result<(), String> {
        if self.name.is_empty() {
            return Ok(());
        }
        for at in set.candidates(None) {
            set.change(at, |resource| {
                resource.remember_id();
                self.set(resource)
            })?;
            let id = set.get(at).id();
            if set.count(&id) != 1 {
                return Err(format!("namespace transformation produces ID conflict: {id}"));
            }
        }
        Ok(())
    }
}

impl Namespace {
    /// Without any places but the usual one.
    pub(super) fn named(name: &str) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Puts one object into the namespace, and what it says of namespaces.
    pub(super) fn set(&self, resource: &mut Resource) -> Result<(), String> {
        let gvk = resource.gvk();
        let mut write = |node: &mut Node| {
            if !matches!(node, Node::Scalar { .. }) {
                return Err("namespace field specs must target scalar nodes".to_owned());
            }
            if !self.unset_only || node.is_null() || node.as_scalar() == Some("") {
                *node = Node::text(&self.name);
            }
            Ok(())
        };
        if !gvk.is_cluster_scoped() {
            let own = FieldSpec::everywhere("metadata/namespace");
            fields::change(resource, &own, Some(fields::no_text), &mut write)?;
        }
        let is_binding = |kind: &str| ["RoleBinding", "ClusterRoleBinding"].contains(&kind);
        if is_binding(&gvk.kind) {
            let subjects = FieldSpec { path: "subjects".into(), ..FieldSpec::default() };
            fields::change(resource, &subjects, None, &mut |node| {
                let Node::List(subjects) = node else { return Ok(()) };
                for subject in subjects {
                    let is_meant = match self.subjects {
                        Subjects::None => false,
                        Subjects::Default => subject.scalar_at(&["name"]) == "default",
                        Subjects::ServiceAccounts => subject.scalar_at(&["kind"]) == "ServiceAccount",
                    };
                    if is_meant {
                        write(subject.entry("namespace", fields::no_text))?;
                    }
                }
                Ok(())
            })?;
        }
        for place in &self.places {
            let done = place.path == "metadata/namespace"
                || (place.path == "metadata/name" && gvk.api_version() != "v1")
                || (is_binding(&place.kind) && place.path == "subjects/namespace");
            if !done {
                fields::change(resource, place, Some(fields::no_text), &mut write)?;
            }
        }
        Ok(())
    }
}
