//! How many pods a controller is to have: known from caches for the usual kinds,
//! asked through the scale subresource for all others.

use std::sync::Arc;
use std::time::Duration;

use api::metav1::OwnerReference;
use api::types::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use api::types::core::v1::ReplicationController;
use api::{ObjectKey, Reason};
use client::{Informer, Target};
use reconcile::wiring::controller_of;

use crate::context::Context;
use crate::informers::live_queries::{Answer, LiveQueries};
use crate::informers::metadata::MetadataInformer;
use crate::objects::owners;

/// How long an answer holds.
const FRESH: Duration = Duration::from_secs(1);

/// The size of a pod's controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Size {
    /// Of which object, and how many pods it wants.
    Wants {
        /// The object; the deployment behind a replica set.
        uid: String,
        /// Its replicas.
        replicas: i32,
    },
    /// It is yet to be known.
    Unknown,
    /// There is no such object.
    Missing,
    /// It cannot be had; why.
    Unavailable(String),
}

/// Where sizes are looked up.
pub(super) struct Sizes {
    replica_sets: Arc<Informer<ReplicaSet>>,
    deployments: Arc<Informer<Deployment>>,
    replication_controllers: Arc<Informer<ReplicationController>>,
    stateful_sets: Arc<Informer<StatefulSet>>,
    inventory: Arc<MetadataInformer>,
    answers: Arc<LiveQueries>,
}

impl Sizes {
    pub(super) fn of(context: &Context) -> Self {
        Self {
            replica_sets: context.caches.replica_sets(),
            deployments: context.caches.deployments(),
            replication_controllers: context.caches.replication_controllers(),
            stateful_sets: context.caches.stateful_sets(),
            inventory: context.inventory(),
            answers: LiveQueries::of(context.client.clone(), Arc::clone(&context.clock)),
        }
    }

    pub(super) fn answers(&self) -> Arc<LiveQueries> {
        Arc::clone(&self.answers)
    }

    /// The size of a controller of pods in the namespace of `key`, which is woken when the answer
    /// comes later.
    pub(super) fn look_up(&self, owner: &OwnerReference, key: &ObjectKey) -> Size {
        let namespace = &key.namespace;
        let group = owner.api_version.rsplit_once('/').map_or("", |(group, _)| group);
        let found = match (group, owner.kind.as_str()) {
            ("", "ReplicationController") => {
                let found = self.replication_controllers.get(namespace, &owner.name);
                found.filter(|one| owners::uid(&**one) == owner.uid).map(|one| {
                    (owners::uid(&*one).to_owned(), one.spec.as_ref().and_then(|spec| spec.replicas))
                })
            }
            ("apps" | "extensions", "ReplicaSet") => self.behind_replica_set(owner, namespace),
            ("apps", "StatefulSet") => {
                let found = self.stateful_sets.get(namespace, &owner.name);
                found.filter(|one| owners::uid(&**one) == owner.uid).map(|one| {
                    (owners::uid(&*one).to_owned(), one.spec.as_ref().and_then(|spec| spec.replicas))
                })
            }
            _ => return self.ask(owner, group, key),
        };
        match found {
            Some((uid, replicas)) => Size::Wants { uid, replicas: replicas.unwrap_or(1) },
            None => Size::Missing,
        }
    }

    /// A replica set's size, or that of the deployment that controls it.
    fn behind_replica_set(&self, owner: &OwnerReference, namespace: &str) -> Option<(String, Option<i32>)> {
        let set =
            self.replica_sets.get(namespace, &owner.name).filter(|set| owners::uid(&**set) == owner.uid)?;
        let above = controller_of(&set.metadata).filter(|above| above.kind == "Deployment");
        let deployment = above.and_then(|above| {
            let found = self.deployments.get(namespace, &above.name);
            found.filter(|found| owners::uid(&**found) == above.uid)
        });
        Some(match deployment {
            Some(one) => (owners::uid(&*one).to_owned(), one.spec.as_ref().and_then(|spec| spec.replicas)),
            None => (owner.uid.clone(), set.spec.as_ref().and_then(|spec| spec.replicas)),
        })
    }

    fn ask(&self, owner: &OwnerReference, group: &str, key: &ObjectKey) -> Size {
        if !self.inventory.knows_kinds() {
            return Size::Unknown;
        }
        let Some(kind) = self.inventory.kind_of(owner) else {
            let (kind, version) = (&owner.kind, &owner.api_version);
            return Size::Unavailable(format!("no matches for kind {kind:?} in version {version:?}"));
        };
        let scale = Target { subresource: "scale".to_owned(), ..kind.target(&key.namespace, &owner.name) };
        let Some(answer) = self.answers.get(&scale, FRESH, key) else { return Size::Unknown };
        let exists = self.inventory.get(&owner.uid).is_some();
        read(&answer, owner, exists, &format!("{}.{group}", kind.resource))
    }
}

