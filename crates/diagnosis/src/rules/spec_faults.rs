//! Faults that a Pod spec has for certain, whatever the state of its Pods. Kubernetes shows only the
//! first, and none while the Pods keep running.

use api::types::core::v1::{ConfigMap, Container, PodSpec, Secret};
use component_rules::typed::{at, items, text};

use super::configuration::{self, MAX_REFERENCES};
use super::missing::link_if_missing;
use super::template::Template;
use super::{MAX_LINKS, startup, storage};
use crate::finding::{Finding, Link};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::Snapshot;

const FIELDS: &[&str] = &["env", "volume"];

pub(super) fn find(snapshot: &Snapshot, template: &Template, spec: Option<&PodSpec>) -> Vec<Link> {
    let Some(spec) = spec else { return Vec::new() };
    let namespace = &*template.object.namespace;
    let mut faults = Vec::new();
    for container in items(at!(spec.init_containers)).chain(items(at!(spec.containers))).take(MAX_REFERENCES)
    {
        for used in configuration::references(namespace, spec, container) {
            faults.extend(match used.key {
                _ if used.is_optional => None,
                _ if used.object.is::<Secret>() => {
                    link_if_missing::<Secret>(snapshot, namespace, &used.object.name)
                }
                key => link_if_missing::<ConfigMap>(snapshot, namespace, &used.object.name)
                    .or_else(|| startup::confirmed_missing_key(snapshot, &used.object, key?)),
            });
        }
        let own =
            missing_sub_path(snapshot, namespace, spec, container).into_iter().chain(unexpanded(container));
        faults.extend(own.map(|finding| finding.about(template.object.clone())));
    }
    let claims = items(at!(spec.volumes)).filter_map(|volume| at!(volume.persistent_volume_claim.claim_name));
    faults.extend(
        claims.take(MAX_REFERENCES).filter_map(|name| storage::missing_claim(snapshot, namespace, name)),
    );
    let faults = faults.into_iter().take(MAX_LINKS);
    faults.map(|link| link.map(|finding| template.blame(finding, FIELDS))).collect()
}

/// The kubelet mounts an empty directory for a `subPath` that a ConfigMap lacks.
fn missing_sub_path(
    snapshot: &Snapshot,
    namespace: &str,
    spec: &PodSpec,
    container: &Container,
) -> Option<Finding> {
    configuration::mounts(spec, container).into_iter().find_map(|(mount, volume)| {
        let path = at!(mount.sub_path).filter(|path| !path.is_empty() && !path.starts_with('.'))?;
        let map = at!(volume.config_map).filter(|map| map.optional != Some(true))?;
        let files = configuration::projections(namespace, volume).first()?.files(snapshot)?;
        let says = format!("mounts subPath {path}, which ConfigMap {} lacks", text(at!(map.name)));
        let finding = Finding::failing(Reason::SubPathNotFound, says)
            .details([format!(
                "{} becomes an empty directory; the files are: {}",
                mount.mount_path,
                abridged(&files)
            )])
            .record(|evidence| evidence.path = Some(mount.mount_path.clone()))
            .remedy("set subPath to one of the files");
        (!files.iter().any(|file| file.starts_with(path.as_str()) && is_whole(file, path.len())))
            .then_some(finding)
    })
}

/// Whether the first bytes of a path are whole segments.
fn is_whole(path: &str, length: usize) -> bool {
    matches!(path.as_bytes().get(length), None | Some(b'/'))
}

/// `$(NAME)` stays as it is if NAME is defined further down.
fn unexpanded(container: &Container) -> Option<Finding> {
    // An import may define the name too.
    let variables = items(at!(container.env).filter(|_| container.env_from.is_none())).as_slice();
    let variables = &variables[..variables.len().min(4 * MAX_REFERENCES)];
    variables.iter().enumerate().find_map(|(index, variable)| {
        let value = text(at!(variable.value));
        let later = variables[index + 1..].iter().find(|later| {
            value.contains(&format!("$({})", later.name))
                && !value.contains("$$(")
                && variables[..index].iter().all(|earlier| earlier.name != later.name)
        })?;
        let says = format!(
            "does not expand $({}) in variable {} of container {}: it is defined later",
            later.name, variable.name, container.name
        );
        let remedy = format!("move {} above {} in env", later.name, variable.name);
        Some(Finding::failing(Reason::VariableNotExpanded, says).remedy(remedy))
    })
}
