//! Public paths of release 0.1.0, kept for programs written against it. Do not use them here.

#![allow(missing_docs, reason = "documented at their current paths")]

pub use crate::app as assemble;
pub use crate::cache::cluster;
pub use crate::cache::host_ports;
pub use crate::cache::pod;
pub use crate::cache::pod_affinity as terms;
pub use crate::cache::pod_info;
pub use crate::cache::resources;
pub use crate::cache::snapshot;
pub use crate::explain::explanation;
pub use crate::explain::remedy;
pub use crate::explain::verdicts;
pub use crate::framework::diagnosis;
pub use crate::framework::gangs;
pub use crate::framework::profile;
pub use crate::framework::schedule;
pub use crate::framework::search;
pub use crate::preemption::candidate as room;
pub use crate::queue::cluster_events as events;

pub mod checks {
    pub use crate::framework::filters::FilterRun as Checks;
}

pub mod devices {
    pub use crate::binding::devices::PodResourceClaims as Needs;
    pub use crate::binding::devices::*;
}

pub mod memory {
    pub use crate::framework::equivalence_cache::EquivalenceCache as Memory;
    pub use crate::framework::equivalence_cache::*;
}

pub mod news {
    pub use crate::run::informers::EventSender as Teller;
    pub use crate::run::informers::Informers as Caches;
    pub use crate::run::informers::LoopEvent as News;
    pub use crate::run::informers::*;
}

pub mod node_selector {
    pub use ::component_rules::node_affinity::NodeTerm as Term;
    pub use ::component_rules::node_affinity::NodeTerms as Terms;
    pub use ::component_rules::node_affinity::RequiredNodeAffinity as Required;
}

pub mod objection {
    pub use crate::framework::rejection::Rejection as Objection;
    pub use crate::framework::rejection::*;
}

pub mod shape {
    pub use crate::framework::pod_signature::PodSignature as Shape;
}

pub mod telling {
    pub use crate::explain::publisher::ApiServers as Audience;
}

pub mod volumes {
    pub use crate::binding::volumes::PodClaims as Wishes;
    pub use crate::binding::volumes::*;
}
