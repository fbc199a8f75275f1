//! Objects that admission control rejects, and webhooks that cannot be called.

use std::collections::BTreeMap;

use api::Quantity;
use api::pod_resources::parse_list;
use api::types::admissionregistration::v1::{
    MutatingWebhookConfiguration, ValidatingWebhookConfiguration, WebhookClientConfig,
};
use api::types::core::v1::{LimitRange, Namespace, PodSpec, ResourceQuota, Service, ServiceAccount};
use api::types::scheduling::v1::PriorityClass;
use component_rules::typed::{at, items};
use serde_json::json;

use super::missing::link_if_missing;
use super::parse::{between, mentions, quoted};
use super::template::Template;
use super::{MAX_LINKS, service};
use crate::command::{Script, kubectl};
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{Read, Snapshot};

/// Explains a controller's failure to create `absent` more objects.
pub(super) fn rejection(
    snapshot: &Snapshot,
    template: &Template,
    spec: Option<&PodSpec>,
    message: &str,
    absent: i64,
) -> Finding {
    let namespace = &*template.object.namespace;
    let error = message.split_once("is forbidden: ").map_or(message, |(_, error)| error);
    let finding =
        Finding::failing(Reason::FailedCreate, format!("cannot create Pods (FailedCreate): {error}"));
    let defaults = resource_defaults(snapshot, namespace, error);
    let finding = finding.details(&defaults);
    let set_resources = kubectl!(namespace, "set resources", template.object);
    let finding = if let Some(name) = between(error, "exceeded quota: ", ",") {
        match exceeded_quota(snapshot, namespace, name, error, absent) {
            Ok(None) => {
                Finding::progressing(format!("waits for a retry: ResourceQuota {name} has room again"))
            }
            cause => {
                finding.remedy("raise the ResourceQuota, or lower the usage").because(cause.ok().flatten())
            }
        }
    } else if error.contains("must specify") {
        finding
            .remedy("set the resources that the ResourceQuota counts, or add a LimitRange with defaults")
            .choice(
                required_resources(error)
                    .fold(set_resources, |script, (flag, value)| script.flag(flag, &value)),
            )
    } else if let Some((resource, bound)) = error.split_once(" usage per Container is ") {
        let value = format!(
            "{}={}",
            resource.rsplit(' ').next().unwrap_or_default(),
            bound.split([',', ' ']).next().unwrap_or_default().trim_end_matches('.')
        );
        finding
            .remedy("keep the resources within the namespace's LimitRange")
            .choice(set_resources.flag("--requests", &value).flag("--limits", &value))
            .inspect(kubectl!(namespace, "describe limitrange"))
    } else if error.contains("must be less than or equal to") && !defaults.is_empty() {
        finding.remedy("the request exceeds the LimitRange's default limit: set a limit, or request less")
    } else if error.contains("violates PodSecurity") {
        pod_security(finding, template, spec, error)
    } else if let Some(name) = quoted(error, "failed calling webhook") {
        finding
            .remedy("check the webhook's server and caBundle")
            .because(failed_webhook(snapshot, name, error))
    } else if let Some(name) = quoted(error, "serviceaccount") {
        let is_created = snapshot
            .names::<ServiceAccount>(namespace)
            .is_ok_and(|names| name == "default" || names.contains(&name));
        finding
            .because(link_if_missing::<ServiceAccount>(snapshot, namespace, name).filter(|_| !is_created))
            .once_overdue(!is_created)
    } else if let Some(name) = between(error, "no PriorityClass with name ", " ") {
        finding.because(link_if_missing::<PriorityClass>(snapshot, "", name))
    } else if quoted(error, "RuntimeClass").is_some() {
        finding
            .remedy("create the RuntimeClass, or use the default runtime")
            .choice(template.patch(&json!({"runtimeClassName": null})))
    } else if let Some(policy) = between(error, "ValidatingAdmissionPolicy '", "'") {
        finding.remedy("change the Pod template as the policy demands").inspect(kubectl!(
            "",
            "get -o yaml validatingadmissionpolicy",
            policy
        ))
    } else if error.contains(&component_rules::undo_keys::reservation_name(namespace)) {
        finding.remedy("let the undo of its claim finish, or run it again")
    } else if error.contains("being terminated") {
        Finding::progressing("is in a Namespace that is being deleted")
    } else {
        finding.remedy("change the Pod template as the error demands").choice(kubectl!(
            namespace,
            "edit",
            template.object
        ))
    };
    template.blame(finding, &["template"])
}

