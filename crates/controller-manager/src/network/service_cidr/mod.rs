//! The ServiceCIDR controller: readiness, and a finalizer while IPAddresses use the CIDR (upstream:
//! `pkg/controller/servicecidrs`).

mod plan;

use std::sync::Arc;

use api::ObjectKey;
use api::types::networking::v1::{IPAddress, ServiceCIDR};
use client::Informer;
use reconcile::{Controller, Plan, Reconciler, SyncContext};

use crate::context::Context;

/// The controller's informers.
pub struct ServiceCidrs {
    ranges: Arc<Informer<ServiceCIDR>>,
    addresses: Arc<Informer<IPAddress>>,
}

/// The input of a plan.
pub struct Observed {
    range: Arc<ServiceCIDR>,
    all: Vec<Arc<ServiceCIDR>>,
    /// Empty unless the range is to go.
    addresses: Vec<Arc<IPAddress>>,
}

/// Builds the controller.
pub fn start(context: &Context) -> Controller {
    let (ranges, addresses) = (context.caches.service_cidrs(), context.caches.ip_addresses());
    let (by_range, by_address) = (Arc::clone(&ranges), Arc::clone(&ranges));
    let keys = |ranges: &Informer<ServiceCIDR>| {
        ranges.list().iter().map(|range| ObjectKey::of(&**range)).collect::<Vec<_>>()
    };
    Controller::new(ServiceCidrs { ranges: Arc::clone(&ranges), addresses: Arc::clone(&addresses) }, 5)
        .mapped(&ranges, move |_| keys(&by_range))
        .mapped(&addresses, move |change| {
            // A new address may keep a range that was about to go.
            let is_news = change.old.is_none() || change.new.is_none();
            let mut ranges = if is_news { by_address.list() } else { Vec::new() };
            ranges.retain(|range| range.metadata.deletion_timestamp.is_some());
            ranges.iter().map(|range| ObjectKey::of(&**range)).collect()
        })
}

impl Reconciler for ServiceCidrs {
    const NAME: &'static str = "service-cidr";
    const SOURCE: &'static str = "service-cidr-controller";
    type Observed = Observed;

    fn observe(&self, key: &ObjectKey) -> Option<Observed> {
        let range = self.ranges.get_key(key)?;
        let goes = range.metadata.deletion_timestamp.is_some();
        let addresses = if goes { self.addresses.list() } else { Vec::new() };
        Some(Observed { range, all: self.ranges.list(), addresses })
    }

    fn plan(&self, observed: &Observed, sync_context: &SyncContext) -> Plan {
        plan::plan(observed, sync_context)
    }
}
