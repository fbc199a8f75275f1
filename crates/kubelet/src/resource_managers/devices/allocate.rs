//! The `Allocate` and `PreStartContainer` calls. As upstream, a plugin gets one `Allocate` per container,
//! and its checkpointed response serves every later start, whether or not the plugin is running.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use container_runtime::oci::host_mount::{Access, HostMount};
use container_runtime::oci::{ContainerEdits, Device, cdi};
use container_runtime::pod::allocation::Assignment;
use container_runtime::runtime::sandbox::boot_id;
use prost::Message as _;
use tonic::transport::Channel;
use wire::plugins::devices as pb;
use wire::plugins::devices::device_plugin_client::DevicePluginClient;

use super::checkpoint::Allocation;
use super::{DeviceManager, LIMIT};
use crate::resource_managers::topology_manager::devices::Given;

/// Upstream has no limit. A plugin may reprogram a device first, but other Pods' devices wait for it.
const ALLOCATE_TIMEOUT: Duration = Duration::from_secs(120);

/// A container did not get its devices.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeviceError {
    #[error("waiting for the device plugin of {0} to report healthy devices")]
    PluginAbsent(String),
    #[error("previously allocated devices are no longer healthy; cannot allocate unhealthy devices {0}")]
    Unhealthy(String),
    #[error("device plugin of {resource}: {message}")]
    Refused { resource: String, message: String },
    #[error("access the device checkpoint")]
    Checkpoint(#[from] std::io::Error),
}

impl DeviceError {
    /// Whether the Pod fails admission. A retry of a refused call could do harm: some plugins answer
    /// for whichever Pod is pending.
    pub(crate) const fn rejects_pod(&self) -> bool {
        matches!(self, Self::Unhealthy(_) | Self::Refused { .. })
    }

    fn refused(resource: &str, message: &str) -> Self {
        Self::Refused { resource: resource.to_owned(), message: message.to_owned() }
    }
}

impl DeviceManager {
    /// Held while a Pod's devices are chosen and allocated, so that plugins see one Pod at a time.
    pub(crate) async fn lock_admission(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.admission.lock().await
    }

    /// The resources for which a container has been through `Allocate`.
    pub(crate) fn allocated_resources(&self, uid: &str, container: &str) -> Result<Vec<String>, DeviceError> {
        let allocations = self.checkpoints.read(uid)?.allocations.into_iter();
        Ok(allocations.filter(|one| one.container == container).map(|one| one.resource).collect())
    }

    /// Whether a Pod has been admitted with devices, and has not released them.
    pub(crate) fn is_checkpointed(&self, uid: &str) -> bool {
        self.checkpoints.exists(uid)
    }

    /// The assignments of all Pods with a checkpoint, by UID.
    pub(crate) fn checkpointed_assignments(&self) -> Vec<(String, Vec<Assignment>)> {
        self.checkpoints.all().into_iter().map(|(uid, checkpoint)| (uid, checkpoint.assignments)).collect()
    }

    /// Forgets the allocations of a terminated Pod.
    pub(crate) fn release(&self, uid: &str) -> Result<(), DeviceError> {
        Ok(self.checkpoints.remove(uid)?)
    }

    /// Adds a container's devices to `edits`, and calls `Allocate` for those that are not checkpointed.
    /// After a reboot the plugin must first list them as healthy, since their nodes may not exist before.
    pub(crate) async fn allocate(
        &self,
        uid: &str,
        assignments: &[Assignment],
        container: &str,
        edits: &mut ContainerEdits,
    ) -> Result<(), DeviceError> {
        let Some(own) = assignments.iter().find(|one| one.container == container) else { return Ok(()) };
        for (resource, devices) in &own.devices {
            let stored = self.checkpoints.read(uid)?.allocations.into_iter().find_map(|one| {
                let is_own =
                    one.container == container && one.resource == *resource && one.devices == *devices;
                let bytes = STANDARD.decode(&one.response).ok().filter(|_| is_own)?;
                Some((pb::ContainerAllocateResponse::decode(bytes.as_slice()).ok()?, one.boot_id))
            });
            let response = match stored {
                Some((response, boot)) if boot == boot_id() => {
                    add(edits, response);
                    continue;
                }
                Some((response, _)) => self.plugin_with(resource, devices).map(|_| response)?,
                None => self.call_allocate(resource, devices).await?,
            };
            let allocation = Allocation {
                container: container.to_owned(),
                resource: resource.clone(),
                devices: devices.clone(),
                boot_id: boot_id(),
                response: STANDARD.encode(response.encode_to_vec()),
            };
            self.checkpoints.insert(uid, assignments, allocation)?;
            add(edits, response);
        }
        Ok(())
    }

