//! Controllers of endpoints, CIDRs and load balancers.

pub mod endpoints;
pub mod endpointslice;
pub mod endpointslice_mirroring;
pub mod node_ipam;
pub mod service_cidr;
pub mod service_load_balancer;
pub mod service_pods;
