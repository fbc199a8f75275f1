//! Admission control: the chain of built-in plugins, CEL admission policies and webhooks.
//!
//! Plugins run in a fixed order, first all that change, then all that judge.

mod always_deny;
mod always_pull_images;
mod anti_affinity;
mod certificates;
mod claim_resize;
mod configuration;
mod declared_features;
mod default_classes;
mod default_tolerations;
mod deny_external_ips;
mod dependencies;
mod device_admin_access;
mod equivalents;
mod event_rate_limit;
mod expressions;
mod extended_tolerations;
mod image_policy;
mod limit_ranger;
mod lookup;
mod matching;
mod metrics;
mod namespace_auto_provision;
mod namespace_exists;
pub(crate) mod namespace_lifecycle;
mod node_restriction;
mod owner_references;
mod plugin_config;
mod plugins;
mod pod_group_workload;
mod pod_node_selector;
mod pod_resize;
mod pod_security;
mod pod_tolerations;
mod pod_topology_labels;
mod pods;
mod policy;
mod priority;
pub(crate) mod reserved;
pub(crate) mod resource_quota;
mod runtime_class;
mod service_account;
pub(crate) mod startup;
mod storage_protection;
mod taint_nodes;
mod tolerations;
mod volume_restore;
mod webhook;

use std::collections::BTreeMap;

use api::managed::MANAGED_FIELDS;
use api::{Object, Status};
use futures::future::BoxFuture;
use resources::Descriptor;

use crate::filters::metrics as request_metrics;
use crate::request::{Caller, warnings};
use metrics::{PluginMetrics, Step, Timer};

pub use configuration::Configuration;
pub(crate) use dependencies::Dependencies;
pub(crate) use namespace_auto_provision::NamespaceCreator;
pub use plugins::{Choice, ChoiceError};

#[doc(hidden)]
pub use crate::released::in_admission::*;

/// What a request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Create.
    Create,
    /// Update or patch.
    Update,
    /// Delete.
    Delete,
    /// Exec, attach, port-forward, proxy.
    Connect,
}

/// A write on its way.
pub struct Request<'a> {
    /// The kind.
    pub kind: &'a Descriptor,
    /// The kind that the client named, where the request is shown as one for another version.
    pub requested: Option<&'a Descriptor>,
    /// Empty for the main resource.
    pub subresource: &'a str,
    /// What it does.
    pub operation: Operation,
    /// The namespace; empty for cluster-scoped kinds.
    pub namespace: &'a str,
    /// The name; empty while it is still to be generated.
    pub name: &'a str,
    /// Who asks.
    pub caller: &'a Caller,
    /// The new object; none for a delete.
    pub object: Option<Object>,
    /// The old object; none for a create.
    pub old: Option<Object>,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// Advice for the client, collected on the way.
    pub warnings: Vec<String>,
    /// What policies and webhooks did to it.
    pub late: Late,
}

/// What is known of the changes by policies and webhooks, which come after all
/// other plugins.
#[derive(Default)]
pub struct Late {
    /// Whether the object changed, so that the plugins before have to see it again.
    is_changed: bool,
    /// Whether they do so now.
    is_again: bool,
    policies: policy::Invoked,
    /// The webhooks that may be reinvoked, each with the object as it left it.
    webhooks: BTreeMap<String, Option<Object>>,
    /// The revision of the Namespace that `NamespaceLifecycle` found active.
    pub(crate) namespace_revision: Option<u64>,
}

