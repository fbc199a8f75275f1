//! The `Available` condition and the discovery of APIServices.

use std::sync::Arc;
use std::time::Duration;

use api::{Object, Reason, Status};
use daemon::metrics::Gauges;
use daemon::{Shutdown, tasks};
use resources::Part;
use serde_json::{Value, json};

use super::{Aggregation, GROUP, GROUPS, RESOURCE, Remote, USER, discovery, local};
use crate::egress::{Destination, EgressTarget};
use crate::filters::authn::MASTERS;
use crate::registry::{FieldManagement, UpdateOptions};
use crate::request::{Address, Caller};
use crate::service::ApiService;
use crate::storage::watch_cache::Selected;

/// How often everything is looked at, even if nothing changed here.
const LOOK: Duration = Duration::from_secs(30);
/// How soon after changes.
const SOON: Duration = Duration::from_millis(200);
/// How long a server has for the list of its resources.
const ANSWER: Duration = Duration::from_secs(5);

const JSON: &str = "application/json";
/// Whom the server asks as when it asks for itself.
const SELF: [(&str, &str); 2] = [(USER, "system:kube-aggregator"), (GROUPS, MASTERS)];

static UNAVAILABLE: Gauges<1> =
    Gauges::new("aggregator_unavailable_apiservice", "Whether an APIService is unavailable", ["name"]);
/// A gauge by type, because the text format allows one type per name and counters drop `_total` from theirs.
static OUTAGES: Gauges<2> = Gauges::new(
    "aggregator_unavailable_apiservice_total",
    "Times that an APIService became unavailable",
    ["name", "reason"],
);

