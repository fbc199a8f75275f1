//! RBAC denials of a Pod's ServiceAccount.

use api::types::authorization::v1::SubjectAccessReview;
use api::types::core::v1::ServiceAccount;
use api::types::rbac::v1::{ClusterRole, Role, RoleBinding};
use component_rules::typed::{at, is_true, items, text_or};
use serde_json::json;

use super::LOG;
use super::missing::link_if_missing;
use super::parse::{between, mentions, quoted};
use super::template::PodContainer;
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::snapshot::{Read, Request, Snapshot, describe_failure};

/// The cause behind a log line that reports a Forbidden error or a missing token.
pub(super) fn denial(snapshot: &Snapshot, container: &PodContainer<'_>, line: &str) -> Option<Link> {
    let PodContainer { pod, spec, template, .. } = *container;
    let account = ObjectRef::new::<ServiceAccount>(
        pod.namespace(),
        text_or(at!(pod.spec.service_account_name), "default"),
    );
    let has_token =
        items(at!(spec.volume_mounts)).any(|mount| mount.mount_path.contains("kubernetes.io/serviceaccount"));
    if !has_token && line.contains("kubernetes.io/serviceaccount/") && mentions(line, &["no such file"]) {
        let finding = Finding::failing(
            Reason::TokenNotMounted,
            format!("has no token in the Pods of {}: automountServiceAccountToken is false", template.object),
        )
        .remedy("mount the token if the program needs the Kubernetes API")
        .choice(template.patch(&json!({"automountServiceAccountToken": true})));
        return Some(template.blame(finding, &["automount"]).about(account));
    }
    // Structured logs escape the quotes. Denials of other users are ignored.
    let (line, user) =
        (line.replace('\\', ""), format!("system:serviceaccount:{}:{}", account.namespace, account.name));
    let message = line.split_once(&format!("User \"{user}\""))?.1;
    let (verb, resource, group) =
        (between(message, " cannot ", " ")?, quoted(message, "resource")?, quoted(message, "API group")?);
    let namespace = quoted(message, "in the namespace").unwrap_or_default();
    // The container chooses what it logs: only single verbs and resources are reported.
    if ![verb, resource, group, namespace]
        .concat()
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "-./".contains(character))
    {
        return None;
    }
    let near_misses = super::near_misses::grants(snapshot, &account, [verb, group, resource, namespace]);
    let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
    let name = quoted(&line, &api::status::qualified(group, resource)).unwrap_or_default();
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": {
        "user": user,
        "groups": ["system:authenticated", "system:serviceaccounts", format!("system:serviceaccounts:{}", account.namespace)],
        "resourceAttributes": {
            "verb": verb, "group": group, "resource": resource, "subresource": subresource,
            "namespace": namespace, "name": name,
        },
    }});
    let review = snapshot.document::<SubjectAccessReview>(Request::AccessReview(review.to_string()));
    if review.as_ref().is_ok_and(|review| is_true(at!(review.status.allowed))) {
        return None;
    }
    let resource = format!("{}/{subresource}", api::status::qualified(group, resource));
    let finding = forbidden(&user, verb, resource.trim_end_matches('/'), namespace).details(
        review.err().map(|status| {
            format!(
                "the denial is not confirmed: {}",
                describe_failure(&status, "create", "subjectaccessreviews")
            )
        }),
    );
    let finding = finding.details(near_misses);
    Some(with_bindings(snapshot, finding, &account, namespace).unproven(LOG).about(account))
}

/// It has no command that grants the permission: a container could log any denial.
fn forbidden(user: &str, verb: &str, resource: &str, namespace: &str) -> Finding {
    let scope = match namespace {
        "" => "at the cluster scope".to_owned(),
        _ => format!("in namespace {namespace}"),
    };
    let is_foreign = !namespace.is_empty() && user.split(':').nth(2) != Some(namespace);
    let warnings = [
        (resource == "secrets", "caution: Secrets hold the credentials of other programs"),
        (namespace.is_empty(), "caution: a permission at the cluster scope holds in every namespace"),
        (is_foreign, "caution: the Pod is in another namespace"),
    ];
    Finding::failing(Reason::Forbidden, format!("may not {verb} {resource} {scope}"))
        .details(warnings.into_iter().filter_map(|(applies, warning)| applies.then_some(warning)))
        .remedy(
            "check in the program's documentation that it needs this permission, and only then bind a role",
        )
        .inspect(kubectl!(namespace, "auth can-i --list", "--as" = user))
}

/// Describes the RoleBindings that were meant for a ServiceAccount.
fn with_bindings(snapshot: &Snapshot, mut finding: Finding, account: &ObjectRef, namespace: &str) -> Finding {
    let namespace = if namespace.is_empty() { &account.namespace } else { namespace };
    for binding in snapshot.list::<RoleBinding>(namespace).unwrap_or_default() {
        let subject = items(at!(binding.subjects))
            .find(|subject| subject.kind == "ServiceAccount" && subject.name == account.name);
        let Some(subject) = subject else { continue };
        let role = &binding.role_ref;
        let note = match text_or(at!(subject.namespace), namespace) {
            other if other != account.namespace => {
                format!(" to the ServiceAccount of that name in namespace {other}")
            }
            _ if missing_role(snapshot, binding).is_some() => ", which does not exist".to_owned(),
            _ => format!(" in namespace {namespace}"),
        };
        let role_ref = if role.kind == "Role" {
            ObjectRef::new::<Role>(namespace, &role.name)
        } else {
            ObjectRef::new::<ClusterRole>("", &role.name)
        };
        finding = finding
            .details([format!("RoleBinding {} grants {} {}{note}", binding.name(), role.kind, role.name)])
            .suspect(role_ref, &["rules"]);
    }
    finding
}

pub(super) fn role_binding(snapshot: &Snapshot, binding: &RoleBinding) -> Read<Finding> {
    // The default bindings also cover controllers that do not run.
    let is_default = binding.name().starts_with("system:");
    let accounts =
        items(at!(binding.subjects)).filter(|subject| subject.kind == "ServiceAccount" && !is_default);
    let missing = accounts.filter_map(|account| {
        link_if_missing::<ServiceAccount>(
            snapshot,
            text_or(at!(account.namespace), binding.namespace()),
            &account.name,
        )
    });
    let finding = Finding::healthy(format!("binds {} {}", binding.role_ref.kind, binding.role_ref.name));
    Ok(finding.because(missing_role(snapshot, binding)).because(missing))
}

fn missing_role(snapshot: &Snapshot, binding: &RoleBinding) -> Option<Link> {
    match &*binding.role_ref.kind {
        "Role" => link_if_missing::<Role>(snapshot, binding.namespace(), &binding.role_ref.name),
        _ => link_if_missing::<ClusterRole>(snapshot, "", &binding.role_ref.name),
    }
}
