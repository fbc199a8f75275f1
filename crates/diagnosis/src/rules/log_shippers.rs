//! Containers that read the logs of others, and so print errors that are not their own.

use std::collections::BTreeSet;
use std::path::Path;

use component_rules::typed::{at, is_true, items, text_or};

use super::addresses::addresses;
use super::log_lines::{Level, Line};
use super::template::PodContainer;
use super::{configuration, dependencies};
use crate::object_ref::Kind as _;
use crate::snapshot::Snapshot;

/// The directories of a Node that hold the logs of its containers.
const NODE_LOGS: [&str; 4] =
    ["/var/log", "/var/log/pods", "/var/log/containers", "/var/lib/docker/containers"];

/// Keeps a log shipper's errors and warnings only if they name its ServiceAccount or a host in its settings.
pub(super) fn drop_relayed(snapshot: &Snapshot, container: &PodContainer<'_>, lines: &mut Vec<Line>) {
    if !is_shipper(container) {
        return;
    }
    let pod = container.pod;
    let account = format!(
        "serviceaccount:{}:{}",
        pod.namespace(),
        text_or(at!(pod.spec.service_account_name), "default")
    );
    let is_complaint = |line: &Line| line.level >= Level::Warning;
    let hosts =
        |line: &Line| addresses(&line.text).into_iter().filter(|own| own.is_certain).map(|own| own.host);
    let logged: BTreeSet<String> = lines.iter().filter(|line| is_complaint(line)).flat_map(hosts).collect();
    let own = dependencies::configured(snapshot, container, &logged.iter().map(String::as_str).collect());
    let own: BTreeSet<String> = own.into_iter().map(|(address, _)| address.host).collect();
    lines.retain(|line| {
        !is_complaint(line) || line.text.contains(&account) || hosts(line).any(|host| own.contains(&host))
    });
}

/// Whether it mounts its Node's logs, or a log directory that another container writes.
fn is_shipper(container: &PodContainer<'_>) -> bool {
    let Some(spec) = &container.pod.spec else { return false };
    // The first container is the application, by convention.
    let main = spec.containers.first().filter(|main| main.name != container.spec.name);
    configuration::mounts(spec, container.spec).into_iter().any(|(mount, volume)| {
        let is_node_log = at!(volume.host_path.path)
            .is_some_and(|path| NODE_LOGS.map(Path::new).contains(&Path::new(path)));
        let is_log =
            mount.mount_path.split('/').chain([&*volume.name]).any(|name| matches!(name, "log" | "logs"));
        let is_shared = items(at!(main.volume_mounts)).any(|other| other.name == volume.name);
        is_node_log || (is_log && (is_shared || is_true(at!(mount.read_only))))
    })
}
