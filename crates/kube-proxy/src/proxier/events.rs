//! The sources of the sync loop's events.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::ObjectKey;
use api::openapi::jiff::Timestamp;
use api::types::core::v1::Node;
use api::types::discovery::v1::EndpointSlice;
use client::Change;
use daemon::tasks;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc::UnboundedSender;

use super::{Caches, service_of};
use crate::network_policy::informers::Wake;
use crate::nftables::monitor::TableMonitor;
use crate::services::local_dns;
use crate::{kubelet_sync, objects};

const DNS_PROBE_PERIOD: Duration = Duration::from_secs(1);
/// Limits the cost of a program that keeps changing the table, and of a failing `accept`.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) enum Event {
    Service(ObjectKey),
    /// The time of the change that caused an EndpointSlice update.
    Triggered(Timestamp),
    Nodes,
    Policies,
    /// The kubelet changed its sandboxes, and waits for their rules.
    Sandboxes(UnixStream),
    LocalDnsHealth(bool),
    ForeignTableChange,
}

/// The parts that the next sync recomputes.
#[derive(Default)]
pub(super) struct Dirty {
    pub(super) services: BTreeSet<ObjectKey>,
    pub(super) nodes: bool,
    pub(super) policies: bool,
    pub(super) sandboxes: bool,
}

#[derive(Clone)]
pub(super) struct EventSender(pub(super) UnboundedSender<Event>);

impl EventSender {
    fn send(&self, event: Event) {
        // This fails only after the loop has ended.
        let _ = self.0.send(event);
    }

    pub(super) fn policy_waker(&self) -> Wake {
        let events = self.clone();
        Arc::new(move || events.send(Event::Policies))
    }

    pub(super) fn subscribe(&self, caches: &Caches) {
        let events = self.clone();
        caches.services.subscribe(move |change| events.send(Event::Service(change.key.clone())));
        let events = self.clone();
        caches.slices.subscribe(move |Change { old, new, .. }| {
            for key in [*old, *new].into_iter().flatten().filter_map(|slice| service_of(slice)) {
                events.send(Event::Service(key));
            }
            if let Some(time) =
                trigger_time(*new).filter(|time| old.is_some() && trigger_time(*old) != Some(*time))
            {
                events.send(Event::Triggered(time));
            }
        });
        let events = self.clone();
        caches.nodes.subscribe(move |Change { old, new, .. }| {
            let relevant = |node: &Arc<Node>| (objects::node_ips(node), objects::zone(node));
            if old.map(relevant) != new.map(relevant) {
                events.send(Event::Nodes);
            }
        });
        if let Some(policies) = &caches.policies {
            policies.subscribe(&self.policy_waker());
        }
    }

    pub(super) async fn watch_table(self, monitor: TableMonitor) {
        loop {
            monitor.changed().await;
            self.send(Event::ForeignTableChange);
            tokio::time::sleep(PAUSE).await;
        }
    }

    pub(super) async fn watch_local_dns(self, port: u16, mut is_healthy: bool) {
        loop {
            tokio::time::sleep(DNS_PROBE_PERIOD).await;
            if local_dns::probe(port).await != is_healthy {
                is_healthy = !is_healthy;
                self.send(Event::LocalDnsHealth(is_healthy));
            }
        }
    }

    pub(super) async fn serve_kubelet(self, listener: UnixListener, caches: Arc<Caches>) {
        loop {
            let Ok((mut stream, _)) = listener.accept().await else {
                tokio::time::sleep(PAUSE).await;
                continue;
            };
            let (events, caches) = (self.clone(), Arc::clone(&caches));
            tasks::spawn_contained("kubelet-request", async move {
                let Ok(namespace) = kubelet_sync::read_request(&mut stream).await else { return };
                let is_current = match &caches.policies {
                    Some(policies) if !namespace.is_empty() => policies.catch_up(namespace).await,
                    _ => true,
                };
                if is_current {
                    events.send(Event::Sandboxes(stream));
                }
            });
        }
    }
}

fn trigger_time(slice: Option<&Arc<EndpointSlice>>) -> Option<Timestamp> {
    slice?
        .metadata
        .annotations
        .as_ref()?
        .get("endpoints.kubernetes.io/last-change-trigger-time")?
        .parse()
        .ok()
}
