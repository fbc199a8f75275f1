//! The claims, volumes and Secrets that following an advice would remove.
//!
//! Owner references are followed through the built-in workloads, but not through custom resources.

use std::collections::BTreeSet;

use api::metav1::ObjectMeta;
use api::types::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::types::batch::v1::{CronJob, Job};
use api::types::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Volume};
use component_rules::typed::{at, items, lookup, text};

use crate::command::Impact;
use crate::object_list::Entry;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::report::abridged;
use crate::snapshot::{Read, Snapshot};

/// Limit of the owners of an object, and of the length of their chain. Tenants can write cycles.
const MAX_OWNERS: usize = 5;

#[derive(Default)]
struct Removals {
    objects: BTreeSet<ObjectRef>,
    /// There may be more, in a list that could not be read.
    is_incomplete: bool,
}

/// The lines that name what an impact removes; none if it removes nothing.
pub(crate) fn cautions(snapshot: &Snapshot, impact: &Impact) -> Vec<String> {
    let mut removals = Removals::default();
    removals.add(snapshot, impact);
    match impact {
        Impact::Delete(target) if removals.objects.iter().eq([target]) => {
            vec![format!("caution: some of this advice deletes {target}")]
        }
        Impact::Delete(target) => removals.lines(&format!("deleting {target}"), "removes", &target.namespace),
        Impact::ReplacePods(target) => {
            removals.lines(&format!("replacing the Pods of {target}"), "removes", &target.namespace)
        }
        Impact::ScaleDown(target) => {
            removals.lines(&format!("scaling {target} down"), "can remove", &target.namespace)
        }
    }
}

/// Helm deletes what only the last revision has. It stores a revision before it creates its objects, so
/// the release's manifests, which hold Secrets, need not be read.
pub(crate) fn helm_cautions(snapshot: &Snapshot, namespace: &str, release: &str) -> Vec<String> {
    let (mut removals, prefix) = (Removals::default(), format!("sh.helm.release.v1.{release}.v"));
    let (claims, secrets) = (claims(snapshot, namespace), secrets(snapshot, namespace));
    let sets = snapshot.if_permitted(|| snapshot.entries::<StatefulSet>(namespace));
    removals.is_incomplete = claims.is_err() || secrets.is_err() || sets.is_err();
    let [claims, secrets, sets] = [claims, secrets, sets].map(Result::unwrap_or_default);
    let records = secrets.iter().filter(|secret| secret.metadata.name.starts_with(&prefix));
    let upgraded = records.filter_map(|record| record.object_meta()?.creation_timestamp).max();
    let objects = (claims.iter().map(|claim| (claim, claim.reference::<PersistentVolumeClaim>())))
        .chain(secrets.iter().map(|secret| (secret, secret.reference::<Secret>())))
        .chain(sets.iter().map(|set| (set, set.reference::<StatefulSet>())));
    for (entry, object) in objects {
        let ObjectMeta { annotations, creation_timestamp, .. } = entry.object_meta().unwrap_or_default();
        let annotation = |key: &str| text(lookup(annotations.as_ref(), key));
        if annotation("meta.helm.sh/release-name") != release {
            continue;
        }
        removals.add(snapshot, &Impact::ScaleDown(object.clone()));
        if creation_timestamp >= upgraded && annotation("helm.sh/resource-policy") != "keep" {
            removals.add(snapshot, &Impact::Delete(object));
        }
    }
    removals.lines("helm rollback", "can remove", namespace)
}

impl Removals {
    fn add(&mut self, snapshot: &Snapshot, impact: &Impact) {
        match impact {
            Impact::Delete(target) => self.add_dependents(snapshot, target, false),
            Impact::ReplacePods(target) => self.add_dependents(snapshot, target, true),
            Impact::ScaleDown(target) if target.is::<StatefulSet>() => {
                self.add_replica_claims(snapshot, target)
            }
            Impact::ScaleDown(_) => {}
        }
    }

    /// Adds what goes with `target`, or only with its Pods.
    fn add_dependents(&mut self, snapshot: &Snapshot, target: &ObjectRef, only_pods: bool) {
        let namespace = if target.is::<Namespace>() { &target.name } else { &target.namespace };
        let goes = |object: &ObjectRef, entry: &Entry| {
            target.is::<Namespace>()
                || object == target
                || is_dependent(snapshot, entry, target, only_pods, MAX_OWNERS)
        };
        let loses_pod_with = |namespace: &str, is_wanted: &dyn Fn(&Volume) -> bool| {
            let pods =
                snapshot.if_permitted(|| snapshot.entries::<Pod>(namespace)).unwrap_or_default().iter();
            let lost = pods
                .filter(|pod| is_or_depends_on(snapshot, &pod.reference::<Pod>(), target, false, MAX_OWNERS));
            let mut lost = lost.flat_map(Entry::decode::<Pod>);
            lost.any(|pod| items(at!(pod.spec.volumes)).any(is_wanted))
        };
        let (claims, secrets) = (claims(snapshot, namespace), secrets(snapshot, namespace));
        self.is_incomplete |= match only_pods || target.is::<Pod>() {
            true => claims.is_err() && loses_pod_with(namespace, &|volume| volume.ephemeral.is_some()),
            false => claims.is_err() || secrets.is_err(),
        };
        for claim in claims.unwrap_or_default() {
            // Only its Pods keep a Terminating claim.
            let is_released = claim.metadata.deletion_timestamp.is_some()
                && loses_pod_with(&claim.metadata.namespace, &|volume| {
                    at!(volume.persistent_volume_claim.claim_name) == Some(&claim.metadata.name)
                });
            if is_released || goes(&claim.reference::<PersistentVolumeClaim>(), claim) {
                self.add_claim(snapshot, claim);
            }
        }
        let secrets = secrets.unwrap_or_default().iter().map(|secret| (secret.reference::<Secret>(), secret));
        self.objects
            .extend(secrets.filter(|(object, secret)| goes(object, secret)).map(|(object, _)| object));
        self.objects.extend(target.is::<PersistentVolume>().then(|| target.clone()));
    }

