//! Servers that a client reaches, and that answer it late or with errors, or were changed.

use std::collections::BTreeSet;

use api::types::batch::v1::Job;
use api::types::core::v1::{Namespace, Pod, Service};
use component_rules::typed::{at, items, text};

use super::addresses::{Address, addresses};
use super::configuration::{self, PROGRAM_FIELDS};
use super::dependencies::{self, MAX_ADDRESSES};
use super::known_errors::{self, POOL_ERRORS, REJECTED_LOGIN, SERVER_ERRORS, SERVER_STATES, TIMEOUTS};
use super::log_lines::Line;
use super::parse::settings;
use super::template::{PodContainer, Template};
use super::{LOG, MAX_LINKS, server_logs, service};
use crate::command::kubectl;
use crate::finding::{Finding, Link, Suspect};
use crate::history;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::Snapshot;

/// Words in the errors of client libraries, with the usual port of their server.
const PROTOCOLS: &[(&[&str], i32)] = &[
    (&["redis", "valkey", "maxmemory", "wrongpass", "noauth"], 6379),
    (&["postgres", "psql", "psycopg", "pq: "], 5432),
    (&["mysql", "mariadb"], 3306),
    (&["mongo"], 27017),
    (&["kafka"], 9092),
    (&["amqp", "rabbit"], 5672),
];

/// Seconds by which a Node's clock may lag behind the API server's.
const CLOCK_SKEW: i64 = 5;

/// The server that says that its requests wait for a lock, while a client times out.
pub(super) fn blocked(snapshot: &Snapshot, client: &PodContainer<'_>, line: &Line) -> Option<Link> {
    if !line.mentions(TIMEOUTS) && !line.mentions(POOL_ERRORS) && !line.mentions(&["timeout"]) {
        return None;
    }
    let services = match called_service(snapshot, client, line) {
        Some(service) => vec![service],
        None => configured_services(snapshot, client),
    };
    services.into_iter().find_map(|service| {
        let (pod, lines) = server_logs::complaints(snapshot, service)?;
        lines.iter().find(|own| own.mentions(server_logs::LOCK_WAITS) && own.mentions(&["lock"]))?;
        let finding = Finding::failing(
            Reason::ServerBlocked,
            "makes its clients wait for a lock that another session holds",
        )
        .details([format!("the client's {}", line.excerpt())]);
        let finding = with_recent_events(snapshot, client, server_logs::quote(snapshot, service, finding))
            .remedy("find the session or Job that holds the database lock, and let it finish or end it")
            .inspect(kubectl!(pod.namespace(), "logs", pod.name(), "--all-containers"));
        Some(finding.about(Template::of(snapshot, pod).object))
    })
}

/// The server that is to blame for an error, unless the client was changed more recently.
pub(super) fn explain(snapshot: &Snapshot, client: &PodContainer<'_>, line: &Line) -> Option<Link> {
    let (reason, says) = if line.mentions(SERVER_STATES) || line.mentions(SERVER_ERRORS) {
        (Reason::ServerErrors, "answers its clients with errors")
    } else if line.mentions(TIMEOUTS) && !line.mentions(POOL_ERRORS) {
        (Reason::ServerTimeout, "does not answer its clients in time")
    } else if line.mentions(REJECTED_LOGIN) {
        (Reason::ServerRejectsLogin, "rejects its clients' credentials since it was changed")
    } else {
        return None;
    };
    let service = called_service(snapshot, client, line)?;
    let pod: &Pod = service::backends(snapshot, service, 1).ok()?.pop()?;
    let template = Template::of(snapshot, pod);
    let spec = items(at!(pod.spec.containers)).next()?;
    let status = items(at!(pod.status.container_statuses)).find(|status| status.name == spec.name)?;
    let started = at!(status.state.running.started_at)?.0;
    if line.time.is_some_and(|time| time < started) {
        return None;
    }
    let server = PodContainer { pod, spec, status, template: &template };
    let finding = configuration::blame(&server, Finding::failing(reason.clone(), says), PROGRAM_FIELDS);
    let own = configuration::blame(client, Finding::default(), PROGRAM_FIELDS);
    let changed = history::last_update(snapshot, &finding.suspects);
    let is_named = is_named_in(line, service) || line.mentions(SERVER_STATES);
    if history::last_update(snapshot, &own.suspects) > changed
        || (changed.is_none() && (!is_named || reason == Reason::ServerRejectsLogin))
    {
        return None;
    }
    let advice = match known_errors::remedy(line).filter(|_| line.mentions(SERVER_STATES)) {
        Some(advice) => advice,
        None if changed.is_some() => "it was changed after its client: correct or undo that change",
        None if reason == Reason::ServerTimeout => {
            "find out why it is slow, or raise the client's timeout if that is too short"
        }
        None => "find the cause in its log",
    };
    let finding = finding.details([
        format!("{} calls it through Service {}", client.template.object, service.name()),
        format!("the client's {}", line.excerpt()),
    ]);
    let finding = server_logs::quote(snapshot, service, finding)
        .remedy(advice)
        .inspect(kubectl!(pod.namespace(), "logs", pod.name(), "-c", spec.name))
        .because([Link::Object(pod.reference())]);
    let finding = if pod.namespace() == client.pod.namespace() { finding } else { finding.unproven(LOG) };
    Some(finding.about(template.object.clone()))
}

