//! Container logs, and the causes in the cluster that their errors point to.

use std::collections::BTreeSet;
use std::net::IpAddr;

use api::LabelSelector;
use api::types::core::v1::{Namespace, Pod, Service};
use component_rules::typed::{at, entries, text};

use super::parse::{mentions, settings};
use super::template::PodContainer;
use super::{LOG, MAX_LINKS, access, connection, policy};
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, rest_path};
use crate::snapshot::{Read, Request, Snapshot, describe_failure};

const SHOWN_LINES: usize = 5;
const MAX_LINE_LENGTH: usize = 300;
const DNS_ERRORS: &[&str] = &[
    "bad address",
    "no such host",
    "not resolve",
    "can't resolve",
    "name resolution",
    "service not known",
    "enotfound",
    "eai_again",
    "unknownhost",
    "nxdomain",
    "no servers could be reached",
    "host not found",
    "translate host name",
    ": lookup ",
];
const CONNECTION_ERRORS: &[&str] = &[
    "connection refused",
    "econnrefused",
    "timed out",
    "etimedout",
    "i/o timeout",
    "no route to host",
    "can't connect",
    "not connect",
    "failed to connect",
    "waiting for",
];

/// The end of the log of a container's latest run.
pub(super) struct Log<'a> {
    container: &'a PodContainer<'a>,
    text: String,
    is_previous: bool,
    /// The reason why the log could not be read.
    pub(super) failure: Option<String>,
}

impl<'a> Log<'a> {
    pub(super) fn read(snapshot: &Snapshot, container: &'a PodContainer<'a>) -> Self {
        let PodContainer { pod, status, .. } = *container;
        let has_just_started = snapshot.age(at!(status.state.running.started_at)) < 2;
        let is_previous = (at!(status.state.waiting).is_some() || has_just_started)
            && at!(status.last_state.terminated).is_some();
        // A ready container has got over its older errors.
        let options = if is_previous {
            "&previous=true"
        } else if status.ready {
            "&sinceSeconds=300"
        } else {
            ""
        };
        let path = format!(
            "{}/log?container={}&tailLines=30&limitBytes=65536{options}",
            rest_path("v1", pod.namespace(), "pods", pod.name()),
            status.name
        );
        let body = snapshot.body(Request::Proxied(path));
        let failure = body.as_ref().err().map(|status| describe_failure(status, "get", "pods/log"));
        Self {
            container,
            text: String::from_utf8_lossy(body.unwrap_or_default()).into_owned(),
            is_previous,
            failure,
        }
    }

    pub(super) fn tail(&self) -> Vec<String> {
        let mut lines: Vec<_> = self.text.lines().filter(|line| !line.trim().is_empty()).collect();
        lines.dedup();
        lines[lines.len().saturating_sub(SHOWN_LINES)..].iter().copied().map(excerpt).collect()
    }

    pub(super) fn last_error(&self) -> Option<String> {
        self.text.lines().rfind(|line| is_network_error(line) || line.contains("forbidden")).map(excerpt)
    }

    /// Adds the last lines, and the command that shows the rest.
    pub(super) fn attach(&self, finding: Finding) -> Finding {
        let PodContainer { pod, spec, .. } = *self.container;
        let script = kubectl!(pod.namespace(), "logs", pod.name(), "-c", spec.name);
        finding.details(self.tail()).details(&self.failure).inspect(if self.is_previous {
            script.literal("--previous")
        } else {
            script
        })
    }

    /// RBAC denials and network faults that the log shows, and that still hold.
    pub(super) fn causes(&self, snapshot: &Snapshot) -> Vec<Link> {
        let PodContainer { pod, spec, status, .. } = *self.container;
        if let Some(denial) =
            self.text.lines().rev().find_map(|line| access::denial(snapshot, self.container, line))
        {
            return vec![denial];
        }
        let errors: Vec<&str> = self.text.lines().filter(|line| is_network_error(line)).collect();
        let lookups: Vec<&str> = errors.iter().copied().filter(|line| mentions(line, DNS_ERRORS)).collect();
        // dnsPolicy matters only for cluster names.
        let is_cluster_name = |address: Address<'_>| {
            address.is_certain && (!address.host.contains('.') || address.host.contains(".svc"))
        };
        let check_dns = if lookups.iter().copied().flat_map(addresses).any(is_cluster_name) {
            connection::dns_fault
        } else {
            policy::dns_denial
        };
        if !lookups.is_empty()
            && let Ok(Some(fault)) = check_dns(snapshot, pod)
        {
            return vec![fault];
        }
        if errors.is_empty() {
            return Vec::new();
        }
        // Only hosts that the Pod spec or an error names with a port or as a cluster name are
        // followed; any other word could match a Service by chance.
        let logged: BTreeSet<_> = errors.iter().copied().flat_map(addresses).collect();
        let configured: BTreeSet<_> = settings(spec).flat_map(|setting| addresses(setting)).collect();
        let is_logged = |host: &str| logged.iter().any(|address| address.host == host);
        let mut candidates: Vec<_> = logged.iter().filter(|address| address.is_certain).collect();
        // A timeout often does not name its host.
        let is_anonymous = candidates.iter().all(|address| address.host.parse::<IpAddr>().is_ok());
        candidates.extend(
            configured
                .iter()
                .filter(|address| is_logged(address.host) || (address.is_certain && is_anonymous)),
        );
        let causes = candidates.into_iter().take(20).flat_map(|address| {
            let is_unresolved =
                lookups.iter().any(|line| addresses(line).any(|failed| failed.host == address.host));
            let is_required =
                is_unresolved && address.is_certain && (!status.ready || configured.contains(address));
            dependency(snapshot, pod, address, is_required).unwrap_or_default()
        });
        causes.take(MAX_LINKS).collect()
    }
}

