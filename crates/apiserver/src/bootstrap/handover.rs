//! Hands a Service of the control planes over to Pods once it has a selector.
//!
//! CoreDNS is installed by applying its own `kube-dns` Service over the built-in one. That manifest has no
//! `targetPort`, so the merge keeps the port of the built-in server, on which CoreDNS does not listen.

use anyhow::Context as _;
use api::types::core::v1::{Pod, Service};
use api::{LabelSelector, Object, Reason};
use resources::Part;
use serde_json::Value;

use super::ON_CONTROL_PLANES;
use crate::registry::{DeleteOptions, UpdateOptions};
use crate::request::{Address, Caller};
use crate::service::ApiService;
use crate::storage::watch_cache::Selected;

/// Whether Pods serve the Service.
pub(super) fn has_selector(service: &Object) -> bool {
    service.at(&["spec", "selector"]).and_then(Value::as_object).is_some_and(|labels| !labels.is_empty())
}

/// Advances every handover. The control planes stay endpoints until a selected Pod is ready.
pub(super) async fn reconcile(api_service: &ApiService) -> anyhow::Result<()> {
    let (namespace, annotation) = ON_CONTROL_PLANES;
    let selected = Selected { namespace: namespace.to_owned(), ..Selected::default() };
    let services = api_service.registry().cache().resource("", "services").list(&selected, 0, None).0;
    for service in services {
        let service = service.object().context("cannot read a Service")?;
        if service.annotation(annotation).is_some() && has_selector(&service) {
            hand_over(api_service, &service).await.with_context(|| format!("Service {}", service.name()))?;
        }
    }
    Ok(())
}

async fn hand_over(api_service: &ApiService, service: &Object) -> anyhow::Result<()> {
    let (namespace, annotation) = ON_CONTROL_PLANES;
    let registry = api_service.registry();
    let address = |group: &str, resource: &str| {
        let kind = registry.kinds().find(group, "v1", resource).context("not in the catalogue")?;
        anyhow::Ok(Address { kind, namespace: namespace.to_owned(), name: service.name().to_owned() })
    };
    let pods = selected_pods(api_service, service)?;
    let is_served = pods.iter().any(is_ready);
    if is_served {
        let slice = address("discovery.k8s.io", "endpointslices")?;
        match registry.delete(&Caller::server(), &slice, &DeleteOptions::default()).await {
            Err(status) if status.reason != Reason::NotFound => return Err(status.into()),
            _ => {}
        }
    }
    let declared = container_ports(&pods);
    let transform = |current: &Object| {
        let mut new = current.clone();
        if has_selector(current) {
            reset_target_ports(&mut new, &declared);
            if is_served {
                new.remove_at(&["metadata", "annotations", annotation]);
            }
        }
        Ok((new, Vec::new()))
    };
    let (own, options) = (address("", "services")?, UpdateOptions::default());
    registry.change(&Caller::server(), &own, Part::Main, &options, &transform).await?;
    Ok(())
}

fn selected_pods(api_service: &ApiService, service: &Object) -> anyhow::Result<Vec<Pod>> {
    let selector = service.decode::<Service>()?.spec.and_then(|spec| spec.selector).unwrap_or_default();
    let selected = Selected {
        namespace: service.namespace().to_owned(),
        labels: LabelSelector::from_map(&selector),
        ..Selected::default()
    };
    let pods = api_service.registry().cache().resource("", "pods").list(&selected, 0, None).0;
    pods.iter().map(|pod| anyhow::Ok(pod.object()?.decode::<Pod>()?)).collect()
}

fn container_ports(pods: &[Pod]) -> Vec<i64> {
    let containers = pods.iter().filter_map(|pod| pod.spec.as_ref()).flat_map(|spec| &spec.containers);
    let ports = containers.flat_map(|container| container.ports.iter().flatten());
    ports.map(|port| i64::from(port.container_port)).collect()
}

fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Restores the default `targetPort`, which is `port`, where the Pods declare that and not the current one.
fn reset_target_ports(service: &mut Object, declared: &[i64]) {
    let ports = service.at(&["spec", "ports"]).and_then(Value::as_array);
    let Some(mut ports) = ports.cloned() else { return };
    for port in &mut ports {
        if let (Some(own), Some(target)) = (port["port"].as_i64(), port["targetPort"].as_i64())
            && declared.contains(&own)
            && !declared.contains(&target)
        {
            port["targetPort"] = own.into();
        }
    }
    service.set_at(&["spec", "ports"], ports);
}
