//! Device requests and their prioritized subrequests.

use std::sync::Arc;

use api::ObjectKey;
use api::types::resource::v1::{
    CapacityRequirements, DeviceRequest, DeviceTaint, DeviceToleration, ExactDeviceRequest, ResourceClaim,
};
use component_rules::taints::tolerates_device;

use crate::cache::devices::capacity::{Amounts, read};
use crate::cache::devices::device::Device;
use crate::cache::devices::inventory::{Class, Devices};
use crate::cache::devices::selector::Selector;

use crate::cache::pod::Pod;
use crate::interface::reason_code::ReasonCode;

/// How many devices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Number {
    /// So many.
    Exactly(usize),
    /// All that there are for the node, and at least one.
    All,
}

/// One way to satisfy a request.
#[derive(Debug)]
pub struct SubRequest {
    /// A number that no other way of the pod's claims has.
    pub serial: usize,
    /// The claim's namespace and name.
    pub claim: Arc<str>,
    /// How results and configurations name it: `request`, or `request/alternative`.
    pub name: String,
    /// The class that devices must be of.
    pub class: Arc<Class>,
    /// How many devices.
    pub number: Number,
    /// Whether it only looks at devices, which others may have.
    pub is_admin: bool,
    /// What devices must be, beside what the class asks.
    pub selectors: Vec<Selector>,
    /// Which taints of devices do not matter.
    pub tolerations: Vec<DeviceToleration>,
    /// What it needs of a device that can be shared.
    pub capacity: Amounts,
}

/// A request: its ways, the best first.
#[derive(Debug)]
pub struct Request {
    /// Its name.
    pub name: String,
    /// The ways.
    pub ways: Vec<SubRequest>,
}

impl Request {
    /// Reads the requests of a claim. `serial` counts their ways.
    ///
    /// # Errors
    /// What cannot be had by anybody, as upstream says it.
    pub fn all(claim: &ResourceClaim, devices: &Devices, serial: &mut usize) -> Result<Vec<Self>, String> {
        let asked = claim.spec.devices.as_ref().and_then(|devices| devices.requests.as_ref());
        let claim: Arc<str> = ObjectKey::of(claim).to_string().into();
        asked.into_iter().flatten().map(|request| Self::new(&claim, request, devices, serial)).collect()
    }

    /// Reads one request.
    ///
    /// # Errors
    /// See [`Self::all`].
    pub fn new(
        claim: &Arc<str>,
        request: &DeviceRequest,
        devices: &Devices,
        serial: &mut usize,
    ) -> Result<Self, String> {
        let name = &request.name;
        let mut way = |name: String, asked: &ExactDeviceRequest| {
            *serial += 1;
            SubRequest::new((*serial, claim), name, asked, devices)
        };
        let ways = match (&request.exactly, &request.first_available) {
            (Some(asked), _) => vec![way(name.clone(), asked)?],
            (None, Some(alternatives)) if !alternatives.is_empty() => {
                let alternatives = alternatives.iter().map(|one| {
                    let asked = ExactDeviceRequest {
                        admin_access: None,
                        allocation_mode: one.allocation_mode.clone(),
                        capacity: one.capacity.clone(),
                        count: one.count,
                        device_class_name: one.device_class_name.clone(),
                        selectors: one.selectors.clone(),
                        tolerations: one.tolerations.clone(),
                    };
                    way(format!("{name}/{}", one.name), &asked)
                });
                alternatives.collect::<Result<_, _>>()?
            }
            _ => return Err(format!("request {name}: unknown request type")),
        };
        Ok(Self { name: name.clone(), ways })
    }

    /// How many devices it takes at least, as far as that can be said.
    #[must_use]
    pub fn fewest(&self) -> usize {
        let numbers = self.ways.iter().map(|way| match way.number {
            Number::Exactly(number) => number,
            Number::All => 0,
        });
        numbers.min().unwrap_or(0)
    }
}

impl SubRequest {
    fn new(
        (serial, claim): (usize, &Arc<str>),
        name: String,
        asked: &ExactDeviceRequest,
        devices: &Devices,
    ) -> Result<Self, String> {
        let class = &asked.device_class_name;
        let Some(class) = devices.class(class) else {
            return Err(ReasonCode::DeviceClassNotFound.message(&[name.as_str(), class.as_str()]));
        };
        let number = match asked.allocation_mode.as_deref() {
            None | Some("" | "ExactCount") => {
                Number::Exactly(usize::try_from(asked.count.unwrap_or(1)).unwrap_or(0))
            }
            Some("All") => Number::All,
            Some(other) => return Err(format!("request {name}: unsupported count mode {other}")),
        };
        Ok(Self {
            serial,
            claim: Arc::clone(claim),
            name,
            class: Arc::clone(class),
            number,
            is_admin: asked.admin_access == Some(true),
            selectors: Selector::all(asked.selectors.as_ref()),
            tolerations: asked.tolerations.clone().unwrap_or_default(),
            capacity: amounts(asked.capacity.as_ref()),
        })
    }

    /// Whether selectors of the class and of the request select a device.
    ///
    /// # Errors
    /// A selector that makes no sense.
    pub fn selects(&self, device: &Device) -> Result<bool, String> {
        let class = self.class.object.metadata.name.as_deref().unwrap_or_default();
        for (kind, whose, selectors) in
            [("class", class, &self.class.selectors), ("claim", &*self.claim, &self.selectors)]
        {
            for (place, selector) in selectors.iter().enumerate() {
                let selects = selector.selects(&device.value);
                if !selects.map_err(|error| format!("{kind} {whose}: selector #{place}: {error}"))? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Whether a taint keeps a device from being given away.
    #[must_use]
    pub fn is_repelled_by(&self, device: &Device) -> bool {
        let counts = |taint: &&DeviceTaint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute");
        let mut taints = device.object.taints.iter().flatten().filter(counts);
        taints.any(|taint| !self.tolerations.iter().any(|toleration| tolerates_device(toleration, taint)))
    }
}

fn amounts(capacity: Option<&CapacityRequirements>) -> Amounts {
    let asked = capacity.and_then(|capacity| capacity.requests.as_ref());
    asked.into_iter().flatten().map(|(name, text)| (name.clone(), read(text))).collect()
}

/// The claims that a pod names, as far as they are known: the name of each, and whether it
/// was made for this pod.
///
/// # Errors
/// A claim that is still to be made.
pub fn claims_of(pod: &Pod) -> Result<Vec<(String, bool)>, String> {
    let statuses = || pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let mut claims = Vec::new();
    for entry in pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten()) {
        if let Some(name) = &entry.resource_claim_name {
            claims.push((name.clone(), false));
            continue;
        }
        match statuses().find(|status| status.name == entry.name) {
            Some(status) => claims.extend(status.resource_claim_name.clone().map(|name| (name, true))),
            None => return Err(ReasonCode::ResourceClaimNotCreated.message(&[entry.name.as_str()])),
        }
    }
    Ok(claims)
}
