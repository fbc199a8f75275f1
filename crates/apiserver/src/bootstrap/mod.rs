//! Bootstrap objects of every cluster: system Namespaces, RBAC, PriorityClasses and the `kubernetes`
//! Service.
//!
//! Everything is created if it is absent. [`roles`] completes those that are there;
//! [`extension`] tells extension API servers whom to believe.

mod extension;
pub(crate) mod flow_control;
mod handover;
pub(crate) mod legacy_token_tracking;
mod roles;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use api::{Object, Reason, Status};
use daemon::{Shutdown, tasks};
use http::HeaderValue;
use ipnet::IpNet;
use resources::Part;
use serde_json::{Value, json};

use crate::admission::startup::with_built_in_plugins_only;
use crate::options::EndpointReconciler;
use crate::registry::{CreateOptions, FieldValidation, MediaType, UpdateOptions};
use crate::request::{Address, Caller, Target};
use crate::service::{ApiService, Body};
use crate::storage::watch_cache::{Selected, WatchCache};

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
const PRIORITY_CLASSES: [(&str, i64, &str); 2] = [
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
];
/// The namespace of services that the control planes serve, and the annotation that says so: their
/// endpoints are the control planes that live.
const ON_CONTROL_PLANES: (&str, &str) = ("kube-system", "corten.dev/on-control-planes");
/// How often the API server's endpoints are looked after.
const ENDPOINTS_EVERY: Duration = Duration::from_secs(10);

/// Where the API server is reached from inside the cluster.
#[derive(Clone)]
pub struct Endpoint {
    /// The ranges of service addresses.
    pub ranges: Vec<IpNet>,
    /// The service's address.
    pub service: IpAddr,
    /// The servers' port.
    pub port: u16,
    /// All API servers that work, if it is this one that publishes them.
    pub servers: Servers,
}

/// Tells where the API servers are; nothing if another server looks after that.
pub type Servers = Arc<dyn Fn() -> Option<Vec<IpAddr>> + Send + Sync>;

pub(crate) use extension::Authentication;

/// Makes what is missing, then looks after the API server's endpoints.
///
/// # Errors
/// What cannot be made, and why.
pub(crate) async fn run(
    api_service: &Arc<ApiService>,
    endpoint: Endpoint,
    reconciler: EndpointReconciler,
    mut authentication: Authentication,
    shutdown: Shutdown,
) -> anyhow::Result<()> {
    let created = create_objects(api_service, &endpoint, reconciler, &authentication).await;
    let mut is_complete = or_later(api_service, created)?;
    let api_service = Arc::clone(api_service);
    tasks::spawn("own-endpoints", async move {
        loop {
            tokio::select! {
                () = shutdown.begun() => return,
                () = tokio::time::sleep(ENDPOINTS_EVERY) => {}
            }
            if !is_complete {
                let creating = create_objects(&api_service, &endpoint, reconciler, &authentication);
                let created = with_built_in_plugins_only(creating).await;
                is_complete = created.inspect_err(log_postponed).is_ok();
            } else if let Err(error) = publish_endpoints(&api_service, &endpoint, reconciler).await {
                tracing::warn!(error = format!("{error:#}"), "cannot publish the API server's endpoints");
            }
            if let Err(error) = with_built_in_plugins_only(authentication.refresh(&api_service)).await {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "cannot publish the CAs for extension API servers"
                );
            }
            if let Err(error) = handover::reconcile(&api_service).await {
                tracing::warn!(error = format!("{error:#}"), "cannot hand a Service over to its Pods");
            }
        }
    });
    Ok(())
}

/// The ID by which nodes [know their cluster](client::cluster_id): the UID of an object that every release has
/// created, that nobody can delete, and that a migration does not replace.
pub(crate) async fn cluster_id(cache: &WatchCache) -> anyhow::Result<Option<HeaderValue>> {
    let find = || cache.resource("scheduling.k8s.io", "priorityclasses").get("", "system-cluster-critical");
    if find().is_none() {
        cache.refreshed().await.context("cannot read the cluster ID")?;
    }
    Ok(find().and_then(|class| HeaderValue::from_str(class.uid()).ok()))
}

async fn create_objects(
    api_service: &ApiService,
    endpoint: &Endpoint,
    reconciler: EndpointReconciler,
    authentication: &Authentication,
) -> anyhow::Result<()> {
    for name in NAMESPACES {
        ensure(api_service, "", "namespaces", "", &json!({"metadata": {"name": name}})).await?;
    }
    roles::ensure(api_service).await?;
    authentication.publish(api_service).await?;
    for (name, value, text) in PRIORITY_CLASSES {
        let class = json!({"metadata": {"name": name}, "value": value, "description": text});
        ensure(api_service, "scheduling.k8s.io", "priorityclasses", "", &class).await?;
    }
    ensure_ranges(api_service, &endpoint.ranges).await?;
    ensure(api_service, "", "services", "default", &own_service(endpoint)).await?;
    publish_endpoints(api_service, endpoint, reconciler).await?;
    legacy_token_tracking::ensure(api_service).await
}

