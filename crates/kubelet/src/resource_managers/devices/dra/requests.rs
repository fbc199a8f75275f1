//! The ResourceClaims and requests that a Pod and its containers use.

use std::collections::BTreeSet;

use api::Quantity;
use api::types::core::v1::{Container, Pod, PodExtendedResourceClaimStatus, ResourceClaim as ClaimReference};
use api::types::resource::v1::ResourceClaim;
use container_runtime::pod;

/// What a pod calls the claim that the scheduler made for its extended resources. No claim that a
/// pod names itself can be called so.
pub(super) const EXTENDED: &str = "<extended-resources>";

/// The devices that stand for extended resources of a pod.
fn extended(pod: &Pod) -> Option<&PodExtendedResourceClaimStatus> {
    pod.status.as_ref()?.extended_resource_claim_status.as_ref()
}

/// The pod's own names for all of its claims.
pub(super) fn names(pod: &Pod) -> Vec<&str> {
    let named = pod::spec(pod).resource_claims.iter().flatten().map(|claim| claim.name.as_str());
    named.chain(extended(pod).map(|_| EXTENDED)).collect()
}

/// What a container uses of its pod's claims: what it names, and the requests that stand for the
/// extended resources that it asks for.
pub(super) fn used_by(pod: &Pod, container: &Container) -> Vec<ClaimReference> {
    let Some(resources) = &container.resources else { return Vec::new() };
    let asks_for = |name: &String| {
        let amount = resources.requests.as_ref().and_then(|requests| requests.get(name));
        amount.is_some_and(|amount| !Quantity::try_from(amount).unwrap_or_default().is_zero())
    };
    let mappings = extended(pod).into_iter().flat_map(|status| &status.request_mappings);
    let own = mappings.filter(|one| one.container_name == container.name && asks_for(&one.resource_name));
    let standing =
        own.map(|one| ClaimReference { name: EXTENDED.to_owned(), request: Some(one.request_name.clone()) });
    resources.claims.iter().flatten().cloned().chain(standing).collect()
}

/// The object behind a pod's claim: named by it, or made for it.
pub(super) fn object_of(pod: &Pod, name: &str) -> Result<Option<String>, String> {
    if let Some(status) = extended(pod).filter(|_| name == EXTENDED) {
        return Ok(Some(status.resource_claim_name.clone()));
    }
    let claim = pod::spec(pod).resource_claims.iter().flatten().find(|claim| claim.name == name);
    let claim = claim.ok_or_else(|| format!("the pod has no resource claim {name:?}"))?;
    if let Some(own) = &claim.resource_claim_name {
        return Ok(Some(own.clone()));
    }
    let statuses = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let made = statuses.into_iter().find(|status| status.name == name);
    // Without a name in it, the template asked for nothing.
    made.map(|made| made.resource_claim_name.clone())
        .ok_or_else(|| format!("resource claim {name:?} is not created yet"))
}

/// Whether a claim may be used by a pod; the drivers that its devices have.
pub(super) fn drivers_of(claim: &ResourceClaim, pod: &Pod) -> Result<BTreeSet<String>, String> {
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let status = claim.status.clone().unwrap_or_default();
    let uid = pod::id(pod).uid;
    if !status.reserved_for.iter().flatten().any(|user| user.uid == uid) {
        return Err(format!("pod is not allowed to use resource claim {name:?}"));
    }
    let allocation = status.allocation.ok_or_else(|| format!("resource claim {name:?} is not allocated"))?;
    let results = allocation.devices.and_then(|devices| devices.results).unwrap_or_default();
    Ok(results.into_iter().map(|result| result.driver).collect())
}
