//! The generic registry: create, read, update and delete, implemented once for every kind.
//!
//! A write goes through the pipeline of the module `write`, and is one transaction
//! of the store. A read: bytes from the watch cache. What differs
//! between kinds is in the kind's descriptor, never here.

mod companions;
pub(crate) mod conditions;
mod crds;
mod create;
mod decode;
mod delete;
mod empty_lists;
mod field_manager;
mod field_validation;
mod import;
mod input;
mod limits;
mod masked;
mod owners;
mod paced;
mod past;
mod patch;
mod quota;
mod read;
pub(crate) mod scale;
pub mod service_allocator;
mod store_quota;
mod table;
mod update;
mod versions;
mod view;
mod virtual_resource;
mod watch;
mod write;
mod write_request;

use std::sync::Arc;

use api::{Object, Status};
use bytes::Bytes;
use daemon::Clock;
use store::{Store, Txn, TxnResponse};

use crate::admission::{Chain, Late, Operation, Request};
use crate::conversion::Converter;
use crate::history::{History, Write};
use crate::kinds::Kinds;
use crate::request::{Address, Caller};
use crate::storage::quota::StoreQuota;
use crate::storage::stored::{Corrupt, Stored, store_failed};
use crate::storage::watch_cache::WatchCache;

pub use companions::{Companions, Planner};
pub use create::CreateOptions;
pub use decode::{BodyKind, Decoded, MediaType, PatchKind, decode, decode_options};
pub use delete::{DeleteOptions, Deleted};
pub use field_validation::FieldValidation;
pub use paced::{Beat, PacedWatch};
pub use patch::Guard;
pub use read::{Continue, ListQuery, Listed, Matching};
pub use table::{IncludeObject, MetaVersion};
pub use view::{Shape, View};
pub use virtual_resource::VirtualResource;
pub use watch::{Watch, WatchBatch, WatchItem, WatchQuery};
pub(crate) use write::check_namespace;
pub use write_request::{FieldManagement, UpdateOptions};

/// Tries of a write that does not name a resource version. Each lost race is another writer's
/// success, so this many concurrent writers of one object all succeed.
const ATTEMPTS: u32 = 1024;

/// An object that was written.
#[derive(Clone, Debug)]
pub struct Written {
    /// Its JSON, as reads will show it.
    pub json: Bytes,
    /// The revision of the write; 0 for a dry run.
    pub revision: u64,
    /// Advice for the client.
    pub warnings: Vec<String>,
    /// Whether it was created rather than changed.
    pub created: bool,
}

impl Written {
    /// Puts the warnings of an earlier step first.
    fn after_warnings(mut self, earlier: Vec<String>) -> Self {
        self.warnings.splice(0..0, earlier);
        self
    }

    /// What is answered where nothing is made but a success: a binding, an eviction.
    pub(crate) fn done(warnings: Vec<String>) -> Self {
        let status = Status { code: 201, details: None, ..Status::success(api::status::Details::default()) };
        Self { json: status.to_bytes().into(), revision: 0, warnings, created: true }
    }
}

/// All verbs on all kinds.
pub struct Registry {
    store: Arc<dyn Store>,
    cache: Arc<WatchCache>,
    kinds: Arc<Kinds>,
    admission: Chain,
    planners: Vec<Box<dyn Planner>>,
    makers: Vec<Box<dyn VirtualResource>>,
    clock: Arc<dyn Clock>,
    converter: Arc<Converter>,
    turns: quota::Turns,
    empty_objects: field_manager::EmptyObjects,
    store_quota: Option<Arc<StoreQuota>>,
    history: Option<Arc<History>>,
}

impl Registry {
    /// A registry over a store and the cache that follows it.
    #[must_use]
    pub fn new(
        store: Arc<dyn Store>,
        cache: Arc<WatchCache>,
        kinds: Arc<Kinds>,
        admission: Chain,
        planners: Vec<Box<dyn Planner>>,
        clock: Arc<dyn Clock>,
        converter: Arc<Converter>,
    ) -> Self {
        let (makers, turns) = (Vec::new(), quota::Turns::default());
        Self {
            store,
            cache,
            kinds,
            admission,
            planners,
            makers,
            clock,
            converter,
            turns,
            empty_objects: field_manager::EmptyObjects::default(),
            store_quota: None,
            history: None,
        }
    }