    /// Calls `PreStartContainer` on the registered plugins that require it before each start.
    pub(crate) async fn pre_start(&self, given: &Given) -> Result<(), DeviceError> {
        for (resource, devices) in given {
            let channel = {
                let resources = self.resources.lock();
                resources
                    .get(resource)
                    .filter(|one| one.options.pre_start_required)
                    .map(|one| one.channel.clone())
            };
            let Some(channel) = channel else { continue };
            let devices_ids = devices.iter().cloned().collect();
            let mut request = tonic::Request::new(pb::PreStartContainerRequest { devices_ids });
            request.set_timeout(LIMIT);
            let answer = DevicePluginClient::new(channel).pre_start_container(request).await;
            answer.map_err(|status| DeviceError::refused(resource, status.message()))?;
        }
        Ok(())
    }

    /// Calls `Allocate` and `PreStartContainer` without a checkpoint, and adds the devices to `extras`.
    ///
    /// # Errors
    /// When a plugin refuses, or has left.
    pub async fn prepare(&self, given: &Given, extras: &mut ContainerEdits) -> Result<(), String> {
        for (resource, devices) in given {
            add(extras, self.call_allocate(resource, devices).await.map_err(|error| error.to_string())?);
        }
        self.pre_start(given).await.map_err(|error| error.to_string())
    }

    /// The plugin's channel, if it lists all these devices as healthy.
    fn plugin_with(&self, resource: &str, devices: &BTreeSet<String>) -> Result<Channel, DeviceError> {
        let resources = self.resources.lock();
        let plugin = resources.get(resource).filter(|one| one.devices.values().any(|device| device.works));
        let plugin = plugin.ok_or_else(|| DeviceError::PluginAbsent(resource.to_owned()))?;
        if !devices.iter().all(|id| plugin.devices.get(id).is_some_and(|device| device.works)) {
            return Err(DeviceError::Unhealthy(resource.to_owned()));
        }
        Ok(plugin.channel.clone())
    }

    async fn call_allocate(
        &self,
        resource: &str,
        devices: &BTreeSet<String>,
    ) -> Result<pb::ContainerAllocateResponse, DeviceError> {
        let mut client = DevicePluginClient::new(self.plugin_with(resource, devices)?);
        let container = pb::ContainerAllocateRequest { devices_ids: devices.iter().cloned().collect() };
        let mut request = tonic::Request::new(pb::AllocateRequest { container_requests: vec![container] });
        request.set_timeout(ALLOCATE_TIMEOUT);
        let answer = client.allocate(request).await;
        let answer = answer.map_err(|status| DeviceError::refused(resource, status.message()))?.into_inner();
        let response = answer.container_responses.into_iter().next();
        response.ok_or_else(|| DeviceError::refused(resource, "the response to Allocate has no container"))
    }
}

fn add(edits: &mut ContainerEdits, response: pb::ContainerAllocateResponse) {
    response.cdi_devices.iter().for_each(|device| cdi::request(edits, &device.name));
    edits.environment.extend(response.envs);
    edits.annotations.extend(response.annotations);
    edits.devices.extend(response.devices.into_iter().map(|device| Device {
        source: device.host_path.into(),
        target: device.container_path,
        permissions: device.permissions,
    }));
    edits.mounts.extend(response.mounts.into_iter().map(|mount| HostMount {
        target: mount.container_path,
        source: mount.host_path.into(),
        access: if mount.read_only { Access::ReadOnly } else { Access::ReadWrite },
        propagation: "rprivate",
        takes_label: false,
    }));
}
