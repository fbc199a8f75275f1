//! Services: selector, endpoints, ports and load balancer.

use std::collections::BTreeSet;

use api::LabelSelector;
use api::types::apps::v1::{DaemonSet, Deployment, StatefulSet};
use api::types::batch::v1::CronJob;
use api::types::core::v1::{Pod, Service};
use api::types::discovery::v1::{Endpoint, EndpointSlice};
use component_rules::typed::{at, entries, is_empty, items, number, text};
use serde_json::json;

use super::control_plane::{CONTROLLER_MANAGER, leader};
use super::missing::service_link;
use super::parse::stable_labels;
use super::selector::{mismatch, unfilled_role};
use super::{MAX_LINKS, network, policy, ports, unstable_pods};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_list::Entry;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{Read, Snapshot};

pub(super) fn explain(snapshot: &Snapshot, service: &Service) -> Read<Finding> {
    if let Some(name) = at!(service.spec.external_name) {
        let target = match name.split('.').collect::<Vec<_>>()[..] {
            [name, namespace, "svc", ..] => Some(service_link(snapshot, namespace, name)),
            _ => None,
        };
        if let Some(Link::Found(object, missing)) = &target
            && missing.reason == Reason::ServiceNotFound
        {
            // The words are those for a client's failed lookup, so that both are one problem.
            let says = format!("is an ExternalName for {name}, which its clients cannot resolve");
            return Ok(Finding::failing(Reason::ExternalNameUnresolved, says)
                .details([format!("{object} does not exist in namespace {}", object.namespace)])
                .details(&missing.details)
                .remedy("correct spec.externalName, or restore that Service")
                .suspect(service.reference(), &["externalName"])
                .suspect(object.clone(), &[]));
        }
        return Ok(Finding::healthy(format!("is an ExternalName for {name}")).because(target));
    }
    let endpoints = ready_endpoints(snapshot, service)?;
    if endpoints.is_empty() {
        return without_endpoints(snapshot, service);
    }
    let finding = Finding::healthy(format!(
        "has {} ready endpoint{}",
        endpoints.len(),
        if endpoints.len() == 1 { "" } else { "s" }
    ));
    let pods =
        backends(snapshot, service, if snapshot.is_small(service.namespace()) { MAX_LINKS } else { 1 })?;
    if let Some(fault) = port_fault(snapshot, service, &pods) {
        return Ok(fault);
    }
    if let Some(conflict) = network::handed_over(service).or_else(|| network::blocked_dns(snapshot, service))
    {
        return Ok(conflict);
    }
    if text(at!(service.spec.type_)) == "LoadBalancer" && is_empty(at!(service.status.load_balancer.ingress))
    {
        return Ok(pending_load_balancer(snapshot, service));
    }
    Ok(match pods.first() {
        Some(pod) => policy::check_ingress(snapshot, service, pod, finding.clone()).unwrap_or(finding),
        None => finding,
    })
}

/// A link to a Service that has a client, for which 0 replicas or an unfilled role are a fault.
pub(super) fn needed(snapshot: &Snapshot, service: &Service) -> Link {
    let selector = LabelSelector::from_map(entries(at!(service.spec.selector)));
    let is_down =
        !selector.is_everything() && ready_endpoints(snapshot, service).is_ok_and(|ready| ready.is_empty());
    match is_down.then(|| selected_workload(snapshot, service.namespace(), &selector)).flatten() {
        Some((workload, Some(0), _)) => scaled_to_zero(workload).about(service.reference()),
        None if is_down && let Some(finding) = unfilled_role(snapshot, service, &selector) => {
            finding.about(service.reference())
        }
        _ => Link::Object(service.reference()),
    }
}

/// The ready endpoints; a dual-stack Pod counts once.
pub(super) fn ready_endpoints<'a>(snapshot: &'a Snapshot, service: &Service) -> Read<Vec<&'a Endpoint>> {
    let slices = snapshot.index::<EndpointSlice>(service.namespace())?.children(service.name()).into_iter();
    let slices = slices
        .filter(|slice| slice.metadata.namespace == service.namespace())
        .flat_map(Entry::decode::<EndpointSlice>);
    let mut seen = BTreeSet::new();
    let ready = slices
        .flat_map(|slice| items(at!(slice.endpoints)))
        .filter(|&endpoint| at!(endpoint.conditions.ready) != Some(&false));
    Ok(ready
        .filter(|&endpoint| seen.insert(at!(endpoint.target_ref.name).or(endpoint.addresses.first())))
        .collect())
}

