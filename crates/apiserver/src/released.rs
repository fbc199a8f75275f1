//! Public paths of release 0.1.0, kept for programs written against it. Do not use them here.

#![allow(missing_docs, reason = "documented at their current paths")]

pub use crate::filters::audit;
pub use crate::filters::authz;
pub use crate::filters::timeout as deadline;
pub use crate::flags as config;
pub use crate::registry::kinds;
pub use crate::server::rest;
pub use crate::storage::stored;
pub use crate::storage::watch_cache as cache;
pub use crate::subresources::connect;

pub mod ask {
    pub use crate::request::RequestAttributes as Attributes;
    pub use crate::request::*;
}

pub mod authn {
    pub use crate::filters::authn::ExternalAuthenticators as Others;
    pub use crate::filters::authn::*;
}

pub mod body {
    pub use crate::request::body::HttpResponse as Answer;
    pub use crate::request::body::*;
}

pub mod doors {
    pub use crate::filters::limits::RequestFilters as Doors;
    pub use crate::filters::limits::*;
}

pub mod entry {
    pub use crate::filters::chain::RejectedRequest as Turned;
    pub use crate::filters::chain::RequestGuard as Entered;
    pub use crate::filters::chain::RequestOrigin as Sender;
}

pub mod flow {
    pub use crate::filters::flow_control::InFlightPermit as Place;
    pub use crate::filters::flow_control::*;
}

pub mod front {
    pub use crate::server::Router as Front;
}

pub mod gate {
    pub use crate::service::ApiService as Gate;
    pub use crate::service::AuthorizedRequest as Allowed;
    pub use crate::service::*;
}

pub mod grpc {
    pub use crate::server::grpc::NodeHandler as NodeFront;
    pub use crate::server::grpc::ObjectsHandler as ObjectsFront;
    pub use crate::server::grpc::VerdictsHandler as VerdictsFront;
    pub use crate::server::grpc::*;
}

pub mod outward {
    pub use crate::egress::EgressClient as Outward;
    pub use crate::egress::*;
}

pub mod persistence {
    pub use crate::storage::backend::HistoryHandler as HistoryFront;
    pub use crate::storage::backend::*;
}

pub mod service_addresses {
    pub use crate::registry::service_allocator::ServiceAllocator as ServiceAddresses;
}

pub(crate) mod in_registry {
    pub use crate::registry::FieldManagement as Owners;
    pub use crate::registry::VirtualResource as Maker;
}

impl crate::service::ApiService {
    #[doc(hidden)]
    #[must_use]
    pub const fn doors(&self) -> &crate::filters::limits::RequestFilters {
        self.filters()
    }
}
