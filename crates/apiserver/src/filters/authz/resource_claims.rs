//! The synthetic subresources that guard a ResourceClaim's status: `resourceclaims/binding` for its
//! allocation and reservations, `resourceclaims/driver` for each driver's device status.

use std::collections::BTreeSet;

use api::{ErrorList, FieldError, Object, Path};
use serde_json::{Value, json};

use super::request::UpdateAuthorizer;
use crate::filters::authn::{User, service_account_of};
use crate::request::RequestAttributes;

const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
/// An invalid status is refused anyway, and may name any number of drivers.
const MAX_DRIVERS_IF_INVALID: usize = 8;

impl UpdateAuthorizer {
    /// The changed fields that the user has no permission for.
    pub(crate) async fn forbidden_fields(
        &self,
        user: &User,
        new: &Object,
        old: &Object,
        is_valid: bool,
    ) -> ErrorList {
        let RequestAttributes { group, resource, subresource, .. } = &self.request;
        let mut errors = ErrorList::new();
        if group != "resource.k8s.io" || resource != "resourceclaims" || subresource != "status" {
            return errors;
        }
        let [new, old] = [new, old].map(|claim| claim.get("status").unwrap_or(&Value::Null));
        if ["allocation", "reservedFor"].iter().any(|field| new[field] != old[field]) {
            let binding = RequestAttributes { namespace: String::new(), ..self.synthetic("binding", "", "") };
            errors.extend(self.refusal(user, &binding, "allocation").await);
        }
        // Deallocation clears the status of every driver.
        if new["allocation"].is_null() {
            return errors;
        }
        let limit = if is_valid { usize::MAX } else { MAX_DRIVERS_IF_INVALID };
        for driver in changed_drivers(new, old).into_iter().take(limit) {
            let associated = self.synthetic("driver", "associated-node:", driver);
            if runs_on_allocated_node(user, new)
                && self.authorizer.decide(user, &associated).await.is_allowed()
            {
                continue;
            }
            errors.extend(
                self.refusal(user, &self.synthetic("driver", "arbitrary-node:", driver), "devices").await,
            );
        }
        errors
    }

    fn synthetic(&self, subresource: &str, verb_prefix: &str, name: &str) -> RequestAttributes {
        RequestAttributes {
            verb: format!("{verb_prefix}{}", self.request.verb),
            subresource: subresource.to_owned(),
            name: name.to_owned(),
            ..self.request.clone()
        }
    }

    async fn refusal(&self, user: &User, needed: &RequestAttributes, field: &str) -> Option<FieldError> {
        let status = self.authorizer.check(user, needed).await.err()?;
        let also = if field == "allocation" { " or status.reservedFor" } else { "" };
        let detail = format!(
            "changing status.{field}{also} requires resource=\"resourceclaims/{}\", verb={:?} permission: {}",
            needed.subresource, needed.verb, status.message
        );
        Some(FieldError::forbidden(&Path::new("status").child(field), detail))
    }
}

fn changed_drivers<'a>(new: &'a Value, old: &'a Value) -> BTreeSet<&'a str> {
    let [new, old] = [new, old].map(|status| status["devices"].as_array().map_or(&[][..], Vec::as_slice));
    let added = new.iter().filter(|device| !old.contains(device));
    let removed = old.iter().filter(|device| !new.contains(device));
    added.chain(removed).map(|device| device["driver"].as_str().unwrap_or_default()).collect()
}

/// Whether the user is a ServiceAccount whose Pod runs on the only node that the claim allows.
fn runs_on_allocated_node(user: &User, status: &Value) -> bool {
    let Some([node]) = user.extra.get(NODE_NAME).map(Vec::as_slice) else { return false };
    let only_node = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    service_account_of(&user.name).is_some()
        && status["allocation"]["nodeSelector"]["nodeSelectorTerms"] == only_node
}
