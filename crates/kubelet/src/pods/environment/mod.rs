//! A container's environment variables: literals, references to fields,
//! resources, config maps and secrets, and the services of its namespace.

mod file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use api::types::core::v1::{Container, EnvVarSource, Pod, Service};
use container_runtime::pod;
use container_runtime::pod::expansion::Budget;
use container_runtime::pod::resources::Amounts;

use crate::cluster::{Cluster, ClusterError, secret_text, secret_texts};
pub use crate::downward_api::{field, resource};
use crate::volumes::Ready;

/// An environment that cannot be made; the container waits with
/// `CreateContainerConfigError`.
#[derive(Debug, thiserror::Error)]
pub enum EnvironmentError {
    /// An object that a variable refers to.
    #[error(transparent)]
    Object(#[from] ClusterError),
    /// A reference that leads nowhere.
    #[error("{0}")]
    Unfit(String),
}

/// What is known only while the pod runs.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings<'a> {
    /// The pod's addresses.
    pub pod: &'a [IpAddr],
    /// The node's addresses.
    pub host: &'a [IpAddr],
    /// What the node has for pods: the limit of who has none.
    pub allocatable: &'a Amounts,
    /// Its volumes, by name.
    pub volumes: &'a HashMap<String, Ready>,
}

/// The environment of a container, in order, expanded.
///
/// # Errors
/// When something referred to does not exist and is not optional.
pub async fn of(
    pod: &Pod,
    container: &Container,
    around: Surroundings<'_>,
    cluster: &dyn Cluster,
) -> Result<Vec<(String, String)>, EnvironmentError> {
    let namespace = pod::id(pod).namespace;
    let mut variables: Vec<(String, String)> = Vec::new();
    let links = pod::spec(pod).enable_service_links != Some(false);
    // Without services a pod still runs; variables are a convenience.
    let own = if links { cluster.services(&namespace).await.unwrap_or_default() } else { Vec::new() };
    let masters = cluster.services("default").await.unwrap_or_default();
    let is_master = |service: &&Arc<Service>| service.metadata.name.as_deref() == Some("kubernetes");
    // A service of the pod's own namespace stands before the one of that name.
    let is_hidden = own.iter().any(|service| is_master(&service) && !service_variables(service).is_empty());
    let master = masters.iter().filter(|service| !is_hidden && is_master(service));
    for service in master.chain(own.iter()) {
        for (name, value) in service_variables(service) {
            set(&mut variables, &name, value);
        }
    }
    let mut budget = Budget::default();
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        for (key, value) in from(source, &namespace, cluster).await? {
            budget.charge(prefix.len() + key.len() + value.len()).map_err(EnvironmentError::Unfit)?;
            set(&mut variables, &format!("{prefix}{key}"), value);
        }
    }
    for variable in container.env.iter().flatten() {
        let value = match (&variable.value, &variable.value_from) {
            (Some(text), _) if !text.is_empty() => {
                let known = |name: &str| {
                    variables.iter().find(|(key, _)| key == name).map(|(_, value)| value.clone())
                };
                Some(budget.expand(text, known).map_err(EnvironmentError::Unfit)?)
            }
            (_, Some(source)) => {
                let value = reference(pod, container, source, around, &namespace, cluster).await?;
                budget.charge(value.as_ref().map_or(0, String::len)).map_err(EnvironmentError::Unfit)?;
                value
            }
            _ => Some(String::new()),
        };
        if let Some(value) = value {
            set(&mut variables, &variable.name, value);
        }
    }
    Ok(variables)
}

fn set(variables: &mut Vec<(String, String)>, name: &str, value: String) {
    variables.retain(|(key, _)| key != name);
    variables.push((name.to_owned(), value));
}

async fn from(
    source: &api::types::core::v1::EnvFromSource,
    namespace: &str,
    cluster: &dyn Cluster,
) -> Result<BTreeMap<String, String>, EnvironmentError> {
    if let Some(wanted) = &source.config_map_ref {
        return match cluster.config_map(namespace, &wanted.name).await {
            Ok(map) => Ok(map.data.clone().unwrap_or_default()),
            Err(ClusterError::NotFound { .. }) if wanted.optional == Some(true) => Ok(BTreeMap::new()),
            Err(error) => Err(error.into()),
        };
    }
    let Some(wanted) = &source.secret_ref else { return Ok(BTreeMap::new()) };
    match secret_texts(cluster, namespace, &wanted.name).await {
        Err(ClusterError::NotFound { .. }) if wanted.optional == Some(true) => Ok(BTreeMap::new()),
        texts => Ok(texts?),
    }
}