/// Whether writes of the start have succeeded. If the store failed them, as on a full disk, an existing cluster
/// still serves reads, and the caller repeats them later.
fn or_later(api_service: &ApiService, written: anyhow::Result<()>) -> anyhow::Result<bool> {
    let Err(error) = written else { return Ok(true) };
    let is_of_store = error.downcast_ref::<Status>().is_some_and(|status| status.code >= 500);
    let services = api_service.registry().cache().resource("", "services");
    if !is_of_store || services.get("default", "kubernetes").is_none() {
        return Err(error);
    }
    log_postponed(&error);
    Ok(false)
}

fn log_postponed(error: &anyhow::Error) {
    tracing::warn!(error = format!("{error:#}"), "cannot update the cluster's bootstrap objects; will retry");
}

/// Makes an object if it is absent.
///
/// # Errors
/// It cannot be made.
pub(crate) async fn ensure(
    api_service: &ApiService,
    group: &str,
    resource: &str,
    namespace: &str,
    object: &Value,
) -> anyhow::Result<()> {
    let objects = api_service.registry().cache().resource(group, resource);
    if objects.get(namespace, name_of(object)).is_some() {
        return Ok(());
    }
    match create(api_service, group, resource, namespace, object).await {
        Ok(()) => Ok(()),
        Err(status) if status.reason == Reason::AlreadyExists => Ok(()),
        // A service that is there holds its address.
        Err(status) if status.reason == Reason::Invalid && resource == "services" => {
            let found = objects.get(namespace, name_of(object));
            found.map(drop).ok_or(status).context("cannot create the Service default/kubernetes")
        }
        Err(status) => Err(status).with_context(|| format!("cannot create {resource} {:?}", name_of(object))),
    }
}

/// Shows the ranges of service addresses as an object, which is ready.
async fn ensure_ranges(api_service: &ApiService, ranges: &[IpNet]) -> anyhow::Result<()> {
    const NAME: &str = "kubernetes";
    let ranges: Vec<String> = ranges.iter().map(ToString::to_string).collect();
    let object = json!({"metadata": {"name": NAME}, "spec": {"cidrs": ranges}});
    ensure(api_service, "networking.k8s.io", "servicecidrs", "", &object).await?;
    let registry = api_service.registry();
    let kind = registry.kinds().find("networking.k8s.io", "v1", "servicecidrs");
    let kind = kind.context("the ServiceCIDR kind is not served")?;
    let address = Address { kind, namespace: String::new(), name: NAME.to_owned() };
    // A cluster may go from single-stack to dual-stack; every other change is invalid.
    let add_family = |current: &Object| {
        let mut new = current.clone();
        if current.at(&["spec", "cidrs"]) == Some(&json!([ranges.first()])) {
            new.set_at(&["spec", "cidrs"], ranges.clone());
        }
        Ok((new, Vec::new()))
    };
    registry
        .change(&Caller::server(), &address, Part::Main, &UpdateOptions::default(), &add_family)
        .await
        .with_context(|| format!("cannot add an IP family to servicecidrs {NAME:?}"))?;
    let now = api::time::format(registry.clock().now());
    let transform = |current: &Object| {
        let mut new = current.clone();
        let conditions = current.at(&["status", "conditions"]).and_then(Value::as_array);
        if conditions.is_none_or(|all| all.iter().all(|one| one["type"] != "Ready")) {
            let ready = json!({"type": "Ready", "status": "True", "reason": "", "lastTransitionTime": now,
                "message": "Kubernetes default Service CIDR is ready"});
            new.set_at(&["status", "conditions"], vec![ready]);
        }
        Ok((new, Vec::new()))
    };
    let options = UpdateOptions::default();
    let changed = registry.change(&Caller::server(), &address, Part::Status, &options, &transform).await;
    changed.map(drop).with_context(|| format!("cannot set the status of servicecidrs {NAME:?}"))
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

async fn create(
    api_service: &ApiService,
    group: &str,
    resource: &str,
    namespace: &str,
    object: &Value,
) -> Result<(), Status> {
    let body = object.to_string();
    let version = api_service
        .registry()
        .kinds()
        .all()
        .iter()
        .find(|kind| kind.group == group && kind.resource == resource)
        .map(|kind| kind.version.clone())
        .ok_or_else(Status::no_such_resource)?;
    let target = Target {
        group: group.to_owned(),
        version,
        resource: resource.to_owned(),
        namespace: namespace.to_owned(),
        ..Target::default()
    };
    let body = Body { media: MediaType::Json, bytes: body.as_bytes(), validation: FieldValidation::Strict };
    api_service.create(&Caller::server(), &target, body, false).await.map(drop)
}

fn own_service(endpoint: &Endpoint) -> Value {
    json!({
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {
            "type": "ClusterIP", "clusterIP": endpoint.service.to_string(), "sessionAffinity": "None",
            "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": endpoint.port}],
        },
    })
}