impl Request<'_> {
    /// Whether it is about a built-in resource, by group, plural name and subresource.
    #[must_use]
    pub fn is(&self, group: &str, resource: &str, subresource: &str) -> bool {
        self.kind.group == group && self.kind.resource == resource && self.subresource == subresource
    }

    /// Prunes and defaults an object that a webhook or a policy has changed; returns the unknown
    /// fields. A Scale, a Binding or an Eviction is not of the resource's kind, and stays as it is.
    fn normalize(&self, object: &mut Object) -> Result<Vec<String>, String> {
        self.restore_managed_fields(object);
        let part = self.kind.subresource(self.subresource);
        if part.is_some_and(|part| part.group_version.is_some() || part.kind != self.kind.kind) {
            return Ok(Vec::new());
        }
        let conformed = self.kind.conform(object).map_err(|error| error.to_string())?;
        self.kind.strategy.default(object);
        Ok(conformed.unknown)
    }

    /// Undoes a change that has left the `managedFields` of `changed` undecodable.
    fn restore_managed_fields(&self, changed: &mut Object) {
        let Some(error) = api::managed::decoding_error(changed) else { return };
        changed.remove_at(&MANAGED_FIELDS);
        if let Some(before) = self.object.as_ref().and_then(|before| before.at(&MANAGED_FIELDS)) {
            changed.set_at(&MANAGED_FIELDS, before.clone());
        }
        warnings::add(&[format!(
            ".metadata.managedFields was in an invalid state after admission; this could be caused by an \
             outdated mutating admission controller; please fix your requests: {error}"
        )]);
    }

    /// The status for a refusal. An object that has no name yet is named by its `generateName`.
    #[must_use]
    pub fn forbidden(&self, why: &str) -> Status {
        let of_object =
            |field: &str| self.object.as_ref().map_or("", |object| object.text(&["metadata", field]));
        let names = [self.name, of_object("name"), of_object("generateName")];
        let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown");
        Status::forbidden(&self.kind.group, &self.kind.resource, name, why)
    }
}

/// A plugin.
pub trait Plugin: Send + Sync + 'static {
    /// The only resource that it acts on, if there is one. Other requests skip it.
    fn resource(&self) -> Option<&str> {
        None
    }

    /// Changes the object, or refuses the request.
    fn mutate<'a>(&'a self, _request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async { Ok(()) })
    }

    /// Whether what it made of the object stands: it is not asked again.
    fn is_last_word(&self) -> bool {
        false
    }

    /// Refuses the request, or not.
    fn validate<'a>(&'a self, _request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async { Ok(()) })
    }
}

/// The plugins, in order.
pub struct Chain {
    plugins: Vec<(Box<dyn Plugin>, PluginMetrics)>,
    charges: bool,
}

impl Chain {
    /// The chosen plugins.
    pub(crate) fn build(choice: &Choice, dependencies: &Dependencies, configuration: &Configuration) -> Self {
        Self { plugins: choice.make(dependencies, configuration), charges: choice.charges() }
    }

    /// Whether writes are charged to quotas.
    pub(crate) const fn charges(&self) -> bool {
        self.charges
    }

    /// Runs the plugins that change.
    ///
    /// # Errors
    /// The first refusal.
    pub async fn mutate(&self, request: &mut Request<'_>) -> Result<(), Status> {
        request_metrics::update(|sample| sample.is_dry_run = request.dry_run);
        self.run(Step::Mutate, request, &self.plugins).await?;
        if std::mem::take(&mut request.late.is_changed) {
            request.late.is_again = true;
            // A container that a webhook added needs its token too.
            self.run(Step::Mutate, request, &self.plugins).await?;
        }
        if std::mem::take(&mut request.late.is_changed) {
            // No webhook may forge the requester of a CertificateSigningRequest or the grant of a volume.
            self.run(Step::Mutate, request, &self.plugins[..plugins::OWN_PLUGINS]).await?;
        }
        Ok(())
    }

    /// Runs the plugins that judge.
    ///
    /// # Errors
    /// The first refusal.
    pub async fn validate(&self, request: &mut Request<'_>) -> Result<(), Status> {
        self.run(Step::Validate, request, &self.plugins).await
    }

    async fn run(
        &self,
        step: Step,
        request: &mut Request<'_>,
        plugins: &[(Box<dyn Plugin>, PluginMetrics)],
    ) -> Result<(), Status> {
        let is_reinvocation = step == Step::Mutate && request.late.is_again;
        let step_timer = Timer::start(step, request.operation);
        let mut timer = Timer::start(step, request.operation);
        let mut result = Ok(());
        for (plugin, metrics) in plugins {
            if is_reinvocation && plugin.is_last_word() {
                continue;
            }
            if plugin.resource().is_some_and(|resource| resource != request.kind.resource) {
                continue;
            }
            result =
                if step == Step::Mutate { plugin.mutate(request) } else { plugin.validate(request) }.await;
            timer = timer.record_plugin(metrics, result.is_err());
            if result.is_err() {
                break;
            }
        }
        step_timer.record_step(result.is_err());
        // Only a successful create or update has a result that carries its warnings.
        if result.is_err() || matches!(request.operation, Operation::Connect | Operation::Delete) {
            warnings::add(&request.warnings);
        }
        result
    }
}
