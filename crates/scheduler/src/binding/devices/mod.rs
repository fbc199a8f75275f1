//! Dynamic resource allocation (DRA): allocates devices to a Pod's ResourceClaims on a Node.
//!
//! [`PodResourceClaims`] is what a pod needs, worked out once per decision; [`PodResourceClaims::plan`] is pure
//! and says what its claims are given on one node. [`allocate`] is the search, `bind`
//! writes what was decided. [`inventory`] is what is known of devices.

pub mod allocate;
pub(crate) mod bind;
mod constraint;
mod extended;
mod plan;
mod pool;
mod request;
mod result;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use api::ObjectKey;
use api::types::resource::v1::ResourceClaim;

pub use self::plan::Plan;
pub use self::request::claims_of;
pub use crate::cache::devices::device::{DeviceId, PoolId};
pub use crate::cache::devices::inventory;
pub use crate::cache::devices::inventory::Devices;

use self::allocate::{Answers, Asked, Failure, MOST_DEVICES, Search};
use self::constraint::Constraint;
use self::extended::{Extended, is_controlled_by};
use self::pool::pools_for;
use self::request::Request;
use crate::cache::devices::inventory::allocation;
use crate::cache::node_info::NodeInfo;
use crate::cache::pod_info::PodInfo;
use crate::interface::reason_code::ReasonCode;
use crate::interface::rejection::{Reason, Rejection};
use component_rules::node_affinity::NodeTerms;

/// The name under which it is configured.
pub const PLUGIN: &str = "DynamicResources";

/// What a pod needs of devices.
#[derive(Clone, Debug)]
pub struct PodResourceClaims(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    inventory: Arc<Devices>,
    claims: Vec<Needed>,
    /// Devices that the pod asks for as for extended resources.
    extended: Option<Extended>,
    answers: Answers,
    /// How many devices may be looked at for one node.
    patience: usize,
}

#[derive(Debug)]
struct Needed {
    claim: Arc<ResourceClaim>,
    state: State,
}

#[derive(Debug)]
enum State {
    /// It has devices, which can be used from these nodes; `None`: from all.
    Given { nodes: Option<NodeTerms>, has_failed: bool },
    /// It is to be given devices.
    Asks(Asked),
}

impl PodResourceClaims {
    /// What a pod needs; `None`: nothing. `patience` says how many devices may be looked
    /// at for one node.
    ///
    /// # Errors
    /// Why the pod cannot run anywhere yet.
    pub fn of(pod: &PodInfo, inventory: &Arc<Devices>, patience: usize) -> Result<Option<Self>, Rejection> {
        let has_claims = pod.pod.spec.as_ref().is_some_and(|spec| spec.resource_claims.is_some());
        if !has_claims && (pod.requests.asked.others.is_empty() || !inventory.has_classes()) {
            return Ok(None);
        }
        let (mut claims, mut serial) = (Vec::new(), 0);
        for (name, is_own) in claims_of(&pod.pod).map_err(lasting)? {
            let claim = usable(pod, &name, is_own, inventory).map_err(lasting)?;
            claims.push(Needed::new(claim, pod, inventory, &mut serial).map_err(lasting)?);
        }
        let extended = Extended::of(pod, inventory, &mut serial).map_err(lasting)?;
        if claims.is_empty() && extended.is_none() {
            return Ok(None);
        }
        let inventory = Arc::clone(inventory);
        Ok(Some(Self(Arc::new(Parts { inventory, claims, extended, answers: Answers::default(), patience }))))
    }

    /// What is to be done for the pod on a node.
    ///
    /// # Errors
    /// Why its devices cannot be had there.
    pub fn plan(&self, node: &NodeInfo) -> Result<Plan, Rejection> {
        let parts = &*self.0;
        if self.leftover().is_some() {
            return Err(Rejection::lasting(ReasonCode::LeftoverClaim));
        }
        let extended = parts.extended.as_ref().and_then(|extended| extended.on(node));
        let asking = parts.claims.iter().filter_map(|needed| match &needed.state {
            State::Asks(asked) => Some(asked),
            State::Given { .. } => None,
        });
        let asking: Vec<&Asked> = asking.chain(extended.as_ref().map(|extended| &extended.asked)).collect();
        let pools = if asking.is_empty() { Vec::new() } else { pools_for(node, &parts.inventory) };
        let search = Search {
            inventory: &parts.inventory,
            node,
            pools: &pools,
            answers: &parts.answers,
            patience: parts.patience,
        };
        let found = search.run(&asking).map_err(|failure| match failure {
            Failure::NothingLeft => Rejection::lasting("cannot allocate all claims"),
            Failure::Unknown(reason) => lasting(reason),
            Failure::Senseless(reason) => Rejection { is_the_pods_fault: true, ..lasting(reason) },
        })?;
        if !self.unusable_on(node).is_empty() {
            return Err(Rejection::lasting(ReasonCode::ClaimNotOnNode));
        }
        let mut found = found.iter();
        let mut plan = Plan::default();
        for Needed { claim, state } in &parts.claims {
            let given = match state {
                State::Given { .. } => None,
                State::Asks(_) => found.next().map(|found| {
                    result::result(&claim.spec.devices.clone().unwrap_or_default(), found, &node.name)
                }),
            };
            plan.claims.push((Arc::clone(claim), given));
        }
        let extended = extended.as_ref().zip(found.next());
        plan.extended = extended.map(|(extended, found)| extended.given(found, &node.name));
        Ok(plan)
    }

