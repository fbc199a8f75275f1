//! Values of a Pod that are not in its template: admission has added them.

use api::pod_resources::parse_list;
use api::types::admissionregistration::v1::MutatingWebhookConfiguration;
use api::types::apps::v1::{DaemonSet, ReplicaSet, StatefulSet};
use api::types::batch::v1::Job;
use api::types::core::v1::{Container, LimitRange, PodSpec};
use component_rules::typed::{at, items, lookup, number, text};
use serde_json::json;

use super::case::{Case, Clue};
use crate::object_list::controller_of;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::report::abridged;
use crate::rules::configuration::MAX_REFERENCES;
use crate::rules::parse::mentions;

/// A request of this many CPUs was probably meant in millicores.
const MANY_CPUS: i64 = 100;

pub(super) fn clues(case: &Case<'_>) -> Vec<Clue> {
    let (pod, spec, original) = (case.pod, case.spec, original(case));
    let own = items(at!(original.init_containers))
        .chain(items(at!(original.containers)))
        .find(|own| own.name == spec.name);
    let mut clues = resources(case, own);
    let mut changes = Vec::new();
    if let Some(own) = own {
        let variables = items(at!(spec.env)).take(4 * MAX_REFERENCES);
        let added = variables.filter(|variable| !items(at!(own.env)).any(|known| known == *variable));
        changes.extend(added.map(|variable| format!("variable {}", variable.name)));
        let fields = [
            ("image", own.image != spec.image),
            ("command", own.command != spec.command || own.args != spec.args),
            ("securityContext", own.security_context != spec.security_context),
            ("nodeSelector", at!(original.node_selector) != at!(pod.spec.node_selector)),
            ("dnsPolicy", at!(original.dns_policy) != at!(pod.spec.dns_policy)),
        ];
        changes.extend(fields.into_iter().filter(|(_, differs)| *differs).map(|(name, _)| name.to_owned()));
    } else if original.is_some() && case.has_symptom() {
        changes.push(format!("container {}", spec.name));
    }
    if !changes.is_empty() {
        let (changes, source) = (abridged(changes), webhooks(case));
        clues.push(Clue::note(format!("the Pod differs from its template in {changes}: set by {source}")));
    }
    let cpus = parse_list(at!(spec.resources.requests)).get("cpu").map_or(0, |cpus| cpus.units());
    if cpus >= MANY_CPUS && text(at!(pod.spec.node_name)).is_empty() {
        let name = &spec.name;
        clues.push(Clue::note(format!("container {name} requests {cpus} whole CPUs; was {cpus}m meant?")));
    }
    clues
}

/// The template from which the Pod was made, unless it may have changed since.
fn original<'a>(case: &Case<'a>) -> Option<&'a PodSpec> {
    let (pod, snapshot) = (case.pod, case.snapshot);
    let owner = controller_of(at!(pod.metadata.owner_references))?;
    let (namespace, name) = (pod.namespace(), owner.name.as_str());
    match &*owner.kind {
        "ReplicaSet" => {
            let set = snapshot.get::<ReplicaSet>(namespace, name).ok()??;
            // A Deployment makes a new ReplicaSet for each template.
            let is_fixed =
                !case.template.object.is::<ReplicaSet>() || number(at!(set.metadata.generation)) <= 1;
            at!(set.spec.template.spec).filter(|_| is_fixed)
        }
        "Job" => {
            let job = snapshot.get::<Job>(namespace, name).ok()??;
            at!(job.spec.template.spec)
        }
        "StatefulSet" => {
            let set = snapshot.get::<StatefulSet>(namespace, name).ok()??;
            let revision = lookup(at!(pod.metadata.labels), "controller-revision-hash");
            at!(set.spec.template.spec).filter(|_| revision == at!(set.status.update_revision))
        }
        "DaemonSet" => {
            let set = snapshot.get::<DaemonSet>(namespace, name).ok()??;
            at!(set.spec.template.spec).filter(|_| number(at!(set.metadata.generation)) <= 1)
        }
        _ => None,
    }
}