fn excerpt(line: &str) -> String {
    "log: ".chars().chain(line.chars().take(MAX_LINE_LENGTH)).collect()
}

fn is_network_error(line: &str) -> bool {
    mentions(line, DNS_ERRORS) || mentions(line, CONNECTION_ERRORS)
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Address<'a> {
    host: &'a str,
    port: Option<u16>,
    /// The context shows that the word is a host.
    is_certain: bool,
}

fn addresses(line: &str) -> impl Iterator<Item = Address<'_>> {
    let words =
        line.split(|character: char| !character.is_ascii_alphanumeric() && !"-.:".contains(character));
    words.filter_map(move |word| {
        let word = word.trim_end_matches([':', '.']);
        let (host, port) =
            word.split_once(':').map_or((word, None), |(host, port)| (host, port.parse().ok()));
        let is_ip = host.parse::<IpAddr>().is_ok();
        let prefixes =
            ["://", "lookup ", "address '", "host: ", "resolve '", "ENOTFOUND ", "name \"", "upstream \""];
        let is_certain = is_ip
            || port.is_some()
            || host.contains(".svc")
            || prefixes.iter().any(|prefix| line.contains(&format!("{prefix}{host}")));
        (is_ip || host.starts_with(|first: char| first.is_ascii_lowercase())).then_some(Address {
            host,
            port,
            is_certain,
        })
    })
}

/// The faults on the way to the Service at an address. Its absence counts if it `is_required`.
fn dependency(snapshot: &Snapshot, pod: &Pod, address: &Address<'_>, is_required: bool) -> Read<Vec<Link>> {
    let service = if let Ok(IpAddr::V4(ip)) = address.host.parse() {
        let api_server = snapshot.get::<Service>("default", "kubernetes").ok().flatten();
        let mut services = snapshot.list::<Service>(pod.namespace())?.into_iter().chain(api_server);
        let service = services.find(|&service| text(at!(service.spec.cluster_ip)) == address.host);
        // A private address may be a Pod's or a Service's in another namespace.
        if let Some(port) = address.port.filter(|_| {
            service.is_none()
                && !ip.is_private()
                && !ip.is_loopback()
                && !ip.is_link_local()
                && !ip.is_unspecified()
        }) {
            let denial = policy::address_denial(snapshot, pod, ip.into(), "TCP", port.into())?;
            return Ok(Vec::from_iter(denial.map(|link| link.without_grants(LOG, None))));
        }
        service
    } else {
        let (name, namespace) = match address.host.split('.').collect::<Vec<_>>()[..] {
            [name] => (name, pod.namespace()),
            [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => (name, namespace),
            [name, namespace] if snapshot.entry::<Namespace>("", namespace)?.is_some() => (name, namespace),
            _ => return Ok(Vec::new()),
        };
        match snapshot.get::<Service>(namespace, name)? {
            // `a.b.NAMESPACE.svc` may be a search domain appended to `a.b`.
            None if is_required && address.host.split('.').next() == Some(name) => {
                return Ok(vec![connection::missing_service(snapshot, namespace, name)]);
            }
            service => service,
        }
    };
    // Peers of a clustered program log errors about each other while they start.
    let is_own = |service: &Service| {
        service.namespace() == pod.namespace()
            && LabelSelector::from_map(entries(at!(service.spec.selector))).matches(&pod.metadata.labels)
    };
    let Some(service) = service.filter(|service| !is_own(service)) else { return Ok(Vec::new()) };
    let port = address.port.map(|port| port.to_string());
    let suffix = port.as_ref().map(|port| format!(":{port}")).unwrap_or_default();
    let destination = format!("{}.{}{suffix}", service.reference(), service.namespace());
    let check = kubectl!(pod.namespace(), "why", pod.reference(), "--to", destination);
    let links = connection::to_service(snapshot, pod, service, port.as_deref())?.links;
    Ok(links.into_iter().map(|link| link.without_grants(LOG, Some(&check))).collect())
}
