//! Access to devices that others use is for namespaces that an administrator marked for it.

use std::sync::Arc;

use api::{Object, Path, Status};
use futures::future::BoxFuture;
use serde_json::Value;

use super::{Operation, Plugin, Request, lookup};
use crate::storage::watch_cache::WatchCache;

const GROUP: &str = "resource.k8s.io";
/// The label of a namespace from which devices may be administered.
const LABEL: &str = "resource.kubernetes.io/admin-access";

/// Not a plugin of upstream's, which has it among the kinds' rules, so nothing turns it off.
pub(super) struct DeviceAdminAccess {
    cache: Arc<WatchCache>,
}

impl DeviceAdminAccess {
    pub(super) const fn new(cache: Arc<WatchCache>) -> Self {
        Self { cache }
    }

    async fn judge(&self, request: &Request<'_>) -> Result<(), Status> {
        let Some(object) = &request.object else { return Ok(()) };
        let asked = match (request.operation, &*request.kind.resource, request.subresource) {
            _ if request.kind.group != GROUP => None,
            (Operation::Create, "resourceclaims", "") => asked(object, &["spec", "devices", "requests"]),
            (Operation::Create, "resourceclaimtemplates", "") => {
                asked(object, &["spec", "spec", "devices", "requests"])
            }
            (Operation::Update, "resourceclaims", "status") => {
                let granted = ["status", "allocation", "devices", "results"];
                let was_granted = request.old.as_ref().and_then(|old| asked(old, &granted)).is_some();
                asked(object, &granted).filter(|_| !was_granted)
            }
            _ => None,
        };
        let Some(index) = asked else { return Ok(()) };
        let namespace = lookup::namespace(&self.cache, request.namespace).await?;
        if namespace.labels().any(|label| label == (LABEL, "true")) {
            return Ok(());
        }
        let (root, list) = match request.subresource {
            "" => ("spec", "requests"),
            _ => ("status.allocation", "results"),
        };
        let path = Path::new(root);
        let devices = path.child("devices");
        let all = devices.child(list);
        let why =
            format!("admin access to devices requires the `{LABEL}: true` label on the containing namespace");
        let error = api::FieldError::forbidden(&all.index(index).child("adminAccess"), why);
        Err(request.kind.invalid(request.name, &[error]))
    }
}

/// The first request or result of a list that is about such access.
fn asked(object: &Object, list: &[&str]) -> Option<usize> {
    let is_asked = |one: &Value| one["adminAccess"] == true || one["exactly"]["adminAccess"] == true;
    object.at(list)?.as_array()?.iter().position(is_asked)
}

impl Plugin for DeviceAdminAccess {
    fn validate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move { self.judge(request).await })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_of_each_version_are_seen() {
        let list = ["spec", "devices", "requests"];
        let asks = |requests: Value| {
            let claim = json!({"spec": {"devices": {"requests": requests}}});
            asked(&Object::from_value(claim).expect("an object"), &list)
        };
        assert_eq!(asks(json!([{"name": "a"}, {"exactly": {"adminAccess": true}}])), Some(1));
        assert_eq!(asks(json!([{"adminAccess": true}])), Some(0));
        assert_eq!(asks(json!([{"exactly": {"adminAccess": false}}])), None);
    }
}
