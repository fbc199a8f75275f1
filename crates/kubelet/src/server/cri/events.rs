//! `GetContainerEvents`: as in containerd, each event comes with the current statuses of its Pod.

use container_runtime::runtime::inspect::Inventory;
use container_runtime::runtime::lifecycle::{LifecycleEvent, Transition};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio_stream::wrappers::BroadcastStream;
use tonic::Status;
use wire::cri_full as pb;

use super::{CriService, convert};

pub(super) type Events = BoxStream<'static, Result<pb::ContainerEventResponse, Status>>;

/// A slow client loses events but keeps its stream: Falco would not open another.
pub(super) fn stream(service: CriService) -> Events {
    let events = BroadcastStream::new(service.runtime().lifecycle_events());
    let responses = events.filter_map(move |event| {
        let service = service.clone();
        async move {
            match event {
                Ok(event) => Some(Ok::<_, Status>(respond(&service, event).await)),
                Err(error) => {
                    tracing::warn!(%error, "a CRI client is too slow and has lost container events");
                    None
                }
            }
        }
    });
    responses.boxed()
}

async fn respond(service: &CriService, event: LifecycleEvent) -> pb::ContainerEventResponse {
    let runtime = service.runtime();
    let Inventory { sandboxes, containers } =
        runtime.inventory_of_pod(&event.pod_uid).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "sending a container event without its Pod's statuses");
            Inventory::default()
        });
    let own = containers.iter().find(|(_, record)| record.id == event.id);
    let sandbox_id = own.map_or(&event.id, |(_, record)| &record.sandbox_id);
    let sandbox = sandboxes.iter().max_by_key(|(_, sandbox)| (sandbox.id == *sandbox_id, sandbox.attempt));
    let pod_sandbox_status = sandbox.map(|(pod, sandbox)| convert::sandbox_status(pod, sandbox));
    let mut containers_statuses = Vec::new();
    for (pod, record) in &containers {
        let spec = runtime.stored_spec(&record.id).await.ok().flatten().unwrap_or_default();
        containers_statuses.push(convert::container_status(pod, record, &spec, &runtime.settings().logs));
    }
    let kind = match event.transition {
        Transition::Created => pb::ContainerEventType::ContainerCreatedEvent,
        Transition::Started => pb::ContainerEventType::ContainerStartedEvent,
        Transition::Stopped => pb::ContainerEventType::ContainerStoppedEvent,
        Transition::Deleted => pb::ContainerEventType::ContainerDeletedEvent,
    };
    pb::ContainerEventResponse {
        container_id: event.id,
        container_event_type: kind.into(),
        created_at: convert::nanoseconds(event.at),
        pod_sandbox_status,
        containers_statuses,
    }
}
