//! Revoked client certificates: follows [`client::revocation`]'s ConfigMap, and closes their connections.

use std::collections::HashSet;
use std::sync::Arc;

use arc_swap::ArcSwap;
use client::revocation::{CONFIG_MAP, NAMESPACE};
use daemon::server::CloseHandle;
use daemon::{Shutdown, tasks};
use parking_lot::Mutex;
use serde_json::Value;

use crate::storage::stored::Stored;
use crate::storage::watch_cache::WatchCache;

/// The two digests by which a certificate can be listed.
pub(super) type Digests = Arc<[String; 2]>;

#[derive(Default)]
pub(crate) struct Revocations {
    revoked: ArcSwap<HashSet<String>>,
    connections: Mutex<Vec<(Digests, CloseHandle)>>,
}

impl Revocations {
    /// Reads the list before it returns, and follows it until shutdown.
    pub(crate) fn start(cache: &WatchCache, shutdown: Shutdown) -> Arc<Self> {
        let maps = cache.resource("", "configmaps");
        let mut changed = maps.changed();
        let revocations = Arc::new(Self::default());
        let (follower, mut revision) = (Arc::clone(&revocations), None);
        let mut refresh = move || {
            let list = maps.get(NAMESPACE, CONFIG_MAP);
            let found = list.as_ref().map(|list| list.revision);
            if std::mem::replace(&mut revision, found) != found {
                follower.replace(list.as_deref());
            }
        };
        refresh();
        tasks::spawn("revocations", async move {
            loop {
                tokio::select! {
                    () = shutdown.begun() => return,
                    Ok(()) = changed.changed() => refresh(),
                }
            }
        });
        revocations
    }

    pub(super) fn contains(&self, digests: &Digests) -> bool {
        let revoked = self.revoked.load();
        digests.iter().any(|digest| revoked.contains(digest))
    }

    /// Call this before the connection's first [`Self::contains`], so that no revocation falls between them.
    pub(super) fn track(&self, digests: &Digests, connection: CloseHandle) {
        let mut connections = self.connections.lock();
        if connections.len() == connections.capacity() {
            connections.retain(|(_, connection)| connection.is_open());
            let open = connections.len();
            connections.reserve(open);
        }
        connections.push((Arc::clone(digests), connection));
    }

    fn replace(&self, list: Option<&Stored>) {
        let list = match list.map(Stored::object).transpose() {
            Ok(list) => list,
            Err(error) => {
                tracing::error!(%error, "cannot read the revoked certificates; keeping the previous list");
                return;
            }
        };
        let data = list.as_ref().and_then(|list| list.get("data")).and_then(Value::as_object);
        self.revoked.store(Arc::new(data.into_iter().flat_map(|data| data.keys().cloned()).collect()));
        for (digests, connection) in self.connections.lock().iter() {
            if self.contains(digests) {
                connection.close();
            }
        }
    }
}
