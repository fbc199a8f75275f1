//! Looks up the owners that a step gives its object, by name, since a restored owner has a new UID.
//!
//! **Invariant.** No reference is written unless its owner is known to exist. The garbage collector would delete
//! the object.

use std::collections::BTreeMap;

use api::json::Fields as _;
use api::{Reason, Status};
use client::Target;
use serde_json::Value;

use crate::cluster::{Cluster, Error, find};
use crate::history::History;
use crate::kinds;
use crate::request::ObjectName;
use crate::step::{Action, Owner, Step};

pub(crate) async fn find_owners<C: Cluster>(
    history: &History<'_, C>,
    steps: &mut [Step],
) -> Result<(), Error> {
    // Null for an owner that the plan creates.
    let created =
        steps.iter().filter(|step| step.creates()).map(|step| (step.object.clone(), Some(Value::Null)));
    let mut uids: BTreeMap<ObjectName, Option<Value>> = created.collect();
    for step in steps.iter_mut().filter(|step| !matches!(step.action, Action::Skip | Action::Lost)) {
        let mut gone = Vec::new();
        for mut reference in take_references(step) {
            let [api_version, kind, name] = ["apiVersion", "kind", "name"].map(|field| reference.text(field));
            let mut object = ObjectName::new(api_version, kind, &step.object.namespace, name);
            // A StatefulSet hands a claim to a Pod only to have it deleted with that Pod.
            if step.object.is_claim()
                && object.is_core("Pod")
                && !kinds::is_made_for_pod(&step.object, &reference)
            {
                continue;
            }
            let resource = history.resource(&object).cloned().unwrap_or_default();
            if !resource.namespaced && !resource.plural.is_empty() {
                object.namespace.clear();
            }
            let (namespace, name) = (object.namespace.clone(), object.name.clone());
            let target = Target {
                group: resource.group,
                version: resource.version,
                resource: resource.plural,
                namespace,
                name,
                ..Target::default()
            };
            if !uids.contains_key(&object) {
                let uid = if resource.is_served { live_uid(history.cluster, &target).await? } else { None };
                uids.insert(object.clone(), uid.map(Value::from));
            }
            match uids[&object].clone() {
                Some(uid) => {
                    reference["uid"] = uid;
                    step.owners.push(Owner { object, reference, target, step: None });
                }
                None => gone.push(object),
            }
        }
        settle(step, &gone);
    }
    Ok(())
}

/// `None` if the owner is gone or terminating, or if the user may not read it.
pub(crate) async fn live_uid(cluster: &impl Cluster, owner: &Target) -> Result<Option<String>, Status> {
    match find(cluster, owner).await {
        Err(status) if status.reason == Reason::Forbidden => Ok(None),
        live => {
            Ok(live?.filter(|live| !kinds::is_terminating(live)).map(|live| kinds::uid(&live).to_owned()))
        }
    }
}

/// The former references that the object is to get. An update's own are taken out of its desired state.
fn take_references(step: &mut Step) -> Vec<Value> {
    let Some(live) = step.live.as_ref().filter(|_| !step.undoes_deletion()) else {
        return kinds::owner_references(&step.former).to_vec();
    };
    let (current, mut kept, mut added) = (kinds::owner_references(live), Vec::new(), Vec::new());
    for reference in kinds::owner_references(&step.desired) {
        let is_same =
            |other: &&Value| other["kind"] == reference["kind"] && other["name"] == reference["name"];
        match current.iter().find(is_same) {
            Some(other) if other["uid"] == reference["uid"] => kept.push(reference.clone()),
            Some(other) => kept.push(other.clone()),
            None => added.push(reference.clone()),
        }
    }
    if kept.is_empty() {
        kinds::remove(&mut step.desired, "/metadata", "ownerReferences");
    } else {
        step.desired["metadata"]["ownerReferences"] = kept.into();
    }
    added
}

fn settle(step: &mut Step, gone: &[ObjectName]) {
    if step.writes() {
        for owner in gone {
            step.add_note(&format!("without a reference to its owner {owner}, which is gone or unreadable"));
        }
    }
    let is_idle = step.action == Action::Update
        && !step.undoes_deletion()
        && step.owners.is_empty()
        && step.live.as_ref().is_some_and(|live| !kinds::differ(live, &step.desired));
    if is_idle {
        step.action = if gone.is_empty() { Action::Unchanged } else { Action::Skip };
    }
}
