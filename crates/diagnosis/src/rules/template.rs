//! The object in which a Pod's spec is edited: its workload, or the Pod itself.

use std::cmp::Reverse;
use std::fmt;

use api::metav1::OwnerReference;
use api::types::apps::v1::{Deployment, ReplicaSet};
use api::types::batch::v1::Job;
use api::types::core::v1::{Container, ContainerStatus, Event, Pod};
use component_rules::typed::{at, is_owned_by, is_true, items, lookup, number, text};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::parse::between;
use crate::command::{Impact, Script, kubectl};
use crate::finding::{Finding, Suspect};
use crate::object_list::{Entry, controller_of};
use crate::object_ref::{Kind, ObjectRef};
use crate::snapshot::{Read, Snapshot};

pub(super) struct Template {
    pub(super) object: ObjectRef,
    /// A Pod or Job that is not replaced when the template changes.
    stale: Option<ObjectRef>,
    /// The time at which the template was copied.
    copied: Option<Timestamp>,
}

impl Template {
    pub(super) fn of<K: Kind>(snapshot: &Snapshot, subject: &K) -> Self {
        let (metadata, namespace) = (subject.metadata(), subject.namespace());
        let (mut object, mut stale) = (subject.reference(), None);
        let mut owner = controller_of(at!(metadata.owner_references))
            .filter(|_| matches!(K::KIND, "Pod" | "ReplicaSet" | "Job"));
        // At most Pod, ReplicaSet, Deployment; owner references can form a cycle.
        for _ in 0..2 {
            let Some(OwnerReference { api_version, kind, name, .. }) = owner else { break };
            let child =
                std::mem::replace(&mut object, ObjectRef::of_kind(api_version, kind, namespace, name));
            stale = (!matches!(&**kind, "Deployment" | "DaemonSet")).then_some(child);
            let entry = match &**kind {
                "ReplicaSet" => snapshot.entry::<ReplicaSet>(namespace, name),
                "Job" => snapshot.entry::<Job>(namespace, name),
                _ => break,
            };
            owner = entry.ok().flatten().and_then(Entry::controller);
        }
        let copied = at!(metadata.creation_timestamp).filter(|_| K::KIND == "Pod" && !object.is::<Pod>());
        Self { object, stale, copied: copied.map(|time| time.0) }
    }

    /// Applies a strategic merge patch to the Pod spec. `None` for an owner of an unknown kind.
    pub(super) fn patch(&self, spec: &Value) -> Option<Script> {
        if self.object.is::<Pod>() {
            return Some(Script::recreate(&self.object, &json!({"spec": spec})));
        }
        self.patch_workload(json!({"template": {"spec": spec}}))
    }

    /// Patches the spec that holds the Pod template.
    pub(super) fn patch_workload(&self, spec: Value) -> Option<Script> {
        let mut patch = json!({"spec": spec});
        let script = match (self.object.group(), &*self.object.kind) {
            ("batch", "Job") => {
                patch["spec"]["selector"] = Value::Null;
                patch["spec"]["template"]["metadata"] =
                    json!({"labels": {"controller-uid": null, "batch.kubernetes.io/controller-uid": null}});
                return Some(Script::recreate(&self.object, &patch));
            }
            ("batch", "CronJob") => Script::patch(&self.object, &json!({"spec": {"jobTemplate": patch}})),
            ("apps", _) | ("", "ReplicationController") => Script::patch(&self.object, &patch),
            _ => return None,
        };
        Some(self.replacing_stale(script))
    }

    /// Appends the deletion that makes a changed template take effect.
    pub(super) fn replacing_stale(&self, script: Script) -> Script {
        match &self.stale {
            Some(stale) => script.then(Script::delete(stale)),
            None if self.object.is::<Pod>() => script,
            None => script.with_impact(Impact::ReplacePods(self.object.clone())),
        }
    }

    pub(super) fn patch_container(&self, pod: &Pod, name: &str, mut fields: Value) -> Option<Script> {
        fields["name"] = name.into();
        let is_init = items(at!(pod.spec.init_containers)).any(|container| container.name == name);
        let list = if is_init { "initContainers" } else { "containers" };
        self.patch(&json!({list: [fields]}))
    }

