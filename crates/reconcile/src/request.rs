//! Single API requests, and the transports that send them: the gRPC client, or a simulation.

use std::time::Duration;

use api::{Reason, Status};
use bytes::Bytes;
use client::{Client, DeleteOptions, ListOptions, Patch, Recorder, Target, WriteOptions};
use futures::future::BoxFuture;
use serde_json::Value;

use crate::action::{Action, EventRecord, EventType};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(crate) enum Request {
    Get(Target),
    List(Target, ListOptions),
    Discover,
    Create(Target, Bytes),
    Update(Target, Bytes),
    Patch(Target, Patch),
    Delete(Target, DeleteOptions),
    DeleteCollection(Target, DeleteOptions),
}

#[cfg(any(test, feature = "simulation"))]
impl Request {
    pub(crate) const fn target(&self) -> Option<&Target> {
        match self {
            Self::Get(target)
            | Self::List(target, _)
            | Self::Create(target, _)
            | Self::Update(target, _)
            | Self::Patch(target, _)
            | Self::Delete(target, _)
            | Self::DeleteCollection(target, _) => Some(target),
            Self::Discover => None,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Response {
    /// The object, or the discovery document.
    pub(crate) json: Bytes,
    /// The items of a list.
    pub(crate) items: Vec<Bytes>,
    pub(crate) continue_token: String,
    /// The revision of the write or of the list.
    pub(crate) revision: u64,
}

pub(crate) trait Transport: Send + Sync {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, Status>>;

    fn record(&self, event: EventRecord);

    /// Called before the requests of an action. An error fails the action.
    fn admit(&self, _: &Action) -> Result<(), Status> {
        Ok(())
    }
}

pub(crate) struct GrpcTransport {
    pub(crate) client: Client,
    pub(crate) recorder: Recorder,
}

impl Transport for GrpcTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, Status>> {
        Box::pin(async move {
            tokio::time::timeout(REQUEST_TIMEOUT, send(&self.client, request)).await.unwrap_or_else(|_| {
                let seconds = REQUEST_TIMEOUT.as_secs();
                Err(Status::new(Reason::Timeout, format!("timed out after {seconds} seconds")))
            })
        })
    }

    fn record(&self, event: EventRecord) {
        match event.tone {
            EventType::Normal => self.recorder.normal(event.about, &event.reason, event.message),
            EventType::Warning => self.recorder.warning(event.about, &event.reason, event.message),
        }
    }
}

async fn send(client: &Client, request: Request) -> Result<Response, Status> {
    let write = WriteOptions::default();
    let object = match request {
        Request::List(target, options) => {
            let client::verbs::List { items, revision, continue_token } =
                client.list_json(target, &options).await?;
            return Ok(Response { json: Bytes::new(), items, continue_token, revision });
        }
        Request::Discover => {
            return Ok(Response { json: client.discover().await?.to_vec().into(), ..Response::default() });
        }
        Request::Get(target) => client.get_json(target).await,
        Request::Create(target, json) => client.create_json(target, json, &write).await,
        Request::Update(target, json) => client.update_json(target, json, &write).await,
        Request::Patch(target, patch) => client.patch_json(target, &patch, &write).await,
        Request::Delete(target, options) => client.delete_json(target, &options).await,
        Request::DeleteCollection(target, options) => {
            client.delete_collection_json(target, "", "", &options).await
        }
    }?;
    Ok(Response { json: object.json, revision: object.revision, ..Response::default() })
}

pub(crate) fn encode(object: &Value) -> Bytes {
    object.to_string().into()
}

/// Whether the server says that this very object does not exist. The 404 for a resource or version
/// that is not served names no object, and proves nothing.
pub(crate) fn proves_absence(status: &Status, target: &Target) -> bool {
    status.reason == Reason::NotFound
        && !target.name.is_empty()
        && status.details.as_ref().is_some_and(|details| details.name == target.name)
}

/// Whether the server certainly did not apply a write that failed like this.
pub(crate) fn is_rejection(status: &Status) -> bool {
    matches!(status.code, 400..500)
}
