//! Client for a DRA driver, in the API version that it supports.

use std::task::{Context, Poll};

use http::Uri;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::transport::Channel;

/// The contract with drivers that is spoken, by the names of its versions: the older one has the
/// same messages.
pub(super) const VERSIONS: [&str; 2] = ["v1.DRAPlugin", "v1beta1.DRAPlugin"];

/// A driver that is there.
#[derive(Clone, Debug)]
pub(super) struct Driver {
    pub(super) channel: Channel,
    /// The version of the contract that it knows.
    pub(super) version: &'static str,
}

impl Service<http::Request<Body>> for Driver {
    type Response = <Channel as Service<http::Request<Body>>>::Response;
    type Error = <Channel as Service<http::Request<Body>>>::Error;
    type Future = <Channel as Service<http::Request<Body>>>::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        *request.uri_mut() = in_version(request.uri(), self.version);
        self.channel.call(request)
    }
}

/// The address of a method as a version of the contract has it.
pub(super) fn in_version(method: &Uri, version: &str) -> Uri {
    let mut parts = method.clone().into_parts();
    parts.path_and_query = method.path().replacen(VERSIONS[0], version, 1).parse().ok();
    Uri::from_parts(parts).unwrap_or_else(|_| method.clone())
}
