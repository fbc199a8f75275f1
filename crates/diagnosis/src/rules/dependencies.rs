//! Follows the addresses in a container's errors and settings to the Services behind them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use api::LabelSelector;
use api::types::core::v1::{Namespace, Pod, Service};
use component_rules::typed::{at, entries, items, text};
use network_policy::pods::container_ports;
use serde_json::json;

use super::addresses::{Address, addresses};
use super::configuration::{self, Variable};
use super::log_lines::{CONNECTION_ERRORS, DNS_ERRORS, Line};
use super::parse::{closest, containers, stable_labels};
use super::template::{PodContainer, Template};
use super::{LOG, MAX_LINKS, connection, policy};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::{Read, Snapshot};

/// Limit of the addresses of a container that are followed.
pub(super) const MAX_ADDRESSES: usize = 20;
/// Limit of the distinct errors that are searched for addresses.
const MAX_ERRORS: usize = 50;
/// The number of failed lookups after which a ready container evidently needs the name.
const REPETITIONS: usize = 3;
const SETTINGS: &[&str] = &["env", "command", "args"];

/// The setting that has an address.
pub(super) struct Setting {
    description: String,
    /// The ConfigMap or Secret that it comes from.
    object: Option<ObjectRef>,
}

impl Setting {
    fn add_to(&self, finding: Finding) -> Finding {
        finding
            .details([format!("the address is in {}", self.description)])
            .record(|evidence| evidence.address_source.clone_from(&self.object))
    }
}

/// An attempt to connect.
struct Call<'a> {
    container: &'a PodContainer<'a>,
    address: &'a Address,
    /// The setting that has the host.
    source: Option<&'a Setting>,
    is_unresolved: bool,
    /// The absence of its Service is a fault.
    is_required: bool,
}

/// The faults that explain a container's errors, or its silent failure, and that still hold.
pub(super) fn causes(snapshot: &Snapshot, container: &PodContainer<'_>, lines: &[&Line]) -> Vec<Link> {
    let PodContainer { pod, status, .. } = *container;
    if let Some(fault) = service_link(snapshot, container, lines) {
        return vec![fault];
    }
    let mut shapes = BTreeSet::new();
    let errors = lines
        .iter()
        .rev()
        .filter(|line| line.is_network_error() || (!status.ready && line.mentions(&["waiting for"])));
    let errors: Vec<&Line> =
        errors.copied().filter(|line| shapes.insert(line.shape())).take(MAX_ERRORS).collect();
    let lookups: Vec<&Line> = errors.iter().copied().filter(|line| line.mentions(DNS_ERRORS)).collect();
    let unresolved: Vec<Address> = lookups.iter().flat_map(|line| addresses(&line.text)).collect();
    // dnsPolicy matters only for cluster names.
    let is_cluster_name = |address: &Address| {
        address.is_certain && (!address.host.contains('.') || address.host.contains(".svc"))
    };
    let check_dns =
        if unresolved.iter().any(is_cluster_name) { connection::dns_fault } else { policy::dns_denial };
    if !lookups.is_empty()
        && let Ok(Some(fault)) = check_dns(snapshot, pod)
    {
        return vec![fault];
    }
    let is_silent = !status.ready && !lines.iter().any(|line| line.is_error());
    if errors.is_empty() && !is_silent {
        return Vec::new();
    }
    let logged: BTreeSet<Address> = errors.iter().flat_map(|line| addresses(&line.text)).collect();
    let logged_hosts: BTreeSet<&str> = logged.iter().map(|address| &*address.host).collect();
    let configured = configured(snapshot, container, &logged_hosts);
    let sources: BTreeMap<&str, &Setting> =
        configured.iter().rev().map(|(address, source)| (&*address.host, source)).collect();
    // A word counts only if its form or the settings show that it is a host; any other could match a
    // Service by chance. A timeout often does not name its host.
    let is_anonymous = logged.iter().all(|address| !address.is_certain || address.is_ip());
    let is_suspect = |address: &Address| {
        logged_hosts.contains(&*address.host)
            || (address.is_certain && is_anonymous && !address.is_loopback())
    };
    let mut candidates: Vec<&Address> = logged
        .iter()
        .filter(|address| address.is_certain || sources.contains_key(&*address.host))
        .chain(configured.iter().map(|(address, _)| address).filter(|address| is_suspect(address)))
        .collect();
    candidates.sort_by_key(|address| (!address.is_certain, address.port.is_none()));
    let is_repeated = lines.iter().filter(|line| line.mentions(DNS_ERRORS)).count() >= REPETITIONS;
    let causes = candidates.into_iter().take(MAX_ADDRESSES).flat_map(|address| {
        let source = sources.get(&*address.host).copied();
        let is_unresolved = unresolved.iter().any(|failed| failed.host == address.host);
        let is_named = logged_hosts.contains(&*address.host);
        let is_required = match is_unresolved {
            true => address.is_certain && (!status.ready || is_repeated || source.is_some()),
            false => {
                address.is_explicit && source.is_some() && (is_silent || is_named || !lookups.is_empty())
            }
        };
        follow(snapshot, &Call { container, address, source, is_unresolved, is_required }).unwrap_or_default()
    });
    let mut causes: Vec<Link> = causes.take(MAX_LINKS).collect();
    if causes.is_empty() && errors.iter().any(|line| line.is_network_error()) {
        causes.extend(
            policy::dns_denial(snapshot, pod).ok().flatten().filter(|_| !logged.iter().any(Address::is_ip)),
        );
    }
    causes
}