/// Lines about the values that LimitRanges add to a Pod, if the error is about resources.
fn resource_defaults(snapshot: &Snapshot, namespace: &str, error: &str) -> Vec<String> {
    let mut lines = Vec::new();
    if !mentions(error, &["cpu", "memory", "ephemeral-storage"]) {
        return lines;
    }
    for range in snapshot.list::<LimitRange>(namespace).unwrap_or_default() {
        for item in items(at!(range.spec.limits)) {
            for (kind, values) in [("limit", at!(item.default)), ("request", at!(item.default_request))] {
                let values = parse_list(values).into_iter().filter(|(name, _)| error.contains(name.as_str()));
                lines.extend(values.map(|(name, value)| {
                    format!(
                        "LimitRange {} gives a {name} {kind} of {value} to containers that set none",
                        range.name()
                    )
                }));
            }
        }
    }
    lines.truncate(MAX_LINKS);
    lines
}

/// The flags of `kubectl set resources` for the values that a ResourceQuota demands.
fn required_resources(error: &str) -> impl Iterator<Item = (&'static str, String)> {
    [("--requests", "requests"), ("--limits", "limits")].into_iter().filter_map(move |(flag, kind)| {
        let is_required = |resource: &&str| {
            error.contains(&format!("{kind}.{resource}"))
                || (kind == "requests" && error.contains(&format!(" {resource} for")))
        };
        let values: Vec<_> = ["cpu", "memory"]
            .into_iter()
            .filter(is_required)
            .map(|resource| format!("{resource}=<{resource}>"))
            .collect();
        (!values.is_empty()).then(|| (flag, values.join(",")))
    })
}

/// `None` if the request would be admitted now.
fn exceeded_quota(
    snapshot: &Snapshot,
    namespace: &str,
    name: &str,
    error: &str,
    absent: i64,
) -> Read<Option<Link>> {
    let Some(quota) = snapshot.get::<ResourceQuota>(namespace, name)? else { return Ok(None) };
    let (hard, used) = (parse_list(at!(quota.spec.hard)), parse_list(at!(quota.status.used)));
    let (mut raised, mut usage) = (BTreeMap::new(), Vec::new());
    for (resource, each) in between(error, "requested: ", ", used")
        .unwrap_or_default()
        .split(',')
        .filter_map(|pair| pair.split_once('='))
    {
        let (Ok(each), Some(&hard)) = (each.parse::<Quantity>(), hard.get(resource)) else { continue };
        let used = used.get(resource).copied().unwrap_or(Quantity::ZERO);
        if used + each > hard {
            let needed = match each.is_whole() && each.format() == Quantity::from_bytes(1).format() {
                true => Quantity::from_bytes(each.units().saturating_mul(absent)),
                false => Quantity::from_millis(each.millis().saturating_mul(absent)),
            };
            raised.insert(resource, (needed + used).to_string());
            usage.push(format!("{resource}: {used} of {hard} used"));
        }
    }
    let finding = Finding::failing(Reason::ExceededQuota, format!("has no room for {}", usage.join(", ")))
        .remedy("raise the quota, or lower the usage in the namespace")
        .choice(Script::patch(&quota.reference(), &json!({"spec": {"hard": raised}})).granting())
        .suspect(quota.reference(), &["spec"]);
    Ok((!usage.is_empty()).then(|| finding.about(quota.reference())))
}

fn pod_security(finding: Finding, template: &Template, spec: Option<&PodSpec>, error: &str) -> Finding {
    let namespace = ObjectRef::new::<Namespace>("", &template.object.namespace);
    let needs_host = mentions(
        error,
        &[
            "privileged (",
            "host namespaces",
            "hostpath",
            "hostport",
            "non-default capabilities",
            "must not include",
            "podsecurity \"baseline",
        ],
    );
    let level = if needs_host { "privileged" } else { "baseline" };
    let relax =
        kubectl!("", "label --overwrite", namespace, format!("pod-security.kubernetes.io/enforce={level}"));
    let user = at!(spec.security_context.run_as_user).filter(|user| **user != 0).unwrap_or(&65534);
    let context =
        json!({"runAsNonRoot": true, "runAsUser": user, "seccompProfile": {"type": "RuntimeDefault"}});
    let mut patch = json!({"securityContext": context});
    let restricted = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}});
    for (field, list) in [("containers", at!(spec.containers)), ("initContainers", at!(spec.init_containers))]
    {
        if let Some(list) = list {
            patch[field] = list
                .iter()
                .map(|container| json!({"name": container.name, "securityContext": restricted}))
                .collect();
        }
    }
    finding
        .remedy("change the listed fields, or lower the Namespace's Pod Security level")
        .choice(template.patch(&patch).filter(|_| !needs_host))
        .choice(relax.granting())
        .suspect(namespace, &["pod-security"])
}

