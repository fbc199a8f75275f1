//! Describes Ingress objects.

use std::collections::BTreeSet;

use api::types::core::v1::{Service, ServicePort};
use api::types::discovery::v1::EndpointSlice;
use api::types::networking::v1::{Ingress, IngressBackend};

use super::text::Text;
use super::{Subject, endpointslice};
use crate::related::Query;
use crate::typed::{at, is_empty, items, joined, lookup, number, text, text_or};

/// The services and slices of the namespace: any of them may be a backend.
pub(super) fn related(ingress: &Ingress) -> Vec<Query> {
    let namespace = text(at!(ingress.metadata.namespace));
    vec![Query::of::<Service>(namespace), Query::of::<EndpointSlice>(namespace)]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Ingress>) {
    let object = subject.object;
    let (metadata, spec) = (&object.metadata, at!(object.spec));
    out.field("Name", text(at!(metadata.name)));
    out.labels("Labels", at!(metadata.labels));
    out.field("Namespace", text(at!(metadata.namespace)));
    let addresses: BTreeSet<&str> = items(at!(object.status.load_balancer.ingress))
        .map(|one| text_or(at!(one.ip), text(at!(one.hostname))))
        .filter(|address| !address.is_empty())
        .collect();
    out.field("Address", addresses.into_iter().collect::<Vec<_>>().join(","));
    out.field("Ingress Class", text_or(at!(spec.ingress_class_name), "<none>"));
    let default = match at!(spec.default_backend) {
        Some(of) => backend(of, subject),
        None => "<default>".to_owned(),
    };
    out.field("Default backend", &default);
    if !is_empty(at!(spec.tls)) {
        out.line(0, "TLS:");
    }
    for one in items(at!(spec.tls)) {
        let hosts = joined(at!(one.hosts), ",");
        match text(at!(one.secret_name)) {
            "" => out.line(1, format_args!("SNI routes {hosts}")),
            secret => out.line(1, format_args!("{secret} terminates {hosts}")),
        }
    }
    out.line(0, "Rules:\n  Host\tPath\tBackends");
    out.line(1, "----\t----\t--------");
    let mut any = false;
    for rule in items(at!(spec.rules)).filter(|rule| at!(rule.http).is_some()) {
        any = true;
        out.line(1, format_args!("{}\t", text_or(at!(rule.host), "*")));
        for path in items(at!(rule.http.paths)) {
            out.line(2, format_args!("\t{} \t{}", text(at!(path.path)), backend(&path.backend, subject)));
        }
    }
    if !any {
        out.line(1, format_args!("*\t*\t{default}"));
    }
    out.annotations("Annotations", at!(metadata.annotations));
}

fn backend(backend: &IngressBackend, subject: &Subject<'_, Ingress>) -> String {
    if let Some(resource) = at!(backend.resource) {
        return format!(
            "APIGroup: {}, Kind: {}, Name: {}",
            text_or(at!(resource.api_group), "<none>"),
            text(at!(resource.kind)),
            text(at!(resource.name))
        );
    }
    let wanted = at!(backend.service);
    let (name, port) = (text(at!(wanted.name)), at!(wanted.port));
    let shown_port = match number(at!(port.number)) {
        0 => text(at!(port.name)).to_owned(),
        number => number.to_string(),
    };
    let label = format!("{name}:{shown_port}");
    let Some(service) = subject.related.services.iter().find(|one| text(at!(one.metadata.name)) == name)
    else {
        return format!("{label} (<error: services {name:?} not found>)");
    };
    let is_meant = |one: &&ServicePort| match number(at!(port.number)) {
        0 => !text(at!(port.name)).is_empty() && at!(one.name) == at!(port.name),
        number => i64::from(one.port) == number,
    };
    let port_name = items(at!(service.spec.ports)).find(is_meant).map_or("", |one| text(at!(one.name)));
    let slices: Vec<_> = subject
        .related
        .endpoint_slices
        .iter()
        .filter(|one| text(lookup(at!(one.metadata.labels), "kubernetes.io/service-name")) == name)
        .cloned()
        .collect();
    format!("{label} ({})", endpointslice::addresses(&slices, port_name))
}