/// Addresses in variables that cannot work. Unless the Pod `is_failing`, a missing Service may be an
/// optional one, and counts only if its name is misspelt.
pub(super) fn malformed(snapshot: &Snapshot, pod: &Pod, template: &Template, is_failing: bool) -> Vec<Link> {
    let mut found = Vec::new();
    for container in containers(pod).take(MAX_LINKS) {
        let variables = configuration::variables(snapshot, pod.namespace(), container, false);
        found.extend(in_variables(&variables).into_iter().filter(|(address, _)| address.is_explicit));
    }
    let faults = found.iter().take(MAX_ADDRESSES).filter_map(|(address, source)| {
        let (name, namespace) = match address.host.split('.').collect::<Vec<_>>()[..] {
            [name] if name != "localhost" => (name, pod.namespace()),
            [name, namespace, "svc", ..] => (name, namespace),
            _ => return None,
        };
        let link = match snapshot.get::<Service>(namespace, name).ok()? {
            Some(service) if is_own(service, pod) => return None,
            Some(service) => wrong_port(template, service, address.port?)?,
            None => {
                let names = snapshot.names::<Service>(namespace).ok()?;
                let is_fault =
                    closest(name, &names).is_some() || (is_failing && address.host.contains(".svc"));
                is_fault.then(|| connection::missing_service(snapshot, namespace, name))?
            }
        };
        Some(link.map(|finding| template.blame(source.add_to(finding), SETTINGS)))
    });
    faults.take(MAX_LINKS).collect()
}

/// The addresses in a container's settings, each with its origin. Files count only for `logged` hosts,
/// because they also have names that are no hosts.
pub(super) fn configured(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    logged: &BTreeSet<&str>,
) -> Vec<(Address, Setting)> {
    let spec = container.spec;
    let variables = configuration::variables(snapshot, container.pod.namespace(), spec, false);
    let mut found = in_variables(&variables);
    let command: Vec<&str> =
        items(at!(spec.command)).chain(items(at!(spec.args))).map(String::as_str).collect();
    let command = addresses(&configuration::expand(&command.join(" "), &variables));
    found.extend(command.into_iter().map(|address| {
        (address, Setting { description: "the container's command".to_owned(), object: None })
    }));
    for (map, content) in configuration::files(snapshot, container) {
        let named = addresses(&content).into_iter().filter(|address| logged.contains(&*address.host));
        found.extend(
            named.map(|address| {
                (address, Setting { description: map.to_string(), object: Some(map.clone()) })
            }),
        );
    }
    found
}