    pub(crate) fn with_store_quota(self, store_quota: Option<Arc<StoreQuota>>) -> Self {
        Self { store_quota, ..self }
    }

    pub(crate) fn store_quota(&self) -> Option<&StoreQuota> {
        self.store_quota.as_deref()
    }

    /// Records every write in `history`.
    pub(crate) fn with_history(self, history: Arc<History>) -> Self {
        Self { history: Some(history), ..self }
    }

    pub(crate) fn history(&self) -> Result<&History, Status> {
        self.history.as_deref().ok_or_else(Status::no_such_resource)
    }

    /// Commits a write together with its history record.
    async fn commit(&self, write: Write<'_>, mut txn: Txn) -> Result<TxnResponse, Status> {
        let reservation = self.reserve(&write).await?;
        if let Some(history) = &self.history {
            history.record(&write, &mut txn);
        }
        let outcome = self.store.txn(txn).await.map_err(|error| store_failed(&error))?;
        self.release(reservation, outcome.revision).await;
        Ok(outcome)
    }

    /// The kinds served.
    #[must_use]
    pub fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    /// The watch cache.
    #[must_use]
    pub fn cache(&self) -> &Arc<WatchCache> {
        &self.cache
    }

    /// The clock.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// The object as the store has it now, for a write that was beaten to it.
    async fn fresh(&self, address: &Address) -> Result<Option<Arc<Stored>>, Status> {
        let key = address.key();
        let found = self
            .store
            .range(store::RangeRequest::key(key.clone()))
            .await
            .map_err(|error| store_failed(&error))?;
        let Some(kv) = found.kvs.first() else { return Ok(None) };
        Stored::read(&kv.key, &kv.value, kv.mod_revision).map(Some).map_err(|error| corrupt(&error))
    }

    /// The object as the cache has it now: a write compares revisions anyway.
    fn cached(&self, address: &Address) -> Option<Arc<Stored>> {
        let (group, resource) = &address.kind.storage;
        self.cache.resource(group, resource).get(&address.namespace, &address.name)
    }

    /// Asks admission about a connection.
    ///
    /// # Errors
    /// The refusal.
    pub async fn admit_connection(
        &self,
        caller: &Caller,
        address: &Address,
        subresource: &str,
        options: Object,
    ) -> Result<(), Status> {
        let mut request = Request {
            kind: &address.kind,
            requested: None,
            subresource,
            operation: Operation::Connect,
            namespace: &address.namespace,
            name: &address.name,
            caller,
            object: Some(options),
            old: None,
            dry_run: false,
            warnings: Vec::new(),
            late: Late::default(),
        };
        self.admission.mutate(&mut request).await?;
        self.admission.validate(&mut request).await
    }

    /// Asks admission about the body of a part that is created: a binding, an
    /// eviction, a request for a token. Returns what admission made of it, and
    /// its warnings.
    ///
    /// # Errors
    /// The refusal.
    pub async fn admit_part(
        &self,
        caller: &Caller,
        address: &Address,
        subresource: &str,
        body: Object,
        dry_run: bool,
    ) -> Result<(Object, Vec<String>), Status> {
        let mut request = Request {
            kind: &address.kind,
            requested: None,
            subresource,
            operation: Operation::Create,
            namespace: &address.namespace,
            name: &address.name,
            caller,
            object: Some(body),
            old: None,
            dry_run,
            warnings: Vec::new(),
            late: Late::default(),
        };
        self.admission.mutate(&mut request).await?;
        self.admission.validate(&mut request).await?;
        let body = request.object.take().ok_or_else(|| Status::internal("admission returned no object"))?;
        Ok((body, request.warnings))
    }
}

fn corrupt(error: &Corrupt) -> Status {
    Status::new(api::Reason::StoreReadError, error.to_string())
}

#[doc(hidden)]
pub use crate::released::in_registry::*;
