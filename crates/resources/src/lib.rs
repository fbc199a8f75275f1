//! The catalogue: one declaration per kind.
//!
//! Layers, lowest first: `age`, `descriptions`, `field_table`, `fields`, `flow_control`, `internal`,
//! `strategy`, `descriptor`, `ratcheting`, `metadata`, `tables`, `openapi`, `report`, `custom`, `kinds`,
//! `catalogue`.
//!
//! Everything that differs between kinds is one [`Descriptor`]: names, scope,
//! verbs, subresources, shape, columns, and a [`Strategy`] of pure functions.
//! The API server derives routes, discovery, OpenAPI, Table output,
//! authorization attributes and storage keys from it, and takes every kind
//! through the same verbs.
//!
//! This crate knows nothing of HTTP, gRPC or storage, and reads no clock. Start
//! reading in [`descriptor`], then [`strategy`], then any file in `kinds/`.

mod age;
pub mod catalogue;
pub mod custom;
mod descriptions;
pub mod descriptor;
mod field_table;
mod fields;
pub mod flow_control;
mod internal;
pub mod kinds;
pub mod metadata;
pub mod openapi;
pub mod ratcheting;
mod report;
pub mod strategy;
mod tables;

pub use catalogue::Catalogue;
pub use descriptor::{Column, Descriptor, Subresource};
pub use strategy::{Part, Strategy};
pub use tables::{package, schema};

mod released;

#[doc(hidden)]
pub use released::*;
