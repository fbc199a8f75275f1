//! The behaviour of kinds without rules of their own.

use api::schema::StructId;
use api::{ErrorList, Object};
use jiff::Timestamp;
use serde_json::Value;

use super::cells::{self, Cells};
use super::rules::{self, Changed, Rules};
use super::warnings::{self, Advice};
use super::{api_services, claims, defaults, persistent_volumes};
use crate::kinds::feature_gates::drop_disabled_fields;
use crate::{Part, Strategy, metadata, tables};
use api::names;

/// Prepares an object for the store.
type Prepare = fn(&mut Object, Option<&Object>);

/// A kind that only needs what all kinds need.
pub(super) struct Generic {
    cells: Cells,
    default: Option<fn(&mut Object)>,
    /// Whether a new object has generation 1.
    starts_generation: bool,
    /// Whether a change of the spec raises the generation.
    raises_generation: bool,
    name: fn(&str, bool) -> Vec<String>,
    /// The kind's shape, where it has a status.
    status: Option<StructId>,
    /// Whether a write to the main resource cannot come to own the status.
    resets_status: bool,
    /// The metadata that a write to `/status` cannot change.
    status_keeps: &'static [&'static str],
    /// What it needs besides, with the object as it was.
    prepare: Option<Prepare>,
    /// What a write of its status needs besides.
    prepare_status: Option<fn(&mut Object, &Object)>,
    /// Rules of its own.
    validate: Option<Rules>,
    /// Rules of its own for a new object.
    validate_create: Option<Rules>,
    /// Rules of its own for a change, the new object first.
    validate_update: Option<Changed>,
    /// Advice of its own.
    advice: Option<Advice>,
    /// Fields that selectors can name.
    selectable: &'static [&'static str],
    /// What is said to whoever asks for a version that will go.
    deprecation: Option<&'static str>,
    creates_on_update: bool,
    needs_version: bool,
    orphans: bool,
}

impl Generic {
    fn new(cells: Cells) -> Self {
        Self {
            cells,
            default: None,
            starts_generation: false,
            raises_generation: false,
            name: names::dns_subdomain,
            status: None,
            resets_status: false,
            status_keeps: &[],
            prepare: None,
            prepare_status: None,
            validate: None,
            validate_create: None,
            validate_update: None,
            advice: None,
            selectable: &[],
            deprecation: None,
            creates_on_update: false,
            needs_version: false,
            orphans: false,
        }
    }
}

impl Strategy for Generic {
    fn default(&self, object: &mut Object) {
        if let Some(default) = self.default {
            default(object);
        }
    }

    fn prepare_create(&self, object: &mut Object) {
        drop_disabled_fields(object, None);
        if let Some(shape) = self.status {
            metadata::reset_status(&tables::schema(), shape, object);
            self.default(object);
        }
        if self.starts_generation {
            metadata::first_generation(object);
        }
        if let Some(prepare) = self.prepare {
            prepare(object, None);
        }
    }

    fn prepare_update(&self, part: Part<'_>, new: &mut Object, old: &Object) {
        metadata::keep_other_parts(part, new, old);
        drop_disabled_fields(new, Some(old));
        if part == Part::Status {
            metadata::keep_metadata(self.status_keeps, new, old);
        }
        if let Some(prepare) = self.prepare.filter(|_| part == Part::Main) {
            prepare(new, Some(old));
        }
        if let Some(prepare) = self.prepare_status.filter(|_| part == Part::Status) {
            prepare(new, old);
        }
        if self.raises_generation && part == Part::Main {
            metadata::raise_generation(new, old);
        }
    }

