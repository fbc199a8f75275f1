//! The path of a connection: DNS, Service, endpoints, target port and NetworkPolicies.

use std::net::IpAddr;

use api::Status;
use api::types::core::v1::{Node, Pod, Service, ServicePort};
use api::types::discovery::v1::{Endpoint, EndpointSlice};
use component_rules::typed::{at, int_or_string, is_true, items, text, text_or};
use ipnet::IpNet;
use network_policy::pods::{container_ports, pod_ips};
use serde_json::json;

use super::missing::{link_if_missing, not_found};
use super::template::Template;
use super::{MAX_LINKS, policy, ports, service};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Health, Link};
use crate::object_list::Entry;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{Read, Snapshot};

pub(crate) fn trace(
    snapshot: &Snapshot,
    from: &ObjectRef,
    to: &ObjectRef,
    port: Option<&str>,
) -> Read<Finding> {
    if !from.is::<Pod>() || !(to.is::<Pod>() || to.is::<Service>()) {
        return Err(Status::bad_request("a connection leads from a Pod to a Service or Pod"));
    }
    let client = snapshot
        .get::<Pod>(&from.namespace, &from.name)?
        .ok_or_else(|| Status::not_found("", "pods", &from.name))?;
    let target = format!("{to}{}", port.map(|port| format!(":{port}")).unwrap_or_default());
    let steps = match follow(snapshot, client, to, port) {
        Err(status) if status.reason != api::Reason::BadRequest => {
            return Ok(Finding::unknown(
                Reason::Unreadable,
                format!("cannot be traced to {target}: {}", status.message),
            )
            .with_message(&status.message));
        }
        steps => steps?,
    };
    let is_certain = |link: &Link| !matches!(link, Link::Found(_, fault) if fault.health == Health::Unknown);
    let (health, says) = match &steps.links[..] {
        [] => (Health::Healthy, format!("has no obstacle on the way to {target}")),
        links if links.iter().any(is_certain) => (Health::Failing, format!("cannot reach {target}")),
        _ => (Health::Progressing, format!("may be unable to reach {target}")),
    };
    Ok(Finding { health, says, ..steps })
}

/// The passed steps are the details of the result, and the faults are its links.
fn follow(snapshot: &Snapshot, client: &Pod, to: &ObjectRef, port: Option<&str>) -> Read<Finding> {
    if pod_ips(client).is_empty() {
        return Ok(without_ip(client));
    }
    if to.is::<Pod>() {
        return to_pod(snapshot, client, to, port);
    }
    let Some(service) = snapshot.get::<Service>(&to.namespace, &to.name)? else {
        return Ok(Finding::default().because([missing_service(snapshot, &to.namespace, &to.name)]));
    };
    let (dns, mut steps) = (dns_fault(snapshot, client)?, to_service(snapshot, client, service, port)?);
    let address = match text(at!(service.spec.external_name).or(at!(service.spec.cluster_ip))) {
        "None" => "the IPs of its Pods",
        address => address,
    };
    match dns {
        Some(fault) => steps.links.insert(0, fault),
        None if text(at!(client.spec.dns_policy)) == "None" => {
            steps.details.insert(0, "DNS: not checked, since dnsPolicy is None".into())
        }
        None => steps.details.insert(0, format!("DNS: {}.{}.svc points to {address}", to.name, to.namespace)),
    }
    Ok(steps)
}

fn without_ip(pod: &Pod) -> Finding {
    let script = kubectl!(pod.namespace(), "why", pod.reference());
    Finding::default().because([Finding::failing(Reason::NoPodIP, "has no IP address")
        .inspect(script)
        .about(pod.reference())])
}

