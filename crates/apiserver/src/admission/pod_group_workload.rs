//! A new PodGroup may name only a template that its Workload has (upstream's `PodGroupWorkloadExists`).

use std::sync::Arc;

use api::json::Fields as _;
use api::{Object, Status};
use futures::future::BoxFuture;

use super::{Operation, Plugin, Request, lookup};
use crate::storage::watch_cache::WatchCache;

const GROUP: &str = "scheduling.k8s.io";

pub(super) struct PodGroupWorkloadExists {
    cache: Arc<WatchCache>,
}

impl PodGroupWorkloadExists {
    pub(super) const fn new(cache: Arc<WatchCache>) -> Self {
        Self { cache }
    }

    async fn check(&self, request: &Request<'_>) -> Result<(), Status> {
        let is_create = request.is(GROUP, "podgroups", "") && request.operation == Operation::Create;
        let group = request.object.as_ref().filter(|_| is_create);
        let reference = group.map(|group| group.below(&["spec", "podGroupTemplateRef", "workload"]));
        let Some(reference) = reference.filter(|reference| !reference.is_null()) else { return Ok(()) };
        let (name, template) = (reference.text("workloadName"), reference.text("podGroupTemplateName"));
        let workload =
            lookup::find_object(&self.cache, (GROUP, "workloads"), request.namespace, name).await?;
        refusal(workload.as_ref(), name, template)
            .map_or(Ok(()), |why| Err(request.forbidden(&format!("PodGroup rejected: {why}"))))
    }
}

impl Plugin for PodGroupWorkloadExists {
    fn resource(&self) -> Option<&str> {
        Some("podgroups")
    }

    fn validate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.check(request))
    }
}

fn refusal(workload: Option<&Object>, name: &str, template: &str) -> Option<String> {
    let Some(workload) = workload else { return Some(format!("Workload {name:?} not found")) };
    if workload.is_terminating() {
        return Some(format!("Workload {name:?} is being deleted"));
    }
    let templates = workload.field("spec").list("podGroupTemplates");
    let is_missing = templates.iter().all(|one| one.text("name") != template);
    is_missing.then(|| format!("PodGroupTemplate {template:?} not found in Workload {name:?}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_workload_must_be_live_and_have_the_template() {
        let [live, deleted] =
            [json!({}), json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})].map(|metadata| {
                let workload = json!({"metadata": metadata, "spec": {"podGroupTemplates": [{"name": "a"}]}});
                Object::from_value(workload).expect("an object")
            });
        for (workload, template, expected) in [
            (Some(&live), "a", None),
            (Some(&live), "b", Some("PodGroupTemplate \"b\" not found in Workload \"w\"")),
            (Some(&deleted), "a", Some("Workload \"w\" is being deleted")),
            (None, "a", Some("Workload \"w\" not found")),
        ] {
            assert_eq!(refusal(workload, "w", template).as_deref(), expected);
        }
    }
}
