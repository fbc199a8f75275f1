//! gRPC client of the API server: verbs, watches, informers, leader
//! election, events.
//!
//! Layers, lowest first: `cluster_id`, `decode`, `field_set`, `material`, `proxy`, `relist`, `revocation`,
//! `server_list`, `status`, `tasks`, `checkpoint`, `metrics`, `trust`, `transport`, `session`,
//! `kubeconfig`, `verbs`, `delegated_auth`, `events`, `leader_election`, `members`, `reflector`,
//! `subscription`, `informer`, `membership`, `failover`.
//!
//! It knows neither the store nor any concrete kind's rules. Start reading in
//! [`verbs`] for single requests, and in [`informer`] for what control loops use.

pub mod checkpoint;
pub mod cluster_id;
pub mod decode;
mod delegated_auth;
pub mod events;
pub mod failover;
pub mod field_set;
pub mod informer;
pub mod kubeconfig;
pub mod leader_election;
mod material;
pub mod members;
pub mod membership;
mod metrics;
pub mod proxy;
pub mod reflector;
mod released;
mod relist;
pub mod revocation;
mod server_list;
mod session;
mod status;
pub mod subscription;
mod tasks;
mod transport;
mod trust;
pub mod verbs;

pub use events::Recorder;
pub use informer::{Change, Informer, Scope};
pub use kubeconfig::{Kubeconfig, Session};
pub use material::Material;
pub use members::{Member, MemberStatus};
pub use metrics::observe_requests;
pub use proxy::Route;
#[doc(hidden)]
pub use released::*;
pub use status::{of_grpc, to_grpc};
pub use subscription::{DrainEvent, Subscription};
pub use tasks::spawn_task;
pub use transport::{ClientFiles, Connection, Stream, client_tls, grpc_channel, grpc_channel_among};
pub use trust::Trust;
pub use verbs::{Client, DeleteOptions, ListOptions, Patch, WriteOptions};
pub use wire::objects::Target;
