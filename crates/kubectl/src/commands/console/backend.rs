//! Gives the console kubectl's connection, and the code behind `why`, `describe` and `undo`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use api::Status;
use change_history::{ChangeQuery, Undo};
use diagnosis::{ObjectRef, Source};
use futures::future::BoxFuture;
use http::{Request, Response};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::task::AbortOnDropHandle;
use web_console::{Backend, Body};

use super::snapshot::Snapshot;
use crate::commands::why::ApiSource;
use crate::commands::{describe, incidents, trash, undo};
use crate::connection::discovery::{Discovery, Resource};
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_info::Info;

const MAX_PENDING_UNDOS: usize = 16;
const EARLY_SCAN_LIFETIME: SignedDuration = SignedDuration::from_secs(5);

type Diagnosis = BoxFuture<'static, Result<Value, Error>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Operation {
    Session {},
    Scan { namespace: Option<String>, at: Option<Moment> },
    Explain { object: ObjectRef, at: Option<Moment> },
    Trace { from: ObjectRef, to: ObjectRef, port: Option<String> },
    Describe { object: ObjectRef },
    Incidents { namespace: String, limit: u16, revision: Option<u64> },
    Trash { namespace: Option<String> },
    PlanUndo { object: ObjectRef, revision: u64 },
    PlanIncident(undo::Request),
    ApplyUndo { id: u32 },
}

enum PendingUndo {
    Update(Box<undo::Plan>),
    Incident(Box<undo::IncidentPlan>),
}

/// A position on the timeline.
#[derive(Deserialize)]
pub(super) struct Moment {
    revision: u64,
    time: String,
}

pub(super) struct KubeBackend<'a> {
    kube: &'a Kube,
    /// The first view's scan and its start time. It runs while the browser starts.
    early_scan: RefCell<Option<(Diagnosis, Timestamp)>>,
    /// Plans under review, newest first, so that the one applied is the one that was shown.
    pending_undos: RefCell<VecDeque<(u32, PendingUndo)>>,
}

impl Backend for KubeBackend<'_> {
    type Operation = Operation;

    async fn forward(&self, path: &str, request: Request<Body>) -> Result<Response<Body>, Status> {
        let http = &self.kube.rest().map_err(into_status)?.http;
        http.forward(&format!("{}{path}", http.prefix), request).await.map_err(into_status)
    }

    async fn call(&self, operation: Operation) -> Result<Value, Status> {
        Box::pin(self.run(operation)).await.map_err(into_status)
    }
}

impl<'a> KubeBackend<'a> {
    pub(super) fn new(kube: &'a Kube) -> Result<Self, Error> {
        let backend = Self { kube, early_scan: RefCell::default(), pending_undos: RefCell::default() };
        let scan = backend.scan(kube.explicit_namespace().map(str::to_owned), None)?;
        backend.early_scan.replace(Some((scan, crate::clock::now())));
        Ok(backend)
    }

    async fn run(&self, operation: Operation) -> Result<Value, Error> {
        match operation {
            Operation::Session {} => self.session().await,
            Operation::Scan { namespace, at } => self.scan(namespace, at)?.await,
            Operation::Explain { object, at } => {
                let (source, now) = self.source(at)?;
                spawn(async move { diagnosis::explain(&*source, &object, now).await }).await
            }
            Operation::Trace { from, to, port } => {
                let (source, now) = self.source(None)?;
                spawn(async move { diagnosis::trace(&*source, &from, &to, port.as_deref(), now).await }).await
            }
            Operation::Describe { object } => {
                Ok(describe::describe(self.kube, &self.resolve(object).await?, true).await?.into())
            }
            Operation::Incidents { namespace, limit, revision } => {
                let query = ChangeQuery { namespace, max_revision: revision, ..ChangeQuery::default() };
                let (incidents, page) = incidents::newest(self.kube, query, limit.into()).await?;
                let mut answer = serde_json::to_value(page.list)?;
                answer["items"] = serde_json::to_value(incidents)?;
                Ok(answer)
            }
            Operation::Trash { namespace } => {
                let (items, errors) = trash::read(self.kube, namespace.as_deref()).await?;
                Ok(json!({"items": items, "warnings": errors.iter().map(Error::text).collect::<Vec<_>>()}))
            }
            Operation::PlanUndo { object, revision } => self.plan_undo(object, revision).await,
            Operation::PlanIncident(request) => {
                let plan = undo::plan_incident(self.kube, &request).await?;
                Ok(self.offer_undo(serde_json::to_value(&plan)?, PendingUndo::Incident(Box::new(plan))))
            }
            Operation::ApplyUndo { id } => match self.take_undo(id) {
                Some(PendingUndo::Update(plan)) => plan.apply(self.kube).await.map(|()| Value::Null),
                Some(PendingUndo::Incident(plan)) => {
                    Ok(serde_json::to_value(undo::apply_incident(self.kube, &plan).await?)?)
                }
                None => Err(Error::message("the undo has expired; review it again")),
            },
        }
    }

