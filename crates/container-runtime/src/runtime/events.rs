//! Subscription to containerd's task exit events.

use containerd_client::events::TaskExit;
use containerd_client::services::v1 as services;
use containerd_client::tonic::Streaming;
use containerd_client::types::Envelope;
use prost::Message as _;
use prost_types::Any;
use tokio::sync::mpsc;

use super::{Runtime, RuntimeEvent};
use crate::containerd::{RuntimeError, failed};

/// The topic of containerd's events about ends.
const EXIT: &str = "/tasks/exit";

/// The topic of our own event.
const SUBSCRIBED: &str = "/corten/subscribed";

/// How often it is published until it comes back.
const SUBSCRIPTION: std::time::Duration = std::time::Duration::from_millis(20);

impl Runtime {
    /// Exits of containers, as containerd reports them, until the receiver is
    /// dropped. After a lost connection everything is to be looked at.
    #[must_use]
    pub fn events(&self) -> mpsc::Receiver<RuntimeEvent> {
        let (sender, receiver) = mpsc::channel(256);
        let runtime = self.clone();
        daemon::tasks::spawn("runtime-events", async move {
            while !sender.is_closed() {
                if let Err(error) = runtime.follow_events(&sender).await {
                    tracing::warn!(error = %error, "lost containerd's event stream");
                }
                tokio::time::sleep(std::time::Duration::from_millis(500)).await;
            }
        });
        receiver
    }

    /// Subscribes to exits. containerd answers a subscription with its first event
    /// and not before, so one of our own is published until that comes: from then
    /// on nothing is missed, and what was before is to be looked at.
    async fn subscribe(&self) -> Result<Streaming<Envelope>, RuntimeError> {
        let filters = vec![format!("topic==\"{EXIT}\""), format!("topic==\"{SUBSCRIBED}\"")];
        let mut events = self.containerd.events();
        let subscribing =
            events.subscribe(self.containerd.open_ended(services::SubscribeRequest { filters }));
        let publishing = async {
            loop {
                let event = Any { type_url: "corten.dev/subscribed".to_owned(), value: Vec::new() };
                let publish = services::PublishRequest { topic: SUBSCRIBED.to_owned(), event: Some(event) };
                if let Err(status) = self.containerd.events().publish(self.containerd.request(publish)).await
                {
                    return failed("publish an event")(status);
                }
                tokio::time::sleep(SUBSCRIPTION).await;
            }
        };
        tokio::select! {
            answer = subscribing => Ok(answer.map_err(failed("subscribe to events"))?.into_inner()),
            error = publishing => Err(error),
        }
    }

    async fn follow_events(&self, sender: &mpsc::Sender<RuntimeEvent>) -> Result<(), RuntimeError> {
        let mut stream = self.subscribe().await?;
        if sender.send(RuntimeEvent::Resynchronize).await.is_err() {
            return Ok(());
        }
        loop {
            let next = tokio::select! {
                next = stream.message() => next,
                () = sender.closed() => return Ok(()),
            };
            let Some(envelope) = next.map_err(failed("follow events"))? else { return Ok(()) };
            if envelope.namespace != self.containerd.namespace() || envelope.topic != EXIT {
                continue;
            }
            let Some(exit) = envelope.event.and_then(|event| TaskExit::decode(event.value.as_slice()).ok())
            else {
                continue;
            };
            // Processes started by exec have an id of their own.
            if exit.id == exit.container_id
                && sender.send(RuntimeEvent::Exited(exit.container_id)).await.is_err()
            {
                return Ok(());
            }
        }
    }
}
