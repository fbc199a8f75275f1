//! NetworkPolicy enforcement. [`evaluation`] decides, and [`rules`] renders the result for nftables.

pub mod informers;
pub mod rules;

pub mod evaluation;