/// The reason why a Pod cannot resolve the names of Services.
pub(super) fn dns_fault(snapshot: &Snapshot, pod: &Pod) -> Read<Option<Link>> {
    let (policy, is_host) =
        (text_or(at!(pod.spec.dns_policy), "ClusterFirst"), is_true(at!(pod.spec.host_network)));
    let service = snapshot.get::<Service>("kube-system", "kube-dns").ok().flatten();
    let has_other_servers = at!(service.spec.cluster_ip)
        .is_some_and(|ip| !items(at!(pod.spec.dns_config.nameservers)).any(|server| server == ip));
    if policy == "Default" || (policy == "ClusterFirst" && is_host) || (policy == "None" && has_other_servers)
    {
        let (wanted, note) =
            if is_host { ("ClusterFirstWithHostNet", " with hostNetwork") } else { ("ClusterFirst", "") };
        let template = Template::of(snapshot, pod);
        let mut patch = json!({"dnsPolicy": wanted});
        if policy == "None" {
            patch["dnsConfig"] = json!({"nameservers": null});
        }
        let finding = Finding::failing(
            Reason::DNSPolicy,
            format!("does not use the cluster DNS: dnsPolicy is {policy}{note}"),
        )
        .remedy(format!("to resolve the names of Services, set dnsPolicy to {wanted}"))
        .choice(template.patch(&patch));
        return Ok(Some(template.blame(finding, &["dns", "hostNetwork"]).about(template.object)));
    }
    // The built-in DNS has no selector, and answers on each Node even without endpoints.
    let down = service.filter(|&dns| {
        at!(dns.spec.selector).is_some()
            && service::ready_endpoints(snapshot, dns).is_ok_and(|ready| ready.is_empty())
    });
    Ok(policy::dns_denial(snapshot, pod)?.or(down.map(|dns| Link::Object(dns.reference()))))
}

pub(super) fn missing_service(snapshot: &Snapshot, namespace: &str, name: &str) -> Link {
    let others = snapshot
        .entries::<Service>("")
        .unwrap_or_default()
        .iter()
        .filter(|other| other.metadata.name == name);
    let hosts: Vec<_> = others.map(|other| format!("{name}.{}", other.metadata.namespace)).collect();
    let object = ObjectRef::new::<Service>(namespace, name);
    let finding = match link_if_missing::<Service>(snapshot, namespace, name) {
        Some(Link::Found(_, finding)) => *finding,
        _ => not_found(&object),
    };
    finding
        .details(
            (!hosts.is_empty())
                .then(|| format!("it exists in another namespace; connect to {}", abridged(&hosts))),
        )
        .about(object)
}

pub(super) fn to_service(
    snapshot: &Snapshot,
    client: &Pod,
    service: &Service,
    port: Option<&str>,
) -> Read<Finding> {
    let steps = Finding::default();
    if at!(service.spec.external_name).is_some() {
        return Ok(steps.details(["Service: an ExternalName; the path beyond DNS is not checked"]));
    }
    let endpoints = service::ready_endpoints(snapshot, service)?;
    let pods = service::backends(snapshot, service, MAX_LINKS)?;
    if endpoints.is_empty() {
        return Ok(steps.because([service::needed(snapshot, service)]));
    }
    let ports = items(at!(service.spec.ports)).as_slice();
    let index = select_port(ports, port)?;
    // Clients of a headless Service connect to the Pods directly, without port translation.
    if let Some(pod) = pods.first().filter(|_| text(at!(service.spec.cluster_ip)) == "None") {
        let listed = index.map(|index| port_text(&ports[index]));
        return to_pod(snapshot, client, &pod.reference(), listed.as_deref().or(port));
    }
    let Some(index) = index else {
        return Ok(steps.because([port_not_exposed(service, port.unwrap_or_default())]));
    };
    let port = &ports[index];
    let protocol = text_or(at!(port.protocol), "TCP");
    let mut steps = steps.details([
        format!(
            "Service: port {} leads to targetPort {}",
            port_text(port),
            int_or_string(at!(port.target_port))
        ),
        format!("Endpoints: {} ready", endpoints.len()),
    ]);
    let node = at!(client.spec.node_name);
    if text(at!(service.spec.internal_traffic_policy)) == "Local"
        && endpoints.iter().all(|endpoint| endpoint.node_name.as_ref() != node)
    {
        let finding = Finding::failing(
            Reason::NoLocalEndpoints,
            format!("has internalTrafficPolicy Local, and no endpoint on Node {}", text(node)),
        )
        .remedy("route to all Nodes, or run a Pod on each")
        .choice(Script::patch(&service.reference(), &json!({"spec": {"internalTrafficPolicy": "Cluster"}})));
        steps.links.push(finding.suspect(service.reference(), &["TrafficPolicy"]).about(service.reference()));
    }
    if let Some(fault) = service::backend_fault(snapshot, service, index, &pods) {
        return Ok(steps.because([fault.about(service.reference())]));
    }
    for pod in &pods {
        if let Some(target) = ports::target_port(pod, port) {
            steps = last_hop(snapshot, steps, client, pod, protocol, target)?;
        }
    }
    if pods.is_empty() {
        steps.links.extend(match stale_endpoints(snapshot, service, &endpoints) {
            None => external_denial(snapshot, client, service, port, endpoints[0])?,
            stale => stale,
        });
    }
    Ok(steps)
}

