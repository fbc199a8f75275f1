//! Control plane components, seen through their Leases, and aggregated APIs.

use api::metav1::Time;
use api::openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use api::types::coordination::v1::Lease;
use api::types::core::v1::Service;
use component_rules::typed::{at, condition, number, text, text_or};

use super::cluster;
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::Kind as _;
use crate::snapshot::{GRACE, Read, Snapshot};

pub(crate) const SCHEDULER: &str = "kube-scheduler";
pub(crate) const CONTROLLER_MANAGER: &str = "kube-controller-manager";

/// The leader election Lease of a component.
pub(crate) fn leader(component: &str) -> Link {
    Link::to::<Lease>("kube-system", component)
}

pub(super) fn lease(snapshot: &Snapshot, lease: &Lease) -> Read<Finding> {
    let (name, renewed) = (lease.name(), at!(lease.spec.renew_time).map(|time| Time(time.0)));
    let Some(renewed) = renewed else { return Ok(Finding::healthy("has never been held")) };
    if snapshot.age(Some(&renewed)) <= number(at!(lease.spec.lease_duration_seconds)).max(GRACE) {
        return Ok(Finding::healthy(format!(
            "is held by {}",
            text_or(at!(lease.spec.holder_identity), "nobody")
        )));
    }
    let says = format!("was last renewed at {}", api::time::format(renewed.0));
    Ok(match name {
        SCHEDULER | CONTROLLER_MANAGER => Finding::failing(
            "LeaseExpired",
            format!("{says}: no {name} is running"),
        )
        .remedy(format!(
            "on a control plane host, run: systemctl restart {name}. If it is running, compare the clocks"
        ))
        .because(cluster::blocking_disks(snapshot)),
        _ => Finding::failing("LeaseExpired", says).remedy("check the program that holds it"),
    })
}

pub(super) fn api_service(snapshot: &Snapshot, api: &APIService) -> Read<Finding> {
    let Some(failed) = condition!(api, "Available").filter(|available| available.status != "True") else {
        return Ok(Finding::healthy("is Available"));
    };
    let backend = at!(api.spec.service)
        .map(|service| Link::to::<Service>(text(at!(service.namespace)), text(at!(service.name))));
    let reason = text_or(at!(failed.reason), "Unavailable");
    Ok(Finding::failing(
        reason,
        format!(
            "is unavailable, which breaks discovery and Namespace deletion: {}",
            text(at!(failed.message))
        ),
    )
    .remedy("repair its server, or delete the APIService if the add-on was removed")
    .choice(kubectl!("", "delete", api.reference()))
    .because(backend)
    .once_overdue(reason == "ServiceNotFound" || snapshot.is_past_grace(&api.metadata)))
}
