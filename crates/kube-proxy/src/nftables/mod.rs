//! kube-proxy's nftables table: its layout, incremental updates, and repair. Knows no API kind.

pub mod base;
pub mod command;
pub mod programmer;
pub(crate) mod quarantine;

pub mod ruleset;
