//! Validation of a Pod's `status.extendedResourceClaimStatus`.

use std::collections::{HashMap, HashSet};

use api::json::Fields;
use api::{ErrorList, Path, names};
use serde_json::Value;

use crate::report::Report;

/// Upstream's `validatePodExtendedResourceClaimStatus`.
pub(super) fn validate(status: &Value, spec: &Value, path: &Path<'_>, errors: &mut ErrorList) {
    let containers = spec.list("initContainers").iter().chain(spec.list("containers"));
    let containers: HashMap<&str, &Value> = containers.map(|one| (one.text("name"), one)).collect();
    let (mappings, list) = (status.list("requestMappings"), path.child("requestMappings"));
    if mappings.is_empty() {
        errors.required(&list, "at least one request mapping is required");
    }
    let mut seen = HashSet::new();
    for (index, mapping) in mappings.iter().enumerate() {
        let (at, fields) = (list.index(index), ["containerName", "resourceName", "requestName"]);
        let [container, resource, request] = fields.map(|field| mapping.text(field));
        match containers.get(container) {
            None => {
                let detail =
                    "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                errors.invalid(&at.child("containerName"), container, detail);
            }
            Some(found) if !found.below(&["resources", "requests"]).has(resource) => {
                let detail = "must match the extended resource name of an entry in \
                              spec.initContainers.resources.requests or spec.containers.resources.requests";
                errors.invalid(&at.child("resourceName"), resource, detail);
            }
            Some(_) => {}
        }
        errors.invalid_all(&path.child("requestName"), request, names::dns_label(request, false));
        if !seen.insert((container, resource, request)) {
            fields.iter().for_each(|field| errors.duplicate(&at.child(field), mapping.text(field)));
        }
    }
    match status.text("resourceClaimName") {
        "" => errors.required(&path.child("resourceClaimName"), ""),
        name => errors.invalid_all(&path.child("resourceClaimName"), name, names::subdomain(name)),
    }
}
