//! Executes an [`ActionGraph`]. Every request that is sent is awaited.

use std::collections::BTreeSet;

use api::{Reason, Status};
use client::{DeleteOptions, ListOptions, Patch, Target};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::Failure;
use crate::action::{Action, EventRecord, EventType, ResultEvents};
use crate::graph::{ActionGraph, Node, Order, Step};
use crate::precondition;
use crate::request::{Request, Response, Transport, encode, is_rejection, proves_absence};
use crate::wiring::ResourceName;
use crate::writes::{Expectation, UncertainWrite, resource_of};

/// Actions of one graph that are in flight at once.
const MAX_IN_FLIGHT: usize = 16;

/// The result of a graph: its first failure, else its first conflict.
#[derive(Debug, Default)]
pub(crate) enum Outcome {
    #[default]
    Succeeded,
    /// The plan was made from stale objects.
    Conflict(Status),
    Failed(Failure),
}

#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) outcome: Outcome,
    pub(crate) written: Vec<Expectation>,
    pub(crate) uncertain: Vec<UncertainWrite>,
    /// The resources of which an object was created.
    pub(crate) created: BTreeSet<ResourceName>,
}

pub(crate) async fn execute(transport: &dyn Transport, graph: &ActionGraph) -> Report {
    let execution = Execution::new(transport);
    execution.run_group(Order::Independent, &graph.steps).await;
    execution.report.into_inner()
}

#[cfg(any(test, feature = "simulation"))]
pub(crate) async fn execute_action(transport: &dyn Transport, action: &Action) -> Result<(), Status> {
    Execution::new(transport).perform(action).await
}

struct Execution<'a> {
    transport: &'a dyn Transport,
    in_flight: Semaphore,
    report: Mutex<Report>,
}

impl<'t> Execution<'t> {
    fn new(transport: &'t dyn Transport) -> Self {
        Self { transport, in_flight: Semaphore::new(MAX_IN_FLIGHT), report: Mutex::default() }
    }