/// What an answer of the scale subresource says.
fn read(answer: &Answer, owner: &OwnerReference, exists: bool, resource: &str) -> Size {
    match &**answer {
        Ok(scale) if scale["metadata"]["uid"] != *owner.uid => Size::Missing,
        Ok(scale) => {
            let replicas = scale["spec"]["replicas"].as_i64();
            let replicas = i32::try_from(replicas.unwrap_or_default()).unwrap_or(i32::MAX);
            Size::Wants { uid: owner.uid.clone(), replicas }
        }
        Err(status) if status.reason != Reason::NotFound => Size::Unavailable(status.to_string()),
        Err(_) if exists => Size::Unavailable(format!("{resource} does not implement the scale subresource")),
        Err(_) => Size::Missing,
    }
}

#[cfg(test)]
mod tests {
    use api::Status;
    use serde_json::json;

    use super::*;
    use crate::testing::{context, deployment, object, replica_set};

    #[test]
    fn usual_controllers_are_found_by_kind_name_and_uid() {
        let context = context();
        let set = |name: &str, above: &str| -> ReplicaSet {
            let mut set = json!(replica_set(5));
            set["metadata"]["name"] = name.into();
            set["metadata"]["ownerReferences"] = json!([{
                "apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": above, "controller": true}]);
            object(set)
        };
        let caches = &context.caches;
        caches.replica_sets().insert(replica_set(5));
        caches.replica_sets().insert(set("below", "uid-deployment"));
        caches.replica_sets().insert(set("left", "uid-gone"));
        caches.deployments().insert(deployment(10));
        let other = |replicas: i32| {
            json!({
                "metadata": {"name": "web", "namespace": "ns", "uid": "uid-other"},
                "spec": {"replicas": replicas, "selector": {}, "template": {}},
            })
        };
        caches.stateful_sets().insert(object(other(14)));
        caches.replication_controllers().insert(object(other(12)));
        let wants = |uid: &str, replicas: i32| Size::Wants { uid: uid.to_owned(), replicas };
        let table = [
            ("apps/v1", "ReplicaSet", "web", "uid-set", wants("uid-set", 5)),
            ("extensions/v1beta1", "ReplicaSet", "web", "uid-set", wants("uid-set", 5)),
            ("apps/v1", "ReplicaSet", "below", "uid-set", wants("uid-deployment", 10)),
            ("apps/v1", "ReplicaSet", "left", "uid-set", wants("uid-set", 5)),
            ("apps/v1", "ReplicaSet", "web", "uid-before", Size::Missing),
            ("apps/v1", "StatefulSet", "web", "uid-other", wants("uid-other", 14)),
            ("apps/v1", "StatefulSet", "web", "uid-before", Size::Missing),
            ("v1", "ReplicationController", "web", "uid-other", wants("uid-other", 12)),
            ("v1", "ReplicationController", "web", "uid-before", Size::Missing),
            ("invalid/v1", "ReplicaSet", "web", "uid-set", Size::Unknown),
            ("apps/v1", "ReplicationController", "web", "uid-other", Size::Unknown),
        ];
        let sizes = Sizes::of(&context);
        for (version, kind, name, uid, expected) in table {
            let owner: OwnerReference =
                object(json!({"apiVersion": version, "kind": kind, "name": name, "uid": uid}));
            let found = sizes.look_up(&owner, &ObjectKey::new("ns", "budget"));
            assert_eq!(found, expected, "{version} {kind} {name} {uid}");
        }
    }

    #[test]
    fn a_scale_counts_if_it_is_of_the_owner() {
        let owner = OwnerReference { uid: "u".into(), ..OwnerReference::default() };
        let scale = |uid: &str| {
            let scale = json!({"metadata": {"uid": uid}, "spec": {"replicas": 4}});
            Arc::new(Ok(scale))
        };
        let absent: Answer = Arc::new(Err(Status::not_found("", "things", "x")));
        assert_eq!(read(&scale("u"), &owner, true, "things."), Size::Wants { uid: "u".into(), replicas: 4 });
        assert_eq!(read(&scale("v"), &owner, true, "things."), Size::Missing);
        assert_eq!(read(&absent, &owner, false, "things."), Size::Missing);
        let text = "things. does not implement the scale subresource".to_owned();
        assert_eq!(read(&absent, &owner, true, "things."), Size::Unavailable(text));
    }
}
