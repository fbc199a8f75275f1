//! Dynamic Resource Allocation (DRA): prepares a Pod's ResourceClaims before its containers start, and
//! unprepares them afterwards.
//!
//! Beside the pod's files lies a note of what was prepared, so that a kubelet that knows
//! nothing else can undo it; a claim that another pod still has is left as it is.

mod driver;
#[cfg(test)]
mod prepare_tests;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::{Container, Pod, ResourceClaim as ClaimReference, ResourceHealth, ResourceStatus};
use api::types::resource::v1::{ResourceClaim, ResourceSlice};
use client::verbs::target;
use container_runtime::oci::{ContainerEdits, cdi};
use container_runtime::pod;
use container_runtime::time::monotonic;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use wire::plugins::assignments::{CdiDevice, ClaimResource, DynamicResource};
use wire::plugins::claims as pb;
use wire::plugins::claims::dra_plugin_client::DraPluginClient;

use self::driver::{Driver, VERSIONS};
use self::requests::{EXTENDED, drivers_of, names, object_of, used_by};
use super::health::Health;
use crate::cluster::{self, Cluster, ClusterError};
use crate::plugin_manager::{Plugin, Registrar, connect};

/// How long a driver may take (upstream's).
const LIMIT: Duration = Duration::from_secs(45);
/// How long a driver may be away, say while it is updated, before what it offers is withdrawn
/// (upstream's).
pub const RETURN: Duration = Duration::from_secs(30);
/// The note's name in the pod's directory.
const NOTE: &str = "claims.json";

/// A claim that was prepared for a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Prepared {
    /// The pod's own name for it.
    name: String,
    namespace: String,
    claim: String,
    uid: String,
    drivers: BTreeSet<String>,
    /// Devices by request, as CDI names them.
    devices: BTreeMap<String, BTreeSet<String>>,
    /// The same devices, as their drivers name them.
    #[serde(default)]
    assigned: Vec<Assigned>,
    /// Not all drivers have confirmed NodePrepareResources, but each may have done part of it.
    #[serde(default)]
    is_pending: bool,
}

/// A device of a claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Assigned {
    requests: BTreeSet<String>,
    driver: String,
    pool: String,
    device: String,
    share: Option<String>,
    /// What CDI has for it.
    names: Vec<String>,
}

impl Assigned {
    /// Whether it is there for a request, or for any where none is named. `a/b` is an
    /// alternative of request `a`. A device without request names serves all requests.
    fn serves(&self, request: Option<&str>) -> bool {
        let request = request.and_then(|request| request.split('/').next()).unwrap_or_default();
        request.is_empty() || self.requests.is_empty() || self.requests.contains(request)
    }
}

/// The claims of this node's pods.
pub struct DraManager {
    root: PathBuf,
    /// The node's name.
    node: String,
    cluster: Arc<dyn Cluster>,
    drivers: RwLock<BTreeMap<String, Driver>>,
    /// Drivers that went, and when.
    away: watch::Sender<BTreeMap<String, Instant>>,
    health: Arc<Health>,
    /// A claim is prepared and given back by one at a time.
    working: tokio::sync::Mutex<()>,
}

impl DraManager {
    /// No drivers yet; `root` is the kubelet's directory.
    #[must_use]
    pub fn new(root: &Path, node: &str, cluster: Arc<dyn Cluster>) -> Arc<Self> {
        Arc::new(Self {
            root: root.to_owned(),
            node: node.to_owned(),
            cluster,
            drivers: RwLock::default(),
            away: watch::Sender::default(),
            health: Arc::default(),
            working: Default::default(),
        })
    }

    fn note(&self, uid: &str) -> PathBuf {
        self.root.join("pods").join(uid).join(NOTE)
    }

