//! `pods/binding`: assigns a Pod to a Node.

use api::{Object, Status};
use resources::Part;
use resources::kinds::pod::{binding_conflict, validate_binding};
use serde_json::json;

use crate::registry::conditions;
use crate::registry::{FieldManagement, UpdateOptions, Written};
use crate::request::{Address, Caller};
use crate::service::ApiService;

impl ApiService {
    /// Binds a pod to a node, once.
    ///
    /// # Errors
    /// As a status.
    pub async fn bind(
        &self,
        caller: &Caller,
        address: &Address,
        binding: Object,
        dry_run: bool,
    ) -> Result<Written, Status> {
        if !binding.name().is_empty() && binding.name() != address.name {
            return Err(Status::bad_request("name in URL does not match name in Binding object"));
        }
        let (binding, warnings) =
            self.registry().admit_part(caller, address, "binding", binding, dry_run).await?;
        let written = self.assign_pod(caller, address, &binding, dry_run).await?;
        Ok(Written { warnings, ..written })
    }

    /// Carries out a Binding that admission has allowed.
    pub(crate) async fn assign_pod(
        &self,
        caller: &Caller,
        address: &Address,
        binding: &Object,
        dry_run: bool,
    ) -> Result<Written, Status> {
        let node = binding.text(&["target", "name"]).to_owned();
        let errors = validate_binding(binding);
        if !errors.is_empty() {
            return Err(Status::invalid("", "Binding", binding.name(), &errors));
        }
        let (annotations, labels) = (binding.annotations().cloned(), binding.labels().cloned());
        let now = api::time::format(self.registry().clock().now());
        let transform = |pod: &Object| {
            if let Some(conflict) = binding_conflict(pod, binding) {
                return Err(address.conflict(&conflict));
            }
            let mut pod = pod.clone();
            pod.set_at(&["spec", "nodeName"], node.as_str());
            pod.remove_at(&["status", "nominatedNodeName"]);
            for (key, value) in annotations.iter().flatten() {
                pod.set_at(&["metadata", "annotations", key], value.clone());
            }
            for (key, value) in labels.iter().flatten() {
                pod.set_at(&["metadata", "labels", key], value.clone());
            }
            conditions::put(
                &mut pod,
                json!({
                    "type": "PodScheduled", "status": "True", "lastTransitionTime": now, "lastProbeTime": null,
                }),
            );
            Ok((pod, Vec::new()))
        };
        let options = UpdateOptions {
            dry_run,
            owners: FieldManagement::Keep,
            is_admitted: true,
            ..UpdateOptions::default()
        };
        self.registry().change(caller, address, Part::Other("binding"), &options, &transform).await?;
        Ok(Written::done(Vec::new()))
    }
}
