//! Executes actions against the in-memory server at once, with the real executor.

use api::Status;
use client::informer::Cached;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::world::World;
use crate::action::{Action, EventRecord};
use crate::execute::{execute, execute_action};
use crate::graph::ActionGraph;
use crate::request::{Request, Response, Transport};
use crate::wiring::ResourceName;
use crate::writes::{Expectation, UncertainWrite};

struct DirectTransport<'a> {
    world: Mutex<&'a mut World>,
    reject: &'a (dyn Fn(&Action) -> Option<Status> + Sync),
    attempted: Mutex<Vec<Action>>,
}

impl<'a> DirectTransport<'a> {
    fn new(world: &'a mut World) -> Self {
        Self { world: Mutex::new(world), reject: &|_| None, attempted: Mutex::default() }
    }
}

impl Transport for DirectTransport<'_> {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, Status>> {
        Box::pin(async move { self.world.lock().handle(&request) })
    }

    fn record(&self, event: EventRecord) {
        self.world.lock().events.push(event);
    }

    fn admit(&self, action: &Action) -> Result<(), Status> {
        self.attempted.lock().push(action.clone());
        (self.reject)(action).map_or(Ok(()), Err)
    }
}

impl World {
    /// Creates an object, as a user would.
    pub fn put<K: Cached + serde::Serialize>(&mut self, object: &K) {
        self.act(&Action::create(object)).expect("a new object");
    }

    /// Executes an action. Returns the resource and revision of its write, if it changed anything.
    ///
    /// # Errors
    /// The server's: Conflict, AlreadyExists, NotFound.
    pub fn act(&mut self, action: &Action) -> Result<Option<(ResourceName, u64)>, Status> {
        let before = self.revision();
        futures::executor::block_on(execute_action(&DirectTransport::new(self), action))?;
        let last = self.history().last().filter(|change| change.revision > before);
        Ok(last.map(|change| (change.resource.clone(), change.revision)))
    }

    /// Executes a graph, and fails the actions for which `reject` has an error. Returns the actions
    /// that were attempted, in order.
    pub fn execute(
        &mut self,
        graph: &ActionGraph,
        reject: impl Fn(&Action) -> Option<Status> + Sync,
    ) -> Vec<Action> {
        let transport = DirectTransport { reject: &reject, ..DirectTransport::new(self) };
        futures::executor::block_on(execute(&transport, graph));
        transport.attempted.into_inner()
    }

    pub(super) fn resolve(&mut self, write: &UncertainWrite) -> Option<Expectation> {
        futures::executor::block_on(write.resolve(&DirectTransport::new(self))).ok()
    }
}
