//! What an object's metadata says about a fault: who manages the object, and whether its state is intended.

use api::metav1::ObjectMeta;
use api::types::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::types::autoscaling::v2::HorizontalPodAutoscaler;
use api::types::batch::v1::{CronJob, Job};
use api::types::core::v1::{ConfigMap, Namespace, Node, PersistentVolumeClaim, Pod, Secret, Service};
use api::types::networking::v1::{Ingress, NetworkPolicy};
use component_rules::typed::{at, lookup, text};

use crate::command::{Command, Effect, kubectl};
use crate::object_list::{AnyObject, controller_of};
use crate::object_ref::{ObjectRef, rest_path};
use crate::reason::Property;
use crate::removals;
use crate::report::{Cause, Problem};
use crate::snapshot::{Request, Snapshot};

/// `true`, or the reasons that are intended, separated by commas.
const INTENDED: &str = "corten.dev/intended";
/// Labels and annotations of GitOps controllers, whose value starts with the name of their object.
const GITOPS: [(&str, &str); 4] = [
    ("helm.toolkit.fluxcd.io/name", "Flux (HelmRelease"),
    ("kustomize.toolkit.fluxcd.io/name", "Flux (Kustomization"),
    ("argocd.argoproj.io/tracking-id", "Argo CD (Application"),
    ("argocd.argoproj.io/instance", "Argo CD (Application"),
];

enum Manager {
    Helm {
        release: String,
        namespace: String,
    },
    /// It reverts changes. The text says where to make them.
    Controller(String),
}

/// Whether the cause's object, workload or Namespace is annotated with its reason.
pub(crate) fn is_intended(snapshot: &Snapshot, cause: &Cause) -> bool {
    let namespace = ObjectRef::new::<Namespace>("", &cause.origin.namespace);
    let objects = [&cause.origin, &namespace]
        .into_iter()
        .chain(cause.objects.first().filter(|_| cause.objects.len() == 1));
    objects.filter(|object| intends(snapshot, object, &cause.reason)).count() > 0
}

/// A missing object cannot be annotated, so all that refer to it must be.
pub(crate) fn is_intended_problem(snapshot: &Snapshot, problem: &Problem) -> bool {
    let cause = &problem.cause;
    let is_generated = |object: &ObjectRef| object.is::<Pod>() || object.is::<ReplicaSet>();
    let users: Vec<&ObjectRef> = problem.affected.iter().filter(|object| !is_generated(object)).collect();
    is_intended(snapshot, cause)
        || (cause.typed_reason.has(Property::Missing)
            && !cause.origin.namespace.is_empty()
            && !users.is_empty()
            && users.iter().all(|user| intends(snapshot, user, &cause.reason)))
}

fn intends(snapshot: &Snapshot, object: &ObjectRef, reason: &str) -> bool {
    let annotations = metadata(snapshot, object).and_then(|metadata| metadata.annotations);
    let value = lookup(annotations.as_ref(), INTENDED);
    value.is_some_and(|value| value.split(',').map(str::trim).any(|word| word == "true" || word == reason))
}

/// Names the manager of a root cause's objects. A change behind its back is never a `Fix`.
/// `client` made the preceding change.
pub(crate) fn annotate(snapshot: &Snapshot, mut cause: Cause, client: Option<&str>) -> Cause {
    let changed = cause.change.as_ref().map(|change| &change.object);
    let objects = changed
        .into_iter()
        .chain([&cause.origin])
        .chain(cause.suspects.iter().map(|suspect| &suspect.object));
    let managers: Vec<_> =
        objects.filter_map(|object| Some((object.clone(), manager(snapshot, object)?))).collect();
    let Some((object, manager)) = managers.into_iter().next() else { return cause };
    cause.commands.iter_mut().for_each(|command| command.effect = command.effect.max(Effect::Choice));
    match manager {
        Manager::Controller(text) => cause.details.push(format!("managed by {text}")),
        Manager::Helm { release, namespace } => {
            cause.details.push(format!(
                "managed by Helm release {release}: correct its values or chart, or the next upgrade undoes a change to {object}"
            ));
            // The annotation must not lead to a release of another tenant.
            if namespace == object.namespace {
                let is_by_helm = client.is_none_or(|client| client.to_lowercase().starts_with("helm"));
                add_helm_commands(snapshot, &mut cause, &namespace, &release, is_by_helm);
            }
        }
    }
    cause
}

fn add_helm_commands(
    snapshot: &Snapshot,
    cause: &mut Cause,
    namespace: &str,
    release: &str,
    is_by_helm: bool,
) {
    let (prefix, flags) = (format!("sh.helm.release.v1.{release}.v"), &snapshot.kubectl_flags);
    let records = snapshot.names::<Secret>(namespace).unwrap_or_default();
    let is_first = records.iter().filter(|name| name.starts_with(&prefix)).count() == 1;
    if is_by_helm && !is_first {
        // An upgrade changes several objects, and reverting one leaves the others.
        cause.commands.retain(|command| !cause.rollbacks.contains(command));
        if let Some(line) = kubectl!(namespace, "rollback", release).helm_line(flags) {
            cause.commands.insert(0, Command { line, effect: Effect::Choice });
            cause.details.extend(removals::helm_cautions(snapshot, namespace, release));
        }
    }
    let history = kubectl!(namespace, "history", release).helm_line(flags);
    cause.commands.extend(history.map(|line| Command { line, effect: Effect::Inspect }));
}

fn manager(snapshot: &Snapshot, object: &ObjectRef) -> Option<Manager> {
    let metadata = &metadata(snapshot, object)?;
    let mark = |key: &str| lookup(at!(metadata.labels), key).or(lookup(at!(metadata.annotations), key));
    let is_operator = |group: &str| group.contains('.');
    if let Some(owner) =
        controller_of(at!(metadata.owner_references)).filter(|owner| is_operator(&owner.api_version))
    {
        let owner = ObjectRef::of_kind(&owner.api_version, &owner.kind, &object.namespace, &owner.name);
        return Some(Manager::Controller(format!(
            "the operator of {owner}, which reverts changes to {object}: change that resource instead"
        )));
    }
    if let Some((value, controller)) =
        GITOPS.iter().find_map(|(key, controller)| Some((mark(key)?, controller)))
    {
        let name = value.split(':').next().unwrap_or_default();
        return Some(Manager::Controller(format!(
            "{controller} {name}), which reverts changes to {object}: correct or revert it in Git, or suspend the sync first"
        )));
    }
    Some(Manager::Helm {
        release: mark("meta.helm.sh/release-name")?.clone(),
        namespace: text(mark("meta.helm.sh/release-namespace")).to_owned(),
    })
}

fn metadata(snapshot: &Snapshot, object: &ObjectRef) -> Option<ObjectMeta> {
    macro_rules! from_lists {
        ($($kind:ty),+) => {$(
            if object.is::<$kind>() {
                let typed = snapshot.get::<$kind>(&object.namespace, &object.name).ok()??;
                return Some(typed.metadata.clone());
            }
        )+};
    }
    from_lists!(Pod, Deployment, ReplicaSet, StatefulSet, DaemonSet, Job, CronJob, Service, Ingress);
    from_lists!(PersistentVolumeClaim, HorizontalPodAutoscaler, Namespace, Node, ConfigMap, NetworkPolicy);
    if object.is::<Secret>() {
        return None;
    }
    let resource = snapshot.resource_of(object).ok()?;
    let path = rest_path(&object.api_version, &object.namespace, &resource, &object.name);
    snapshot.document::<AnyObject>(Request::Document(path)).ok().map(|any| any.metadata)
}
