//! What the server behind a Service says about the errors of its clients.

use std::collections::BTreeSet;

use api::types::core::v1::{Pod, Service};
use component_rules::typed::{at, items};

use super::log_lines::{self, Level, Line};
use super::service;
use crate::finding::Finding;
use crate::object_ref::{Kind as _, rest_path};
use crate::snapshot::{Request, Snapshot};

/// A database says that requests wait for another session, mostly without a level.
pub(super) const LOCK_WAITS: &[&str] =
    &["still waiting for", "holding the lock", "lock wait timeout", "metadata lock", "due to lock timeout"];
const DELAYS: &[&str] = &["slow query", "slow request", "throttl", "overload", "queue is full"];
/// A query plan that reads a whole table.
const FULL_SCANS: &[&str] = &["seq scan on", "filter: (", "collscan", "full_scan: yes"];
/// Seconds for which a line describes the server's present state.
const CURRENT: i64 = 120;
const SHOWN_LINES: usize = 3;

/// A Pod of the Service, and its current complaints, newest first.
pub(super) fn complaints<'a>(snapshot: &'a Snapshot, service: &Service) -> Option<(&'a Pod, Vec<Line>)> {
    let pod: &Pod = service::backends(snapshot, service, 1).ok()?.pop()?;
    let path = format!(
        "{}/log?container={}&timestamps=true&tailLines=100&limitBytes=131072",
        rest_path("v1", pod.namespace(), "pods", pod.name()),
        items(at!(pod.spec.containers)).next()?.name
    );
    let body = snapshot.body(Request::Proxied(path)).ok()?;
    let mut shapes = BTreeSet::new();
    let lines = log_lines::parse(&String::from_utf8_lossy(body)).into_iter().rev().filter(|line| {
        line.time.is_none_or(|time| snapshot.now.as_second() - time.as_second() <= CURRENT)
            && (line.level >= Level::Warning
                || [LOCK_WAITS, DELAYS, FULL_SCANS].into_iter().any(|phrases| line.mentions(phrases)))
            && shapes.insert(line.shape())
    });
    Some((pod, lines.take(SHOWN_LINES).collect()))
}

/// Adds the complaints to a finding.
pub(super) fn quote(snapshot: &Snapshot, service: &Service, mut finding: Finding) -> Finding {
    let lines = complaints(snapshot, service).map(|(_, lines)| lines).unwrap_or_default();
    let quoted =
        lines.iter().rev().map(|line| format!("behind Service {}, {}", service.name(), line.excerpt()));
    let scans = lines.iter().any(|line| line.mentions(&["seq scan on", "collscan", "full_scan: yes"]));
    let note = "that query reads a whole table: an index on the filtered column may be missing";
    finding.evidence.server_log.extend(lines.iter().map(Line::shown));
    finding.details(quoted).details(scans.then_some(note))
}
