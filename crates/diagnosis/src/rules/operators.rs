//! Finds the operator that an object waits for. No API records this, so it is recognised by its name.

use api::metav1::ObjectMeta;
use api::types::apps::v1::{Deployment, StatefulSet};
use change_history::{ChangeList, ChangeQuery, Operation};
use component_rules::typed::{at, items, number};

use super::MAX_LINKS;
use super::parse::mentions;
use crate::command::{Impact, kubectl};
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{Request, Snapshot};

const ROLES: &[&str] = &["operator", "controller", "manager", "provisioner", "reconciler"];
/// Words that say nothing about whose a name is.
const COMMON: &[&str] = &["kubernetes", "kube", "system", "finalizer", "finalizers", "cluster", "default"];
/// Seconds for which a deleted operator is looked for.
const WEEK: u64 = 7 * 24 * 3600;

/// The operators of a custom resource, or of an object's finalizers, that are scaled to 0, failing or
/// deleted.
pub(super) fn stopped(snapshot: &Snapshot, object: &ObjectRef, metadata: &ObjectMeta) -> Vec<Link> {
    let is_deleted = metadata.deletion_timestamp.is_some();
    let is_built_in = |name: &str| {
        let domain = name.split('/').next().unwrap_or_default();
        !name.contains(['.', '/']) || domain.ends_with("kubernetes.io")
    };
    let finalizers = items(at!(metadata.finalizers)).map(String::as_str).filter(|_| is_deleted);
    let mut names: Vec<&str> = finalizers.filter(|name| !is_built_in(name)).collect();
    if is_deleted && names.is_empty() {
        return Vec::new();
    }
    if object.group().contains('.') {
        names.extend([object.group(), object.kind.as_str()]);
    }
    let wanted: Vec<String> = names.into_iter().flat_map(words).collect();
    let is_related = |workload: &ObjectRef| words(&workload.name).iter().any(|word| wanted.contains(word));
    // The search is a guess, so a list that is forbidden is no gap.
    let gaps = snapshot.gaps.borrow().clone();
    let mut found = workloads::<Deployment>(snapshot, object, |set| {
        (number(at!(set.spec.replicas)), number(at!(set.status.ready_replicas)))
    });
    found.extend(workloads::<StatefulSet>(snapshot, object, |set| {
        (number(at!(set.spec.replicas)), number(at!(set.status.ready_replicas)))
    }));
    snapshot.gaps.replace(gaps);
    if !found.iter().any(|(workload, _)| is_related(workload)) {
        let gone = deleted(snapshot, object).into_iter();
        let gone: Vec<_> = gone.filter(|gone| found.iter().all(|(live, _)| live != gone)).collect();
        found.extend(gone.into_iter().map(|workload| (workload, None)));
    }
    let has_related = found.iter().any(|(workload, _)| is_related(workload));
    found.retain(|(workload, _)| match has_related {
        true => is_related(workload),
        false => is_deleted && workload.namespace == object.namespace,
    });
    let basis = if has_related { "its name" } else { "its name and namespace alone" };
    let links = found.into_iter().filter_map(|(workload, replicas)| {
        let finding = match replicas {
            Some((0, _)) => {
                Finding::failing(Reason::ScaledToZero, "is scaled to 0 replicas, and objects wait for it")
                    .remedy("scale it up, so that it can finish its work")
                    .choice(kubectl!(&workload.namespace, "scale", workload, "--replicas=1"))
            }
            Some((_, 0)) => return Some(Link::Object(workload)),
            Some(_) => return None,
            None => Finding::failing(Reason::DeploymentNotFound, "was deleted, and objects wait for it")
                .remedy("restore it; removing its finalizers instead skips their cleanup"),
        };
        let finding = finding
            .details([format!("it is taken for the controller of {object} by {basis}")])
            .with_impacts(is_deleted.then(|| Impact::Delete(object.clone())));
        Some(finding.suspect(workload.clone(), &["replicas"]).about(workload))
    });
    links.take(MAX_LINKS).collect()
}

/// The distinctive words of a name.
fn words(name: &str) -> Vec<String> {
    let words = name.split(|character: char| !character.is_ascii_alphanumeric()).map(str::to_lowercase);
    words
        .filter(|word| word.len() > 3 && !ROLES.contains(&word.as_str()) && !COMMON.contains(&word.as_str()))
        .collect()
}

/// The workloads that are named like an operator, with their desired and ready replicas.
fn workloads<K: Kind>(
    snapshot: &Snapshot,
    object: &ObjectRef,
    replicas: fn(&K) -> (i64, i64),
) -> Vec<(ObjectRef, Option<(i64, i64)>)> {
    let all = snapshot.entries::<K>("").or_else(|_| snapshot.entries::<K>(&object.namespace));
    let named = all.unwrap_or_default().iter().filter(|entry| mentions(&entry.metadata.name, ROLES));
    let decoded = named.filter_map(|entry| entry.decode::<K>().ok());
    decoded.map(|workload| (workload.reference(), Some(replicas(workload)))).collect()
}

/// The Deployments that were named like an operator, and that a person deleted.
fn deleted(snapshot: &Snapshot, object: &ObjectRef) -> Vec<ObjectRef> {
    let read = |namespace: &str| {
        let query = ChangeQuery {
            namespace: namespace.to_owned(),
            group: "apps".into(),
            resource: "deployments".into(),
            since_seconds: Some(WEEK),
            people: true,
            ..ChangeQuery::default()
        };
        snapshot.document::<ChangeList>(Request::Document(query.to_path()))
    };
    let changes = read("").or_else(|_| read(&object.namespace)).unwrap_or_default().items;
    let deletions = changes
        .iter()
        .filter(|change| change.operation == Operation::Delete && mentions(&change.name, ROLES));
    deletions.map(|change| ObjectRef::new::<Deployment>(&change.namespace, &change.name)).collect()
}
