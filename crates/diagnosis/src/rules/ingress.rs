//! Ingresses: backends, TLS Secrets and the class.

use std::collections::BTreeSet;

use api::types::core::v1::{Secret, Service};
use api::types::networking::v1::{Ingress, IngressClass, IngressServiceBackend};
use component_rules::typed::{at, is_empty, items, lookup, text};
use serde_json::json;

use super::missing::{if_missing, not_found};
use super::parse::closest;
use super::service::needed;
use crate::command::{Effect, Script, kubectl};
use crate::finding::Finding;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{Read, Snapshot};

pub(super) fn explain(snapshot: &Snapshot, ingress: &Ingress) -> Read<Finding> {
    let (namespace, object) = (ingress.namespace(), ingress.reference());
    let (mut links, mut seen) = (Vec::new(), BTreeSet::new());
    for (pointer, backend) in backends(ingress) {
        match snapshot.get::<Service>(namespace, &backend.name)? {
            Some(service) => match wrong_port(&object, &pointer, backend, service) {
                Some(finding) => return Ok(finding),
                None => links.extend(seen.insert(&backend.name).then(|| needed(snapshot, service))),
            },
            None => {
                let (names, service) = (
                    snapshot.names::<Service>(namespace).unwrap_or_default(),
                    ObjectRef::new::<Service>(namespace, &backend.name),
                );
                let name = closest(&backend.name, &names).unwrap_or("<service>");
                let finding = not_found(&service)
                    .details([format!("Services in this namespace: {}", abridged(&names))]);
                links.push(
                    finding
                        .choice(Script::set(&object, &format!("{pointer}/name"), &name.into()))
                        .suspect(object.clone(), &["spec"])
                        .about(service),
                );
            }
        }
    }
    for name in items(at!(ingress.spec.tls)).filter_map(|tls| at!(tls.secret_name)) {
        let create =
            kubectl!(namespace, "create secret tls", name, "--cert=<certificate-file>", "--key=<key-file>");
        links.extend(
            if_missing::<Secret>(snapshot, namespace, name)
                .map(|finding| finding.choice(create).about(ObjectRef::new::<Secret>(namespace, name))),
        );
    }
    links.extend(
        class_fault(snapshot, ingress)
            .map(|finding| finding.suspect(object.clone(), &["ingressClassName"]).about(object)),
    );
    let services: BTreeSet<_> = backends(ingress).into_iter().map(|(_, backend)| &backend.name).collect();
    let address = is_empty(at!(ingress.status.load_balancer.ingress))
        .then_some("no controller has published an address for it");
    Ok(Finding::healthy(format!("routes to Service {}", abridged(services))).details(address).because(links))
}

/// The Service backends, each with its JSON pointer.
fn backends(ingress: &Ingress) -> Vec<(String, &IngressServiceBackend)> {
    let mut backends = Vec::from_iter(
        at!(ingress.spec.default_backend.service)
            .map(|backend| ("/spec/defaultBackend/service".to_owned(), backend)),
    );
    for (rule_index, rule) in items(at!(ingress.spec.rules)).enumerate() {
        for (index, path) in items(at!(rule.http.paths)).enumerate() {
            backends.extend(at!(path.backend.service).map(|backend| {
                (format!("/spec/rules/{rule_index}/http/paths/{index}/backend/service"), backend)
            }));
        }
    }
    backends
}

fn wrong_port(
    ingress: &ObjectRef,
    pointer: &str,
    backend: &IngressServiceBackend,
    service: &Service,
) -> Option<Finding> {
    let wanted = at!(backend.port.number).map_or(text(at!(backend.port.name)).to_owned(), i32::to_string);
    let ports = at!(service.spec.ports).filter(|_| at!(service.spec.external_name).is_none())?;
    if ports.iter().any(|port| port.port.to_string() == wanted || port.name.as_ref() == Some(&wanted)) {
        return None;
    }
    let says = format!(
        "routes to port {wanted} of Service {}, which has only {}",
        backend.name,
        abridged(ports.iter().map(|port| port.port))
    );
    let script = Script::set(ingress, &format!("{pointer}/port"), &json!({"number": ports.first()?.port}));
    Some(
        Finding::failing(Reason::ServicePortNotFound, says)
            .remedy("use the Service's port, not its targetPort")
            .script(if ports.len() == 1 { Effect::Fix } else { Effect::Choice }, Some(script))
            .suspect(ingress.clone(), &["spec"])
            .suspect(service.reference(), &["ports"]),
    )
}

fn class_fault(snapshot: &Snapshot, ingress: &Ingress) -> Option<Finding> {
    if !is_empty(at!(ingress.status.load_balancer.ingress)) {
        return None;
    }
    let classes = snapshot.names::<IngressClass>("").ok()?;
    let finding = match at!(ingress.spec.ingress_class_name)
        .or(lookup(at!(ingress.metadata.annotations), "kubernetes.io/ingress.class"))
    {
        Some(class) if classes.contains(&&**class) => return None,
        Some(class) => Finding::failing(
            Reason::IngressClassNotFound,
            format!("has no address: IngressClass {class} does not exist"),
        ),
        None => Finding::failing(Reason::NoIngressClass, "has no address and no ingressClassName")
            .once_overdue(snapshot.is_past_grace(&ingress.metadata)),
    };
    Some(match classes.first() {
        None => finding.remedy("install an ingress controller; the cluster has no IngressClass"),
        Some(class) => finding
            .remedy(format!("use an existing IngressClass: {}", abridged(&classes)))
            .choice(Script::patch(&ingress.reference(), &json!({"spec": {"ingressClassName": class}}))),
    })
}