/// A Service without a selector, all of whose endpoints are addresses that Pods no longer have.
fn stale_endpoints(snapshot: &Snapshot, service: &Service, endpoints: &[&Endpoint]) -> Option<Link> {
    if at!(service.spec.selector).is_some()
        || service.namespace() == "kube-system"
        || endpoints.len() > MAX_LINKS
    {
        return None;
    }
    let addresses: Vec<&str> = endpoints.iter().map(|endpoint| text(endpoint.addresses.first())).collect();
    if !addresses.iter().all(|address| is_vacant(snapshot, address) == Some(true)) {
        return None;
    }
    let says = format!("has no selector, and its endpoints are stale: no Pod has {}", abridged(&addresses));
    let selector = format!("kubernetes.io/service-name={}", service.name());
    let finding = Finding::failing(Reason::StaleEndpoints, says)
        .remedy("start the server, and put its present address into the Service's EndpointSlice")
        .inspect(kubectl!(service.namespace(), "get endpointslices", "--selector" = selector));
    Some(finding.about(service.reference()))
}

/// Whether no Pod has an address; `None` if it is in no Node's range, or if that cannot be read.
fn is_vacant(snapshot: &Snapshot, address: &str) -> Option<bool> {
    let ip: IpAddr = address.parse().ok()?;
    // The first address of a range is the Node's own.
    let has_address = |range: &String| {
        range.parse::<IpNet>().is_ok_and(|range| range.contains(&ip) && range.hosts().next() != Some(ip))
    };
    let nodes = snapshot.list::<Node>("").ok()?;
    let node = nodes.into_iter().find(|&node| items(at!(node.spec.pod_cidrs)).any(has_address))?;
    let pods = snapshot.pods_on(node.name()).ok()?;
    Some(!pods.into_iter().flat_map(Entry::decode::<Pod>).any(|pod| pod_ips(pod).contains(&ip)))
}

fn external_denial(
    snapshot: &Snapshot,
    client: &Pod,
    service: &Service,
    port: &ServicePort,
    endpoint: &Endpoint,
) -> Read<Option<Link>> {
    if (service.namespace(), service.name()) == ("kube-system", "kube-dns") {
        return policy::dns_denial(snapshot, client);
    }
    let slice = snapshot
        .list::<EndpointSlice>(service.namespace())?
        .into_iter()
        .find(|&slice| items(at!(slice.endpoints)).any(|own| std::ptr::eq(own, endpoint)));
    let target = items(at!(slice.ports)).find(|&target| text(at!(target.name)) == text(at!(port.name)));
    match (text(endpoint.addresses.first()).parse(), at!(target.port)) {
        (Ok(address), Some(target)) => {
            policy::address_denial(snapshot, client, address, text_or(at!(port.protocol), "TCP"), *target)
        }
        _ => Ok(Some(
            Finding::failing(
                Reason::PortNameMismatch,
                format!("has no port named {:?} in its EndpointSlice", text(at!(port.name))),
            )
            .remedy("give the port the same name in the Service and the EndpointSlice")
            .about(service.reference()),
        )),
    }
}