    /// Names the fields of the template whose last change may have caused a fault.
    pub(super) fn blame(&self, mut finding: Finding, fields: &'static [&'static str]) -> Finding {
        finding.suspects.push(Suspect {
            object: self.object.clone(),
            fields,
            before: self.copied,
            offers_undo: true,
        });
        finding
    }

    /// The rollback to an older revision that still has available Pods while this Pod's has none.
    pub(super) fn rollback(&self, snapshot: &Snapshot, pod: &Pod) -> Option<Script> {
        let object = Some(&self.object).filter(|object| object.is::<Deployment>())?;
        let deployment = snapshot.get::<Deployment>(&object.namespace, &object.name).ok()??;
        let sets = replica_sets(snapshot, deployment).ok()?;
        let (&newest, older) = sets.split_first()?;
        let is_available = |set: &ReplicaSet| number(at!(set.status.available_replicas)) > 0;
        let working = older.iter().copied().find(|&set| {
            is_available(set) && at!(set.spec.template.spec) != at!(newest.spec.template.spec)
        })?;
        (is_owned_by(&pod.metadata, &newest.metadata)
            && !is_available(newest)
            && !is_true(at!(deployment.spec.paused)))
        .then(|| {
            kubectl!(&object.namespace, "rollout undo", object, "--to-revision" = revision(working))
                .rolling_back()
                .with_impact(Impact::ReplacePods(object.clone()))
        })
    }
}

/// A container, with everything that its rules need.
pub(super) struct PodContainer<'a> {
    pub(super) pod: &'a Pod,
    pub(super) spec: &'a Container,
    pub(super) status: &'a ContainerStatus,
    pub(super) template: &'a Template,
}

impl PodContainer<'_> {
    pub(super) fn patch(&self, fields: Value) -> Option<Script> {
        self.template.patch_container(self.pod, &self.spec.name, fields)
    }

    /// A line of detail with the start of its command and arguments.
    pub(super) fn command(&self) -> Option<String> {
        let spec = self.spec;
        let words: Vec<&str> =
            items(at!(spec.command)).chain(items(at!(spec.args))).map(String::as_str).collect();
        let start: String = words.join(" ").chars().take(300).collect();
        (!words.is_empty()).then(|| format!("command: {}", start.trim().replace('\n', "; ")))
    }

    /// Whether an Event of the Pod may be about this container.
    pub(super) fn is_subject_of(&self, event: &Event) -> bool {
        between(text(at!(event.involved_object.field_path)), "{", "}")
            .is_none_or(|name| name == self.spec.name)
    }

    /// The message of the container's newest Warning Event with this reason and prefix.
    pub(super) fn warning<'s>(&self, snapshot: &'s Snapshot, reason: &str, prefix: &str) -> Option<&'s str> {
        let events = snapshot.warnings(&self.pod.metadata, &[reason]).into_iter();
        events
            .filter(|event| self.is_subject_of(event))
            .map(|event| text(at!(event.message)).trim())
            .find(|message| message.starts_with(prefix))
    }
}

impl fmt::Display for PodContainer<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pod, spec, .. } = *self;
        let is_init = items(at!(pod.spec.init_containers)).any(|container| container.name == spec.name);
        write!(f, "{}container {}", if is_init { "init " } else { "" }, spec.name)
    }
}

/// The ReplicaSets of a Deployment, newest first.
pub(super) fn replica_sets<'a>(snapshot: &'a Snapshot, deployment: &Deployment) -> Read<Vec<&'a ReplicaSet>> {
    let mut sets = snapshot
        .dependents::<ReplicaSet>(&deployment.metadata)?
        .into_iter()
        .map(Entry::decode)
        .collect::<Read<Vec<_>>>()?;
    sets.sort_by_key(|set| Reverse(revision(set)));
    Ok(sets)
}

fn revision(set: &ReplicaSet) -> i64 {
    text(lookup(at!(set.metadata.annotations), "deployment.kubernetes.io/revision"))
        .parse()
        .unwrap_or_default()
}
