//! The context of a command: its global flags, and the API requests that commands share.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use api::Object;
use client::{DeleteOptions, Kubeconfig, Patch, Target};
use futures::StreamExt as _;
use serde_json::Value;
use tokio::sync::OnceCell;
use wire::objects::patch_request::Type as PatchType;

use crate::connection::config_flags::ConfigFlags;
use crate::connection::discovery::Discovery;
use crate::connection::http_client::HttpClient;
use crate::connection::negotiate;
use crate::connection::request_log::{self, RequestLog};
use crate::connection::rest::Rest;
use crate::connection::transport::{
    EventType, Form, List, Query, Responses, Transport, Write, WriteOptions, WriteVerb, validate_target,
};
use crate::error::Error;
use crate::schema::Schema;

/// Flags that apply to every request of a command.
#[derive(Default)]
pub(crate) struct RequestFlags {
    /// Zero for none.
    pub(crate) timeout: Duration,
    pub(crate) field_manager: String,
    pub(crate) chunk_size: u64,
    pub(crate) disable_compression: bool,
    pub(crate) match_server_version: bool,
    /// The command line, with `--record`.
    pub(crate) change_cause: Option<String>,
}

/// Like upstream's `cmdutil.Factory`. Files are read and connections opened on first use.
#[derive(Default)]
pub(crate) struct Kube {
    pub(crate) config_flags: ConfigFlags,
    pub(crate) request_flags: RequestFlags,
    pub(crate) log: Arc<RequestLog>,
    /// The whole command tree, for commands that describe it.
    pub(crate) root: clap::Command,
    config: std::cell::OnceCell<Result<Kubeconfig, Error>>,
    rest: std::cell::OnceCell<Result<Rest, Error>>,
    transport: OnceCell<Arc<dyn Transport>>,
    discovery: OnceCell<Discovery>,
    schemas: RefCell<HashMap<String, Option<Rc<Schema>>>>,
    deferred: RefCell<Vec<Error>>,
}

impl Kube {
    pub(crate) fn new(
        config_flags: ConfigFlags,
        request_flags: RequestFlags,
        verbosity: u8,
        root: clap::Command,
    ) -> Self {
        Self {
            config_flags,
            request_flags,
            log: Arc::new(RequestLog::new(verbosity)),
            root,
            ..Self::default()
        }
    }

    /// Records an error that fails the command after the remaining objects have been processed.
    pub(crate) fn defer<T>(&self, result: Result<T, Error>) -> Option<T> {
        result.map_err(|error| self.deferred.borrow_mut().push(error)).ok()
    }

    /// Fails with the deferred errors, if there are any.
    pub(crate) fn check_deferred(&self) -> Result<(), Error> {
        Error::aggregate(self.deferred.take())
    }

    pub(crate) fn config(&self) -> Result<&Kubeconfig, Error> {
        let load = || {
            let files = self.config_flags.load()?;
            let Some(in_cluster) = self.config_flags.in_cluster(&files) else { return Ok(files) };
            self.log.info(request_log::RESPONSES, "Using in-cluster configuration");
            if self.explicit_namespace().is_none() {
                self.log.info(request_log::RESPONSES, "Using in-cluster namespace");
            }
            Ok(in_cluster)
        };
        self.config.get_or_init(load).as_ref().map_err(Error::clone)
    }

    pub(crate) fn session(&self) -> Result<client::Session, Error> {
        Ok(self.config_flags.credentials(self.config()?)?.session)
    }

    /// `--namespace`, else the context's, else `default`.
    pub(crate) fn namespace(&self) -> Result<String, Error> {
        if let Some(namespace) = self.explicit_namespace() {
            return Ok(namespace.to_owned());
        }
        let namespace = self.config_flags.context(self.config()?)?.namespace;
        Ok(if namespace.is_empty() { "default".to_owned() } else { namespace })
    }

    pub(crate) fn explicit_namespace(&self) -> Option<&str> {
        self.config_flags.namespace.as_deref().filter(|namespace| !namespace.is_empty())
    }

    /// The REST API, whichever transport carries objects.
    pub(crate) fn rest(&self) -> Result<&Rest, Error> {
        let connect = || {
            let http =
                HttpClient::new(self.config_flags.credentials(self.config()?)?, Arc::clone(&self.log))?;
            Ok(Rest { http: Arc::new(http), compression: !self.request_flags.disable_compression })
        };
        self.rest.get_or_init(connect).as_ref().map_err(Error::clone)
    }

    pub(crate) async fn transport(&self) -> Result<&Arc<dyn Transport>, Error> {
        self.transport
            .get_or_try_init(|| {
                Box::pin(async {
                    if self.request_flags.match_server_version {
                        let version = self.document("/version").await?;
                        if version["gitVersion"] != crate::version::GIT_VERSION {
                            return Err(Error::message(format!(
                                "server version ({}) differs from client version ({:?})",
                                version["gitVersion"],
                                crate::version::GIT_VERSION
                            )));
                        }
                    }
                    self.with_timeout(negotiate::transport(self.rest()?)).await
                })
            })
            .await
    }

    pub(crate) async fn discovery(&self) -> Result<&Discovery, Error> {
        self.discovery
            .get_or_try_init(async || self.with_timeout(self.transport().await?.discovery()).await)
            .await
    }

    /// The JSON document at a non-resource path.
    pub(crate) async fn document(&self, path: &str) -> Result<Value, Error> {
        self.with_timeout(Box::pin(self.rest()?.document(path))).await
    }