/// The endpoints of the `kubernetes` service are the API servers.
async fn publish_endpoints(
    api_service: &ApiService,
    endpoint: &Endpoint,
    reconciler: EndpointReconciler,
) -> anyhow::Result<()> {
    let Some(servers) = (endpoint.servers)() else { return Ok(()) };
    let family = if servers.iter().all(IpAddr::is_ipv4) { "IPv4" } else { "IPv6" };
    let ready = |address: &IpAddr| json!({"addresses": [address.to_string()], "conditions": {"ready": true}});
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": {"kubernetes.io/service-name": "kubernetes"}},
        "addressType": family,
        "endpoints": servers.iter().map(ready).collect::<Vec<_>>(),
        "ports": [{"name": "https", "port": endpoint.port, "protocol": "TCP"}],
    });
    let endpoints = json!({
        "apiVersion": "v1", "kind": "Endpoints",
        "metadata": {"name": "kubernetes", "namespace": "default", "labels": {"endpointslice.kubernetes.io/skip-mirror": "true"}},
        "subsets": [{
            "addresses": servers.iter().map(|address| json!({"ip": address.to_string()})).collect::<Vec<_>>(),
            "ports": [{"name": "https", "port": endpoint.port, "protocol": "TCP"}],
        }],
    });
    if reconciler == EndpointReconciler::Lease {
        publish(api_service, "discovery.k8s.io", "endpointslices", slice).await?;
        publish(api_service, "", "endpoints", endpoints).await?;
    }
    for slice in slices_on_control_planes(api_service, &servers, family)? {
        publish(api_service, "discovery.k8s.io", "endpointslices", slice).await?;
    }
    Ok(())
}

/// The endpoints of services that run beside the API servers, such as cluster DNS.
fn slices_on_control_planes(
    api_service: &ApiService,
    servers: &[IpAddr],
    family: &str,
) -> anyhow::Result<Vec<Value>> {
    let (namespace, annotation) = ON_CONTROL_PLANES;
    let selected = Selected { namespace: namespace.to_owned(), ..Selected::default() };
    let mut slices = Vec::new();
    for service in api_service.registry().cache().resource("", "services").list(&selected, 0, None).0 {
        let service = service.object().context("cannot read a service")?;
        if service.at(&["metadata", "annotations", annotation]).is_none() || handover::has_selector(&service)
        {
            continue;
        }
        let ports = service.at(&["spec", "ports"]).and_then(Value::as_array).into_iter().flatten();
        let port = |port: &Value| {
            let target = Some(&port["targetPort"]).filter(|target| target.is_u64()).unwrap_or(&port["port"]);
            json!({"name": port["name"], "protocol": port["protocol"], "port": target})
        };
        let ready =
            |address: &IpAddr| json!({"addresses": [address.to_string()], "conditions": {"ready": true}});
        slices.push(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {
                "name": service.name(), "namespace": namespace,
                "labels": {"kubernetes.io/service-name": service.name()},
            },
            "addressType": family,
            "endpoints": servers.iter().map(ready).collect::<Vec<_>>(),
            "ports": ports.map(port).collect::<Vec<_>>(),
        }));
    }
    Ok(slices)
}

async fn publish(api_service: &ApiService, group: &str, resource: &str, wanted: Value) -> anyhow::Result<()> {
    let kind = api_service.registry().kinds().find(group, "v1", resource).context("not in the catalogue")?;
    let namespace = wanted["metadata"]["namespace"].as_str().unwrap_or_default().to_owned();
    let address = Address { kind, namespace, name: name_of(&wanted).to_owned() };
    let object = Object::from_value(wanted).context("not an object")?;
    let transform = |current: &Object| {
        let mut new = current.clone();
        for field in ["endpoints", "ports", "subsets"] {
            if let Some(value) = object.get(field) {
                new.set(field, value.clone());
            }
        }
        Ok((new, Vec::new()))
    };
    let options = UpdateOptions::default();
    let changed = api_service
        .registry()
        .change(&Caller::server(), &address, resources::Part::Main, &options, &transform)
        .await;
    match changed {
        Ok(_) => Ok(()),
        Err(status) if status.reason == Reason::NotFound => {
            let options = CreateOptions::default();
            let created = api_service
                .registry()
                .create(&Caller::server(), address, object.clone(), &options, Vec::new())
                .await;
            created.map(drop).with_context(|| format!("cannot create {resource} of the API server"))
        }
        Err(status) => Err(status).with_context(|| format!("cannot update {resource} of the API server")),
    }
}
