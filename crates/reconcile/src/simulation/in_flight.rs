//! A plan under execution, whose requests wait until the simulation serves them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use api::Status;
use futures::channel::oneshot;
use futures::future::BoxFuture;
use futures::task::ArcWake;
use parking_lot::Mutex;

use crate::action::{Action, EventRecord};
use crate::execute::{Report, execute};
use crate::graph::ActionGraph;
use crate::request::{Request, Response, Transport};

/// A request that was sent and is not answered yet.
pub(super) struct PendingRequest {
    pub(super) request: Request,
    /// Set once the server has handled the request.
    pub(super) result: Option<Result<Response, Status>>,
    pub(super) respond: oneshot::Sender<Result<Response, Status>>,
}

pub(super) struct QueuedTransport {
    controller: &'static str,
    inspect: fn(&str, &Action),
    pub(super) requests: Mutex<Vec<PendingRequest>>,
    pub(super) events: Mutex<Vec<EventRecord>>,
    is_woken: AtomicBool,
}

impl Transport for QueuedTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, Status>> {
        let (respond, response) = oneshot::channel();
        self.requests.lock().push(PendingRequest { request, result: None, respond });
        Box::pin(async { response.await.expect("the simulation answers every request") })
    }

    fn record(&self, event: EventRecord) {
        self.events.lock().push(event);
    }

    fn admit(&self, action: &Action) -> Result<(), Status> {
        (self.inspect)(self.controller, action);
        Ok(())
    }
}

impl ArcWake for QueuedTransport {
    fn wake_by_ref(this: &Arc<Self>) {
        this.is_woken.store(true, Ordering::Relaxed);
    }
}

pub(super) struct Execution {
    pub(super) transport: Arc<QueuedTransport>,
    future: BoxFuture<'static, Report>,
}

impl Execution {
    pub(super) fn new(controller: &'static str, inspect: fn(&str, &Action), graph: ActionGraph) -> Self {
        let (requests, events, is_woken) = Default::default();
        let transport = Arc::new(QueuedTransport { controller, inspect, requests, events, is_woken });
        let sender = Arc::clone(&transport);
        Self { transport, future: Box::pin(async move { execute(&*sender, &graph).await }) }
    }

    /// Runs until the plan is done or waits for responses.
    pub(super) fn poll(&mut self) -> Option<Report> {
        let waker = futures::task::waker(Arc::clone(&self.transport));
        loop {
            self.transport.is_woken.store(false, Ordering::Relaxed);
            if let Poll::Ready(report) = self.future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Some(report);
            }
            if !self.transport.is_woken.load(Ordering::Relaxed) {
                return None;
            }
        }
    }
}
