//! Settings of a Pod that take the place of the cluster DNS.

use api::types::core::v1::Service;
use component_rules::typed::{at, items, text};
use serde_json::json;

use super::case::{Case, Clue};
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::report::abridged;
use crate::rules::configuration::MAX_REFERENCES;
use crate::rules::log_lines::{CONNECTION_ERRORS, DNS_ERRORS};

pub(super) fn clues(case: &Case<'_>) -> Vec<Clue> {
    let mut clues = aliases(case);
    if case.mentions(DNS_ERRORS) {
        clues.extend(resolver(case));
    }
    clues
}

fn aliases(case: &Case<'_>) -> Vec<Clue> {
    let pod = case.pod;
    let pairs = items(at!(pod.spec.host_aliases))
        .flat_map(|alias| items(at!(alias.hostnames)).map(move |host| (host.as_str(), text(at!(alias.ip)))));
    let clues = pairs.take(MAX_REFERENCES).filter_map(|(host, ip)| {
        let service = match host.split('.').collect::<Vec<_>>()[..] {
            [name] => Some((pod.namespace(), name)),
            [name, namespace] | [name, namespace, "svc", ..] => Some((namespace, name)),
            _ => None,
        };
        let service =
            service.and_then(|(namespace, name)| case.snapshot.get::<Service>(namespace, name).ok()?);
        if text(at!(service.spec.cluster_ip)) == ip {
            return None;
        }
        let is_cause = case.says_of(host, CONNECTION_ERRORS)
            || (!ip.starts_with("127.") && case.says_of(ip, CONNECTION_ERRORS))
            || (service.is_some() && case.quotes(host));
        let hidden = service.map(|service| format!(", which overrides Service {}", service.name()));
        let patch = json!({"hostAliases": [{"ip": ip, "$patch": "delete"}]});
        (is_cause || hidden.is_some()).then(|| {
            Clue::note(format!("hostAliases maps {host} to {ip} in /etc/hosts{}", hidden.unwrap_or_default()))
                .cause_if(
                    is_cause,
                    Reason::HostAliasOverride,
                    "remove the entry from hostAliases, or correct its address",
                )
                .choice(case.template.patch(&patch))
        })
    });
    clues.collect()
}

fn resolver(case: &Case<'_>) -> Option<Clue> {
    let pod = case.pod;
    let mounts = case.mounts(case.spec);
    if let Some((_, volume)) = mounts.iter().find(|(mount, _)| mount.mount_path == "/etc/resolv.conf") {
        let says = format!("volume {} replaces /etc/resolv.conf, so dnsPolicy has no effect", volume.name);
        return Some(Clue::note(says).cause(Reason::DNSConfig, "remove the mount, and use dnsConfig"));
    }
    let config = at!(pod.spec.dns_config)?;
    let ndots = items(at!(config.options)).find(|option| text(at!(option.name)) == "ndots");
    let is_alone = text(at!(pod.spec.dns_policy)) == "None";
    let says = format!(
        "dnsConfig sets nameservers: {}; searches: {}; ndots: {}",
        abridged(items(at!(config.nameservers))),
        abridged(items(at!(config.searches))),
        abridged(at!(ndots.value)),
    );
    let lacks_search = is_alone && !items(at!(config.searches)).any(|domain| domain.contains("svc."));
    let is_absolute = text(at!(ndots.value)) == "0";
    // Another name server is the more basic fault, and has its own rule.
    let is_cause = (lacks_search || is_absolute) && case.symptom.links.is_empty();
    let remedy = "short names of Services need the cluster's search domains and an ndots above their number \
                  of dots: correct dnsConfig, or use the full name";
    Some(Clue::note(says).cause_if(is_cause, Reason::DNSConfig, remedy))
}
