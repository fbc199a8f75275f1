//! Aggregated API servers: group versions that an `APIService` gives to a service
//! are answered by that service, following `k8s.io/kube-aggregator`.
//!
//! Start reading in [`Aggregation::remote`]. [`proxy`] passes requests on,
//! [`availability`] keeps the conditions of API services and what their servers
//! say of themselves, [`local`] registers what this server serves.

mod availability;
mod discovery;
mod local;
pub(crate) mod priority;
mod proxy;

use std::collections::HashMap;
use std::sync::Arc;

use api::Object;
use client::Material;
use parking_lot::{Mutex, RwLock};
use serde_json::{Value, json};

use crate::egress::{Destination, EgressClient, Trust};
use crate::storage::watch_cache::{Selected, WatchCache};

pub(crate) use availability::start;
pub(crate) use local::register as register_local;

/// The headers that say who asks.
pub(crate) const USER: &str = "X-Remote-User";
pub(crate) const UID: &str = "X-Remote-Uid";
pub(crate) const GROUPS: &str = "X-Remote-Group";
/// What the names of headers with further facts begin with.
pub(crate) const EXTRA: &str = "X-Remote-Extra-";

const GROUP: &str = "apiregistration.k8s.io";
const RESOURCE: &str = "apiservices";

/// The API services that are somebody else's.
pub(crate) struct Aggregation {
    cache: Arc<WatchCache>,
    outward: Arc<EgressClient>,
    /// With what this server proves to others that it may speak for its users.
    identity: Option<(Material, Material)>,
    /// The revision of the last change that was read, and what it gave.
    known: Mutex<(u64, Arc<Vec<Arc<Remote>>>)>,
    /// What servers said last, by name of their API service.
    said: RwLock<HashMap<String, Said>>,
}

/// What a server says of a group version.
#[derive(Default)]
struct Said {
    /// Its resources in the form of aggregated discovery.
    resources: Vec<Value>,
    /// Whether the last request for them failed.
    is_stale: bool,
    /// Its OpenAPI v2 document, where it has one.
    document: Option<Arc<Value>>,
}

/// A group version that another server answers.
#[derive(Debug)]
pub(crate) struct Remote {
    /// The API service's name.
    pub(crate) name: String,
    pub(crate) group: String,
    pub(crate) version: String,
    /// Where it is, or why that cannot be read.
    to: Result<Destination, String>,
    trust: Trust,
    /// Higher ones come first.
    priorities: (i64, i64),
    pub(crate) is_available: bool,
}

impl Remote {
    fn read(service: &Object) -> Option<Self> {
        let spec = service.get("spec")?;
        if !spec["service"].is_object() {
            return None;
        }
        let text = |field: &str| spec[field].as_str().unwrap_or_default().to_owned();
        let config = json!({"service": spec["service"], "caBundle": spec["caBundle"]});
        let conditions = service.at(&["status", "conditions"]).and_then(Value::as_array);
        let is_available =
            conditions.into_iter().flatten().any(|one| one["type"] == "Available" && one["status"] == "True");
        Some(Self {
            name: service.name().to_owned(),
            group: text("group"),
            version: text("version"),
            to: Destination::read(&config, ""),
            trust: if spec["insecureSkipTLSVerify"] == true { Trust::Anybody } else { Trust::Verified },
            priorities: (
                spec["groupPriorityMinimum"].as_i64().unwrap_or_default(),
                spec["versionPriority"].as_i64().unwrap_or_default(),
            ),
            is_available,
        })
    }
}

impl Aggregation {
    pub(crate) fn new(
        cache: Arc<WatchCache>,
        outward: Arc<EgressClient>,
        identity: Option<(Material, Material)>,
    ) -> Self {
        Self { cache, outward, identity, known: Mutex::default(), said: RwLock::default() }
    }

    /// The group versions of others, the most important first.
    pub(crate) fn remotes(&self) -> Arc<Vec<Arc<Remote>>> {
        let resource = self.cache.resource(GROUP, RESOURCE);
        let last = resource.newest_revision();
        let mut known = self.known.lock();
        if known.0 != last {
            let (found, _) = resource.list(&Selected::default(), 0, None);
            let objects = found.iter().filter_map(|stored| stored.object().ok());
            let mut all: Vec<_> = objects.filter_map(|one| Remote::read(&one)).map(Arc::new).collect();
            all.sort_by_key(|remote| std::cmp::Reverse(remote.priorities));
            *known = (last, Arc::new(all));
        }
        Arc::clone(&known.1)
    }

    /// Whoever answers a path, if it is somebody else.
    pub(crate) fn remote(&self, path: &str) -> Option<Arc<Remote>> {
        let path = path.strip_prefix("/openapi/v3").unwrap_or(path);
        let mut parts = path.strip_prefix("/apis/")?.split('/');
        self.serving(parts.next()?, parts.next()?)
    }

    /// Whoever answers a group version, if it is somebody else.
    pub(crate) fn serving(&self, group: &str, version: &str) -> Option<Arc<Remote>> {
        let remotes = self.remotes();
        remotes.iter().find(|remote| remote.group == group && remote.version == version).cloned()
    }

    /// The `APIVersionDiscovery` of a group version, as its server told it last.
    pub(crate) fn discovery(&self, remote: &Remote) -> Value {
        let all = self.said.read();
        let said = all.get(&remote.name);
        let is_current = said.is_some_and(|said| !said.is_stale);
        let resources = said.map_or(&[][..], |said| &said.resources);
        let freshness = if is_current { "Current" } else { "Stale" };
        let mut version = json!({"version": remote.version, "freshness": freshness});
        if !resources.is_empty() {
            version["resources"] = resources.into();
        }
        version
    }

    /// The OpenAPI v2 documents of servers that can be used.
    pub(crate) fn documents(&self) -> Vec<(Arc<Remote>, Arc<Value>)> {
        let (remotes, said) = (self.remotes(), self.said.read());
        let document = |remote: &Arc<Remote>| {
            let document = said.get(&remote.name)?.document.as_ref()?;
            remote.is_available.then(|| (Arc::clone(remote), Arc::clone(document)))
        };
        remotes.iter().filter_map(document).collect()
    }
}
