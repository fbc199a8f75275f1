//! The plugins by upstream's names, in upstream's order, and which of them run.

use std::collections::HashSet;
use std::sync::Arc;

use api::Status;
use futures::future::BoxFuture;

use super::always_deny::AlwaysDeny;
use super::always_pull_images::AlwaysPullImages;
use super::anti_affinity::LimitPodHardAntiAffinityTopology;
use super::certificates::{
    CertificateApproval, CertificateSigning, CertificateSubjectRestriction, Requester,
};
use super::claim_resize::PersistentVolumeClaimResize;
use super::configuration::Configuration;
use super::declared_features::NodeDeclaredFeatureValidator;
use super::default_classes::DefaultClass;
use super::deny_external_ips::DenyServiceExternalIps;
use super::dependencies::Dependencies;
use super::device_admin_access::DeviceAdminAccess;
use super::event_rate_limit::EventRateLimit;
use super::extended_tolerations::ExtendedResourceToleration;
use super::image_policy::ImagePolicyWebhook;
use super::limit_ranger::LimitRanger;
use super::metrics::PluginMetrics;
use super::namespace_auto_provision::NamespaceAutoProvision;
use super::namespace_exists::NamespaceExists;
use super::namespace_lifecycle::NamespaceLifecycle;
use super::node_restriction::NodeRestriction;
use super::owner_references::OwnerReferences;
use super::pod_group_workload::PodGroupWorkloadExists;
use super::pod_node_selector::PodNodeSelector;
use super::pod_resize::PodResizeValidator;
use super::pod_security::PodSecurity;
use super::pod_tolerations::PodTolerationRestriction;
use super::pod_topology_labels::PodTopologyLabels;
use super::policy::{MutatingPolicies, ValidatingPolicies};
use super::priority::Priority;
use super::reserved::ReservedNames;
use super::runtime_class::RuntimeClass;
use super::service_account::ServiceAccount;
use super::storage_protection::StorageObjectInUseProtection;
use super::taint_nodes::TaintNodesByCondition;
use super::volume_restore::VolumeRestore;
use super::webhook::Webhooks;
use super::{Plugin, Request};

/// What is behind a name.
#[derive(Clone, Copy)]
enum Behind {
    Plugin(fn(&Dependencies) -> Box<dyn Plugin>),
    /// A plugin that reads the AdmissionConfiguration.
    Configured(fn(&Dependencies, &Configuration) -> Box<dyn Plugin>),
    /// The registry does it, in the transaction of the write.
    Registry,
    /// Does nothing upstream either, or not unless features are on that are off by default.
    Gated,
}

use Behind::{Gated, Registry};

/// The number of Corten's own plugins, which always run and come first in the chain.
pub(super) const OWN_PLUGINS: usize = 4;
const QUOTA: &str = "ResourceQuota";
const IMAGE_POLICY: &str = "ImagePolicyWebhook";

