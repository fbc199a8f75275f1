//! Chooses the objects that a scan examines, and groups its results by root cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use api::openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use api::types::admissionregistration::v1::{MutatingWebhookConfiguration, ValidatingWebhookConfiguration};
use api::types::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::types::autoscaling::v2::HorizontalPodAutoscaler;
use api::types::batch::v1::{CronJob, Job};
use api::types::core::v1::{
    ConfigMap, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Service,
};
use api::types::networking::v1::Ingress;
use api::types::policy::v1::PodDisruptionBudget;

use crate::escape;
use crate::evidence::IngressDenial;
use crate::finding::Link;
use crate::object_list::Entry;
use crate::object_ref::ObjectRef;
use crate::reason::Reason;
use crate::report::{Cause, Problem, Report};
use crate::rules::control_plane::{CONTROLLER_MANAGER, SCHEDULER, leader};
use crate::rules::{cluster, custom_resources, evidence, trash};
use crate::snapshot::{Read, SMALL_SCAN, Snapshot};
use crate::walk::Walk;

/// Limit of the unhealthy Pods that are examined, not counting replicas in the same state.
const MAX_PODS: usize = 500;
/// Replicas in the same state that are examined; the others share the last one's result.
const MAX_REPLICAS: usize = 3;
/// Limit of the ready Pods that are examined. Beyond it, one Pod stands for its workload.
const MAX_READY_PODS: usize = 200;
/// Limit of the gaps that a report names.
const MAX_GAPS: usize = 50;

/// An object to examine, and the replicas for which it stands.
pub(crate) struct Subject {
    link: Link,
    replicas: Vec<ObjectRef>,
}

impl From<Link> for Subject {
    fn from(link: Link) -> Self {
        Self { link, replicas: Vec::new() }
    }
}

pub(crate) fn subjects(snapshot: &Snapshot, namespace: &str, extra: &[ObjectRef]) -> Read<Vec<Subject>> {
    let mut links: Vec<_> = extra.iter().cloned().map(Link::Object).collect();
    // A failed list is recorded as a gap.
    macro_rules! examine {
        ($filter:expr; $($kind:ty),+) => {$(
            let entries = snapshot.entries::<$kind>(namespace).unwrap_or_default().iter();
            links.extend(entries.filter($filter).map(|entry| Link::Object(entry.reference::<$kind>())));
        )+};
    }
    examine!(|_| true; Deployment, StatefulSet, DaemonSet, ReplicationController, CronJob, Service, Ingress);
    examine!(|_| true; PersistentVolumeClaim, HorizontalPodAutoscaler);
    examine!(|set| set.controller().is_none_or(|owner| owner.kind != "Deployment"); ReplicaSet);
    examine!(|job| !job.has_condition("Complete") && job.controller().is_none_or(|owner| owner.kind != "CronJob"); Job);
    // Operators protect a primary with a budget that allows no eviction.
    examine!(|budget| budget.controller().is_none(); PodDisruptionBudget);
    if namespace.is_empty() {
        examine!(|_| true; Node, ValidatingWebhookConfiguration, MutatingWebhookConfiguration);
        examine!(|entry| entry.metadata.deletion_timestamp.is_some() || entry.status.phase == "Failed"; Namespace, PersistentVolume);
        examine!(|service| !service.has_condition("Available"); APIService);
        links.extend([SCHEDULER, CONTROLLER_MANAGER].map(leader));
        links.extend(cluster::faults(snapshot));
    } else {
        links.push(Link::to::<Namespace>("", namespace));
    }
    links.extend(custom_resources::faults(snapshot, namespace));
    links.extend(trash::faults(snapshot, namespace));
    links.extend(evidence::expired_jobs(snapshot, namespace));
    if snapshot.is_small(namespace) {
        let maps = snapshot.metadata_of("v1", "configmaps", namespace).unwrap_or_default().iter();
        let terminating = maps.filter(|map| map.metadata.deletion_timestamp.is_some()).take(MAX_READY_PODS);
        links.extend(terminating.map(|map| Link::Object(map.reference::<ConfigMap>())));
    }
    let mut subjects: Vec<_> = links.into_iter().map(Subject::from).collect();
    subjects.extend(pod_subjects(snapshot, snapshot.entries::<Pod>(namespace)?));
    Ok(subjects)
}

