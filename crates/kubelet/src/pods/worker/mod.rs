//! Pod workers: one task per pod, which decides by pure functions and acts.
//!
//! The diagram of a pod's stages is in [`stage`].

mod cleanup;
#[cfg(test)]
mod extremes;
mod halt;
pub mod hooks;
pub mod manager;
pub mod plan;
#[cfg(test)]
mod properties;
mod pull;
pub mod stage;
mod start;
mod stop;
pub mod task;
#[cfg(test)]
pub(crate) mod tests;