    /// Returns whether the step succeeded.
    fn run<'a>(&'a self, step: &'a Step) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let (verb, result) = match &step.0 {
                Node::Group(order, steps) => return self.run_group(*order, steps).await,
                Node::Action(action) => {
                    let _permit = self.in_flight.acquire().await;
                    (action.verb(), Box::pin(self.perform(action)).await)
                }
                Node::Tolerant(action, is_tolerated) => {
                    let _permit = self.in_flight.acquire().await;
                    match Box::pin(self.perform(action)).await {
                        Err(status) if is_tolerated(&status) => return true,
                        result => (action.verb(), result),
                    }
                }
                Node::Discovery(differs) => {
                    ("require", precondition::check_discovery(self.transport, &**differs).await)
                }
            };
            result.map_err(|status| self.fail(verb, status)).is_ok()
        })
    }

    async fn run_group(&self, order: Order, steps: &[Step]) -> bool {
        let mut succeeded = true;
        let mut size = if order == Order::Parallel { steps.len() } else { 1 };
        let mut rest = steps;
        while !rest.is_empty() && (succeeded || order == Order::Independent) {
            let (batch, later) = rest.split_at(size.min(rest.len()));
            succeeded &= self.run_batch(batch).await;
            rest = later;
            if order == Order::SlowStart {
                size *= 2;
            }
        }
        succeeded
    }

    async fn run_batch(&self, steps: &[Step]) -> bool {
        if let [only] = steps {
            return self.run(only).await;
        }
        let runs: Vec<_> = steps.iter().map(|step| self.run(step)).collect();
        let results: Vec<bool> = futures::stream::iter(runs).buffer_unordered(MAX_IN_FLIGHT).collect().await;
        !results.contains(&false)
    }

    async fn perform(&self, action: &Action) -> Result<(), Status> {
        self.transport.admit(action)?;
        match action {
            Action::Create { target, object, announce } => {
                let request = Request::Create(target.clone(), encode(object));
                let result = self.write(target, request, || UncertainWrite::of_create(target, object)).await;
                if result.is_ok() && target.subresource.is_empty() {
                    self.report.lock().created.insert(resource_of(target));
                }
                self.record(announce.as_ref(), result.as_ref().map(|created| name_in(&created.json)));
                result.map(drop)
            }
            Action::Update { target, object } => {
                self.modify(target, Request::Update(target.clone(), encode(object))).await
            }
            Action::Complete { target, object, by } => {
                let object = by.complete(object.clone()).map_err(Status::internal)?;
                self.modify(target, Request::Update(target.clone(), encode(&object))).await
            }
            Action::Patch { target, patch } => {
                self.modify(target, Request::Patch(target.clone(), patch.clone())).await
            }
            Action::Rewrite { target } => {
                let request = Request::Patch(target.clone(), Patch::Merge(serde_json::json!({})));
                match self.modify(target, request).await {
                    Err(status) if status.reason == Reason::Conflict || proves_absence(&status, target) => {
                        Ok(())
                    }
                    result => result,
                }
            }
            Action::Delete { target, options, announce } => {
                let result = self.modify(target, Request::Delete(target.clone(), options.clone())).await;
                if result.as_ref().is_err_and(|status| proves_absence(status, target)) {
                    return Ok(());
                }
                self.record(announce.as_ref(), result.as_ref().map(|()| target.name.clone()));
                result
            }
            Action::DeleteCollection { target } => self.delete_collection(target).await,
            Action::Ask { target, question, then } => {
                let answer = match question {
                    Some(review) => {
                        let request = Request::Create(target.clone(), encode(review));
                        Some(precondition::decode(&self.transport.send(request).await?.json)?)
                    }
                    None => precondition::get(self.transport, target).await?,
                };
                let next = then.follow(answer.map(api::Object::into_value)).map_err(Status::internal)?;
                Box::pin(self.perform(&next)).await
            }
            Action::Require(required) => precondition::check(self.transport, required).await,
            Action::Event(event) => {
                self.transport.record(event.clone());
                Ok(())
            }
        }
    }

    /// Lists the objects and deletes each if the server has no `deletecollection` for them.
    async fn delete_collection(&self, target: &Target) -> Result<(), Status> {
        // Some kinds orphan their dependents by default.
        let propagation_policy = Some("Background".to_owned());
        let options = DeleteOptions { propagation_policy, ..DeleteOptions::default() };
        match self.transport.send(Request::DeleteCollection(target.clone(), options.clone())).await {
            Err(status) if matches!(status.code, 404 | 405) => {}
            result => return result.map(drop),
        }
        let list = self.transport.send(Request::List(target.clone(), ListOptions::default())).await?;
        for json in &list.items {
            let object = precondition::decode(json)?;
            let (namespace, name) = (object.namespace().to_owned(), object.name().to_owned());
            let request = Request::Delete(Target { namespace, name, ..target.clone() }, options.clone());
            match self.transport.send(request).await {
                Err(status) if status.code != 404 => return Err(status),
                _ => {}
            }
        }
        Ok(())
    }

    async fn modify(&self, target: &Target, request: Request) -> Result<(), Status> {
        self.write(target, request, || UncertainWrite::of(target)).await.map(drop)
    }

    async fn write(
        &self,
        target: &Target,
        request: Request,
        uncertain: impl FnOnce() -> UncertainWrite + Send,
    ) -> Result<Response, Status> {
        let is_delete = matches!(request, Request::Delete(..));
        let result = self.transport.send(request).await;
        match &result {
            // The Status that answers some deletes has no revision.
            Ok(response) if response.revision == 0 && is_delete => {
                self.report.lock().uncertain.push(uncertain())
            }
            Ok(response) => self.report.lock().written.push(Expectation::of_write(target, response.revision)),
            Err(status) if is_rejection(status) => {}
            Err(_) => self.report.lock().uncertain.push(uncertain()),
        }
        result
    }

    fn record(&self, events: Option<&ResultEvents>, result: Result<String, &Status>) {
        if let Some(event) = events.and_then(|events| events.note(result)) {
            self.transport.record(event);
        }
    }

    fn fail(&self, verb: &'static str, status: Status) {
        let outcome = &mut self.report.lock().outcome;
        let is_conflict = is_stale(&status) || status.reason == Reason::NotFound || is_terminating(&status);
        match outcome {
            Outcome::Succeeded if is_conflict => *outcome = Outcome::Conflict(status),
            Outcome::Succeeded | Outcome::Conflict(_) if !is_conflict => {
                let is_final = is_rejection(&status) && status.reason != Reason::TooManyRequests;
                *outcome = Outcome::Failed(Failure { verb, message: status.to_string(), is_final });
            }
            _ => {}
        }
    }
}

impl ResultEvents {
    /// The Event for a result: the object's name, or the error. A conflict has none.
    #[must_use]
    pub fn note(&self, result: Result<String, &Status>) -> Option<EventRecord> {
        let (tone, reason, message) = match result {
            Ok(name) => {
                let (reason, text) = self.success.as_ref()?;
                (EventType::Normal, reason, text.replace("{name}", &name))
            }
            Err(status) if is_terminating(status) || is_stale(status) => return None,
            Err(status) => {
                let (reason, text) = self.failure.as_ref()?;
                (EventType::Warning, reason, text.replace("{error}", &status.to_string()))
            }
        };
        Some(EventRecord { about: self.about.clone(), tone, reason: (*reason).to_owned(), message })
    }
}

fn name_in(json: &[u8]) -> String {
    #[derive(serde::Deserialize)]
    struct Created {
        metadata: Name,
    }
    #[derive(serde::Deserialize)]
    struct Name {
        name: String,
    }
    serde_json::from_slice::<Created>(json).map(|object| object.metadata.name).unwrap_or_default()
}

/// Whether a create was rejected because its Namespace is being deleted.
fn is_terminating(status: &Status) -> bool {
    let causes = status.details.as_ref().map(|details| details.causes.as_slice()).unwrap_or_default();
    causes.iter().any(|cause| cause.reason == "NamespaceTerminating")
}

/// Whether a write lost a race with another one.
const fn is_stale(status: &Status) -> bool {
    matches!(status.reason, Reason::Conflict | Reason::AlreadyExists)
}
