//! Paths of earlier releases, kept for source compatibility.
#![expect(missing_docs, reason = "documented under their current paths")]

pub use crate::informer::Informer as Cache;
pub use crate::{failover as servers, proxy as route, reflector as watch};

pub mod cached {
    pub use crate::informer::{Informer as Cache, *};
}

pub mod election {
    pub use crate::leader_election::{LeaderElection as Election, *};
}