    fn add_replica_claims(&mut self, snapshot: &Snapshot, set: &ObjectRef) {
        let Ok(Some(set)) = snapshot.get::<StatefulSet>(&set.namespace, &set.name) else { return };
        if text(at!(set.spec.persistent_volume_claim_retention_policy.when_scaled)) != "Delete" {
            return;
        }
        let claims = claims(snapshot, set.namespace());
        self.is_incomplete |= claims.is_err();
        let claims = claims.unwrap_or_default();
        for template in items(at!(set.spec.volume_claim_templates)) {
            let prefix = format!("{}-{}-", template.name(), set.name());
            for claim in claims {
                if claim
                    .metadata
                    .name
                    .strip_prefix(&prefix)
                    .is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
                {
                    self.add_claim(snapshot, claim);
                }
            }
        }
    }

    /// Adds a claim, and its volume unless that is known to stay.
    fn add_claim(&mut self, snapshot: &Snapshot, entry: &Entry) {
        self.objects.insert(entry.reference::<PersistentVolumeClaim>());
        let claim = entry.decode::<PersistentVolumeClaim>().ok();
        let Some(name) = at!(claim.spec.volume_name).filter(|_| entry.status.phase == "Bound") else {
            return;
        };
        let stays =
            snapshot.if_permitted(|| snapshot.get::<PersistentVolume>("", name)).is_ok_and(|volume| {
                text(at!(volume.spec.persistent_volume_reclaim_policy)) == "Retain"
                    && at!(volume.metadata.deletion_timestamp).is_none()
            });
        self.objects.extend((!stays).then(|| ObjectRef::new::<PersistentVolume>("", name)));
    }

    fn lines(&self, action: &str, verb: &str, namespace: &str) -> Vec<String> {
        let names = self.objects.iter().map(|object| match &*object.namespace {
            own if own.is_empty() || own == namespace => object.to_string(),
            other => format!("{object} ({other})"),
        });
        let known =
            (!self.objects.is_empty()).then(|| format!("caution: {action} {verb} {}", abridged(names)));
        let unknown = self
            .is_incomplete
            .then(|| format!("caution: {action} may remove claims or Secrets that could not be listed"));
        known.into_iter().chain(unknown).collect()
    }
}

fn claims<'a>(snapshot: &'a Snapshot, namespace: &str) -> Read<&'a [Entry]> {
    snapshot.if_permitted(|| snapshot.entries::<PersistentVolumeClaim>(namespace))
}

fn secrets<'a>(snapshot: &'a Snapshot, namespace: &str) -> Read<&'a [Entry]> {
    snapshot.if_permitted(|| snapshot.metadata_of("v1", "secrets", namespace))
}

/// Whether a chain of owners leads to `target`; with `through_pod`, one that has a Pod in it.
fn is_dependent(
    snapshot: &Snapshot,
    entry: &Entry,
    target: &ObjectRef,
    through_pod: bool,
    depth: usize,
) -> bool {
    let mut owners = items(at!(entry.metadata.owner_references)).take(MAX_OWNERS);
    depth > 0
        && owners.any(|owner| {
            let owner =
                ObjectRef::of_kind(&owner.api_version, &owner.kind, &entry.metadata.namespace, &owner.name);
            is_or_depends_on(snapshot, &owner, target, through_pod && !owner.is::<Pod>(), depth - 1)
        })
}

fn is_or_depends_on(
    snapshot: &Snapshot,
    object: &ObjectRef,
    target: &ObjectRef,
    through_pod: bool,
    depth: usize,
) -> bool {
    if (object.group(), &object.kind, &object.name) == (target.group(), &target.kind, &target.name) {
        return !through_pod;
    }
    workload_entry(snapshot, object).is_some_and(|entry| {
        (target.is::<Node>() && entry.spec.node_name == target.name)
            || is_dependent(snapshot, entry, target, through_pod, depth)
    })
}

fn workload_entry<'a>(snapshot: &'a Snapshot, object: &ObjectRef) -> Option<&'a Entry> {
    macro_rules! find {
        ($($kind:ty),+) => {$(
            if object.is::<$kind>() {
                let list = snapshot.if_permitted(|| snapshot.index::<$kind>(&object.namespace));
                return list.ok()?.named(&object.namespace, &object.name);
            }
        )+};
    }
    find!(Pod, ReplicaSet, Deployment, StatefulSet, DaemonSet, Job, CronJob);
    None
}