/// Name, whether it runs unless it is turned off, and what it is.
const ALL: [(&str, bool, Behind); 41] = [
    ("AlwaysAdmit", false, Gated),
    (
        "NamespaceAutoProvision",
        false,
        Behind::Plugin(|dependencies| {
            Box::new(NamespaceAutoProvision::new(dependencies.cache(), Arc::clone(&dependencies.namespaces)))
        }),
    ),
    (
        "NamespaceLifecycle",
        true,
        Behind::Plugin(|dependencies| Box::new(NamespaceLifecycle::new(dependencies.cache()))),
    ),
    (
        "NamespaceExists",
        false,
        Behind::Plugin(|dependencies| Box::new(NamespaceExists::new(dependencies.cache()))),
    ),
    (
        "LimitPodHardAntiAffinityTopology",
        false,
        Behind::Plugin(|_| Box::new(LimitPodHardAntiAffinityTopology)),
    ),
    ("LimitRanger", true, Behind::Plugin(|dependencies| Box::new(LimitRanger::new(dependencies.cache())))),
    (
        "ServiceAccount",
        true,
        Behind::Plugin(|dependencies| Box::new(ServiceAccount::new(dependencies.cache()))),
    ),
    // Upstream leaves it to the installer to turn it on beside the Node
    // authorizer; here that authorizer is always on.
    (
        "NodeRestriction",
        true,
        Behind::Plugin(|dependencies| {
            Box::new(NodeRestriction::new(dependencies.cache(), dependencies.authorizer()))
        }),
    ),
    ("TaintNodesByCondition", true, Behind::Plugin(|_| Box::new(TaintNodesByCondition))),
    ("AlwaysPullImages", false, Behind::Plugin(|_| Box::new(AlwaysPullImages))),
    (
        IMAGE_POLICY,
        false,
        Behind::Configured(|_, configuration| {
            Box::new(ImagePolicyWebhook::new(configuration.image_policy.clone()))
        }),
    ),
    (
        "PodSecurity",
        true,
        Behind::Configured(|dependencies, configuration| {
            Box::new(PodSecurity::new(dependencies.cache(), configuration.pod_security.clone()))
        }),
    ),
    (
        "PodNodeSelector",
        false,
        Behind::Configured(|dependencies, configuration| {
            Box::new(PodNodeSelector::new(dependencies.cache(), configuration.node_selectors.clone()))
        }),
    ),
    ("Priority", true, Behind::Plugin(|dependencies| Box::new(Priority::new(dependencies.cache())))),
    (
        "DefaultTolerationSeconds",
        true,
        Behind::Configured(|_, configuration| Box::new(configuration.default_tolerations)),
    ),
    (
        "PodTolerationRestriction",
        false,
        Behind::Configured(|dependencies, configuration| {
            Box::new(PodTolerationRestriction::new(dependencies.cache(), configuration.tolerations.clone()))
        }),
    ),
    (
        "EventRateLimit",
        false,
        Behind::Configured(|_, configuration| Box::new(EventRateLimit::new(&configuration.event_limits))),
    ),
    ("ExtendedResourceToleration", false, Behind::Plugin(|_| Box::new(ExtendedResourceToleration))),
    (
        "DefaultStorageClass",
        true,
        Behind::Plugin(|dependencies| Box::new(DefaultClass::of_storage(dependencies.cache()))),
    ),
    ("StorageObjectInUseProtection", true, Behind::Plugin(|_| Box::new(StorageObjectInUseProtection))),
    ("PodGroupProtection", true, Gated),
    (
        "OwnerReferencesPermissionEnforcement",
        false,
        Behind::Plugin(|dependencies| {
            Box::new(OwnerReferences::new(dependencies.authorizer(), Arc::clone(&dependencies.kinds)))
        }),
    ),
    (
        "PersistentVolumeClaimResize",
        true,
        Behind::Plugin(|dependencies| Box::new(PersistentVolumeClaimResize::new(dependencies.cache()))),
    ),
    ("RuntimeClass", true, Behind::Plugin(|dependencies| Box::new(RuntimeClass::new(dependencies.cache())))),
    (
        "CertificateApproval",
        true,
        Behind::Plugin(|dependencies| Box::new(CertificateApproval::new(dependencies.authorizer()))),
    ),
    (
        "CertificateSigning",
        true,
        Behind::Plugin(|dependencies| Box::new(CertificateSigning::new(dependencies.authorizer()))),
    ),
    ("ClusterTrustBundleAttest", true, Gated),
    ("CertificateSubjectRestriction", true, Behind::Plugin(|_| Box::new(CertificateSubjectRestriction))),
    (
        "DefaultIngressClass",
        true,
        Behind::Plugin(|dependencies| Box::new(DefaultClass::of_ingress(dependencies.cache()))),
    ),
    ("DenyServiceExternalIPs", false, Behind::Plugin(|_| Box::new(DenyServiceExternalIps))),
    (
        "PodTopologyLabels",
        true,
        Behind::Plugin(|dependencies| Box::new(PodTopologyLabels::new(dependencies.cache()))),
    ),
    (
        "PodGroupWorkloadExists",
        true,
        Behind::Plugin(|dependencies| Box::new(PodGroupWorkloadExists::new(dependencies.cache()))),
    ),
    (
        "NodeDeclaredFeatureValidator",
        true,
        Behind::Plugin(|dependencies| Box::new(NodeDeclaredFeatureValidator::new(dependencies.cache()))),
    ),
    ("JobValidation", true, Gated),
    (
        "PodResizeValidator",
        true,
        Behind::Plugin(|dependencies| Box::new(PodResizeValidator::new(dependencies.cache()))),
    ),
    // These see what the others made of the object.
    (
        "MutatingAdmissionPolicy",
        true,
        Behind::Plugin(|dependencies| Box::new(MutatingPolicies::new(dependencies))),
    ),
    (
        "MutatingAdmissionWebhook",
        true,
        Behind::Configured(|dependencies, configuration| {
            Box::new(Changing(Webhooks::new(dependencies, &configuration.mutating_webhooks)))
        }),
    ),
    (
        "ValidatingAdmissionPolicy",
        true,
        Behind::Plugin(|dependencies| Box::new(ValidatingPolicies::new(dependencies))),
    ),
    (
        "ValidatingAdmissionWebhook",
        true,
        Behind::Configured(|dependencies, configuration| {
            Box::new(Judging(Webhooks::new(dependencies, &configuration.validating_webhooks)))
        }),
    ),
    (QUOTA, true, Registry),
    ("AlwaysDeny", false, Behind::Plugin(|_| Box::new(AlwaysDeny))),
];

/// A choice of plugins that cannot be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChoiceError {
    /// A name that upstream does not have.
    #[error("--{flag}: there is no admission plugin {name:?}")]
    Unknown {
        /// The flag.
        flag: &'static str,
        /// The name.
        name: String,
    },
    /// A plugin that works only with a configuration.
    #[error("the admission plugin {0:?} needs an entry in --admission-control-config-file")]
    Untold(&'static str),
    /// Turned on and off.
    #[error("the admission plugin {0:?} is both enabled and disabled")]
    Both(String),
}

