//! The request to start a container.

use api::types::core::v1::{Container as Specification, Pod};

use super::record::ContainerStart;
use crate::images::store::Image;
use crate::oci::ContainerEdits;
use crate::oci::host_mount::HostMount;

/// A container to be started.
#[derive(Clone, Debug)]
pub struct NewContainer<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// The container's specification.
    pub container: &'a Specification,
    /// Attempt and back-off.
    pub start: &'a ContainerStart,
    /// The image.
    pub image: &'a Image,
    /// The sandbox to run in.
    pub sandbox: &'a str,
    /// The runtime handler of the pod's class.
    pub handler: &'a str,
    /// The shim of a container that runs in it, to be shared.
    pub shim: Option<&'a str>,
    /// Environment, expanded, in order.
    pub environment: &'a [(String, String)],
    /// Volumes.
    pub mounts: Vec<HostMount>,
    /// What it gets beside its own wishes.
    pub extras: &'a ContainerEdits,
    /// The process whose process namespace is shared instead of the pod's.
    pub process_of: Option<u32>,
}
