//! Keeps a deletion of ConfigMaps from erasing the volume trash, whose entries they are.

use api::Status;
use component_rules::volume_trash::{FINALIZER, LABEL};

use crate::admission::{Operation, Request};
use crate::request::{client, options};

const CONTROLLER_MANAGER: &str = "system:kube-controller-manager";

/// `kubectl trash empty` of every release names the entry's `resourceVersion` as a precondition. Neither
/// `kubectl delete` nor the deletion of a collection does. Older controller managers name only the UID.
pub(super) fn protect(request: &Request<'_>) -> Result<(), Status> {
    let deleted = request.old.as_ref().filter(|_| request.operation == Operation::Delete);
    let Some(entry) = deleted.filter(|_| request.kind.resource == "configmaps") else { return Ok(()) };
    let holds_data = entry.at(&["metadata", "labels", LABEL]).is_some()
        && entry.finalizers().any(|finalizer| finalizer == FINALIZER)
        && !entry.is_terminating();
    let user = &request.caller.user;
    if !holds_data
        || options::to_json("DeleteOptions", false)["preconditions"]["resourceVersion"].is_string()
        || user.name == CONTROLLER_MANAGER
        || client::of(user).impersonator.is_some_and(|user| user.name == CONTROLLER_MANAGER)
    {
        return Ok(());
    }
    let volume = request.name.strip_prefix("trash-").unwrap_or(request.name);
    Err(request.forbidden(&format!(
        "it keeps the data of a deleted volume; to erase that, run: kubectl trash empty {volume}"
    )))
}
