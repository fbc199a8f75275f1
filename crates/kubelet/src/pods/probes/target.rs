//! Probe targets and results.

use std::net::IpAddr;

use api::IntOrString;
use api::types::core::v1::Container;

/// What a check found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Healthy.
    Success,
    /// Healthy, but for this.
    Warning(String),
    /// Not, and why.
    Failure(String),
    /// It could not be found out, and why; that says nothing about the container.
    Unknown(String),
}

/// What is checked.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The container's id.
    pub container: &'a str,
    /// Its specification, for named ports.
    pub specification: &'a Container,
    /// The pod's address; with the host's network, the node's.
    pub host: Option<IpAddr>,
}

impl Target<'_> {
    pub(super) fn port(&self, port: &IntOrString) -> Result<u16, String> {
        let number = match port {
            IntOrString::Int(number) => *number,
            IntOrString::String(name) => {
                let mut ports = self.specification.ports.iter().flatten();
                let named =
                    ports.find(|port| port.name.as_ref() == Some(name)).map(|port| port.container_port);
                named.or_else(|| name.parse().ok()).ok_or_else(|| format!("port {name} not found"))?
            }
        };
        let is_port = |number: &u16| *number > 0;
        u16::try_from(number).ok().filter(is_port).ok_or_else(|| format!("invalid port number: {number}"))
    }

    pub(super) fn host(&self, given: Option<&str>) -> Result<String, String> {
        match given.filter(|host| !host.is_empty()) {
            Some(host) => Ok(host.to_owned()),
            None => {
                self.host.map(|host| host.to_string()).ok_or_else(|| "the Pod has no IP address".to_owned())
            }
        }
    }
}