fn pod_subjects(snapshot: &Snapshot, pods: &[Entry]) -> Vec<Subject> {
    let (mut unhealthy, mut samples) = (BTreeMap::<_, Vec<ObjectRef>>::new(), BTreeMap::new());
    let mut ready: Vec<&Entry> = Vec::new();
    for pod in pods {
        // The Pods of a StatefulSet differ in their volumes, and those of a DaemonSet in their Nodes.
        let owner = pod.controller().filter(|owner| matches!(&*owner.kind, "ReplicaSet" | "Job"));
        let workload = (&pod.metadata.namespace, owner.map_or(&pod.metadata.name, |owner| &owner.uid));
        let is_deleted = pod.metadata.deletion_timestamp.is_some();
        // A failed Pod with a controller is replaced, or reported through its Job.
        let has_failed =
            pod.status.phase == "Failed" && (pod.controller().is_none() || !pod.status.reason.is_empty());
        if pod.is_active() && snapshot.is_stable(pod) {
            samples.insert(workload, pod);
            ready.push(pod);
        } else if pod.is_active() || is_deleted || has_failed {
            let node = snapshot.index::<Node>("").ok().and_then(|nodes| nodes.named("", &pod.spec.node_name));
            let lost_node = node.filter(|node| !node.has_condition("Ready")).map(|node| &node.metadata.name);
            let state = (workload, &pod.status.phase, is_deleted, lost_node, pod.container_reasons());
            unhealthy.entry(state).or_default().push(pod.reference::<Pod>());
        }
    }
    let mut subjects = Vec::new();
    for mut pods in unhealthy.into_values() {
        let mut replicas = pods.split_off(MAX_REPLICAS.min(pods.len()));
        subjects.extend(
            pods.into_iter()
                .rev()
                .map(|pod| Subject { link: Link::Object(pod), replicas: std::mem::take(&mut replicas) }),
        );
    }
    if subjects.len() > MAX_PODS {
        let skipped: usize = subjects.drain(MAX_PODS..).map(|subject| 1 + subject.replicas.len()).sum();
        if snapshot.misses.borrow().is_empty() {
            snapshot.gaps.borrow_mut().insert(format!("{skipped} more unready Pods were not examined"));
        }
    }
    let count = ready.len();
    if pods.len() > SMALL_SCAN {
        ready.clear();
    } else if count > MAX_READY_PODS {
        ready = samples.into_values().take(MAX_READY_PODS).collect();
    }
    if ready.len() < count {
        let subject = format!("the logs, ports, references and usage of {} ready Pods", count - ready.len());
        snapshot.skip(&subject, "there are too many; name a namespace or a workload");
    }
    subjects.extend(ready.iter().map(|pod| Subject::from(Link::Object(pod.reference::<Pod>()))));
    subjects
}

pub(crate) fn report(snapshot: &Snapshot, walk: &mut Walk, subjects: &[Subject]) -> Report {
    let mut problems = BTreeMap::new();
    for subject in subjects {
        let Some(mut cause) = walk.follow(snapshot, &subject.link) else { continue };
        if cause.health.is_problem() && cause.typed_reason != Reason::Unreadable {
            cause.objects.extend_from_slice(&subject.replicas);
            add_roots(&mut problems, &cause, &[]);
        }
    }
    merge_denials(&mut problems);
    let mut problems: Vec<Problem> = problems.into_values().collect();
    for Problem { cause, affected, .. } in &mut problems {
        let mut seen = BTreeSet::new();
        cause.objects.retain(|object| seen.insert(object.clone()));
        cause.about = cause.objects.iter().map(ObjectRef::to_string).collect();
        affected.retain(|object| seen.insert(object.clone()));
        affected.sort_by_key(|object| (object.is::<ReplicaSet>(), object.is::<Pod>()));
    }
    problems.sort_by_key(|Problem { cause, affected, .. }| {
        (!cause.origin.namespace.is_empty(), Reverse(affected.len() + cause.objects.len()))
    });
    let gaps = snapshot.gaps.borrow();
    let mut unreadable: Vec<String> = gaps.iter().take(MAX_GAPS).map(|gap| escape::line(gap)).collect();
    if gaps.len() > MAX_GAPS {
        unreadable.push(format!("and {} more", gaps.len() - MAX_GAPS));
    }
    Report { problems, unreadable }
}

/// A policy that closes a port to every client is one problem, whichever clients have noticed.
fn merge_denials(problems: &mut BTreeMap<(ObjectRef, String), Problem>) {
    let denials = problems
        .iter()
        .filter_map(|(key, problem)| Some((key, problem.cause.evidence.ingress_denial.as_ref()?)));
    let (total, partial): (Vec<_>, Vec<_>) = denials.partition(|(_, denial)| denial.is_for_every_client);
    let pairs = partial.into_iter().filter_map(|(key, denial)| {
        let wanted = IngressDenial { is_for_every_client: true, ..denial.clone() };
        let (general, _) = total.iter().find(|(other, denial)| other.0 == key.0 && **denial == wanted)?;
        Some((key.clone(), (*general).clone()))
    });
    let pairs: Vec<_> = pairs.collect();
    for (key, general) in pairs {
        if let Some(part) = problems.remove(&key)
            && let Some(whole) = problems.get_mut(&general)
        {
            whole.affected.extend(part.affected);
            whole.symptom = whole.symptom.take().or(part.symptom);
        }
    }
}

fn add_roots(problems: &mut BTreeMap<(ObjectRef, String), Problem>, cause: &Cause, ancestors: &[&Cause]) {
    let mut deeper = cause.because.iter().filter(|deeper| deeper.health.is_problem()).peekable();
    if deeper.peek().is_some() {
        let ancestors = [ancestors, &[cause]].concat();
        return deeper.for_each(|deeper| add_roots(problems, deeper, &ancestors));
    }
    let root = Cause { because: Vec::new(), ..cause.clone() };
    let problem =
        problems.entry(root.key()).or_insert(Problem { cause: root, affected: Vec::new(), symptom: None });
    problem.cause.objects.extend_from_slice(&cause.objects);
    problem.affected.extend(ancestors.iter().flat_map(|ancestor| &ancestor.objects).cloned());
    if problem.symptom.is_none() {
        problem.symptom =
            ancestors.last().filter(|parent| !parent.reason.is_empty()).map(|parent| parent.headline());
    }
}
