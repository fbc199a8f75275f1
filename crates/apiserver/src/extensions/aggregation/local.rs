//! Local APIServices for the group versions that this server serves itself.

use std::sync::Arc;

use api::{LabelSelector, Object, Reason, Status};
use serde_json::json;

use super::{GROUP, RESOURCE};
use crate::registry::{CreateOptions, DeleteOptions};
use crate::request::{Address, Caller};
use crate::service::ApiService;
use crate::storage::watch_cache::Selected;

/// Who looks after an API service: `onstart` for what is built in, `true` for what
/// comes and goes with definitions.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// Served without an APIService, so that metrics-server can create its own and take over.
const METRICS_API: &str = "v1beta1.metrics.k8s.io";

/// Makes what is missing, and takes away what is not served any more.
pub(crate) async fn register(api_service: &Arc<ApiService>) -> Result<(), Status> {
    let registry = api_service.registry();
    let kind = registry.kinds().find(GROUP, "v1", RESOURCE).ok_or_else(Status::no_such_resource)?;
    let known = registry.cache().resource(GROUP, RESOURCE);
    let address =
        |name: &str| Address { kind: Arc::clone(&kind), namespace: String::new(), name: name.to_owned() };
    let mut served: Vec<String> = Vec::new();
    for own in registry.kinds().all() {
        let name = format!("{}.{}", own.version, own.group);
        if served.contains(&name) || name == METRICS_API {
            continue;
        }
        let is_custom = own.strategy.document().is_some();
        served.push(name.clone());
        if known.get("", &name).is_some() {
            continue;
        }
        let (group_priority, version_priority) = super::priority::local(&own.group, &own.version);
        let object = json!({
            "apiVersion": format!("{GROUP}/v1"), "kind": "APIService",
            "metadata": {"name": name, "labels": {MANAGED: if is_custom { "true" } else { "onstart" }}},
            "spec": {
                "group": own.group, "version": own.version,
                "groupPriorityMinimum": group_priority, "versionPriority": version_priority,
            },
        });
        let mut object = Object::from_value(object).map_err(Status::internal)?;
        kind.conform(&mut object).map_err(Status::internal)?;
        let options = CreateOptions::default();
        match registry.create(&Caller::server(), address(&name), object, &options, Vec::new()).await {
            Err(status) if status.reason == Reason::AlreadyExists => {}
            other => drop(other?),
        }
    }
    let labels = LabelSelector::parse(&format!("{MANAGED}=true")).map_err(Status::internal)?;
    let (mut managed, _) = known.list(&Selected { labels, ..Selected::default() }, 0, None);
    // Release 0.1.0 registered it.
    let is_local = |service: Object| {
        service.labels().is_some_and(|labels| labels.contains_key(MANAGED))
            && service.text(&["spec", "service", "name"]).is_empty()
    };
    managed.extend(known.get("", METRICS_API).filter(|stored| stored.object().is_ok_and(is_local)));
    for gone in managed.iter().filter(|one| !served.iter().any(|name| name == one.name())) {
        match registry.delete(&Caller::server(), &address(gone.name()), &DeleteOptions::default()).await {
            Err(status) if status.reason == Reason::NotFound => {}
            other => drop(other?),
        }
    }
    Ok(())
}