/// The dependency that is down, or that was changed after the client and before an error of any kind
/// began. `lines` are the error's occurrences, newest first. If they name no Service, the client's
/// settings are searched, unless the error `is_understood` without one.
pub(super) fn changed(
    snapshot: &Snapshot,
    client: &PodContainer<'_>,
    lines: &[&Line],
    is_understood: bool,
) -> Option<Link> {
    let (line, first) = (*lines.first()?, *lines.last()?);
    let logged = addresses(&line.text);
    let certain = logged.iter().filter(|address| address.is_certain).take(MAX_ADDRESSES);
    let mut services: Vec<&Service> =
        certain.filter_map(|address| resolve(snapshot, client.pod, address)).take(MAX_LINKS).collect();
    let is_down = |service: &Service| {
        at!(service.spec.selector).is_some()
            && service::ready_endpoints(snapshot, service).is_ok_and(|ready| ready.is_empty())
    };
    if let Some(down) = services.iter().copied().find(|&service| line.is_error() && is_down(service)) {
        return Some(service::needed(snapshot, down));
    }
    if services.is_empty() && !logged.iter().any(|address| address.is_explicit || address.is_ip()) {
        services = configured_services(snapshot, client);
        if is_understood || !line.is_error() || services.iter().any(|service| is_named_in(line, service)) {
            services.retain(|service| is_named_in(line, service));
        }
    }
    let updates = services.into_iter().filter_map(|service| {
        let (server, suspects) = behind(snapshot, service);
        let change = history::recent_update(snapshot, &suspects)?;
        let time = api::time::parse(&change.time)?.as_second();
        let began_earlier = first.time.is_some_and(|began| began.as_second() + CLOCK_SKEW < time);
        (!began_earlier).then_some((change, service, server, suspects))
    });
    let (change, service, server, suspects) = updates.max_by_key(|(change, ..)| change.revision)?;
    let own = configuration::blame(client, Finding::default(), PROGRAM_FIELDS);
    if history::last_write(snapshot, &own.suspects) > Some(change.revision) {
        return None;
    }
    let finding = Finding::failing(Reason::DependencyChanged, "was changed, and its clients fail since then")
        .details([
            format!("{} calls it through Service {}", client.template.object, service.name()),
            format!("the client's {}", line.excerpt()),
        ])
        .remedy("correct or undo that change; if it is right, adapt the clients to it");
    let finding = Finding { suspects, ..finding };
    let finding = if service.namespace() == client.pod.namespace() { finding } else { finding.unproven(LOG) };
    Some(match server.filter(|_| change.object != service.reference()) {
        Some((workload, pod)) => finding
            .inspect(kubectl!(pod.namespace(), "logs", pod.name(), "--all-containers"))
            .because([Link::Object(pod.reference())])
            .about(workload),
        None => finding.about(service.reference()),
    })
}

/// Adds what has happened to the Services in a client's settings: updates, complaints in
/// their logs, and newer Jobs that use them too.
pub(super) fn with_recent_events(
    snapshot: &Snapshot,
    client: &PodContainer<'_>,
    mut finding: Finding,
) -> Finding {
    for service in configured_services(snapshot, client) {
        let update = history::recent_update(snapshot, &behind(snapshot, service).1);
        finding = finding.details(update.as_ref().map(history::aside));
        finding = server_logs::quote(snapshot, service, finding);
        if at!(service.spec.selector).is_none() {
            let endpoints = service::ready_endpoints(snapshot, service).unwrap_or_default();
            finding = finding.details(endpoints.iter().take(2).map(|endpoint| {
                let address = text(endpoint.addresses.first());
                format!(
                    "Service {} has no selector: nothing checks that its endpoint {address} is up",
                    service.name()
                )
            }));
        }
        let is_user = |setting: &String| {
            setting.contains(service.name())
                && addresses(setting).iter().any(|own| own.host.split('.').next() == Some(service.name()))
        };
        let jobs = snapshot.list::<Job>(client.pod.namespace()).unwrap_or_default();
        let jobs = jobs.into_iter().filter(|&job| {
            job.metadata.creation_timestamp > client.pod.metadata.creation_timestamp
                && job.metadata.owner_references.is_none()
                && items(at!(job.spec.template.spec.containers)).flat_map(settings).any(is_user)
        });
        finding = finding.details(jobs.take(2).map(|job| {
            format!("{} is newer than this Pod and uses Service {} too", job.reference(), service.name())
        }));
    }
    finding
}