    fn reset_fields(&self, part: Part<'_>) -> &'static [&'static str] {
        match part {
            Part::Main if self.resets_status => &["status"],
            Part::Status if self.status_keeps.is_empty() => &["spec"],
            Part::Status => &["metadata", "spec"],
            Part::Main | Part::Other(_) => &[],
        }
    }

    fn validate(&self, object: &Object) -> ErrorList {
        self.validate.map_or_else(ErrorList::new, |rules| rules(object))
    }

    fn validate_create(&self, object: &Object) -> ErrorList {
        self.validate_create.map_or_else(ErrorList::new, |rules| rules(object))
    }

    fn validate_update(&self, part: Part<'_>, new: &Object, old: &Object) -> ErrorList {
        self.validate_update.map_or_else(ErrorList::new, |rules| rules(part, new, old))
    }

    fn warnings(&self, new: &Object, old: Option<&Object>) -> Vec<String> {
        self.advice.map_or_else(Vec::new, |advice| advice(new, old))
    }

    fn deprecation(&self) -> Option<&str> {
        self.deprecation
    }

    fn selectable_names(&self) -> Vec<&str> {
        self.selectable.to_vec()
    }

    fn selectable(&self, object: &Object) -> Vec<(&str, String)> {
        let value = |name: &str| match object.at(&name.split('.').collect::<Vec<_>>()) {
            Some(Value::String(text)) => text.clone(),
            Some(Value::Null) | None => String::new(),
            Some(other) => other.to_string(),
        };
        self.selectable.iter().map(|name| (*name, value(name))).collect()
    }

    fn creates_on_update(&self) -> bool {
        self.creates_on_update
    }

    fn orphans(&self) -> bool {
        self.orphans
    }

    fn updates_unconditionally(&self) -> bool {
        !self.needs_version
    }

    fn name_errors(&self, name: &str, prefix: bool) -> Vec<String> {
        (self.name)(name, prefix)
    }

    fn cells(&self, object: &Object, now: Timestamp) -> Vec<Value> {
        (self.cells)(object, now)
    }
}

/// The behaviour of a resource that has no file of its own.
pub(super) fn built_in(group: &str, resource: &str, shape: StructId) -> Generic {
    let mut kind = Generic::new(cells(group, resource));
    kind.status = tables::schema().get(shape).fields.contains_key("status").then_some(shape);
    // Upstream's storage of PodGroups has a `ResetFieldsStrategy` only for `/status`.
    kind.resets_status = kind.status.is_some() && resource != "podgroups";
    kind.status_keeps = metadata_kept_by_status(group, resource);
    kind.default = default(group, resource);
    kind.selectable = selectable(group, resource);
    // The kinds whose generation follows their spec.
    let follows_spec = matches!(
        (group, resource),
        ("", "replicationcontrollers" | "podtemplates")
            | ("apps", "statefulsets")
            | ("batch", "cronjobs")
            | ("networking.k8s.io", "ingresses" | "ingressclasses" | "networkpolicies")
            | ("policy", "poddisruptionbudgets")
            | ("flowcontrol.apiserver.k8s.io", _)
            | ("resource.k8s.io", "resourceslices" | "deviceclasses")
    ) || group == "admissionregistration.k8s.io";
    kind.starts_generation = follows_spec || resource == "priorityclasses";
    kind.raises_generation = follows_spec || resource == "csidrivers";
    if (group, resource) == ("resource.k8s.io", "resourceclaims") {
        kind.prepare_status = Some(super::devices::forget_given_back);
    }
    kind.prepare = match (group, resource) {
        ("", "persistentvolumeclaims") => Some(claims::settle_sources),
        ("", "persistentvolumes") => Some(persistent_volumes::begin),
        ("apiregistration.k8s.io", "apiservices") => Some(api_services::begin),
        _ => None,
    };
    kind.validate = rules::by_itself(group, resource);
    kind.validate_create = rules::when_new(group, resource);
    kind.validate_update = rules::when_changed(group, resource);
    kind.advice = warnings::of(group, resource);
    kind.deprecation =
        (resource == "componentstatuses").then_some("v1 ComponentStatus is deprecated in v1.19+");
    kind.orphans = (group, resource) == ("", "replicationcontrollers");
    kind.creates_on_update =
        matches!((group, resource), ("", "limitranges") | ("node.k8s.io", "runtimeclasses"));
    kind.needs_version = matches!(
        (group, resource),
        ("admissionregistration.k8s.io" | "apiregistration.k8s.io" | "node.k8s.io", _)
            | ("policy", "poddisruptionbudgets")
            | ("storagemigration.k8s.io", "storageversionmigrations")
            | ("storage.k8s.io", "csidrivers" | "csinodes" | "csistoragecapacities" | "volumeattachments")
    );
    kind.name = match (group, resource) {
        ("apiregistration.k8s.io", "apiservices") | ("policy", "poddisruptionbudgets") => names::path_segment,
        ("", "replicationcontrollers") | ("resource.k8s.io", "deviceclasses") => names::declared_subdomain,
        ("apps", "statefulsets") => names::dns_label,
        ("networking.k8s.io", "ipaddresses") => names::canonical_ip,
        _ => kind.name,
    };
    kind
}

/// The metadata that a write to `/status` takes from the old object.
fn metadata_kept_by_status(group: &str, resource: &str) -> &'static [&'static str] {
    match (group, resource) {
        ("admissionregistration.k8s.io", "validatingadmissionpolicies")
        | ("apiregistration.k8s.io", "apiservices")
        | ("networking.k8s.io", "servicecidrs")
        | ("resource.k8s.io", "resourceclaims")
        | ("scheduling.k8s.io", "podgroups")
        | ("storage.k8s.io", "volumeattachments")
        | ("storagemigration.k8s.io", "storageversionmigrations") => metadata::RESET_FOR_STATUS,
        ("flowcontrol.apiserver.k8s.io", _) => &[
            "labels",
            "annotations",
            "finalizers",
            "ownerReferences",
            "deletionTimestamp",
            "generation",
            "generateName",
            "deletionGracePeriodSeconds",
        ],
        _ => &[],
    }
}

