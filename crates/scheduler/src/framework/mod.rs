//! The scheduling framework: runs a profile's filter and score plugins for one Pod. Start in
//! [`schedule`].

pub mod diagnosis;
pub mod equivalence_cache;
pub mod filters;
pub mod gangs;
pub mod pod_signature;
pub mod profile;
pub mod rejection;
pub mod schedule;
pub mod search;
