//! Namespaces that do not go away.

use serde_json::Value;

use super::finding::{Ask, Evidence, Finding, Next, items, text};

pub(super) fn asks(_: &Value) -> Vec<Ask> {
    vec![Ask::list("apiregistration.k8s.io/v1", "APIService", "")]
}

pub(super) fn explain(namespace: &Value, evidence: &Evidence) -> Finding {
    let name = text(&namespace["metadata"]["name"]);
    if namespace["status"]["phase"] != "Terminating" {
        return Finding::new("is in use, and not being deleted");
    }
    let is_bad = |condition: &&Value| condition["status"] == "True";
    let bad: Vec<&Value> = items(&namespace["status"]["conditions"]).filter(is_bad).collect();
    let of = |kind: &str| bad.iter().find(|one| one["type"] == kind).map(|one| text(&one["message"]));
    if let Some(why) = of("NamespaceDeletionDiscoveryFailure") {
        let is_gone = |service: &&Value| {
            let mut conditions = items(&service["status"]["conditions"]);
            conditions.any(|one| one["type"] == "Available" && one["status"] != "True")
        };
        let gone = evidence.answer(0).iter().filter(is_gone);
        let next = gone.map(|service| Next::of("apiregistration.k8s.io/v1", "APIService", service));
        return Finding::new(format!("cannot be emptied, as some kinds cannot be asked about: {why}"))
            .because(next)
            .remedy("repair the API servers behind these kinds, or delete their APIServices");
    }
    let remaining = of("NamespaceContentRemaining");
    if let Some(why) = of("NamespaceDeletionContentFailure") {
        return Finding::new(format!("cannot be emptied: {why}"))
            .because(left(remaining.unwrap_or(why), name));
    }
    if let Some(why) = remaining {
        let details = of("NamespaceFinalizersRemaining").map(str::to_owned);
        return Finding::new(format!("is being emptied: {why}")).details(details).because(left(why, name));
    }
    let finalizers: Vec<&str> = items(&namespace["spec"]["finalizers"]).map(text).collect();
    if finalizers.iter().any(|one| *one != "kubernetes") {
        let names = finalizers.join(", ");
        return Finding::new(format!("is empty and waits for its finalizers: {names}"));
    }
    Finding::new("is being emptied")
        .remedy("see whether kube-controller-manager is running, if this stays so")
}

/// The resources of which there is something left, as the controller's sentence names them:
/// `widgets.example.com has 2 resource instances`.
fn left(message: &str, namespace: &str) -> Vec<Next> {
    let words: Vec<&str> = message.split_whitespace().collect();
    let named = words.windows(4).filter(|four| four[1] == "has" && four[3].starts_with("resource"));
    let resource = |four: &[&str]| four[0].trim_end_matches('.').to_owned();
    named.map(|four| Next::AllOf { resource: resource(four), namespace: namespace.to_owned() }).collect()
}
