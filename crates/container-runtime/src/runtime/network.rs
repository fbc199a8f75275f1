//! The interface through which sandboxes join the Pod network. The kubelet implements it with CNI.

use std::net::IpAddr;
use std::path::Path;

use api::types::core::v1::Pod;
use futures::future::BoxFuture;

use crate::pod::PodId;

/// A failure of the network implementation.
pub type NetworkError = Box<dyn std::error::Error + Send + Sync>;

/// A sandbox to connect.
#[derive(Clone, Copy, Debug)]
pub struct SandboxNetwork<'a> {
    /// The sandbox ID.
    pub sandbox: &'a str,
    /// Path of its network namespace.
    pub namespace: &'a Path,
    /// Its Pod.
    pub pod: &'a Pod,
    /// The Pod's cgroup, relative to the root of the hierarchy.
    pub cgroup: &'a str,
    /// Content of the Pod's `/etc/resolv.conf`.
    pub resolv_conf: &'a str,
}

/// Sets up and tears down the networks of sandboxes.
pub trait PodNetwork: Send + Sync {
    /// Connects a sandbox and returns its IP addresses.
    fn set_up<'a>(&'a self, request: SandboxNetwork<'a>) -> BoxFuture<'a, Result<Vec<IpAddr>, NetworkError>>;

    /// Disconnects a sandbox, also after a failed set-up. `namespace` is empty if it no longer exists.
    fn tear_down<'a>(
        &'a self,
        sandbox: &'a str,
        namespace: &'a Path,
        pod: &'a PodId,
    ) -> BoxFuture<'a, Result<(), NetworkError>>;

    /// Releases the IP addresses of all sandboxes except the live ones.
    ///
    /// # Errors
    /// When the allocations cannot be updated.
    fn collect_garbage(&self, live: &[&str]) -> std::io::Result<()>;
}
