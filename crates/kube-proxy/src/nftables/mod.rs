//! kube-proxy's nftables table: its layout, incremental updates, and repair. Knows no API kind.

pub mod base;
pub mod command;
mod desired;
pub(crate) mod monitor;
pub mod programmer;
mod quarantine;
pub mod ruleset;