/// Whether a container's settings have a host that it must resolve.
pub(super) fn needs_dns(snapshot: &Snapshot, container: &PodContainer<'_>) -> bool {
    let found = configured(snapshot, container, &BTreeSet::new());
    found.iter().any(|(address, _)| address.is_explicit && !address.is_ip() && !address.is_loopback())
}

fn in_variables(variables: &[Variable]) -> Vec<(Address, Setting)> {
    let mut found = Vec::new();
    for variable in variables {
        // Longer values are scripts or documents.
        let Some(value) = variable.value.as_deref().filter(|value| value.len() < 500) else { continue };
        let mut value = configuration::expand(value, variables);
        let suffixes = ["HOST", "HOSTNAME", "ADDR", "ADDRESS", "ENDPOINT"];
        let prefix = suffixes.iter().find_map(|suffix| variable.name.strip_suffix(suffix));
        if let Some(prefix) = prefix.filter(|prefix| !prefix.is_empty() && !value.contains('/')) {
            let port = variables.iter().find(|other| other.name.strip_suffix("PORT") == Some(prefix));
            let port = port.and_then(|port| port.value.as_deref()).filter(|_| !value.contains(':'));
            value = format!("tcp://{}:{}", value.trim(), port.unwrap_or_default());
        }
        let setting = || Setting { description: variable.describe(), object: variable.source.clone() };
        found.extend(addresses(&value).into_iter().take(MAX_ADDRESSES).map(|address| (address, setting())));
    }
    found
}

/// A program that reads `NAME_PORT` as a number, while the kubelet sets it to the URL of a Service.
fn service_link(snapshot: &Snapshot, container: &PodContainer<'_>, lines: &[&Line]) -> Option<Link> {
    let PodContainer { pod, template, .. } = *container;
    let line = lines
        .iter()
        .rfind(|line| line.is_error() && line.mentions(&["tcp://"]) && !line.mentions(CONNECTION_ERRORS))?;
    let hosts = addresses(&line.text);
    let service =
        snapshot.list::<Service>(pod.namespace()).ok()?.into_iter().find(|&service| {
            hosts.iter().any(|address| address.host == text(at!(service.spec.cluster_ip)))
        })?;
    let variable = format!("{}_PORT", service.name().to_uppercase().replace('-', "_"));
    let says =
        format!("gets the variable {variable}=tcp://... from Service {}, and rejects it", service.name());
    let finding = Finding::failing(Reason::ServiceLinkConflict, says)
        .quoting([line.shown()])
        .remedy(format!("set enableServiceLinks to false, or set {variable} in the Pod spec"))
        .choice(template.patch(&json!({"enableServiceLinks": false})));
    (at!(pod.spec.enable_service_links) != Some(&false)).then(|| finding.about(template.object.clone()))
}