/// The Pods behind the ready endpoints, one for each controller.
pub(super) fn backends<'a>(snapshot: &'a Snapshot, service: &Service, limit: usize) -> Read<Vec<&'a Pod>> {
    let (pods, mut owners) = (snapshot.index::<Pod>(service.namespace())?, BTreeSet::new());
    let ready = ready_endpoints(snapshot, service)?
        .into_iter()
        .filter_map(|endpoint| pods.named(service.namespace(), at!(endpoint.target_ref.name)?));
    let distinct = ready.filter(|pod| {
        pod.has_condition("Ready") && pod.controller().is_none_or(|owner| owners.insert(&owner.uid))
    });
    distinct.take(limit).map(Entry::decode).collect()
}

fn port_fault(snapshot: &Snapshot, service: &Service, pods: &[&Pod]) -> Option<Finding> {
    // The ports of a headless Service are often placeholders.
    if text(at!(service.spec.cluster_ip)) == "None" {
        return None;
    }
    (0..items(at!(service.spec.ports)).len()).find_map(|index| backend_fault(snapshot, service, index, pods))
}

/// The fault of one Service port in some or all of its Pods.
pub(super) fn backend_fault(
    snapshot: &Snapshot,
    service: &Service,
    index: usize,
    pods: &[&Pod],
) -> Option<Finding> {
    let faults: Vec<_> =
        pods.iter().map(|pod| (*pod, ports::mismatch(snapshot, service, index, pod))).collect();
    let (stray, fault) = faults.iter().find(|(_, fault)| fault.is_some())?;
    let Some((working, _)) = faults.iter().find(|(_, fault)| fault.is_none()) else { return fault.clone() };
    // A Pod without the named port gets no traffic for it.
    let port = ports::target_port(stray, at!(service.spec.ports)?.get(index)?)?;
    let labels = stable_labels(&working.metadata.labels);
    let narrower = Script::set(&service.reference(), "/spec/selector", &json!(labels));
    let finding = Finding::failing(
        Reason::SelectorTooBroad,
        format!("also selects Pod {}, which does not serve port {port}", stray.name()),
    );
    Some(
        finding
            .remedy("narrow the selector, or make that Pod serve the port")
            .choice((labels != stable_labels(&stray.metadata.labels)).then_some(narrower))
            .once_overdue(snapshot.is_focused() || snapshot.is_past_grace(&stray.metadata)),
    )
}

fn without_endpoints(snapshot: &Snapshot, service: &Service) -> Read<Finding> {
    let selector = LabelSelector::from_map(entries(at!(service.spec.selector)));
    if selector.is_everything() {
        return Ok(Finding::failing(Reason::NoEndpoints, "has no selector and no ready endpoints")
            .remedy("set spec.selector, or create an EndpointSlice for it")
            .choice(kubectl!(service.namespace(), "set selector", service.reference(), "<key>=<value>"))
            .suspect(service.reference(), &["selector"])
            .once_overdue(snapshot.is_focused() || snapshot.is_past_grace(&service.metadata)));
    }
    let all = snapshot.entries::<Pod>(service.namespace())?;
    let pods: Vec<&Entry> = all.iter().filter(|pod| selector.matches(&pod.metadata.labels)).collect();
    if let Some(ready) = pods.iter().find(|pod| pod.is_active() && pod.has_condition("Ready")) {
        let waiting = Finding::progressing("has no endpoints yet, though its Pods are ready")
            .because([leader(CONTROLLER_MANAGER)]);
        return Ok(port_fault(snapshot, service, &[ready.decode()?]).unwrap_or(waiting));
    }
    if pods.iter().any(|pod| pod.is_active()) {
        return Ok(Finding::progressing("has no endpoints: none of its Pods is ready")
            .because(unstable_pods(snapshot, &pods)));
    }
    match selected_workload(snapshot, service.namespace(), &selector) {
        Some((workload, Some(0), was_changed)) => {
            // Clients outside the cluster leave no trace, and those inside it lead here by themselves.
            let is_public = matches!(text(at!(service.spec.type_)), "LoadBalancer" | "NodePort");
            return Ok(match was_changed && (is_public || snapshot.is_focused()) {
                true => scaled_to_zero(workload),
                false => Finding::healthy(format!("has no endpoints: {workload} is scaled to 0 replicas")),
            });
        }
        Some((workload, ..)) => {
            let finding = Finding::progressing("has no endpoints: its workload has no Pods");
            return Ok(finding.because([Link::Object(workload)]));
        }
        None => {}
    }
    let mut cron_jobs = snapshot.list::<CronJob>(service.namespace()).unwrap_or_default().into_iter();
    if cron_jobs.any(|job| selector.matches(&at!(job.spec.job_template.spec.template.metadata.labels))) {
        return Ok(Finding::healthy("has endpoints only while its CronJob runs"));
    }
    Ok(match pods.first() {
        Some(pod) => Finding::healthy("has no endpoints: its Pods have terminated")
            .because([Link::Object(pod.reference::<Pod>())]),
        None => match unfilled_role(snapshot, service, &selector) {
            Some(finding) => finding.once_overdue(snapshot.is_focused()),
            None => mismatch(snapshot, service, &selector, all),
        },
    })
}

