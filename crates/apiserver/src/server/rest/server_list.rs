//! Tells clients where the cluster's other API servers are, so that kubectl can fail over.

use api::types::discovery::v1::EndpointSlice;
use client::failover;
use http::{HeaderMap, HeaderValue};

use crate::filters::authn::{UNAUTHENTICATED, User};
use crate::storage::watch_cache::WatchCache;

/// Adds [`failover::SERVERS_HEADER`], except for an anonymous client.
pub(super) fn add_header(headers: &mut HeaderMap, cache: &WatchCache, user: &User) {
    if !user.is_in(UNAUTHENTICATED)
        && let Some(servers) = servers(cache)
    {
        headers.insert(failover::SERVERS_HEADER, servers);
    }
}

fn servers(cache: &WatchCache) -> Option<HeaderValue> {
    let stored = cache.resource("discovery.k8s.io", "endpointslices").get("default", "kubernetes")?;
    let slice: EndpointSlice = stored.object().ok()?.decode().ok()?;
    HeaderValue::try_from(failover::ready(&slice).join(" ")).ok()
}