    /// The claims whose devices cannot be used from a node.
    #[must_use]
    pub fn unusable_on(&self, node: &NodeInfo) -> Vec<&Arc<ResourceClaim>> {
        let is_unusable = |needed: &&Needed| match &needed.state {
            State::Given { has_failed, nodes } => {
                *has_failed || nodes.as_ref().is_some_and(|nodes| !nodes.matches(node))
            }
            State::Asks(_) => false,
        };
        self.0.claims.iter().filter(is_unusable).map(|needed| &needed.claim).collect()
    }

    /// A claim that an earlier attempt made for the pod's extended resources and left.
    #[must_use]
    pub fn leftover(&self) -> Option<&Arc<ResourceClaim>> {
        self.0.extended.as_ref()?.leftover.as_ref()
    }

    /// Whether one node may suit the pod better than another, as the claims have
    /// alternatives.
    #[must_use]
    pub fn has_alternatives(&self) -> bool {
        let mut requests = self.0.claims.iter().flat_map(|needed| requests_of(&needed.claim));
        requests.any(|request| request.first_available.is_some())
    }

    /// How good the alternatives are that the pod gets on a node.
    #[must_use]
    pub fn rate(&self, node: &NodeInfo) -> i64 {
        /// The most alternatives that a request can have.
        const MOST: usize = 8;
        let Ok(plan) = self.plan(node) else { return 0 };
        let mut score = 0;
        for (claim, given) in &plan.claims {
            let results =
                given.as_ref().or_else(|| allocation(claim)).and_then(|given| given.devices.as_ref());
            let got = |name: &str| {
                let mut results = results.iter().flat_map(|devices| devices.results.iter().flatten());
                results.any(|result| result.request == name)
            };
            for request in requests_of(claim) {
                let ways = request.first_available.iter().flatten().enumerate();
                let chosen = ways.filter(|(_, way)| got(&format!("{}/{}", request.name, way.name)));
                score += chosen.map(|(place, _)| MOST.saturating_sub(place)).sum::<usize>();
            }
        }
        i64::try_from(score).unwrap_or(i64::MAX)
    }
}

impl Needed {
    fn new(
        claim: &Arc<ResourceClaim>,
        pod: &PodInfo,
        devices: &Devices,
        serial: &mut usize,
    ) -> Result<Self, String> {
        let key = ObjectKey::of(&**claim);
        let state = match allocation(claim) {
            Some(_) if bind::is_full_for(claim, &pod.uid) => {
                return Err(ReasonCode::ResourceClaimInUse.text().to_owned());
            }
            Some(given) => State::Given {
                nodes: given.node_selector.as_ref().map(NodeTerms::new),
                has_failed: bind::readiness(claim).is_err(),
            },
            None if devices.is_pending(&key) => {
                return Err(format!("resource claim {key} is in the process of being allocated"));
            }
            None => {
                let requests = Request::all(claim, devices, serial)?;
                let fewest: usize = requests.iter().map(Request::fewest).fold(0, usize::saturating_add);
                if fewest > MOST_DEVICES {
                    return Err(format!(
                        "claim {key}: number of requested devices {fewest} exceeds the claim limit of {MOST_DEVICES}"
                    ));
                }
                let requests = requests.into_iter().map(Arc::new).collect();
                State::Asks(Asked { requests, constraints: Constraint::all(claim) })
            }
        };
        Ok(Self { claim: Arc::clone(claim), state })
    }
}

/// A claim that a pod can use.
fn usable<'a>(
    pod: &PodInfo,
    name: &str,
    is_own: bool,
    devices: &'a Devices,
) -> Result<&'a Arc<ResourceClaim>, String> {
    let Some(claim) = devices.claim(&ObjectKey::new(pod.namespace(), name)) else {
        return Err(ReasonCode::ResourceClaimNotFound.quoted_message(name));
    };
    if claim.metadata.deletion_timestamp.is_some() {
        return Err(format!("resourceclaim {name:?} is being deleted"));
    }
    if is_own && !is_controlled_by(claim, pod) {
        let claim = ObjectKey::of(&**claim);
        return Err(format!("ResourceClaim {claim} was not created for Pod {} (Pod is not owner)", pod.key));
    }
    Ok(claim)
}

fn requests_of(claim: &ResourceClaim) -> impl Iterator<Item = &api::types::resource::v1::DeviceRequest> {
    claim.spec.devices.iter().flat_map(|devices| devices.requests.iter().flatten())
}

fn lasting(text: String) -> Rejection {
    Rejection::lasting(Reason { text: text.into(), shortage: None })
}
