//! Resolves a query to the collections that its user may read.

use std::collections::HashSet;
use std::sync::Arc;

use api::Status;
use change_history::ChangeQuery;
use resources::Descriptor;

use super::recorder::is_ephemeral;
use crate::filters::authn::User;
use crate::filters::authz::Authorizer;
use crate::request::{Address, RequestAttributes};

/// The authorized part of a query.
#[derive(Default)]
pub(crate) struct Scope {
    pub(super) allowed: Vec<Address>,
    pub(super) forbidden: Vec<String>,
}

impl Scope {
    /// History needs `list`, as does a read at an earlier resource version.
    pub(crate) async fn authorize(
        query: &ChangeQuery,
        mut kinds: Vec<Arc<Descriptor>>,
        authorizer: &Authorizer,
        user: &User,
    ) -> Result<Self, Status> {
        if [&query.namespace, &query.name].iter().any(|part| part.contains(['/', '%'])) {
            return Err(Status::bad_request("namespace and name may not contain '/' or '%'"));
        }
        kinds.retain(|kind| kind.is_stored());
        kinds.sort_by_key(|kind| kind.api_version() != kind.stored_version);
        if !query.resource.is_empty() {
            let kind = kinds.iter().find(|kind| kind.group == query.group && kind.resource == query.resource);
            let address = address(query, Arc::clone(kind.ok_or_else(Status::no_such_resource)?));
            authorizer.check(user, &list_attributes(&address)).await?;
            if address.kind.namespaced && address.namespace.is_empty() && !address.name.is_empty() {
                return Err(Status::bad_request("the name of a namespaced object needs a namespace"));
            }
            return Ok(Self { allowed: vec![address], forbidden: Vec::new() });
        }
        if !query.name.is_empty() || !query.group.is_empty() {
            return Err(Status::bad_request("name and group need a resource"));
        }
        let (mut scope, mut seen) = (Self::default(), HashSet::new());
        kinds.retain(|kind| !is_ephemeral(kind) && seen.insert(kind.storage.clone()));
        for kind in kinds {
            let mut address = address(query, kind);
            if address.kind.qualified_resource() == "namespaces" {
                address.name.clone_from(&query.namespace);
            } else if address.namespace != query.namespace {
                continue;
            }
            if authorizer.decide(user, &list_attributes(&address)).await.is_allowed() {
                scope.allowed.push(address);
            } else {
                scope.forbidden.push(address.kind.qualified_resource());
            }
        }
        if scope.allowed.is_empty() {
            let (verb, resource) = ("list".to_owned(), "*".to_owned());
            let namespace = query.namespace.clone();
            let any = RequestAttributes { verb, resource, namespace, ..RequestAttributes::default() };
            return Err(any.forbidden(user, "history needs permission to list at least one resource"));
        }
        Ok(scope)
    }
}

fn address(query: &ChangeQuery, kind: Arc<Descriptor>) -> Address {
    // A RoleBinding must not grant access to cluster-scoped objects.
    let namespace = if kind.namespaced { query.namespace.clone() } else { String::new() };
    Address { kind, namespace, name: query.name.clone() }
}

fn list_attributes(address: &Address) -> RequestAttributes {
    RequestAttributes {
        verb: "list".to_owned(),
        group: address.kind.group.clone(),
        version: address.kind.version.clone(),
        resource: address.kind.resource.clone(),
        namespace: address.namespace.clone(),
        name: address.name.clone(),
        ..RequestAttributes::default()
    }
}