async fn reference(
    pod: &Pod,
    container: &Container,
    source: &EnvVarSource,
    around: Surroundings<'_>,
    namespace: &str,
    cluster: &dyn Cluster,
) -> Result<Option<String>, EnvironmentError> {
    if let Some(field_ref) = &source.field_ref {
        let known = [
            ("status.podIP", around.pod.first().map(ToString::to_string)),
            ("status.podIPs", Some(join(around.pod))),
            ("status.hostIP", around.host.first().map(ToString::to_string)),
            ("status.hostIPs", Some(join(around.host))),
        ];
        return field(pod, &field_ref.field_path, &known).map(Some).map_err(EnvironmentError::Unfit);
    }
    if let Some(wanted) = &source.resource_field_ref {
        let name =
            wanted.container_name.as_deref().filter(|name| !name.is_empty()).unwrap_or(&container.name);
        return resource(pod, name, wanted, around.allocatable).map(Some).map_err(EnvironmentError::Unfit);
    }
    if let Some(wanted) = &source.file_key_ref {
        let volume = around.volumes.get(&wanted.volume_name).ok_or_else(|| {
            let volume = &wanted.volume_name;
            EnvironmentError::Unfit(format!("cannot find the volume {volume:?} referenced by FileKeyRef"))
        })?;
        return match file::read(&volume.path, &wanted.path, &wanted.key) {
            Ok(Some(value)) => Ok(Some(value)),
            Ok(None) if wanted.optional == Some(true) => Ok(None),
            Err(error) if wanted.optional == Some(true) && error.kind() == io::ErrorKind::NotFound => {
                Ok(None)
            }
            Ok(None) => Err(EnvironmentError::Unfit(format!(
                "environment variable key {:?} not found in file {:?}",
                wanted.key, wanted.path
            ))),
            Err(error) => {
                Err(EnvironmentError::Unfit(format!("couldn't parse env file {:?}: {error}", wanted.path)))
            }
        };
    }
    let (found, key, optional, kind) = if let Some(wanted) = &source.config_map_key_ref {
        let map = cluster.config_map(namespace, &wanted.name).await;
        let found = map.map(|map| map.data.as_ref().and_then(|data| data.get(&wanted.key).cloned()));
        (found, &wanted.key, wanted.optional, format!("ConfigMap {namespace}/{}", wanted.name))
    } else if let Some(wanted) = &source.secret_key_ref {
        let secret = cluster.secret(namespace, &wanted.name).await;
        let found = secret.map(|secret| {
            let value = secret.data.as_ref().and_then(|data| data.get(&wanted.key));
            value.map(|value| secret_text(&value.0))
        });
        (found, &wanted.key, wanted.optional, format!("Secret {namespace}/{}", wanted.name))
    } else {
        return Ok(None);
    };
    match found {
        Ok(Some(value)) => Ok(Some(value)),
        Ok(None) | Err(ClusterError::NotFound { .. }) if optional == Some(true) => Ok(None),
        Ok(None) => Err(EnvironmentError::Unfit(format!("couldn't find key {key} in {kind}"))),
        Err(error) => Err(error.into()),
    }
}

fn join(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// `NAME_SERVICE_HOST` and its companions, as Docker links had them.
fn service_variables(service: &Service) -> Vec<(String, String)> {
    let spec = service.spec.clone().unwrap_or_default();
    let Some(host) = spec.cluster_ip.filter(|ip| !ip.is_empty() && ip != "None") else { return Vec::new() };
    let name = service.metadata.name.clone().unwrap_or_default().to_uppercase().replace('-', "_");
    let ports = spec.ports.unwrap_or_default();
    let mut variables = vec![(format!("{name}_SERVICE_HOST"), host.clone())];
    let literal = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    for (number, port) in ports.iter().enumerate() {
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        if number == 0 {
            variables.push((format!("{name}_SERVICE_PORT"), port.port.to_string()));
            variables.push((
                format!("{name}_PORT"),
                format!("{}://{literal}:{}", protocol.to_lowercase(), port.port),
            ));
        }
        if let Some(port_name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            let port_name = port_name.to_uppercase().replace('-', "_");
            variables.push((format!("{name}_SERVICE_PORT_{port_name}"), port.port.to_string()));
        }
        let prefix = format!("{name}_PORT_{}_{}", port.port, protocol.to_uppercase());
        variables.push((prefix.clone(), format!("{}://{literal}:{}", protocol.to_lowercase(), port.port)));
        variables.push((format!("{prefix}_PROTO"), protocol.to_lowercase()));
        variables.push((format!("{prefix}_PORT"), port.port.to_string()));
        variables.push((format!("{prefix}_ADDR"), host.clone()));
    }
    variables
}
