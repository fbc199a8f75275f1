//! Migration from client-side to server-side apply (upstream: `csaupgrade`). Without it, a field
//! removed from the manifest would stay, owned by `kubectl-client-side-apply`.

use api::Object;
use api::json::Fields as _;
use client::Patch;
use serde_json::{Value, json};

use crate::connection::transport::WriteOptions;
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_info::Info;
use crate::three_way::LAST_APPLIED;

const ATTEMPTS: usize = 5;

/// Hands the fields of client-side apply to this command's field manager. Returns whether there were
/// any, in which case the manifest has to be applied again.
pub(super) async fn take_ownership(kube: &Kube, info: &Info, applied: &Object) -> Result<bool, Error> {
    let manager = &kube.request_flags.field_manager;
    if upgraded(applied, manager).is_none() {
        return Ok(false);
    }
    let mut live = applied.clone();
    if manager == "kubectl" {
        // A manager of its own keeps the annotation, so that client-side apply still works.
        let metadata =
            json!({"name": info.name, "annotations": {LAST_APPLIED: applied.annotation(LAST_APPLIED)}});
        let annotation = Patch::Apply(
            json!({"apiVersion": applied.api_version(), "kind": applied.kind(), "metadata": metadata}),
        );
        let options =
            WriteOptions { field_manager: "kubectl-last-applied".into(), ..WriteOptions::default() };
        live = kube.patch(info.target(), &annotation, &options).await?;
    }
    let mut attempts = 1..ATTEMPTS;
    while let Some(entries) = upgraded(&live, manager) {
        let patch = Patch::Merge(
            json!({"metadata": {"managedFields": entries, "resourceVersion": live.resource_version()}}),
        );
        match kube.patch(info.target(), &patch, &WriteOptions::default()).await {
            Err(error) if error.is_conflict() && attempts.next().is_some() => {
                live = kube.get(info.target()).await?
            }
            result => return result.map(|_| true),
        }
    }
    Ok(false)
}

/// The `managedFields` after the migration, if one is needed.
fn upgraded(object: &Object, manager: &str) -> Option<Vec<Value>> {
    let is_client_side = |entry: &Value| {
        entry["operation"] == "Update"
            && entry["fieldsV1"]["f:metadata"]["f:annotations"].get(format!("f:{LAST_APPLIED}")).is_some()
    };
    let (old, mut entries): (Vec<_>, Vec<_>) =
        object.field("metadata").list("managedFields").iter().cloned().partition(is_client_side);
    let own = entries.iter_mut().find(|entry| {
        entry["manager"] == manager && entry["operation"] == "Apply" && entry["subresource"].is_null()
    })?;
    for entry in &old {
        if entry["apiVersion"] == own["apiVersion"] {
            api::patch::merge_patch(&mut own["fieldsV1"], entry["fieldsV1"].clone());
        }
    }
    (!old.is_empty()).then_some(entries)
}