    fn read(&self, uid: &str) -> Vec<Prepared> {
        let text = std::fs::read(self.note(uid)).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    /// What is prepared for other pods than one.
    fn of_others(&self, uid: &str) -> Vec<Prepared> {
        let pods = std::fs::read_dir(self.root.join("pods")).into_iter().flatten().flatten();
        let others = pods.filter_map(|entry| entry.file_name().into_string().ok());
        others.filter(|other| other != uid).flat_map(|other| self.read(&other)).collect()
    }

    fn write(&self, uid: &str, all: &[Prepared]) -> Result<(), String> {
        let path = self.note(uid);
        let made = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let text = serde_json::to_vec(all).map_err(std::io::Error::other);
        made.and(text)
            .and_then(|text| container_runtime::fs::durable::write(&path, &text))
            .map_err(|error| format!("write {}: {error}", path.display()))
    }

    /// Withdraws what drivers offer that are away for long, for ever: nobody could use it. At first
    /// those are all that have not come back since the kubelet started.
    pub async fn withdraw_absent(self: Arc<Self>, patience: Duration) {
        loop {
            sleep(patience).await;
            let present = self.drivers.read().keys().map(|name| format!(",spec.driver!={name}")).collect();
            if self.withdraw(present).await {
                break;
            }
        }
        let mut away = self.away.subscribe();
        loop {
            let first = away
                .borrow_and_update()
                .iter()
                .min_by_key(|(_, since)| **since)
                .map(|(name, since)| (name.clone(), *since));
            let Some((name, since)) = first else {
                // Its sender lives as long as this.
                let _same = away.changed().await;
                continue;
            };
            tokio::select! {
                () = sleep_until(since + patience) => {}
                _ = away.changed() => continue,
            }
            let is_done = self.withdraw(format!(",spec.driver={name}")).await;
            self.away.send_modify(|away| match away.get_mut(&name) {
                Some(since) if !is_done => *since = Instant::now(),
                _ => drop(away.remove(&name)),
            });
        }
    }

    /// Removes what this node's drivers offer, as far as more terms select it. Returns whether that
    /// is done.
    async fn withdraw(&self, terms: String) -> bool {
        let fields = format!("spec.nodeName={}{terms}", self.node);
        match self.cluster.delete_all(target::<ResourceSlice>("", ""), fields.clone()).await {
            Ok(()) | Err(ClusterError::Absent | ClusterError::NotFound { .. }) => true,
            Err(error) => {
                tracing::warn!(%error, fields, "cannot delete the ResourceSlices of unregistered drivers");
                false
            }
        }
    }

    fn driver(&self, name: &str) -> Result<DraPluginClient<Driver>, String> {
        let driver = self.drivers.read().get(name).cloned();
        driver.map(DraPluginClient::new).ok_or_else(|| format!("DRA driver {name} is not registered"))
    }

    /// Has all claims of a pod prepared; done already is fine.
    ///
    /// # Errors
    /// When a claim cannot be used now, or a driver refuses.
    pub async fn prepare(&self, pod: &Pod) -> Result<(), String> {
        let wanted = names(pod);
        if wanted.is_empty() {
            return Ok(());
        }
        let id = pod::id(pod);
        let _alone = self.working.lock().await;
        let mut all = self.read(&id.uid);
        for name in wanted {
            if all.iter().any(|done| done.name == name && !done.is_pending) {
                continue;
            }
            let Some(object) = object_of(pod, name)? else { continue };
            let claim: ResourceClaim = cluster::get(self.cluster.as_ref(), &id.namespace, &object)
                .await
                .map_err(|error| error.to_string())?;
            let uid = claim.metadata.uid.clone().unwrap_or_default();
            // Drivers may know claims by name.
            let is_before = |other: &Prepared| {
                (&other.namespace, &other.claim) == (&id.namespace, &object) && other.uid != uid
            };
            if let Some(old) = self.of_others(&id.uid).iter().find(|other| is_before(other)) {
                let old = &old.uid;
                return Err(format!(
                    "old ResourceClaim with same name {object} and different UID {old} still exists"
                ));
            }
            let mut prepared = Prepared {
                name: name.to_owned(),
                namespace: id.namespace.clone(),
                claim: object,
                uid,
                drivers: drivers_of(&claim, pod)?,
                devices: BTreeMap::new(),
                assigned: Vec::new(),
                is_pending: true,
            };
            // Before the checkpoint, or a driver that never registers would block the Pod's deletion.
            prepared.drivers.iter().try_for_each(|driver| self.driver(driver).map(drop))?;
            // The checkpoint comes first, so that a failed or interrupted call is unprepared too.
            all.retain(|earlier| earlier.name != name);
            all.push(prepared.clone());
            self.write(&id.uid, &all)?;
            for driver in prepared.drivers.clone() {
                self.ask(&driver, &mut prepared).await?;
            }
            prepared.is_pending = false;
            all.pop();
            all.push(prepared);
            self.write(&id.uid, &all)?;
        }
        Ok(())
    }

    async fn ask(&self, driver: &str, prepared: &mut Prepared) -> Result<(), String> {
        let claim = pb::Claim {
            namespace: prepared.namespace.clone(),
            uid: prepared.uid.clone(),
            name: prepared.claim.clone(),
        };
        let mut request = tonic::Request::new(pb::NodePrepareResourcesRequest { claims: vec![claim] });
        request.set_timeout(LIMIT);
        let answer = self.driver(driver)?.node_prepare_resources(request).await;
        let answer =
            answer.map_err(|status| format!("DRA driver {driver}: {}", status.message()))?.into_inner();
        let one = answer
            .claims
            .get(&prepared.uid)
            .ok_or_else(|| format!("DRA driver {driver} returned no result for the ResourceClaim"))?;
        if !one.error.is_empty() {
            return Err(format!("DRA driver {driver}: {}", one.error));
        }
        for device in &one.devices {
            // A device may serve several requests; `a/b` is an alternative of request `a`.
            let requests = device.request_names.iter().map(|name| name.split('/').next().unwrap_or_default());
            let requests: BTreeSet<String> = requests.map(str::to_owned).collect();
            for request in &requests {
                let names = prepared.devices.entry(request.clone()).or_default();
                names.extend(device.cdi_device_ids.iter().cloned());
            }
            prepared.assigned.push(Assigned {
                requests,
                driver: driver.to_owned(),
                pool: device.pool_name.clone(),
                device: device.device_name.clone(),
                share: device.share_id.clone(),
                names: device.cdi_device_ids.clone(),
            });
        }
        Ok(())
    }

    /// Adds what a container needs to use the devices of its claims.
    ///
    /// # Errors
    /// When a claim was not prepared.
    pub fn give(&self, pod: &Pod, container: &Container, extras: &mut ContainerEdits) -> Result<(), String> {
        let wanted = used_by(pod, container);
        if wanted.is_empty() {
            return Ok(());
        }
        let all = self.read(&pod::id(pod).uid);
        let mut names = BTreeSet::new();
        for one in wanted {
            let Some(prepared) = all.iter().find(|prepared| prepared.name == one.name) else {
                if object_of(pod, &one.name)?.is_none() {
                    continue;
                }
                return Err(format!("resource claim {:?} is not prepared", one.name));
            };
            names.extend(devices_for(prepared, one.request.as_deref().unwrap_or_default()));
        }
        names.iter().for_each(|name| cdi::request(extras, name));
        Ok(())
    }

    /// What a container has of each claim that it names.
    fn for_each<T>(
        &self,
        pod: &Pod,
        container: &Container,
        of: impl Fn(&ClaimReference, &Prepared, Vec<&Assigned>) -> T,
    ) -> Vec<T> {
        let wanted = used_by(pod, container);
        if wanted.is_empty() {
            return Vec::new();
        }
        let all = self.read(&pod::id(pod).uid);
        let one = |wanted: &ClaimReference| {
            let prepared = all.iter().find(|prepared| prepared.name == wanted.name)?;
            let own = prepared.assigned.iter().filter(|device| device.serves(wanted.request.as_deref()));
            Some(of(wanted, prepared, own.collect()))
        };
        wanted.iter().filter_map(one).collect()
    }

    /// The claimed devices of a container.
    #[must_use]
    pub fn of(&self, pod: &Pod, container: &Container) -> Vec<DynamicResource> {
        self.for_each(pod, container, |_, prepared, devices| DynamicResource {
            claim_name: prepared.claim.clone(),
            claim_namespace: prepared.namespace.clone(),
            claim_resources: devices.into_iter().map(described).collect(),
        })
    }

    /// How a container's claimed devices are, as its status tells it.
    #[must_use]
    pub fn health(&self, pod: &Pod, container: &Container) -> Vec<ResourceStatus> {
        let of = |wanted: &ClaimReference, _: &Prepared, devices: Vec<&Assigned>| {
            let name = match wanted.request.as_deref().filter(|request| !request.is_empty()) {
                Some(request) => format!("claim:{}/{request}", wanted.name),
                None => format!("claim:{}", wanted.name),
            };
            // Several devices may be one for CDI.
            let mut resources: Vec<ResourceHealth> = Vec::new();
            for device in devices {
                let told = self.told(device);
                if resources.iter().all(|other| other.resource_id != told.resource_id) {
                    resources.push(told);
                }
            }
            ResourceStatus { name, resources: Some(resources) }
        };
        let mut all = self.for_each(pod, container, of);
        // Of devices that stand for extended resources upstream tells nothing here.
        all.retain(|status| !status.name.contains(EXTENDED));
        all.retain(|status| status.resources.as_ref().is_some_and(|resources| !resources.is_empty()));
        all
    }

    fn told(&self, device: &Assigned) -> ResourceHealth {
        let (health, message) = self.health.of(&device.driver, &device.pool, &device.device, monotonic());
        let own_name = || format!("{}/{}/{}", device.driver, device.pool, device.device);
        ResourceHealth {
            resource_id: device.names.first().cloned().unwrap_or_else(own_name),
            health: Some(health.to_owned()),
            message,
        }
    }

    /// Changes whenever a device does better or worse.
    #[must_use]
    pub fn news(&self) -> watch::Receiver<()> {
        self.health.news()
    }

    /// Gives back what was prepared for a pod, unless another has it too.
    ///
    /// # Errors
    /// When a driver refuses, or is not there; the note stays, for another try.
    pub async fn release(&self, uid: &str) -> Result<(), String> {
        let mut own = self.read(uid);
        if own.is_empty() {
            return Ok(());
        }
        let _alone = self.working.lock().await;
        let others: BTreeSet<String> = self.of_others(uid).into_iter().map(|prepared| prepared.uid).collect();
        while let Some(prepared) = own.last() {
            if !others.contains(&prepared.uid) {
                self.give_back(prepared).await?;
            }
            own.pop();
            self.write(uid, &own)?;
        }
        Ok(())
    }

    async fn give_back(&self, prepared: &Prepared) -> Result<(), String> {
        for driver in &prepared.drivers {
            let claim = pb::Claim {
                namespace: prepared.namespace.clone(),
                uid: prepared.uid.clone(),
                name: prepared.claim.clone(),
            };
            let mut request = tonic::Request::new(pb::NodeUnprepareResourcesRequest { claims: vec![claim] });
            request.set_timeout(LIMIT);
            let answer = self.driver(driver)?.node_unprepare_resources(request).await;
            let answer =
                answer.map_err(|status| format!("DRA driver {driver}: {}", status.message()))?.into_inner();
            let one = answer
                .claims
                .get(&prepared.uid)
                .ok_or_else(|| format!("DRA driver {driver} returned no result for the ResourceClaim"))?;
            if !one.error.is_empty() {
                return Err(format!("DRA driver {driver}: {}", one.error));
            }
        }
        Ok(())
    }
}

fn described(device: &Assigned) -> ClaimResource {
    ClaimResource {
        cdi_devices: device.names.iter().map(|name| CdiDevice { name: name.clone() }).collect(),
        driver_name: device.driver.clone(),
        pool_name: device.pool.clone(),
        device_name: device.device.clone(),
        share_id: device.share.clone(),
    }
}

/// The devices that were prepared for a request, or for all.
fn devices_for(prepared: &Prepared, request: &str) -> BTreeSet<String> {
    let of = prepared.devices.iter().filter(|(name, _)| request.is_empty() || *name == request);
    // `Prepared::devices` has no key for a device without request names, which serves all requests.
    let common = prepared.assigned.iter().filter(|device| device.requests.is_empty());
    of.flat_map(|(_, devices)| devices).chain(common.flat_map(|device| &device.names)).cloned().collect()
}

impl Registrar for DraManager {
    fn register(&self, plugin: Plugin) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let known =
                VERSIONS.into_iter().find(|known| plugin.versions.iter().any(|version| version == known));
            let version = known.ok_or_else(|| {
                format!(
                    "DRA driver {} supports {:?}, but one of {VERSIONS:?} is required",
                    plugin.name, plugin.versions
                )
            })?;
            let channel = connect(&plugin.endpoint).await?;
            self.health.follow(plugin.name.clone(), channel.clone());
            self.away.send_if_modified(|away| away.remove(&plugin.name).is_some());
            self.drivers.write().insert(plugin.name, Driver { channel, version });
            Ok(())
        }
        .boxed()
    }

    fn deregister(&self, name: String) -> BoxFuture<'_, ()> {
        async move {
            self.drivers.write().remove(&name);
            self.health.forget(&name);
            self.away.send_modify(|away| {
                away.insert(name, Instant::now());
            });
        }
        .boxed()
    }
}