    /// The OpenAPI v3 document of a group version, if the server publishes one.
    pub(crate) async fn schema(&self, group: &str, version: &str) -> Result<Option<Rc<Schema>>, Error> {
        let path = if group.is_empty() {
            format!("/openapi/v3/api/{version}")
        } else {
            format!("/openapi/v3/apis/{group}/{version}")
        };
        if let Some(schema) = self.schemas.borrow().get(&path) {
            return Ok(schema.clone());
        }
        let schema = optional(self.document(&path).await)?.map(Schema::new).map(Rc::new);
        self.schemas.borrow_mut().insert(path, schema.clone());
        Ok(schema)
    }

    /// Gets the named object, or lists the collection in chunks.
    pub(crate) async fn query(&self, mut query: Query) -> Result<List, Error> {
        validate_target(&query.target, false)?;
        let transport: &dyn Transport =
            if query.form == Form::TableWithObjects { self.rest()? } else { &**self.transport().await? };
        if !query.target.name.is_empty() {
            return Ok(List {
                items: vec![self.with_timeout(transport.get(&query)).await?],
                ..List::default()
            });
        }
        query.limit = self.request_flags.chunk_size;
        let mut list = self.with_timeout(transport.list(&query)).await?;
        // The continue token holds the resource version.
        (query.resource_version, query.resource_version_match) = Default::default();
        while !list.continue_token.is_empty() {
            query.continue_token = list.continue_token;
            let chunk = self.with_timeout(transport.list(&query)).await?;
            list.items.extend(chunk.items);
            list.continue_token = chunk.continue_token;
        }
        Ok(list)
    }

    /// Watches until the server or `--request-timeout` ends the request.
    pub(crate) async fn watch(&self, query: Query) -> Result<Responses<(EventType, Value)>, Error> {
        let events = self.with_timeout(self.transport().await?.watch(&query.into_collection())).await?;
        let Some(deadline) = crate::clock::deadline(self.request_flags.timeout) else { return Ok(events) };
        let log = Arc::clone(&self.log);
        let expired = async move {
            tokio::time::sleep_until(deadline).await;
            log.info(5, "watch ended: context deadline exceeded");
        };
        Ok(events.take_until(expired).boxed())
    }

    pub(crate) async fn get(&self, target: Target) -> Result<Object, Error> {
        validate_target(&target, true)?;
        object(self.query(Query::new(target)).await?.items.pop().unwrap_or_default())
    }

    pub(crate) async fn find(&self, target: Target) -> Result<Option<Object>, Error> {
        optional(self.get(target).await)
    }

    pub(crate) async fn list(
        &self,
        target: Target,
        labels: &str,
        fields: &str,
    ) -> Result<Vec<Object>, Error> {
        let query = Query { labels: labels.to_owned(), fields: fields.to_owned(), ..Query::new(target) };
        self.query(query).await?.items.into_iter().map(object).collect()
    }

    pub(crate) async fn create(
        &self,
        target: Target,
        new: &Object,
        options: &WriteOptions,
    ) -> Result<Object, Error> {
        // An exported object has a resourceVersion, which the server rejects on create.
        let mut new = new.clone();
        new.remove_at(&["metadata", "resourceVersion"]);
        self.write(WriteVerb::Create, target, new.to_vec(), options).await
    }

    pub(crate) async fn update(
        &self,
        target: Target,
        new: &Object,
        options: &WriteOptions,
    ) -> Result<Object, Error> {
        self.write(WriteVerb::Update, target, new.to_vec(), options).await
    }

    pub(crate) async fn patch(
        &self,
        target: Target,
        patch: &Patch,
        options: &WriteOptions,
    ) -> Result<Object, Error> {
        let (kind, body) = match patch {
            Patch::Json(body) => (PatchType::Json, body),
            Patch::Merge(body) => (PatchType::Merge, body),
            Patch::Strategic(body) => (PatchType::StrategicMerge, body),
            Patch::Apply(body) => (PatchType::Apply, body),
        };
        self.write(WriteVerb::Patch(kind), target, serde_json::to_vec(body)?, options).await
    }

    /// Returns the object if its deletion is pending, otherwise possibly a Status.
    pub(crate) async fn delete(&self, target: Target, options: &DeleteOptions) -> Result<Object, Error> {
        self.write(WriteVerb::Delete, target, serde_json::to_vec(options)?, &WriteOptions::default()).await
    }

    async fn write(
        &self,
        verb: WriteVerb,
        target: Target,
        body: Vec<u8>,
        options: &WriteOptions,
    ) -> Result<Object, Error> {
        validate_target(&target, verb != WriteVerb::Create)?;
        let mut options = options.clone();
        if options.field_manager.is_empty() {
            options.field_manager.clone_from(&self.request_flags.field_manager);
        }
        object(
            self.with_timeout(self.transport().await?.write(Write {
                verb,
                target,
                body: body.into(),
                options,
            }))
            .await?,
        )
    }

    /// Applies `--request-timeout`.
    pub(crate) async fn with_timeout<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let timeout = self.request_flags.timeout;
        if timeout.is_zero() {
            return request.await;
        }
        let expired = |_| {
            Error::Connection(format!(
                "context deadline exceeded (--request-timeout={})",
                api::duration::format(timeout)
            ))
        };
        tokio::time::timeout(timeout, request).await.map_err(expired)?
    }
}

pub(crate) fn object(value: Value) -> Result<Object, Error> {
    Object::from_value(value).map_err(|error| Error::message(error.to_string()))
}

fn optional<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}
