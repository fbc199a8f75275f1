//! Aggregated APIs.

use api::openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use api::types::core::v1::Service;
use component_rules::typed::{at, condition, text, text_or};

use super::service;
use crate::command::Script;
use crate::finding::Finding;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::snapshot::{Read, Snapshot};

pub(super) fn explain(snapshot: &Snapshot, api: &APIService) -> Read<Finding> {
    let Some(failed) = condition!(api, "Available").filter(|available| available.status != "True") else {
        return Ok(Finding::healthy("is Available"));
    };
    let backend = at!(api.spec.service).and_then(|backend| {
        snapshot.get::<Service>(text(at!(backend.namespace)), text(at!(backend.name))).ok().flatten()
    });
    let reason = text_or(at!(failed.reason), "Unavailable");
    Ok(Finding::failing(
        Reason::reported(reason),
        format!(
            "is unavailable, which breaks discovery and Namespace deletion: {}",
            text(at!(failed.message))
        ),
    )
    .remedy("repair its server, or delete the APIService if the add-on was removed")
    .choice(Script::delete(&api.reference()))
    .because(backend.map(|backend| service::needed(snapshot, backend)))
    .once_overdue(reason == "ServiceNotFound" || snapshot.is_past_grace(&api.metadata)))
}
