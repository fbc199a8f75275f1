//! Container images: pulled from a [`registry`] or a [`peer`], or imported from an [`archive`], into
//! containerd's [`store`]. Pull policy, back-off and garbage collection are the kubelet's.

pub mod access;
pub mod archive;
mod content;
pub mod credentials;
mod download;
pub mod hosts;
pub mod peer;
mod platform;
pub mod reference;
pub mod registry;
mod registry_client;
mod resolver;
pub mod share;
pub mod store;
mod tls;