/// The Services that a container's variables, command and mounted ConfigMaps name.
fn configured_services<'a>(snapshot: &'a Snapshot, client: &PodContainer<'_>) -> Vec<&'a Service> {
    let settings = dependencies::configured(snapshot, client, &BTreeSet::new());
    let mut found: Vec<Address> = settings.into_iter().map(|(address, _)| address).collect();
    found.extend(configuration::files(snapshot, client).iter().flat_map(|(_, content)| addresses(content)));
    found.retain(|address| address.is_certain && !address.is_loopback());
    let mut seen = BTreeSet::new();
    let services =
        found.iter().take(MAX_ADDRESSES).filter_map(|address| resolve(snapshot, client.pod, address));
    services.filter(|service| seen.insert(service.reference())).take(MAX_LINKS).collect()
}

/// The workload and a Pod behind a Service, and all that decides how the Service answers.
fn behind<'a>(snapshot: &'a Snapshot, service: &Service) -> (Option<(ObjectRef, &'a Pod)>, Vec<Suspect>) {
    let own = Finding::default().suspect(service.reference(), &["selector", "ports", "externalName"]);
    let mut suspects = own.suspects;
    let Some(pod) = service::backends(snapshot, service, 1).unwrap_or_default().pop() else {
        return (None, suspects);
    };
    let template = Template::of(snapshot, pod);
    suspects.extend(configuration::suspects(pod, &template, PROGRAM_FIELDS));
    (Some((template.object, pod)), suspects)
}

/// The Service that an error is about: by its address, its name or its protocol, or as the only one.
fn called_service<'a>(snapshot: &'a Snapshot, client: &PodContainer<'_>, line: &Line) -> Option<&'a Service> {
    let logged = addresses(&line.text);
    let mut certain = logged.iter().filter(|address| address.is_certain).take(MAX_ADDRESSES);
    if let Some(service) = certain.find_map(|address| resolve(snapshot, client.pod, address)) {
        return Some(service);
    }
    if logged.iter().any(|address| address.is_explicit || address.is_ip()) {
        return None;
    }
    let words: BTreeSet<&str> = logged.iter().map(|address| &*address.host).collect();
    let configured = dependencies::configured(snapshot, client, &words);
    let configured: Vec<&Address> = configured
        .iter()
        .map(|(address, _)| address)
        .filter(|address| address.is_explicit && !address.is_loopback())
        .take(MAX_ADDRESSES)
        .collect();
    let services: Vec<&Service> =
        configured.iter().filter_map(|address| resolve(snapshot, client.pod, address)).collect();
    if let Some(named) = services.iter().copied().find(|service| is_named_in(line, service)) {
        return Some(named);
    }
    let Some((_, port)) = PROTOCOLS.iter().find(|(phrases, _)| line.mentions(phrases)) else {
        let is_alone = configured.iter().all(|address| address.host == configured[0].host);
        return services.first().copied().filter(|_| is_alone);
    };
    // The address may be in a Secret.
    let mut candidates =
        if configured.is_empty() { snapshot.list::<Service>(client.pod.namespace()).ok()? } else { services };
    candidates.retain(|&service| {
        items(at!(service.spec.ports)).any(|own| own.port == *port)
            && !dependencies::is_own(service, client.pod)
    });
    candidates.dedup_by_key(|service| service.reference());
    candidates.first().copied().filter(|_| candidates.len() == 1)
}

fn is_named_in(line: &Line, service: &Service) -> bool {
    let (name, ip) = (service.name(), text(at!(service.spec.cluster_ip)));
    // A short name may be a part of any word.
    (name.len() > 3 && line.mentions(&[name]))
        || addresses(&line.text)
            .iter()
            .any(|address| address.host == ip || address.host.split('.').next() == Some(name))
}

pub(super) fn resolve<'a>(snapshot: &'a Snapshot, client: &Pod, address: &Address) -> Option<&'a Service> {
    let local = snapshot.list::<Service>(client.namespace()).ok()?;
    let service = match address.host.split('.').collect::<Vec<_>>()[..] {
        _ if address.is_ip() => local.into_iter().find(|&own| text(at!(own.spec.cluster_ip)) == address.host),
        [name] => local.into_iter().find(|own| own.name() == name),
        [name, namespace, "svc", ..] | [_, name, namespace, "svc", ..] => {
            snapshot.get::<Service>(namespace, name).ok()?
        }
        [name, namespace] if snapshot.entry::<Namespace>("", namespace).ok()?.is_some() => {
            snapshot.get::<Service>(namespace, name).ok()?
        }
        _ => None,
    };
    service.filter(|service| !dependencies::is_own(service, client))
}
