//! NetworkPolicy enforcement. [`evaluation`] decides, and [`rules`] renders the result for nftables.

pub mod evaluation;
pub mod informers;
pub mod rules;
