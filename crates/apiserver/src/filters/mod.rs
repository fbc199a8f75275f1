//! Request filters, in order: authentication, audit, impersonation, timeout, API Priority and Fairness,
//! authorization. REST and gRPC share them; start in [`chain`].

pub mod audit;
pub mod authn;
pub mod authz;
pub mod chain;
pub mod flow_control;
mod heartbeats;
pub(crate) mod impersonation;
pub mod limits;
pub(crate) mod metrics;
pub mod timeout;