/// The fields that mutating and validating webhooks share.
struct Webhook<'a> {
    configuration: ObjectRef,
    name: &'a str,
    client: &'a WebhookClientConfig,
}

/// The webhooks of a configuration whose failure rejects requests.
macro_rules! blocking_webhooks {
    ($configuration:ident) => {
        items(at!($configuration.webhooks))
            .filter(|hook| hook.failure_policy.as_deref() != Some("Ignore"))
            .map(|hook| Webhook {
                configuration: $configuration.reference(),
                name: &hook.name,
                client: &hook.client_config,
            })
    };
}

pub(super) fn validating_webhooks(
    snapshot: &Snapshot,
    configuration: &ValidatingWebhookConfiguration,
) -> Read<Finding> {
    Ok(webhooks(snapshot, blocking_webhooks!(configuration)))
}

pub(super) fn mutating_webhooks(
    snapshot: &Snapshot,
    configuration: &MutatingWebhookConfiguration,
) -> Read<Finding> {
    Ok(webhooks(snapshot, blocking_webhooks!(configuration)))
}

fn webhooks<'a>(snapshot: &Snapshot, mut hooks: impl Iterator<Item = Webhook<'a>>) -> Finding {
    hooks
        .find_map(|hook| hook.without_backend(snapshot))
        .unwrap_or_else(|| Finding::healthy("has no blocking webhook whose Service lacks endpoints"))
}

fn failed_webhook(snapshot: &Snapshot, name: &str, error: &str) -> Option<Link> {
    let validating = snapshot
        .list::<ValidatingWebhookConfiguration>("")
        .unwrap_or_default()
        .into_iter()
        .flat_map(|list| blocking_webhooks!(list));
    let mutating = snapshot
        .list::<MutatingWebhookConfiguration>("")
        .unwrap_or_default()
        .into_iter()
        .flat_map(|list| blocking_webhooks!(list));
    let hook = validating.chain(mutating).find(|hook| hook.name == name)?;
    let cause = if mentions(error, &["x509", "certificate"]) {
        "its certificate does not match caBundle or its host name"
    } else {
        "its server does not answer"
    };
    let reported = || hook.failure(cause).choice(hook.ignore().granting());
    Some(hook.without_backend(snapshot).unwrap_or_else(reported).about(hook.configuration))
}

impl Webhook<'_> {
    fn without_backend(&self, snapshot: &Snapshot) -> Option<Finding> {
        let target = self.client.service.as_ref()?;
        let name = format!("Service {}/{}", target.namespace, target.name);
        let Some(service) = snapshot.get::<Service>(&target.namespace, &target.name).ok()? else {
            let finding = self
                .failure(&format!("{name} does not exist"))
                .choice(self.ignore())
                .choice(Script::delete(&self.configuration));
            return Some(finding.suspect(ObjectRef::new::<Service>(&target.namespace, &target.name), &[]));
        };
        let is_down = at!(service.spec.external_name).is_none()
            && service::ready_endpoints(snapshot, service).ok()?.is_empty();
        is_down.then(|| {
            self.failure(&format!("{name} has no ready endpoints"))
                .choice(self.ignore())
                .because([service::needed(snapshot, service)])
        })
    }

    fn failure(&self, cause: &str) -> Finding {
        Finding::failing(
            Reason::WebhookUnavailable,
            format!("rejects requests, because webhook {} cannot be called: {cause}", self.name),
        )
        .remedy("restore the webhook's server, or admit requests without its checks")
        .suspect(self.configuration.clone(), &["webhooks"])
    }

    fn ignore(&self) -> Script {
        Script::patch(
            &self.configuration,
            &json!({"webhooks": [{"name": self.name, "failurePolicy": "Ignore"}]}),
        )
    }
}
