//! Runs plans against the in-memory server while it rejects some requests.

use api::{ObjectKey, Reason, Status};
use client::informer::Cached;
use reconcile::simulation::World;
use reconcile::{Action, ActionGraph};
use serde::Serialize;

/// Creates an object, and returns it with the UID and resourceVersion that it was given.
pub(super) fn stored<K: Cached + Serialize>(world: &mut World, object: &K) -> K {
    world.put(object);
    let key = ObjectKey::of(object);
    world.list::<K>().into_iter().find(|one| ObjectKey::of(one) == key).expect("it was created")
}

/// The writes that are sent, such as `patch jobs/status j`, if those that start with one of
/// `rejected` are forbidden.
pub(super) fn attempted(world: &mut World, graph: &ActionGraph, rejected: &[&str]) -> Vec<String> {
    let reject = |action: &Action| {
        let request = describe(action)?;
        let is_rejected = rejected.iter().any(|prefix| request.starts_with(*prefix));
        is_rejected.then(|| Status::new(Reason::Forbidden, "denied by a webhook"))
    };
    world.execute(graph, reject).iter().filter_map(describe).collect()
}

fn describe(action: &Action) -> Option<String> {
    let target = action.target()?;
    let name = match action {
        Action::Create { object, .. } => object["metadata"]["name"].as_str().unwrap_or_default(),
        _ => target.name.as_str(),
    };
    let resource = format!("{}/{}", target.resource, target.subresource);
    Some(format!("{} {} {name}", action.verb(), resource.trim_end_matches('/')).trim_end().to_owned())
}
