//! Namespaces that do not go away.

use super::evidence::Evidence;
use super::finding::{Finding, Next};
use crate::typed::{at, items, text};

use api::openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use api::types::core::v1::{Namespace, NamespaceCondition};

pub(super) fn explain(namespace: &Namespace, evidence: &Evidence) -> Finding {
    let name = text(at!(namespace.metadata.name));
    if text(at!(namespace.status.phase)) != "Terminating" {
        return Finding::new("is Active");
    }
    let is_bad = |condition: &&NamespaceCondition| text(at!(condition.status)) == "True";
    let bad: Vec<_> = items(at!(namespace.status.conditions)).filter(is_bad).collect();
    let of =
        |kind: &str| bad.iter().find(|one| text(at!(one.type_)) == kind).map(|one| text(at!(one.message)));
    if let Some(why) = of("NamespaceDeletionDiscoveryFailure") {
        let is_gone = |service: &&APIService| {
            let mut conditions = items(at!(service.status.conditions));
            conditions.any(|one| text(at!(one.type_)) == "Available" && text(at!(one.status)) != "True")
        };
        let gone = evidence.related.api_services.iter().filter(is_gone);
        let next = gone.map(Next::of);
        return Finding::new(format!("is stuck in Terminating, because API discovery fails: {why}"))
            .because(next)
            .remedy("repair the aggregated API servers, or delete their APIServices");
    }
    let remaining = of("NamespaceContentRemaining");
    if let Some(why) = of("NamespaceDeletionContentFailure") {
        return Finding::new(format!("is stuck in Terminating: {why}"))
            .because(left(remaining.unwrap_or(why), name));
    }
    if let Some(why) = remaining {
        let details = of("NamespaceFinalizersRemaining").map(str::to_owned);
        return Finding::new(format!("is Terminating: {why}")).details(details).because(left(why, name));
    }
    let finalizers: Vec<&str> = items(at!(namespace.spec.finalizers)).map(text).collect();
    if finalizers.iter().any(|one| *one != "kubernetes") {
        let names = finalizers.join(", ");
        return Finding::new(format!("is Terminating, blocked by finalizers: {names}"));
    }
    Finding::new("is Terminating").remedy("check that kube-controller-manager is running")
}

/// The resources of which there is something left, as the controller's sentence names them:
/// `widgets.example.com has 2 resource instances`.
fn left(message: &str, namespace: &str) -> Vec<Next> {
    let words: Vec<&str> = message.split_whitespace().collect();
    let named = words.windows(4).filter(|four| four[1] == "has" && four[3].starts_with("resource"));
    let resource = |four: &[&str]| four[0].trim_end_matches('.').to_owned();
    named.map(|four| Next::AllOf { resource: resource(four), namespace: namespace.to_owned() }).collect()
}
