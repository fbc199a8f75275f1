//! API discovery for the metadata informer: which resources are served, and a watch for each.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use api::Object;
use client::Client;
use client::reflector::{Watched, reflect};
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::{Kind, KindFeed, MetadataInformer};

const DISCOVERY_PERIOD: Duration = Duration::from_secs(30);
/// The delay after a failure, and before a second look after a change.
const DISCOVERY_RETRY: Duration = Duration::from_secs(2);
/// Batches the changes of many CRDs, and lets the API server install them.
const DEBOUNCE: Duration = Duration::from_millis(250);

/// The content of a discovery document.
#[derive(Clone, Debug, Default)]
pub(crate) struct Discovery {
    /// Each resource in the first version of its group that has it.
    pub(crate) kinds: Vec<Arc<Kind>>,
    /// The groups and versions whose resources are unknown, because their APIService is down.
    pub(crate) unavailable: Vec<(String, String)>,
    /// The group, resource and version of each resource in its further versions.
    pub(crate) other_versions: Vec<(String, String, String)>,
}

/// The parts of `apidiscovery.k8s.io/v2` that are read.
#[derive(Deserialize)]
struct GroupList {
    items: Vec<Group>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Group {
    metadata: api::metav1::ObjectMeta,
    versions: Vec<Version>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Version {
    version: String,
    freshness: String,
    resources: Vec<Resource>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Resource {
    resource: String,
    response_kind: Option<ResponseKind>,
    scope: String,
    verbs: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResponseKind {
    kind: Option<String>,
}

impl Discovery {
    pub(crate) fn parse(document: &Object) -> Result<Self, serde_json::Error> {
        let (mut discovery, mut seen) = (Self::default(), HashSet::new());
        for Group { metadata, versions } in document.to_typed::<GroupList>()?.items {
            let group = metadata.name.unwrap_or_default();
            for Version { version, freshness, resources } in versions {
                if freshness == "Stale" {
                    discovery.unavailable.push((group.clone(), version));
                    continue;
                }
                let (new, known): (Vec<Resource>, Vec<Resource>) =
                    resources.into_iter().partition(|one| seen.insert((group.clone(), one.resource.clone())));
                let known = known.into_iter().map(|one| (group.clone(), one.resource, version.clone()));
                discovery.other_versions.extend(known);
                discovery.kinds.extend(new.into_iter().map(|one| {
                    Arc::new(Kind {
                        group: group.clone(),
                        version: version.clone(),
                        resource: one.resource,
                        kind: one.response_kind.and_then(|kind| kind.kind).unwrap_or_default(),
                        namespaced: one.scope == "Namespaced",
                        verbs: one.verbs.unwrap_or_default(),
                    })
                }));
            }
        }
        Ok(discovery)
    }

    /// Whether a resource is served in a version.
    pub(super) fn serves(&self, kind: &Kind, version: &str) -> bool {
        kind.version == version
            || self.other_versions.iter().any(|(group, resource, other)| {
                *group == kind.group && *resource == kind.resource && other == version
            })
    }

    /// Whether the API of a resource is down.
    pub(crate) fn is_unavailable(&self, kind: &Kind) -> bool {
        self.unavailable.iter().any(|(group, version)| *group == kind.group && *version == kind.version)
    }
}

/// A watch, which stops when this is dropped.
struct WatchTask(JoinHandle<()>);

impl Drop for WatchTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs discovery periodically, and when `changed` reports a CRD or an APIService.
pub(super) async fn run(informer: Weak<MetadataInformer>, client: Client, changed: Arc<Notify>) {
    let mut watches: HashMap<Arc<Kind>, WatchTask> = HashMap::new();
    let mut was_notified = false;
    loop {
        let document = tokio::time::timeout(DISCOVERY_PERIOD, client.discover()).await;
        let discovery = match document {
            Ok(Ok(document)) => Discovery::parse(&document).map_err(|error| error.to_string()),
            Ok(Err(status)) => Err(status.to_string()),
            Err(timeout) => Err(timeout.to_string()),
        };
        let Some(strong) = informer.upgrade() else { return };
        let pause = if discovery.is_err() || was_notified { DISCOVERY_RETRY } else { DISCOVERY_PERIOD };
        match discovery {
            Ok(discovery) => {
                let watched = strong.set_discovery(discovery);
                watches.retain(|kind, _| watched.contains(kind));
                for kind in watched {
                    watches.entry(Arc::clone(&kind)).or_insert_with(|| watch(&informer, kind, &client));
                }
            }
            Err(error) => tracing::warn!(error, "API discovery failed"),
        }
        drop(strong);
        was_notified = tokio::time::timeout(pause, changed.notified()).await.is_ok();
        if was_notified {
            tokio::time::sleep(DEBOUNCE).await;
        }
    }
}

fn watch(informer: &Weak<MetadataInformer>, kind: Arc<Kind>, client: &Client) -> WatchTask {
    let watched = Watched { target: kind.target("", ""), labels: String::new(), fields: String::new() };
    let (client, feed) = (client.clone(), KindFeed { inventory: informer.clone(), kind });
    WatchTask(daemon::tasks::spawn("metadata-watch", async move { reflect(&client, &watched, feed).await }))
}