/// The faults on the way to an address.
fn follow(snapshot: &Snapshot, call: &Call<'_>) -> Read<Vec<Link>> {
    let (pod, address) = (call.container.pod, call.address);
    let blame = |link: Link| {
        let link = call.source.iter().fold(link, |link, source| link.map(|finding| source.add_to(finding)));
        vec![link.map(|finding| configuration::blame(call.container, finding, SETTINGS))]
    };
    if address.is_loopback() {
        return Ok(closed_local_port(snapshot, call).map(blame).unwrap_or_default());
    }
    let service = if let Ok(IpAddr::V4(ip)) = address.host.parse() {
        let api_server = snapshot.get::<Service>("default", "kubernetes").ok().flatten();
        let mut services = snapshot.list::<Service>(pod.namespace())?.into_iter().chain(api_server);
        match services.find(|&service| text(at!(service.spec.cluster_ip)) == address.host) {
            None => return external_denial(snapshot, pod, ip, address.port),
            service => service,
        }
    } else {
        if let Some(fault) = unnamed_pod(snapshot, call) {
            return Ok(vec![fault]);
        }
        let (name, namespace) = match address.host.split('.').collect::<Vec<_>>()[..] {
            [name] => (name, pod.namespace()),
            [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => (name, namespace),
            [name, namespace] if snapshot.entry::<Namespace>("", namespace)?.is_some() => (name, namespace),
            _ => return Ok(Vec::new()),
        };
        match snapshot.get::<Service>(namespace, name)? {
            // `a.b.NAMESPACE.svc` may be a search domain appended to `a.b`.
            None if call.is_required && address.host.split('.').next() == Some(name) => {
                let fault = connection::missing_service(snapshot, namespace, name);
                return Ok(blame(match respelling(snapshot, call.container, namespace, name) {
                    Some(script) => {
                        fault.map(|fault| Finding { scripts: Vec::new(), ..fault }.choice(script))
                    }
                    None => fault,
                }));
            }
            service => service,
        }
    };
    // Peers of a clustered program log errors about each other while they start.
    let Some(service) = service.filter(|service| !is_own(service, pod)) else { return Ok(Vec::new()) };
    if let Some(target) = at!(service.spec.external_name).filter(|_| call.is_unresolved) {
        let says = format!("is an ExternalName for {target}, which its clients cannot resolve");
        let finding =
            Finding::failing(Reason::ExternalNameUnresolved, says).remedy("correct spec.externalName");
        return Ok(vec![finding.suspect(service.reference(), &["externalName"]).about(service.reference())]);
    }
    if let Some(fault) = address.port.and_then(|port| wrong_port(call.container.template, service, port)) {
        return Ok(blame(fault));
    }
    let first = items(at!(service.spec.ports)).next().map(|port| port.port.to_string());
    let port = address.port.map(|port| port.to_string());
    let suffix = port.as_ref().map(|port| format!(":{port}")).unwrap_or_default();
    let destination = format!("{}.{}{suffix}", service.reference(), service.namespace());
    let check = kubectl!(pod.namespace(), "why", pod.reference(), "--to", destination);
    let links = connection::to_service(snapshot, pod, service, port.or(first).as_deref())?.links;
    Ok(links.into_iter().map(|link| link.without_grants(LOG, Some(&check))).collect())
}

/// Corrects the variable that has the misspelt name of a Service. A URL with a password is not printed.
fn respelling(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    namespace: &str,
    name: &str,
) -> Option<Script> {
    let (spec, names) = (container.spec, snapshot.names::<Service>(namespace).ok()?);
    let similar = closest(name, &names)?;
    let (variable, value) = items(at!(spec.env)).find_map(|variable| {
        let value = text(at!(variable.value));
        let is_plain = value.matches(name).count() == 1 && !value.contains(['@', '=']);
        (is_plain && addresses(value).iter().any(|address| address.host.split('.').next() == Some(name)))
            .then_some((variable, value))
    })?;
    container.patch(json!({"env": [{"name": variable.name, "value": value.replace(name, similar)}]}))
}

pub(super) fn is_own(service: &Service, pod: &Pod) -> bool {
    service.namespace() == pod.namespace()
        && at!(service.spec.selector).is_some()
        && LabelSelector::from_map(entries(at!(service.spec.selector))).matches(&pod.metadata.labels)
}

fn external_denial(snapshot: &Snapshot, pod: &Pod, ip: Ipv4Addr, port: Option<u16>) -> Read<Vec<Link>> {
    // A private address may be a Pod's, or a Service's in another namespace.
    let Some(port) = port.filter(|_| !ip.is_private() && !ip.is_link_local() && !ip.is_unspecified()) else {
        return Ok(Vec::new());
    };
    let denial = policy::address_denial(snapshot, pod, ip.into(), "TCP", port.into())?;
    Ok(Vec::from_iter(denial.map(|link| link.without_grants(LOG, None))))
}

/// The client is blamed, because changing the Service's port would break its other clients.
fn wrong_port(template: &Template, service: &Service, port: u16) -> Option<Link> {
    let ports: Vec<i32> = items(at!(service.spec.ports)).map(|own| own.port).collect();
    if matches!(text(at!(service.spec.cluster_ip)), "" | "None") || ports.contains(&i32::from(port)) {
        return None;
    }
    let says =
        format!("connects to port {port} of Service {}, which has only {}", service.name(), abridged(&ports));
    let finding = Finding::failing(Reason::ServicePortNotFound, says)
        .remedy("correct the port in the client's settings, or add it to the Service")
        .suspect(service.reference(), &["ports"]);
    Some(finding.about(template.object.clone()))
}

fn closed_local_port(snapshot: &Snapshot, call: &Call<'_>) -> Option<Link> {
    let PodContainer { pod, spec, template, .. } = *call.container;
    let port = i32::from(call.address.port?);
    let is_own = items(at!(spec.ports)).any(|own| own.container_port == port);
    if is_own || snapshot.is_listening(pod, port)? {
        return None;
    }
    let services = snapshot.list::<Service>(pod.namespace()).unwrap_or_default().into_iter();
    let serving = services.filter(|&service| items(at!(service.spec.ports)).any(|own| own.port == port));
    let finding = Finding::failing(
        Reason::LocalPortClosed,
        format!("connects to localhost:{port}, where nothing in its Pod listens"),
    )
    .details([
        format!(
            "declared ports of the Pod: {}",
            abridged(container_ports(pod).map(|own| own.container_port))
        ),
        format!("Services with that port: {}", abridged(serving.map(|service| service.name()))),
    ])
    .remedy("localhost is the Pod itself: connect to the server's Service, or to the sidecar's port");
    Some(finding.about(template.object.clone()))
}

/// A name of the form `POD.SERVICE`, which needs a headless Service that is the Pod's subdomain.
fn unnamed_pod(snapshot: &Snapshot, call: &Call<'_>) -> Option<Link> {
    let namespace = call.container.pod.namespace();
    let (name, subdomain) = match call.address.host.split('.').collect::<Vec<_>>()[..] {
        _ if !call.is_unresolved => return None,
        [name, subdomain] => (name, subdomain),
        [name, subdomain, own, ..] if own == namespace => (name, subdomain),
        _ => return None,
    };
    let peer = snapshot.get::<Pod>(namespace, name).ok()??;
    let Some(service) = snapshot.get::<Service>(namespace, subdomain).ok()? else {
        let detail = format!("Pod {name} needs a headless Service of this name for its DNS name");
        let labels = stable_labels(&peer.metadata.labels);
        let spec = json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": labels});
        let create = Script::create(&ObjectRef::new::<Service>(namespace, subdomain), &spec);
        let fault = connection::missing_service(snapshot, namespace, subdomain);
        return Some(
            fault.map(|fault| Finding { scripts: Vec::new(), ..fault }.details([detail]).choice(create)),
        );
    };
    let actual = text(at!(peer.spec.subdomain));
    if actual != subdomain {
        let says =
            format!("gives its Pods no DNS names under Service {subdomain}: their subdomain is {actual:?}");
        let finding = Finding::failing(Reason::SubdomainMismatch, says).remedy(
            "make the StatefulSet's serviceName, or the Pod's subdomain, the name of the headless Service",
        );
        return Some(finding.about(Template::of(snapshot, peer).object));
    }
    let finding = Finding::failing(Reason::NotHeadless, "is not headless, so its Pods have no DNS names")
        .remedy("recreate it with clusterIP: None");
    Some(match text(at!(service.spec.cluster_ip)) {
        "None" => Link::Object(service.reference()),
        _ => finding.about(service.reference()),
    })
}
