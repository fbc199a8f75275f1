//! NetworkPolicy enforcement. [`evaluation`] decides, and [`rules`] renders the result for nftables.

pub use network_policy::evaluation;
pub mod informers;
pub mod rules;