/// A condition's status, reason and message.
type Verdict = (bool, &'static str, String);

/// Registers what is served here and looks after all API services from then on.
pub(crate) fn start(aggregation: &Arc<Aggregation>, api_service: &Arc<ApiService>, shutdown: Shutdown) {
    let (aggregation, api_service) = (Arc::clone(aggregation), Arc::clone(api_service));
    tasks::spawn("api-services", async move {
        let cache = api_service.registry().cache();
        let follow = |group: &str, resource: &str| cache.resource(group, resource).changed();
        let mut services = follow("", "services");
        let mut slices = follow("discovery.k8s.io", "endpointslices");
        let mut own = follow(GROUP, RESOURCE);
        let mut definitions = follow("apiextensions.k8s.io", "customresourcedefinitions");
        loop {
            for changed in [&mut services, &mut slices, &mut own, &mut definitions] {
                changed.mark_unchanged();
            }
            if let Err(error) = local::register(&api_service).await {
                tracing::warn!(%error, "cannot register the local APIServices");
            }
            // A panic is logged, and the next round tries again.
            let _ = daemon::panics::contain_future("api-services", aggregation.look(&api_service)).await;
            tokio::select! {
                () = shutdown.begun() => return,
                _ = services.changed(), if aggregation.has_remotes() => {}
                _ = slices.changed(), if aggregation.has_remotes() => {}
                _ = own.changed() => {}
                _ = definitions.changed() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
            // Changes come in groups.
            tokio::time::sleep(SOON).await;
        }
    });
}

impl Aggregation {
    fn has_remotes(&self) -> bool {
        !self.remotes().is_empty()
    }

    /// Looks at every API service once.
    async fn look(&self, api_service: &Arc<ApiService>) {
        let (found, _) = self.cache.resource(GROUP, RESOURCE).list(&Selected::default(), 0, None);
        let mut availability = Vec::new();
        for service in found.iter().filter_map(|stored| stored.object().ok()) {
            let verdict = match Remote::read(&service) {
                None => (true, "Local", "Local APIServices are always available".to_owned()),
                Some(remote) => self.judge(&remote).await,
            };
            if !verdict.0 && UNAVAILABLE.with([service.name()]).get() == 0 {
                OUTAGES.with([service.name(), verdict.1]).inc();
            }
            availability.push((service.name().to_owned(), verdict.0));
            if let Err(error) = tell(api_service, &service, &verdict).await {
                tracing::warn!(name = service.name(), %error, "cannot check the availability of an APIService");
            }
        }
        UNAVAILABLE.clear();
        for (name, is_available) in availability {
            UNAVAILABLE.with([&name]).set((!is_available).into());
        }
        let remotes = self.remotes();
        self.said.write().retain(|name, _| remotes.iter().any(|remote| remote.name == *name));
    }

    async fn judge(&self, remote: &Remote) -> Verdict {
        let failed = |verdict: Verdict, resources| {
            self.remember(remote, resources, None);
            verdict
        };
        let to = match &remote.to {
            Ok(to) => to,
            Err(why) => return failed((false, "ServiceNotFound", why.clone()), None),
        };
        if let EgressTarget::Service { namespace, name, port } = &to.place
            && let Err(verdict) = self.judge_service(namespace, name, *port)
        {
            return failed(verdict, None);
        }
        let path = format!("/apis/{}/{}", remote.group, remote.version);
        // As upstream, discovery does not depend on availability.
        let (list, aggregated) = tokio::join!(
            self.ask(to, remote, &path, None),
            self.ask(to, remote, "/apis", Some(discovery::ACCEPT))
        );
        let resources = aggregated.ok().flatten().and_then(|all| discovery::from_aggregated(remote, &all));
        match list {
            Ok(list) => {
                let resources =
                    resources.or_else(|| list.map(|list| discovery::from_resource_list(remote, &list)));
                // A server without a document is as good as others.
                let document = self.ask(to, remote, "/openapi/v2", Some(JSON)).await.ok().flatten();
                self.remember(remote, resources, document);
                (true, "Passed", "all checks passed".to_owned())
            }
            Err(why) => {
                let why = format!("failing or missing response from https://{}{path}: {why}", to.authority());
                failed((false, "FailedDiscoveryCheck", why), resources)
            }
        }
    }

    /// `None` for a successful answer that is not JSON.
    async fn ask(
        &self,
        to: &Destination,
        remote: &Remote,
        path: &str,
        accept: Option<&'static str>,
    ) -> Result<Option<Value>, String> {
        let identity = (self.identity.clone(), remote.trust);
        let headers: Vec<_> = SELF.into_iter().chain(accept.map(|accept| ("Accept", accept))).collect();
        let bytes = self.outward.get(to, path, &headers, identity, ANSWER).await?;
        Ok(serde_json::from_slice(&bytes).ok())
    }

    /// Keeps what a server says; what it said before stays the same value, so that
    /// what was made of it stands.
    fn remember(&self, remote: &Remote, resources: Option<Vec<Value>>, document: Option<Value>) {
        let mut all = self.said.write();
        let said = all.entry(remote.name.clone()).or_default();
        said.is_stale = resources.is_none();
        if let Some(resources) = resources {
            said.resources = resources;
        }
        if said.document.as_deref() != document.as_ref() {
            said.document = document.map(Arc::new);
        }
    }

    /// Whether a service has the port, and somebody behind it.
    fn judge_service(&self, namespace: &str, name: &str, port: u16) -> Result<(), Verdict> {
        let found = self.cache.resource("", "services").get(namespace, name);
        let Some(service) = found.and_then(|found| found.object().ok()) else {
            return Err((
                false,
                "ServiceNotFound",
                format!("service/{name} in {namespace:?} is not present"),
            ));
        };
        if service.text(&["spec", "type"]) == "ExternalName" {
            return Ok(());
        }
        let ports = service.at(&["spec", "ports"]).and_then(Value::as_array);
        let Some(found) = ports.into_iter().flatten().find(|one| one["port"] == port) else {
            let message = format!("service/{name} in {namespace:?} is not listening on port {port}");
            return Err((false, "ServicePortError", message));
        };
        if self.outward.endpoint_slices(namespace, name).is_empty() {
            let message = format!("cannot find endpointslices for service/{name} in {namespace:?}");
            return Err((false, "EndpointsNotFound", message));
        }
        if !self.outward.has_endpoints(namespace, name, port) {
            let port = found["name"].as_str().unwrap_or_default();
            let message = format!(
                "endpointslices for service/{name} in {namespace:?} have no addresses with port name {port:?}"
            );
            return Err((false, "MissingEndpoints", message));
        }
        Ok(())
    }
}

/// Writes a condition where it says something new.
async fn tell(api_service: &Arc<ApiService>, service: &Object, verdict: &Verdict) -> Result<(), Status> {
    let registry = api_service.registry();
    let now = api::time::format(registry.clock().now());
    let wanted = |current: &Object| with_condition(current, verdict, &now);
    if wanted(service).is_none() {
        return Ok(());
    }
    let kind = registry.kinds().find(GROUP, "v1", RESOURCE).ok_or_else(Status::no_such_resource)?;
    let address = Address { kind, namespace: String::new(), name: service.name().to_owned() };
    let transform = |current: &Object| Ok((wanted(current).unwrap_or_else(|| current.clone()), Vec::new()));
    let options = UpdateOptions { owners: FieldManagement::Track, ..UpdateOptions::default() };
    match registry.change(&Caller::server(), &address, Part::Status, &options, &transform).await {
        // It is gone, or will be looked at again.
        Err(status) if matches!(status.reason, Reason::Conflict | Reason::NotFound) => Ok(()),
        other => other.map(drop),
    }
}

/// The object with the condition; nothing if it says so already.
fn with_condition(service: &Object, (is_available, reason, message): &Verdict, now: &str) -> Option<Object> {
    let status = if *is_available { "True" } else { "False" };
    let mut conditions =
        service.at(&["status", "conditions"]).and_then(Value::as_array).cloned().unwrap_or_default();
    let known = conditions.iter().position(|one| one["type"] == "Available");
    let before = known.map(|at| conditions.remove(at));
    let since = before
        .as_ref()
        .filter(|before| before["status"] == status)
        .map_or_else(|| Value::from(now), |before| before["lastTransitionTime"].clone());
    let condition = json!({
        "type": "Available", "status": status, "reason": reason, "message": message, "lastTransitionTime": since,
    });
    if before.as_ref() == Some(&condition) {
        return None;
    }
    conditions.insert(known.unwrap_or(conditions.len()), condition);
    let mut new = service.clone();
    new.set_at(&["status", "conditions"], conditions);
    Some(new)
}