fn port_not_exposed(service: &Service, wanted: &str) -> Link {
    let ports = items(at!(service.spec.ports));
    let renumber = wanted
        .parse::<u16>()
        .ok()
        .filter(|_| ports.len() == 1)
        .map(|port| Script::set(&service.reference(), "/spec/ports/0/port", &port.into()));
    Finding::failing(
        Reason::ServicePortNotFound,
        format!("has no port {wanted}, only {}", abridged(ports.map(port_text))),
    )
    .remedy("connect to a port of the Service; changing the Service's port breaks its other clients")
    .choice(renumber)
    .suspect(service.reference(), &["ports"])
    .about(service.reference())
}

fn to_pod(snapshot: &Snapshot, client: &Pod, to: &ObjectRef, port: Option<&str>) -> Read<Finding> {
    let Some(server) = snapshot.get::<Pod>(&to.namespace, &to.name)? else {
        return Ok(Finding::default().because([not_found(to).about(to.clone())]));
    };
    if pod_ips(server).is_empty() {
        return Ok(without_ip(server));
    }
    let declared = container_ports(server).map(|own| ServicePort {
        name: own.name.clone(),
        port: own.container_port,
        protocol: own.protocol.clone(),
        ..ServicePort::default()
    });
    let declared: Vec<_> = declared.collect();
    let port = select_port(&declared, port)?
        .map_or(port.unwrap_or_default().to_owned(), |index| port_text(&declared[index]));
    let (port, protocol) = port.split_once('/').unwrap_or((&port, "TCP"));
    let port: u16 =
        port.parse().map_err(|_| Status::bad_request(format!("{to} has no port named {port:?}")))?;
    last_hop(snapshot, Finding::default(), client, server, protocol, port.into())
}

fn last_hop(
    snapshot: &Snapshot,
    mut steps: Finding,
    client: &Pod,
    server: &Pod,
    protocol: &str,
    port: i32,
) -> Read<Finding> {
    let denials = policy::denials(snapshot, client, server, protocol, port)?;
    if denials.is_empty() {
        steps.details.push(format!("NetworkPolicy: egress and ingress are allowed to Pod {}", server.name()));
    }
    match (protocol == "TCP").then(|| ports::is_open(snapshot, server, port)).flatten() {
        Some(true) => {
            let scope = if ports::is_probed(server, port) {
                ""
            } else {
                " on the loopback address; the Pod's IP was not tested"
            };
            steps.details.push(format!("Port: {port}/TCP is open in Pod {}{scope}", server.name()));
        }
        None => {
            steps.details.push(format!("Port: {port}/{protocol} of Pod {} was not tested", server.name()))
        }
        Some(false) => steps.links.push(
            Finding::failing(Reason::ConnectionRefused, format!("does not listen on port {port}/TCP"))
                .details([format!(
                    "container ports: {}",
                    abridged(container_ports(server).map(|own| own.container_port))
                )])
                .remedy("connect to the port on which the program listens")
                .about(server.reference()),
        ),
    }
    Ok(steps.because(denials))
}

/// The index of the port `NUMBER[/PROTOCOL]` or `NAME`, or of the only port.
fn select_port(ports: &[ServicePort], wanted: Option<&str>) -> Read<Option<usize>> {
    match wanted {
        None if ports.len() == 1 => Ok(Some(0)),
        None => Err(Status::bad_request(format!(
            "the destination needs a port; declared ports: {}",
            abridged(ports.iter().map(port_text))
        ))),
        Some(wanted) => Ok(ports.iter().position(|port| {
            [&*port_text(port), &port.port.to_string(), text(at!(port.name))].contains(&wanted)
        })),
    }
}

fn port_text(port: &ServicePort) -> String {
    format!("{}/{}", port.port, text_or(at!(port.protocol), "TCP"))
}