/// The plugins that run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice(HashSet<&'static str>);

impl Choice {
    /// What runs by itself, with some more and without some.
    ///
    /// # Errors
    /// Names that are none, or that cannot be turned on.
    pub fn new(enabled: &[String], disabled: &[String]) -> Result<Self, ChoiceError> {
        let lists = [("enable-admission-plugins", enabled), ("disable-admission-plugins", disabled)];
        for (flag, names) in lists {
            if let Some(name) = names.iter().find(|name| !ALL.iter().any(|(known, ..)| known == *name)) {
                return Err(ChoiceError::Unknown { flag, name: name.clone() });
            }
        }
        if let Some(name) = enabled.iter().find(|name| disabled.contains(name)) {
            return Err(ChoiceError::Both(name.clone()));
        }
        let is_in = |list: &[String], name: &str| list.iter().any(|one| one == name);
        let runs = ALL
            .iter()
            .filter(|(name, by_itself, _)| (*by_itself || is_in(enabled, name)) && !is_in(disabled, name));
        Ok(Self(runs.map(|(name, _, _)| *name).collect()))
    }

    /// Whether every chosen plugin knows what it has to.
    ///
    /// # Errors
    /// The plugin that lacks its configuration.
    pub fn suits(&self, configuration: &Configuration) -> Result<(), ChoiceError> {
        let is_untold = self.0.contains(IMAGE_POLICY) && configuration.image_policy.is_none();
        if is_untold { Err(ChoiceError::Untold(IMAGE_POLICY)) } else { Ok(()) }
    }

    /// Whether writes are charged to quotas.
    pub(super) fn charges(&self) -> bool {
        self.0.contains(QUOTA)
    }

    /// The plugins, in their order.
    pub(super) fn make(
        &self,
        dependencies: &Dependencies,
        configuration: &Configuration,
    ) -> Vec<(Box<dyn Plugin>, PluginMetrics)> {
        let chosen = ALL.iter().filter(|(name, _, _)| self.0.contains(name));
        let made = chosen.filter_map(|(name, _, behind)| match behind {
            Behind::Plugin(make) => Some((make(dependencies), PluginMetrics::new(name))),
            Behind::Configured(make) => Some((make(dependencies, configuration), PluginMetrics::new(name))),
            Registry | Gated => None,
        });
        let always: [Box<dyn Plugin>; OWN_PLUGINS] = [
            Box::new(ReservedNames::new(dependencies.cache(), dependencies.authorizer())),
            Box::new(Requester),
            Box::new(DeviceAdminAccess::new(dependencies.cache())),
            Box::new(VolumeRestore::new(dependencies.cache(), dependencies.authorizer())),
        ];
        always
            .into_iter()
            .zip(
                ["ReservedNames", "CertificateRequester", "DeviceAdminAccess", "VolumeRestore"]
                    .map(PluginMetrics::new),
            )
            .chain(made)
            .collect()
    }
}

/// The webhooks that change.
struct Changing(Webhooks);

/// The webhooks that judge.
struct Judging(Webhooks);

impl Plugin for Changing {
    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        self.0.mutate(request)
    }
}

impl Plugin for Judging {
    fn validate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        self.0.validate(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_chosen() {
        let names = |list: &[&str]| list.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let runs = |enabled: &[&str], disabled: &[&str], name: &str| {
            Choice::new(&names(enabled), &names(disabled)).map(|choice| choice.0.contains(name))
        };
        assert_eq!(runs(&[], &[], "NodeRestriction"), Ok(true));
        assert_eq!(runs(&["NodeRestriction"], &[], "NodeRestriction"), Ok(true));
        assert_eq!(runs(&[], &["PodSecurity"], "PodSecurity"), Ok(false));
        assert_eq!(runs(&[], &[], "ExtendedResourceToleration"), Ok(false));
        let extended = "ExtendedResourceToleration";
        assert_eq!(runs(&[extended], &[], extended), Ok(true));
        assert_eq!(runs(&[], &["AlwaysPullImages"], "AlwaysPullImages"), Ok(false));
        let told = |enabled: &[&str], disabled: &[&str]| {
            Choice::new(&names(enabled), &names(disabled)).expect_err("an error").to_string()
        };
        assert_eq!(
            told(&["Wrong"], &[]),
            "--enable-admission-plugins: there is no admission plugin \"Wrong\""
        );
        assert_eq!(
            told(&[], &["Wrong"]),
            "--disable-admission-plugins: there is no admission plugin \"Wrong\""
        );
        assert_eq!(
            told(&["Priority"], &["Priority"]),
            "the admission plugin \"Priority\" is both enabled and disabled"
        );
        let judged = Choice::new(&names(&[IMAGE_POLICY]), &[]).expect("a choice");
        assert_eq!(judged.suits(&Configuration::default()), Err(ChoiceError::Untold(IMAGE_POLICY)));
        assert!(!Choice::new(&[], &names(&[QUOTA])).expect("a choice").charges());
    }
}
