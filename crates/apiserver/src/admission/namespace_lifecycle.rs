//! Nothing is created in a namespace that does not exist or is going away, and
//! the namespaces that the cluster cannot do without stay.

use std::sync::Arc;

use api::status::{Cause, Details};
use api::{Reason, Status};
use futures::future::BoxFuture;

use super::{Operation, Plugin, Request, lookup};
use crate::storage::stored::{Stored, store_failed};
use crate::storage::watch_cache::WatchCache;

const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];

pub(super) struct NamespaceLifecycle {
    cache: Arc<WatchCache>,
}

impl NamespaceLifecycle {
    pub(super) const fn new(cache: Arc<WatchCache>) -> Self {
        Self { cache }
    }

    async fn check(&self, request: &mut Request<'_>) -> Result<(), Status> {
        let is_namespace = request.kind.group.is_empty() && request.kind.resource == "namespaces";
        if is_namespace && request.operation == Operation::Delete && IMMORTAL.contains(&request.name) {
            return Err(request.forbidden("this namespace may not be deleted"));
        }
        if is_namespace || request.operation != Operation::Create || !request.kind.namespaced {
            return Ok(());
        }
        // Reviews are answered, not stored.
        if request.kind.group == "authorization.k8s.io" {
            return Ok(());
        }
        request.late.namespace_revision = Some(active_revision(&self.cache, request).await?);
        Ok(())
    }
}

/// The revision of the request's Namespace, if objects may be created in it. The cache may be
/// stale, so the create must be conditional on that revision.
pub(crate) async fn active_revision(cache: &WatchCache, request: &Request<'_>) -> Result<u64, Status> {
    let is_terminating = |namespace: &Stored| namespace.field("status.phase") == Some("Terminating");
    let mut namespace = lookup::namespace(cache, request.namespace).await?;
    if is_terminating(&namespace) {
        // It may have been deleted and created again.
        cache.refreshed().await.map_err(|error| store_failed(&error))?;
        namespace = lookup::namespace(cache, request.namespace).await?;
    }
    if !is_terminating(&namespace) {
        return Ok(namespace.revision);
    }
    let name = request.namespace;
    let why = format!("unable to create new content in namespace {name} because it is being terminated");
    let mut status = request.forbidden(&why);
    let details = status.details.get_or_insert_with(|| Box::new(Details::default()));
    details.causes.push(Cause {
        reason: "NamespaceTerminating".into(),
        message: format!("namespace {name} is being terminated"),
        field: "metadata.namespace".into(),
    });
    debug_assert_eq!(status.reason, Reason::Forbidden, "clients retry on this reason");
    Err(status)
}

impl Plugin for NamespaceLifecycle {
    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move { self.check(request).await })
    }
}