/// The largest workload that a selector matches, its replicas, and whether it was ever changed.
fn selected_workload(
    snapshot: &Snapshot,
    namespace: &str,
    selector: &LabelSelector,
) -> Option<(ObjectRef, Option<i32>, bool)> {
    let deployments = snapshot.list::<Deployment>(namespace).unwrap_or_default().into_iter();
    let stateful_sets = snapshot.list::<StatefulSet>(namespace).unwrap_or_default().into_iter();
    let daemon_sets = snapshot.list::<DaemonSet>(namespace).unwrap_or_default().into_iter();
    let workloads = deployments
        .map(|set| (set.reference(), at!(set.spec.template), at!(set.spec.replicas), &set.metadata))
        .chain(
            stateful_sets
                .map(|set| (set.reference(), at!(set.spec.template), at!(set.spec.replicas), &set.metadata)),
        )
        .chain(daemon_sets.map(|set| (set.reference(), at!(set.spec.template), None, &set.metadata)));
    let (workload, _, replicas, metadata) = workloads
        .filter(|&(_, template, ..)| selector.matches(&at!(template.metadata.labels)))
        .max_by_key(|(_, _, replicas, _)| *replicas)?;
    Some((workload, replicas.copied(), number(at!(metadata.generation)) > 1))
}

fn scaled_to_zero(workload: ObjectRef) -> Finding {
    let finding =
        Finding::failing(Reason::ScaledToZero, "is scaled to 0 replicas, so its Service has no endpoints")
            .remedy("scale it up, unless it is meant to be off")
            .choice(kubectl!(&workload.namespace, "scale", workload, "--replicas=1"));
    Finding::progressing("has no endpoints: its workload has no Pods")
        .because([finding.suspect(workload.clone(), &["replicas"]).about(workload)])
}

fn pending_load_balancer(snapshot: &Snapshot, service: &Service) -> Finding {
    if let Some(conflict) = snapshot.warning(&service.metadata, &["PortConflict"]) {
        return Finding::failing(Reason::PortConflict, format!("has no external IP: {conflict}"))
            .remedy("use another port, or put both Services behind an Ingress")
            .choice(kubectl!(service.namespace(), "edit", service.reference()))
            .suspect(service.reference(), &["ports", "type"]);
    }
    let advice = match at!(service.spec.load_balancer_class) {
        Some(class) => format!("install the controller for loadBalancerClass {class}, or use a NodePort"),
        None => "install a load balancer, or run kube-controller-manager with --service-load-balancer=nodes"
            .to_owned(),
    };
    Finding::failing(Reason::LoadBalancerPending, "has ready endpoints, but its external IP is pending")
        .details(snapshot.warning(&service.metadata, &[]))
        .remedy(advice)
        .choice(Script::patch(&service.reference(), &json!({"spec": {"type": "NodePort"}})))
        .once_overdue(snapshot.is_past_grace(&service.metadata))
}
