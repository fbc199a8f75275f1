//! Extended resources that a ResourceClaim provides instead of a device plugin.

use api::types::core::v1::Pod;

/// Whether the scheduler has mapped the Pod's requests for a resource to DRA devices. The Node may still
/// list that resource, from a device plugin that was uninstalled.
pub(super) fn is_backed_by_claim(pod: &Pod, resource: &str) -> bool {
    let claim = pod.status.as_ref().and_then(|status| status.extended_resource_claim_status.as_ref());
    claim.is_some_and(|claim| claim.request_mappings.iter().any(|one| one.resource_name == resource))
}