fn default(group: &str, resource: &str) -> Option<fn(&mut Object)> {
    Some(match (group, resource) {
        ("", "podtemplates") => defaults::pod_template,
        ("", "replicationcontrollers") => defaults::replication_controller,
        ("", "persistentvolumeclaims") => defaults::persistent_volume_claim,
        ("", "persistentvolumes") => defaults::persistent_volume,
        ("", "limitranges") => defaults::limit_range,
        ("apps", "statefulsets") => defaults::stateful_set,
        ("batch", "cronjobs") => defaults::cron_job,
        ("resource.k8s.io", "resourceclaims") => super::devices::default_claim,
        ("resource.k8s.io", "resourceclaimtemplates") => super::devices::default_template,
        ("storage.k8s.io", "storageclasses") => defaults::storage_class,
        ("storage.k8s.io", "csidrivers") => defaults::csi_driver,
        ("networking.k8s.io", "ingressclasses") => defaults::ingress_class,
        ("networking.k8s.io", "networkpolicies") => defaults::network_policy,
        ("scheduling.k8s.io", "priorityclasses") => defaults::priority_class,
        (
            "admissionregistration.k8s.io",
            "mutatingwebhookconfigurations" | "validatingwebhookconfigurations",
        ) => defaults::webhooks,
        ("admissionregistration.k8s.io", "mutatingadmissionpolicies" | "validatingadmissionpolicies") => {
            defaults::admission_policy
        }
        (
            "admissionregistration.k8s.io",
            "mutatingadmissionpolicybindings" | "validatingadmissionpolicybindings",
        ) => defaults::admission_policy_binding,
        ("apiregistration.k8s.io", "apiservices") => defaults::api_service,
        ("flowcontrol.apiserver.k8s.io", "flowschemas") => super::flow_control::default_schema,
        ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations") => super::flow_control::default_level,
        _ => return None,
    })
}

/// What selectors can name besides name and namespace.
fn selectable(group: &str, resource: &str) -> &'static [&'static str] {
    match (group, resource) {
        // By these, a driver finds what it offers on its node.
        ("resource.k8s.io", "resourceslices") => &["spec.driver", "spec.nodeName"],
        ("", "replicationcontrollers") => &["status.replicas"],
        _ => &[],
    }
}

/// The rows of a resource.
fn cells(group: &str, resource: &str) -> Cells {
    match (group, resource) {
        ("", "componentstatuses") => cells::component_status,
        ("", "podtemplates") => cells::pod_template,
        ("", "replicationcontrollers") => cells::replication_controller,
        ("", "resourcequotas") => cells::resource_quota,
        ("", "persistentvolumes") => cells::persistent_volume,
        ("", "persistentvolumeclaims") => cells::persistent_volume_claim,
        ("", "limitranges") | ("storage.k8s.io", "csistoragecapacities") => cells::name_and_creation,
        ("apiregistration.k8s.io", "apiservices") => cells::api_service,
        ("apps", "controllerrevisions") => cells::controller_revision,
        ("apps", "statefulsets") => cells::stateful_set,
        ("batch", "cronjobs") => cells::cron_job,
        ("certificates.k8s.io", "certificatesigningrequests") => cells::certificate_signing_request,
        ("metrics.k8s.io", _) => cells::metrics,
        ("networking.k8s.io", "ingressclasses") => cells::ingress_class,
        ("networking.k8s.io", "ingresses") => cells::ingress,
        ("networking.k8s.io", "ipaddresses") => cells::ip_address,
        ("networking.k8s.io", "networkpolicies") => cells::network_policy,
        ("networking.k8s.io", "servicecidrs") => cells::service_cidr,
        ("policy", "poddisruptionbudgets") => cells::disruption_budget,
        ("storage.k8s.io", "csidrivers") => cells::csi_driver,
        ("storage.k8s.io", "csinodes") => cells::csi_node,
        ("storage.k8s.io", "storageclasses") => cells::storage_class,
        ("storage.k8s.io", "volumeattachments") => cells::volume_attachment,
        ("storage.k8s.io", "volumeattributesclasses") => cells::attributes_class,
        ("admissionregistration.k8s.io", "mutatingadmissionpolicies") => cells::mutating_policy,
        ("admissionregistration.k8s.io", "validatingadmissionpolicies") => cells::validating_policy,
        (
            "admissionregistration.k8s.io",
            "mutatingadmissionpolicybindings" | "validatingadmissionpolicybindings",
        ) => cells::policy_binding,
        ("admissionregistration.k8s.io", _) => cells::webhooks,
        ("scheduling.k8s.io", "priorityclasses") => cells::priority_class,
        ("node.k8s.io", "runtimeclasses") => cells::runtime_class,
        ("resource.k8s.io", "resourceclaims") => cells::resource_claim,
        ("resource.k8s.io", "resourceslices") => cells::resource_slice,
        ("flowcontrol.apiserver.k8s.io", "flowschemas") => cells::flow_schema,
        ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations") => cells::priority_level,
        _ => cells::name_and_age,
    }
}
