//! Pure functions on API objects, shared by controllers.

pub(crate) mod finalizers;
pub mod namespaces;
pub mod nodes;
pub mod owners;
pub mod pods;
pub mod status;
