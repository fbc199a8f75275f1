//! The Kubernetes API machinery that needs no IO: typed and untyped objects,
//! quantities, selectors, patches, schemas, `Status` errors, field errors.
//!
//! Layers, lowest first: `delta`, `duration`, `field`, `json`, `jsonpath`, `names`, `nesting`, `quantity`,
//! `regexp`, `release`, `schedule`, `selector`, `text`, `time`, `object`, `pod_resources`, `status`, `quota`,
//! `schema`, `managed`, `patch`, `protobuf`.
//!
//! This crate knows no concrete kind's rules, no clock, no transport. Start
//! reading in [`object`] for what travels through the system, then [`schema`]
//! for what is known about its shape.

pub mod delta;
pub mod duration;
pub mod field;
pub mod json;
pub mod jsonpath;
pub mod managed;
pub mod names;
pub mod nesting;
pub mod object;
pub mod patch;
pub mod pod_resources;
pub mod protobuf;
pub mod quantity;
pub mod quota;
pub mod regexp;
pub mod release;
pub mod schedule;
pub mod schema;
pub mod selector;
pub mod status;
pub mod text;
pub mod time;

pub use field::{ErrorList, FieldError, Path};
pub use k8s_openapi as openapi;
pub use k8s_openapi::api as types;
pub use k8s_openapi::apimachinery::pkg::apis::meta::v1 as metav1;
pub use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
pub use k8s_openapi::{ClusterResourceScope, Metadata, NamespaceResourceScope, Resource, ResourceScope};
pub use object::{Object, ObjectKey, OwnerReference};
pub use quantity::Quantity;
pub use selector::{FieldSelector, LabelSelector};
pub use status::{Reason, Status};
pub use yaml;

mod released;
