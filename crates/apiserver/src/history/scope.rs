//! Resolves a query to the collections that its user may read.

use std::collections::HashSet;
use std::sync::Arc;

use api::Status;
use change_history::ChangeQuery;
use jiff::Timestamp;
use resources::Descriptor;

use super::access::{Reader, namespace_of};
use super::keys::{self, is_ephemeral};
use crate::filters::audit;
use crate::request::{Address, RequestAttributes};
use crate::storage::stored::store_failed;

/// The authorized part of a query.
#[derive(Default)]
pub(crate) struct Scope {
    pub(super) allowed: Vec<Source>,
    pub(super) forbidden: Vec<String>,
    /// The creation of the namespace, if the user may not read further back.
    pub(super) created: Option<Timestamp>,
}

/// An object or collection, and the oldest revision of it that the user may read.
pub(super) struct Source {
    pub(super) address: Address,
    pub(super) first_revision: u64,
}

impl Source {
    /// A key prefix alone does not prove this: a CRD may have had another scope before it was deleted.
    pub(super) fn covers(&self, object_key: &[u8]) -> bool {
        let Address { namespace, name, .. } = &self.address;
        (name.is_empty() || object_key == self.address.key().as_bytes())
            && (namespace.is_empty() || keys::namespace_of(object_key) == namespace.as_str())
    }
}

impl Scope {
    /// History needs `list`, as does a read at an earlier resource version.
    pub(crate) async fn authorize(
        query: &ChangeQuery,
        kinds: Vec<Arc<Descriptor>>,
        reader: &Reader<'_>,
    ) -> Result<Self, Status> {
        if reader.user.node().is_some() {
            // A node may list the Secrets of its Pods, whose past belongs to earlier Pods.
            let why = "a node may not read the history";
            audit::authorized(false, why);
            return Err(any_resource(query).forbidden(reader.user, why));
        }
        if [&query.namespace, &query.name].iter().any(|part| part.contains(['/', '%'])) {
            return Err(Status::bad_request("namespace and name may not contain '/' or '%'"));
        }
        if query.resource.is_empty() && !(query.name.is_empty() && query.group.is_empty()) {
            return Err(Status::bad_request("name and group need a resource"));
        }
        let kinds = reader.history.deleted_kinds.extend(kinds).await.map_err(|error| store_failed(&error))?;
        let (mut scope, mut addresses) = (Self::default(), addresses(query, kinds));
        if !query.resource.is_empty() {
            let address = addresses.pop().ok_or_else(Status::no_such_resource)?;
            reader.require(&list_attributes(&address)).await?;
            if address.kind.namespaced && address.namespace.is_empty() && !address.name.is_empty() {
                return Err(Status::bad_request("the name of a namespaced object needs a namespace"));
            }
            scope.add(address, reader).await?;
            return Ok(scope);
        }
        for address in addresses {
            if reader.authorizer.decide(reader.user, &list_attributes(&address)).await.is_allowed() {
                scope.add(address, reader).await?;
            } else {
                scope.forbidden.push(address.kind.qualified_resource());
            }
        }
        if scope.allowed.is_empty() {
            let why = "history needs permission to list at least one resource";
            audit::authorized(false, why);
            return Err(any_resource(query).forbidden(reader.user, why));
        }
        Ok(scope)
    }

    /// Whether the user may read every resource that the query covers.
    pub(crate) const fn is_complete(&self) -> bool {
        self.forbidden.is_empty()
    }

    /// The object of a query that names one.
    pub(crate) fn object(&self) -> Option<&Address> {
        self.allowed.first().map(|source| &source.address).filter(|address| !address.name.is_empty())
    }

    async fn add(&mut self, address: Address, reader: &Reader<'_>) -> Result<(), Status> {
        let attributes = list_attributes(&address);
        let first_revision = reader.first_revision(&attributes).await?;
        if first_revision > 0 && self.created.is_none() {
            let namespace = reader.cache.resource("", "namespaces").get("", namespace_of(&attributes));
            let namespace = namespace.and_then(|stored| stored.object().ok());
            let created = namespace
                .and_then(|object| api::time::parse(object.text(&["metadata", "creationTimestamp"])));
            self.created = Some(created.unwrap_or_else(|| reader.history.clock.now()));
        }
        self.allowed.push(Source { address, first_revision });
        Ok(())
    }
}

/// The resource requests that a query stands for, beginning with the one that audit events show.
pub(crate) fn audit_aliases(
    query: &ChangeQuery,
    kinds: Vec<Arc<Descriptor>>,
    is_erasure: bool,
) -> Vec<RequestAttributes> {
    let mut aliases: Vec<_> = addresses(query, kinds).iter().map(list_attributes).collect();
    if query.resource.is_empty() {
        aliases.insert(0, any_resource(query));
    } else if aliases.is_empty() {
        // Its CRD may be gone.
        let (group, resource, name) = (query.group.clone(), query.resource.clone(), query.name.clone());
        aliases.push(RequestAttributes { group, resource, name, ..any_resource(query) });
    }
    if is_erasure {
        aliases.iter_mut().for_each(|alias| alias.verb = "delete".to_owned());
        let shown = aliases
            .first()
            .map(|first| RequestAttributes { subresource: "history".to_owned(), ..first.clone() });
        aliases = shown.into_iter().chain(aliases).collect();
    }
    aliases
}

/// The one resource that a query names, or else all that it covers.
fn addresses(query: &ChangeQuery, mut kinds: Vec<Arc<Descriptor>>) -> Vec<Address> {
    kinds.retain(|kind| kind.is_stored());
    kinds.sort_by_key(|kind| kind.api_version() != kind.stored_version);
    if !query.resource.is_empty() {
        let kind =
            kinds.into_iter().find(|kind| kind.group == query.group && kind.resource == query.resource);
        return kind.map(|kind| address(query, kind)).into_iter().collect();
    }
    let mut seen = HashSet::new();
    kinds.retain(|kind| !is_ephemeral(&kind.storage.0, &kind.storage.1) && seen.insert(kind.storage.clone()));
    let addresses = kinds.into_iter().filter_map(|kind| {
        let mut address = address(query, kind);
        if address.kind.qualified_resource() == "namespaces" {
            address.name.clone_from(&query.namespace);
        } else if address.namespace != query.namespace {
            return None;
        }
        Some(address)
    });
    addresses.collect()
}

fn any_resource(query: &ChangeQuery) -> RequestAttributes {
    let (verb, resource) = ("list".to_owned(), "*".to_owned());
    RequestAttributes { verb, resource, namespace: query.namespace.clone(), ..RequestAttributes::default() }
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