fn resources(case: &Case<'_>, own: Option<&Container>) -> Vec<Clue> {
    let (pod, spec) = (case.pod, case.spec);
    let is_pending = text(at!(pod.spec.node_name)).is_empty();
    let is_short = |name: &str| is_pending && case.symptom.evidence.shortages.iter().any(|own| own == name);
    let (limits, requests) =
        (parse_list(at!(spec.resources.limits)), parse_list(at!(spec.resources.requests)));
    let (own_limits, own_requests) =
        (parse_list(at!(own.resources.limits)), parse_list(at!(own.resources.requests)));
    let is_evicted = case.symptom.reason == Reason::Evicted;
    let suspects = [
        ("limit", "memory", case.is(Reason::OOMKilled)),
        ("limit", "cpu", case.is(Reason::CPUThrottled)),
        ("limit", "ephemeral-storage", is_evicted && mentions(&case.symptom.evidence.message, &["limit"])),
        ("request", "memory", is_short("memory")),
        ("request", "cpu", is_short("cpu")),
    ];
    let defaulted = text(lookup(at!(pod.metadata.annotations), "kubernetes.io/limit-ranger"));
    let clues = suspects.into_iter().filter(|(.., is_suspect)| *is_suspect).filter_map(|(kind, name, _)| {
        let (value, written) = match kind {
            "limit" => (limits.get(name)?, own_limits.get(name)),
            // A request defaults to the limit.
            _ => (requests.get(name)?, own_requests.get(name).or(own_limits.get(name))),
        };
        let suffix = format!("container {}", spec.name);
        let is_default = defaulted
            .split("; ")
            .any(|part| part.ends_with(&suffix) && part.contains(name) && part.contains(kind));
        if !is_default && (own.is_none() || written == Some(value)) {
            return None;
        }
        let (source, remedy) = match is_default {
            true => {
                (limit_ranges(case), format!("set a {name} {kind} in the template, or change the default"))
            }
            false => (webhooks(case), "correct what changes the Pod, or exempt this workload".to_owned()),
        };
        let written = written.map_or("none".to_owned(), ToString::to_string);
        let says = format!(
            "the {name} {kind} of {value} of {suffix} comes from {source}; the template has {written}"
        );
        // A modest default request also goes unmet in a full cluster, so it is only a detail.
        let patch = json!({"resources": {format!("{kind}s"): {name: "<size>"}}});
        Some(
            Clue::note(says)
                .cause_if(kind == "limit" || !is_default, Reason::ResourcesInjected, remedy)
                .choice(case.patch(patch).filter(|_| is_default)),
        )
    });
    clues.collect()
}

fn limit_ranges(case: &Case<'_>) -> String {
    let ranges = case.snapshot.list::<LimitRange>(case.pod.namespace()).unwrap_or_default().into_iter();
    let with_defaults = ranges.filter(|&range| {
        items(at!(range.spec.limits)).any(|item| item.default.is_some() || item.default_request.is_some())
    });
    match &with_defaults.map(|range| range.name()).collect::<Vec<_>>()[..] {
        [] => "the default of a LimitRange".to_owned(),
        names => format!("the default of LimitRange {}", abridged(names)),
    }
}

fn webhooks(case: &Case<'_>) -> String {
    let all = case.snapshot.list::<MutatingWebhookConfiguration>("").unwrap_or_default().into_iter();
    let for_pods = all.filter(|&configuration| {
        let rules = items(at!(configuration.webhooks)).flat_map(|webhook| items(at!(webhook.rules)));
        rules.flat_map(|rule| items(at!(rule.resources))).any(|name| matches!(&**name, "pods" | "*" | "*/*"))
    });
    match &for_pods.map(|configuration| configuration.name()).collect::<Vec<_>>()[..] {
        [] => "a mutating admission webhook or policy, or an edit of the Pod".to_owned(),
        names => format!("admission, probably MutatingWebhookConfiguration {}", abridged(names)),
    }
}
