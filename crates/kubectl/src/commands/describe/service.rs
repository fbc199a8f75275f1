//! Describes Service objects.

use api::types::core::v1::{LoadBalancerIngress, Service, ServicePort};
use api::types::discovery::v1::EndpointSlice;

use super::text::{Text, inline_labels};
use super::{Subject, endpointslice};
use crate::related::Query;
use crate::typed::{List, at, int_or_string, is_empty, items, joined, number, text, text_or};

pub(super) fn related(service: &Service) -> Vec<Query> {
    let metadata = &service.metadata;
    vec![endpointslice::of_service(text(at!(metadata.namespace)), text(at!(metadata.name)))]
}

pub(super) fn write(out: &mut Text, subject: &Subject<'_, Service>) {
    let object = subject.object;
    let (metadata, spec, status) = (&object.metadata, at!(object.spec), at!(object.status));
    let or_none = |value: List<'_, String>| match joined(value, ",") {
        none if none.is_empty() => "<none>".to_owned(),
        some => some,
    };
    out.name(metadata);
    out.metadata(&object.metadata);
    out.field("Selector", inline_labels(at!(spec.selector)));
    out.field("Type", text(at!(spec.type_)));
    out.optional("IP Family Policy", at!(spec.ip_family_policy));
    out.field("IP Families", or_none(at!(spec.ip_families)));
    out.field("IP", text(at!(spec.cluster_ip)));
    out.field("IPs", or_none(at!(spec.cluster_ips)));
    if !is_empty(at!(spec.external_ips)) {
        out.field("External IPs", joined(at!(spec.external_ips), ","));
    }
    for (title, value) in
        [("Desired LoadBalancer IP", at!(spec.load_balancer_ip)), ("External Name", at!(spec.external_name))]
    {
        if !text(value).is_empty() {
            out.field(title, text(value));
        }
    }
    if !is_empty(at!(status.load_balancer.ingress)) {
        out.field("LoadBalancer Ingress", balancers(at!(status.load_balancer.ingress)));
    }
    for port in items(at!(spec.ports)) {
        write_port(out, port, &subject.related.endpoint_slices);
    }
    out.field("Session Affinity", text(at!(spec.session_affinity)));
    for (title, value) in [
        ("External Traffic Policy", at!(spec.external_traffic_policy)),
        ("Internal Traffic Policy", at!(spec.internal_traffic_policy)),
    ] {
        if !text(value).is_empty() {
            out.field(title, text(value));
        }
    }
    if number(at!(spec.health_check_node_port)) != 0 {
        out.field("HealthCheck NodePort", number(at!(spec.health_check_node_port)));
    }
    if !is_empty(at!(spec.load_balancer_source_ranges)) {
        out.field("LoadBalancer Source Ranges", joined(at!(spec.load_balancer_source_ranges), ","));
    }
    out.optional("Traffic Distribution", at!(spec.traffic_distribution));
}

fn balancers(list: List<'_, LoadBalancerIngress>) -> String {
    let shown = |one: &LoadBalancerIngress| match (text(at!(one.ip)), text(at!(one.ip_mode))) {
        ("", _) => text(at!(one.hostname)).to_owned(),
        (ip, "") => ip.to_owned(),
        (ip, mode) => format!("{ip} ({mode})"),
    };
    items(list).map(shown).collect::<Vec<_>>().join(", ")
}

fn write_port(out: &mut Text, port: &ServicePort, slices: &[EndpointSlice]) {
    let name = text_or(at!(port.name), "<unset>");
    let protocol = text_or(at!(port.protocol), "TCP");
    out.field("Port", format_args!("{name}\t{}/{protocol}", number(at!(port.port))));
    let target = int_or_string(at!(port.target_port));
    out.field("TargetPort", format_args!("{target}/{protocol}"));
    out.optional("AppProtocol", at!(port.app_protocol));
    if number(at!(port.node_port)) != 0 {
        out.field("NodePort", format_args!("{name}\t{}/{protocol}", number(at!(port.node_port))));
    }
    out.field("Endpoints", endpointslice::addresses(slices, text(at!(port.name))));
}
