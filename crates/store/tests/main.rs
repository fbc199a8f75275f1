//! The store, tested through its trait, its faces and its processes, in one binary.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its own functions too")]

mod cluster;
mod contract;
mod durability;
mod embedded;
mod etcd;
mod external;
mod faults;
#[allow(dead_code, reason = "simulations use more of it")]
#[path = "../src/simulation/history.rs"]
mod history;
mod kill;
mod limits;

use store::{Event, EventKind, KeyValue, LeaseId};
