//! Grants a new claim the data of a deleted one, or refuses to create it. It also keeps an empty claim from
//! taking a name that `kubectl undo` has reserved.
//!
//! Only this plugin writes the grant, so nothing turns it off. The controller manager acts on the grant.

use std::sync::Arc;

use api::types::core::v1::{ConfigMap, Node, PersistentVolume};
use api::{Object, Status};
use component_rules::undo_keys::{RESERVATION_NAMESPACE, reservation_name};
use component_rules::volume_trash::{
    self, FormerClaim, NAMESPACE, REFUSAL, RESTORE_FROM, RESTORE_GRANT, Source, entry_name,
};
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;

use super::{Operation, Plugin, Request};
use crate::filters::authz::Authorizer;
use crate::request::RequestAttributes;
use crate::storage::stored::store_failed;
use crate::storage::watch_cache::{self, WatchCache};

const CLAIMS: &str = "persistentvolumeclaims";
const GRANT: [&str; 3] = ["metadata", "annotations", RESTORE_GRANT];
/// What a user must be allowed to create in the whole cluster to move data into a later namespace of the
/// same name. Controllers that create claims from a tenant's template may not create namespaces.
const CLUSTER_WIDE: [&str; 3] = ["namespaces", CLAIMS, "pods"];

pub(super) struct VolumeRestore {
    cache: Arc<WatchCache>,
    authorizer: Arc<Authorizer>,
}

impl VolumeRestore {
    pub(super) const fn new(cache: Arc<WatchCache>, authorizer: Arc<Authorizer>) -> Self {
        Self { cache, authorizer }
    }

    /// The UID of the PersistentVolume that a new claim may have; `None` if it asks for none.
    async fn grant(&self, request: &Request<'_>) -> Result<Option<String>, Status> {
        let Some(claim) = &request.object else { return Ok(None) };
        let Some(uid) = claim.annotation(RESTORE_FROM) else {
            return self.check_reservation(request, claim.name()).map(|()| None);
        };
        let refuse = |why: &str| request.forbidden(&format!("{REFUSAL}{why}"));
        let name = claim.text(&["spec", "volumeName"]);
        if name.is_empty() {
            return Err(refuse(&format!("the annotation {RESTORE_FROM} needs spec.volumeName")));
        }
        self.cache.refreshed().await.map_err(|error| store_failed(&error))?;
        let volume: Option<PersistentVolume> = self.read("persistentvolumes", "", name)?;
        let entry: Option<ConfigMap> = self.read("configmaps", NAMESPACE, &entry_name(name))?;
        let former = FormerClaim { namespace: request.namespace, name: claim.name(), uid, volume: name };
        let located =
            volume_trash::locate(&former, volume.as_ref(), entry.as_ref()).map_err(|why| refuse(&why))?;
        if located.source != Source::Reserved && !self.is_entitled(request, &located.volume).await? {
            return Err(refuse(&format!(
                "the volume {name} belongs to an earlier namespace of this name; restoring it needs the permission \
                 to create namespaces, claims and Pods in the whole cluster"
            )));
        }
        if let Some(entry) = &located.entry {
            let node: Option<Node> = self.read("nodes", "", &entry.node)?;
            if let Some(why) = entry.node_objection(node.as_ref()) {
                return Err(refuse(&why));
            }
        }
        Ok(located.volume.metadata.uid)
    }

    fn check_reservation(&self, request: &Request<'_>, claim: &str) -> Result<(), Status> {
        let (namespace, name) = (request.namespace, reservation_name(request.namespace));
        let map: Option<ConfigMap> = self.read("configmaps", RESERVATION_NAMESPACE, &name)?;
        if !map.and_then(|map| map.data).is_some_and(|claims| claims.contains_key(claim)) {
            return Ok(());
        }
        Err(request.forbidden(&format!(
            "kubectl undo is restoring this claim. If it was interrupted, run it again, or: kubectl undo \
             pvc/{claim} -n {namespace}. To allow an empty claim instead, run: kubectl delete configmap {name} \
             -n {RESERVATION_NAMESPACE}"
        )))
    }

    fn read<K: DeserializeOwned>(
        &self,
        resource: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<K>, Status> {
        let Some(stored) = self.cache.resource("", resource).get(namespace, name) else { return Ok(None) };
        stored.object().map_err(Status::internal)?.decode().map(Some).map_err(Status::internal)
    }

    async fn is_entitled(&self, request: &Request<'_>, volume: &PersistentVolume) -> Result<bool, Status> {
        let key = watch_cache::key("", "namespaces", "", request.namespace);
        let created = self.cache.create_revision(key).await.map_err(|error| store_failed(&error))?;
        if created.is_some_and(|created| was_bound_since(volume, created)) {
            return Ok(true);
        }
        for resource in CLUSTER_WIDE {
            let attributes = RequestAttributes {
                verb: "create".to_owned(),
                version: "v1".to_owned(),
                resource: resource.to_owned(),
                ..RequestAttributes::default()
            };
            if !self.authorizer.decide(&request.caller.user, &attributes).await.is_allowed() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Plugin for VolumeRestore {
    fn resource(&self) -> Option<&str> {
        Some(CLAIMS)
    }

    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            let grant = match request.operation {
                _ if !request.kind.group.is_empty() => return Ok(()),
                Operation::Create => self.grant(request).await?,
                Operation::Update => request.old.as_ref().and_then(pending_grant),
                Operation::Delete | Operation::Connect => return Ok(()),
            };
            match (&mut request.object, grant) {
                (Some(claim), Some(grant)) => claim.set_at(&GRANT, grant),
                (Some(claim), None) => drop(claim.remove_at(&GRANT)),
                (None, _) => {}
            }
            Ok(())
        })
    }
}

/// A grant cannot be changed, and ends when the claim is bound.
fn pending_grant(claim: &Object) -> Option<String> {
    claim.annotation(RESTORE_GRANT).filter(|_| claim.text(&["status", "phase"]) != "Bound").map(str::to_owned)
}

/// Whether the claim in a volume's `claimRef` was written after a revision. A `claimRef` that is newer
/// than its volume was imported from another cluster, and proves nothing.
fn was_bound_since(volume: &PersistentVolume, revision: u64) -> bool {
    let parse = |text: Option<&String>| text?.parse::<u64>().ok();
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let of_claim = parse(reference.and_then(|reference| reference.resource_version.as_ref()));
    let of_volume = parse(volume.metadata.resource_version.as_ref());
    of_claim.zip(of_volume).is_some_and(|(claim, volume)| revision < claim && claim < volume)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_belongs_to_the_namespace_that_is_older_than_it() {
        for (of_claim, expected) in
            [(json!("11"), true), (json!("9"), false), (json!("99"), false), (json!(null), false)]
        {
            let volume = json!({"metadata": {"resourceVersion": "20"}, "spec": {"claimRef": {"resourceVersion": of_claim}}});
            assert_eq!(was_bound_since(&serde_json::from_value(volume).unwrap(), 10), expected, "{of_claim}");
        }
    }
}
