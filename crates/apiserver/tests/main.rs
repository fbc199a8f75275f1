//! The API server, tested from outside: through REST and gRPC, in one binary.

mod addons;
mod admission;
mod aggregation;
mod api;
mod apply;
mod audit;
mod authorization;
mod cel;
mod contract;
mod custom;
mod evictions;
mod flow_control;
mod front_proxy;
mod go_semantics;
mod hostile;
mod identity;
mod impersonation;
mod import;
mod members;
mod mutating_policies;
mod optional_plugins;
mod others;
mod persistence;
mod protobuf;
mod stored_objects;
mod webhooks;
