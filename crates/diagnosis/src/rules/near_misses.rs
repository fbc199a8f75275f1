//! Objects that almost satisfy a reference or a request: of another kind, namespace, verb or API group.

use api::types::rbac::v1::{ClusterRole, PolicyRule, Role, RoleBinding};
use component_rules::typed::{at, is_empty, items};

use super::MAX_LINKS;
use crate::finding::Finding;
use crate::object_ref::{Kind as _, ObjectRef, rest_path};
use crate::report::abridged;
use crate::snapshot::{Request, Response, Snapshot};

/// Adds the objects that have the name of a missing one, but another kind or namespace.
pub(super) fn namesakes<K: api::Resource>(
    snapshot: &Snapshot,
    namespace: &str,
    name: &str,
    finding: Finding,
) -> Finding {
    if !api::names::subdomain(name).is_empty() {
        return finding;
    }
    let twin = match K::KIND {
        "ConfigMap" => Some(("Secret", "secrets", namespace, "secretRef, secretKeyRef or a secret volume")),
        "Secret" => Some((
            "ConfigMap",
            "configmaps",
            namespace,
            "configMapRef, configMapKeyRef or a configMap volume",
        )),
        "Role" => Some(("ClusterRole", "clusterroles", "", "roleRef.kind")),
        _ => None,
    };
    if let Some((kind, resource, scope, fields)) = twin
        && namespaces(snapshot, K::API_VERSION, resource, scope, name).contains(&scope)
    {
        return finding
            .details([format!("{name} exists, but it is a {kind}, not a {}", K::KIND)])
            .record(|evidence| evidence.exists_as_other_kind = true)
            .remedy(format!("refer to it as a {kind}, with {fields}"));
    }
    if !matches!(K::KIND, "ConfigMap" | "Secret" | "ServiceAccount" | "PersistentVolumeClaim" | "Role") {
        return finding;
    }
    let mut others = namespaces(snapshot, K::API_VERSION, K::URL_PATH_SEGMENT, "", name);
    others.retain(|other| *other != namespace);
    finding.details((!others.is_empty()).then(|| {
        format!(
            "a {} of that name exists in namespace {}, but a reference does not cross namespaces",
            K::KIND,
            abridged(&others)
        )
    }))
}

/// The namespaces of the objects with a name. Only metadata is read, and a refusal is no gap.
fn namespaces<'a>(
    snapshot: &'a Snapshot,
    version: &str,
    resource: &str,
    scope: &str,
    name: &str,
) -> Vec<&'a str> {
    let path = rest_path(version, scope, resource, "");
    let request = Request::MetadataList(format!("{path}?fieldSelector=metadata.name%3D{name}"));
    match snapshot.responses.get(&request) {
        Some(Ok(Response::Objects(list))) => {
            let named = list.in_namespace("").iter().filter(|entry| entry.metadata.name == name);
            named.map(|entry| entry.metadata.namespace.as_str()).collect()
        }
        Some(_) => Vec::new(),
        None => {
            snapshot.misses.borrow_mut().push(request);
            Vec::new()
        }
    }
}

/// Says how the roles that are bound in a ServiceAccount's namespace miss a denied request.
pub(super) fn grants(snapshot: &Snapshot, account: &ObjectRef, request: [&str; 4]) -> Vec<String> {
    let [verb, group, resource, namespace] = request;
    let bindings = snapshot.list::<RoleBinding>(&account.namespace).unwrap_or_default();
    let notes = bindings.into_iter().take(4 * MAX_LINKS).filter_map(|binding| {
        let role = &binding.role_ref;
        let rules = match &*role.kind {
            "Role" => snapshot.get::<Role>(&account.namespace, &role.name).ok()??.rules.as_ref(),
            _ => snapshot.get::<ClusterRole>("", &role.name).ok()??.rules.as_ref(),
        };
        let flaws: Vec<Option<String>> =
            items(rules).filter_map(|rule| miss(rule, verb, group, resource)).collect();
        let flaw = flaws.into_iter().min()?;
        let subjects = items(at!(binding.subjects));
        let is_bound = subjects.clone().any(|own| own.kind == "ServiceAccount" && own.name == account.name);
        let role = format!("{} {}", role.kind, role.name);
        match flaw {
            Some(flaw) => is_bound.then(|| format!("{role} {flaw}")),
            None if !is_bound => Some(format!(
                "{role} allows it, but RoleBinding {} is for {}, and the Pod runs as ServiceAccount {}",
                binding.name(),
                abridged(subjects.map(|own| format!("{} {}", own.kind, own.name))),
                account.name
            )),
            None => (namespace != account.namespace).then(|| {
                format!("{role} allows it, but a RoleBinding holds only in namespace {}", account.namespace)
            }),
        }
    });
    notes.take(MAX_LINKS).collect()
}

/// `None` for a rule about other resources; otherwise what keeps it from allowing the request.
fn miss(rule: &PolicyRule, verb: &str, group: &str, resource: &str) -> Option<Option<String>> {
    let has = |list: Option<&Vec<String>>, wanted: &str| items(list).any(|own| own == wanted || own == "*");
    if !has(at!(rule.resources), resource) {
        let parent = resource.split('/').next().unwrap_or_default();
        let similar = items(at!(rule.resources))
            .find(|own| own.trim_end_matches('s').eq_ignore_ascii_case(parent.trim_end_matches('s')))?;
        return Some(Some(format!("names the resource {similar}, not {resource}")));
    }
    Some(if !has(at!(rule.api_groups), group) {
        let groups = abridged(items(at!(rule.api_groups)).map(|own| format!("{own:?}")));
        Some(format!("names {resource} in apiGroups {groups}, but they are in {group:?}"))
    } else if !has(at!(rule.verbs), verb) {
        Some(format!("allows {} on {resource}, but not {verb}", abridged(&rule.verbs)))
    } else if !is_empty(at!(rule.resource_names)) {
        Some(format!("allows it only for the resourceNames {}", abridged(items(at!(rule.resource_names)))))
    } else {
        None
    })
}
