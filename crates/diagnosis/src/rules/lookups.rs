//! Failed lookups of names that the cluster DNS should know.

use api::types::core::v1::{ConfigMap, Pod};
use component_rules::typed::{at, lookup, text, text_or};

use super::addresses::addresses;
use super::log_lines::{DNS_ERRORS, Line};
use super::servers;
use crate::object_ref::Kind as _;
use crate::snapshot::Snapshot;

/// The remedy and details for a failed lookup, if the line's only host is a Service with a cluster IP.
pub(super) fn of_existing_service(
    snapshot: &Snapshot,
    pod: &Pod,
    line: &Line,
) -> Option<(&'static str, Vec<String>)> {
    if !line.mentions(DNS_ERRORS) {
        return None;
    }
    let mut hosts = addresses(&line.text);
    hosts.retain(|address| address.is_explicit && !address.is_ip());
    let address = hosts.first().filter(|first| hosts.iter().all(|other| other.host == first.host))?;
    let service = servers::resolve(snapshot, pod, address)?;
    let name = format!("{}.{}.svc.cluster.local", service.name(), service.namespace());
    let is_its_name = name == address.host || name.starts_with(&format!("{}.", address.host));
    if !is_its_name || matches!(text(at!(service.spec.cluster_ip)), "" | "None") {
        return None;
    }
    let exists = format!(
        "Service {} exists in namespace {}; the Pod's dnsPolicy is {}",
        service.name(),
        service.namespace(),
        text_or(at!(pod.spec.dns_policy), "ClusterFirst")
    );
    let settings = snapshot.get::<ConfigMap>("kube-system", "kube-dns").ok().flatten();
    Some(match rewrite(text(lookup(at!(settings.data), "rewrites")), &name) {
        Some(rule) => (
            "the cluster DNS resolves another name in its place: correct or remove that rewrite",
            vec![exists, format!("ConfigMap kube-dns in kube-system has the rewrite {rule}")],
        ),
        None => (
            "the Service exists: check the Pod's dnsConfig, the cluster DNS on its Node, and ConfigMap \
             kube-dns in kube-system",
            vec![exists],
        ),
    })
}

/// The first of the lines `NAME REPLACEMENT` that applies to a name.
fn rewrite<'a>(rules: &'a str, name: &str) -> Option<&'a str> {
    rules.lines().map(str::trim).find(|rule| {
        let pattern = rule.split_whitespace().next().unwrap_or_default().trim_end_matches('.');
        pattern == name || pattern.strip_prefix('*').is_some_and(|suffix| name.ends_with(suffix))
    })
}