    async fn session(&self) -> Result<Value, Error> {
        let resources: Vec<Value> = self.discover().await?.preferred().map(resource_json).collect();
        Ok(json!({
            "context": self.kube.config_flags.context.as_ref().unwrap_or(&self.kube.config()?.current_context),
            "namespace": self.kube.namespace()?,
            "startsInNamespace": self.kube.explicit_namespace().is_some(),
            "resources": resources,
        }))
    }

    /// Not cached, because CRDs come and go while the console runs.
    async fn discover(&self) -> Result<Discovery, Error> {
        self.kube.with_timeout(self.kube.transport().await?.discovery()).await
    }

    async fn resolve(&self, object: ObjectRef) -> Result<Info, Error> {
        let resource = self.discover().await?.of_kind(&object.api_version, &object.kind)?;
        Ok(Info { resource, namespace: object.namespace, name: object.name, object: None, source: None })
    }

    fn scan(&self, namespace: Option<String>, at: Option<Moment>) -> Result<Diagnosis, Error> {
        if let Some((scan, started)) = self.early_scan.take()
            && at.is_none()
            && namespace.as_deref() == self.kube.explicit_namespace()
            && crate::clock::now().duration_since(started) < EARLY_SCAN_LIFETIME
        {
            return Ok(scan);
        }
        let (source, now) = self.source(at)?;
        Ok(spawn(async move { diagnosis::scan(&*source, namespace.as_deref(), now).await }))
    }

    fn source(&self, at: Option<Moment>) -> Result<(Box<dyn Source>, Timestamp), Error> {
        let live = ApiSource::new(self.kube)?;
        let Some(Moment { revision, time }) = at else { return Ok((Box::new(live), crate::clock::now())) };
        let time = time.parse().map_err(|error| Error::message(format!("invalid time {time:?}: {error}")))?;
        Ok((Box::new(Snapshot { live, revision }), time))
    }

    async fn plan_undo(&self, object: ObjectRef, revision: u64) -> Result<Value, Error> {
        let plan =
            undo::plan(self.kube, self.resolve(object).await?.target(), Undo::Change(revision)).await?;
        let shown = json!({"description": plan.description, "before": plan.before, "after": plan.after});
        Ok(self.offer_undo(shown, PendingUndo::Update(Box::new(plan))))
    }

    /// Keeps a plan for its confirmation, and adds its `id` to the object that the page shows.
    fn offer_undo(&self, mut shown: Value, plan: PendingUndo) -> Value {
        let id: u32 = rand::random();
        shown["id"] = id.into();
        let mut pending = self.pending_undos.borrow_mut();
        pending.push_front((id, plan));
        pending.truncate(MAX_PENDING_UNDOS);
        shown
    }

    fn take_undo(&self, id: u32) -> Option<PendingUndo> {
        let mut pending = self.pending_undos.borrow_mut();
        let index = pending.iter().position(|(pending_id, _)| *pending_id == id)?;
        pending.remove(index).map(|(_, plan)| plan)
    }
}

/// Runs a diagnosis off the task that serves connections, until the result is dropped.
fn spawn<T: Serialize + Send + 'static>(
    diagnosis: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Diagnosis {
    let task = AbortOnDropHandle::new(client::spawn_task(diagnosis));
    Box::pin(async { Ok(serde_json::to_value(task.await.map_err(Status::internal)??)?) })
}

fn resource_json(resource: &Arc<Resource>) -> Value {
    json!({
        "id": resource.qualified(),
        "group": resource.group,
        "apiVersion": resource.api_version(),
        "plural": resource.plural,
        "kind": resource.kind,
        "namespaced": resource.namespaced,
        "shortNames": resource.short_names,
        "verbs": resource.verbs,
        "subresources": resource.subresources,
    })
}

fn into_status(error: Error) -> Status {
    match error {
        Error::Server { status, .. } => status,
        Error::Connection(_) | Error::ConnectionRefused(_) => Status::unavailable(error.to_string()),
        _ => Status::bad_request(error.text()),
    }
}
