//! Control plane components, seen through their Leases.

use api::metav1::Time;
use api::types::coordination::v1::Lease;
use component_rules::typed::{at, number, text_or};

use super::cluster;
use crate::finding::{Finding, Link};
use crate::object_ref::Kind as _;
use crate::reason::Reason;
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
            Reason::LeaseExpired,
            format!("{says}: no {name} is running"),
        )
        .remedy(format!(
            "on a control plane host, run: systemctl restart {name}. If it is running, compare the clocks"
        ))
        .because(cluster::blocking_disks(snapshot)),
        _ => Finding::failing(Reason::LeaseExpired, says).remedy("check the program that holds it"),
    })
}
