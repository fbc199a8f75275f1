//! Limits how far back a user may read.
//!
//! A permission within a namespace starts with that Namespace object, not with its name: an earlier
//! namespace of the same name had another UID, and may have had other users.

use api::{FieldSelector, Status};
use jiff::SignedDuration;
use store::{RangeRequest, StoreError};

use super::erasure::NAMESPACES;
use super::keys::{self, is_within, prefix_of};
use super::recorder::History;
use crate::filters::audit;
use crate::filters::authn::User;
use crate::filters::authz::Authorizer;
use crate::request::{Address, RequestAttributes};
use crate::storage::stored::store_failed;
use crate::storage::watch_cache::{self, WatchCache};

/// How far back a node may read: upstream's compaction interval.
const NODE_REACH: SignedDuration = SignedDuration::from_mins(5);

/// A user who reads the past.
pub(crate) struct Reader<'a> {
    pub(crate) history: &'a History,
    pub(crate) cache: &'a WatchCache,
    pub(crate) authorizer: &'a Authorizer,
    pub(crate) user: &'a User,
}

impl Reader<'_> {
    /// Refuses a list at `revision`, or a watch from it, that would show an earlier namespace or an
    /// erased state. The request itself, with `attributes`, is authorized. Clients list again on 410.
    pub(crate) async fn check(
        &self,
        address: &Address,
        attributes: &RequestAttributes,
        revision: u64,
    ) -> Result<(), Status> {
        let (group, resource) = &address.kind.storage;
        if !address.kind.is_stored() || revision >= self.cache.resource(group, resource).newest_revision() {
            return Ok(());
        }
        let too_old = |oldest: u64, why: &str| {
            Status::expired(format!("too old resource version: {revision} ({oldest}): {why}"))
        };
        if let Some(first) = self.first_of_node(address, attributes, revision).await? {
            return Err(too_old(first, "a node may read only the last minutes"));
        }
        // A Namespace was created no later than it last changed.
        let namespace = self.cache.resource("", "namespaces").get("", namespace_of(attributes));
        if namespace.is_none_or(|namespace| revision < namespace.revision) {
            let first = self.first_revision(attributes).await?;
            if revision < first {
                return Err(too_old(first, "the namespace is newer"));
            }
        }
        let mut selected = address.clone();
        if !address.kind.namespaced || !address.namespace.is_empty() {
            selected.name.clone_from(&attributes.name);
        }
        let snapshot = self.history.revisions.local_revision();
        let (erasures, failed) = (&self.history.erasures, |error: StoreError| store_failed(&error));
        let objects = erasures.list(&prefix_of(&selected), snapshot).await.map_err(failed)?;
        let mut namespaces = erasures.list(NAMESPACES, snapshot).await.map_err(failed)?;
        namespaces.retain(|key, _| is_within(&selected, keys::namespace_of(key)));
        match objects.values().chain(namespaces.values()).map(|mark| mark.revision).max() {
            Some(first) if revision < first => Err(too_old(first, "the past of an object was erased")),
            _ => Ok(()),
        }
    }

    /// The oldest revision at which a node may read a Secret or a ConfigMap, if `revision` is older.
    async fn first_of_node(
        &self,
        address: &Address,
        attributes: &RequestAttributes,
        revision: u64,
    ) -> Result<Option<u64>, Status> {
        let (group, resource) = &address.kind.storage;
        if self.user.node().is_none()
            || !(group.is_empty() && ["secrets", "configmaps"].contains(&&**resource))
        {
            return Ok(None);
        }
        let current = self.cache.resource(group, resource).get(&address.namespace, &attributes.name);
        if current.is_some_and(|current| current.revision <= revision) {
            return Ok(None);
        }
        let first = self.history.revisions.find(self.history.clock.now() - NODE_REACH).await;
        Ok(first.map_err(|error| store_failed(&error))?.filter(|first| revision < *first))
    }

    /// Authorizes the resource request that a request for a history path stands for.
    pub(super) async fn require(&self, attributes: &RequestAttributes) -> Result<(), Status> {
        let verdict = self.authorizer.decide(self.user, attributes).await;
        audit::authorized(verdict.is_allowed(), &verdict.reason);
        match verdict.error.as_str() {
            _ if verdict.is_allowed() => Ok(()),
            "" => Err(attributes.forbidden(self.user, &verdict.reason)),
            error => Err(Status::internal(error)),
        }
    }

    /// The revision at which the namespace of `attributes` began; 0 if the user may do the same in all
    /// namespaces.
    pub(super) async fn first_revision(&self, attributes: &RequestAttributes) -> Result<u64, Status> {
        let namespace = namespace_of(attributes);
        if namespace.is_empty() {
            return Ok(0);
        }
        let mut everywhere = RequestAttributes { namespace: String::new(), ..attributes.clone() };
        if attributes.namespace.is_empty() {
            (everywhere.name, everywhere.fields) = (String::new(), FieldSelector::default());
        }
        if self.authorizer.decide(self.user, &everywhere).await.is_allowed() {
            return Ok(0);
        }
        let revisions = &self.history.revisions;
        let key = RangeRequest::key(watch_cache::key("", "namespaces", "", namespace));
        let request = RangeRequest { keys_only: true, revision: revisions.local_revision(), ..key };
        let found = revisions.store.range(request).await.map_err(|error| store_failed(&error))?.kvs.pop();
        // A namespace that does not exist was deleted by then, if ever.
        let deleted = || self.cache.resource("", "namespaces").newest_revision();
        Ok(found.map_or_else(deleted, |kv| kv.create_revision))
    }
}

/// A Namespace is inside itself.
pub(super) fn namespace_of(attributes: &RequestAttributes) -> &str {
    if attributes.group.is_empty() && attributes.resource == "namespaces" {
        &attributes.name
    } else {
        &attributes.namespace
    }
}
