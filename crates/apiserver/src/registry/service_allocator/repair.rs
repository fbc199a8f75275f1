//! Restores the `IPAddress` of a Service's ClusterIP, without which another Service could be given
//! the same address. Allocations are transactional, so only a client's delete makes one go missing.

use std::sync::Arc;
use std::time::Duration;

use daemon::{Shutdown, tasks};
use store::{Compare, Operation, Store, StoreError, Txn};

use super::{ServiceAllocator, address_key, holdings};
use crate::storage::stored::Stored;
use crate::storage::watch_cache::{self, ChangeKind, Selected, Transition};

const RETRY: Duration = Duration::from_secs(1);

impl ServiceAllocator {
    /// Checks every Service once, and then the owner of each `IPAddress` that is deleted.
    pub(crate) fn start_repair(self, store: Arc<dyn Store>, shutdown: Shutdown) {
        tasks::spawn("service-ip-repair", async move {
            tokio::select! {
                () = shutdown.begun() => {}
                () = self.repair_continually(&*store) => {}
            }
        });
    }

    async fn repair_continually(&self, store: &dyn Store) {
        let addresses = self.cache.resource("networking.k8s.io", "ipaddresses");
        let services = self.cache.resource("", "services");
        let mut changed = addresses.changed();
        let mut checked: Option<u64> = None;
        loop {
            changed.mark_unchanged();
            // Within one batch the cache may show an address gone and its Service not yet.
            let revision = addresses.newest_revision();
            self.cache.reached(revision).await;
            let changes =
                checked.and_then(|from| addresses.since(from, &Selected::default(), usize::MAX).ok());
            let owner = |change: &Transition| {
                let address = change.object.object().ok()?;
                let namespace = address.text(&["spec", "parentRef", "namespace"]);
                services.get(namespace, address.text(&["spec", "parentRef", "name"]))
            };
            let suspects: Vec<Arc<Stored>> = match changes {
                Some((changes, _)) => changes
                    .iter()
                    .filter(|change| change.kind == ChangeKind::Deleted)
                    .filter_map(owner)
                    .collect(),
                None => services.all(),
            };
            match self.repair(store, &suspects).await {
                Ok(true) => {
                    checked = Some(revision);
                    if changed.changed().await.is_err() {
                        return;
                    }
                    continue;
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "cannot restore an IPAddress"),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Returns false if a Service or an address changed meanwhile.
    async fn repair(&self, store: &dyn Store, services: &[Arc<Stored>]) -> Result<bool, StoreError> {
        let mut is_complete = true;
        for stored in services {
            let Ok(service) = stored.object() else { continue };
            for ip in holdings(&service).0 {
                if self.is_used(&ip) {
                    continue;
                }
                let service_key = watch_cache::key("", "services", service.namespace(), service.name());
                let txn = Txn {
                    compare: vec![
                        Compare::unchanged(service_key, stored.revision),
                        Compare::absent(address_key(&ip)),
                    ],
                    success: vec![Operation::put(address_key(&ip), self.address_object(&service, &ip))],
                    failure: Vec::new(),
                };
                is_complete &= store.txn(txn).await?.succeeded;
            }
        }
        Ok(is_complete)
    }
}
