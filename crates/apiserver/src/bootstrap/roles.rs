//! The roles and bindings that every cluster has, from `roles.yaml`.
//!
//! What is missing in a role or binding is added at each start, and retired rules are removed; what
//! somebody added stays. An annotation says that a role is looked after by hand.

use std::collections::BTreeMap;

use anyhow::Context as _;
use api::{Object, Reason};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::{create, name_of};
use crate::registry::{DeleteOptions, UpdateOptions};
use crate::request::{Address, Caller};
use crate::service::ApiService;

const ROLES: &str = include_str!("roles.yaml");
const CONTROLLER_ROLES: &str = include_str!("controller-roles.yaml");
const CONTROLLER_MANAGER: &str = "system:kube-controller-manager";
const LEGACY: &str = "corten:legacy-controller-manager";
const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const RBAC: &str = "rbac.authorization.k8s.io";

/// Makes the roles and bindings that are missing, and completes the others.
pub(super) async fn ensure(api_service: &ApiService) -> anyhow::Result<()> {
    let mut file = declarations()?;
    api_service.registry().cache().refreshed().await.context("cannot read the stored roles")?;
    if has_legacy_rules(api_service, &file) {
        // The controller manager of a control plane that is not upgraded yet may be the leader.
        file[LEGACY]["subjects"] = file[CONTROLLER_MANAGER]["subjects"].clone();
    }
    let retired = |object: &Value| {
        file[name_of(object)]["retired"].as_array().into_iter().flatten().map(rule).collect::<Vec<_>>()
    };
    inherit_public_binding(api_service).await?;
    // Rules are taken away only after their replacements exist.
    let (shrinking, others): (Vec<Value>, Vec<Value>) =
        objects(&file).into_iter().partition(|object| !retired(object).is_empty());
    for objects in [others, shrinking] {
        // Concurrent writes share one disk sync.
        try_join_all(objects.iter().map(|object| ensure_one(api_service, object, retired(object)))).await?;
    }
    release_metrics_reader(api_service).await
}

/// As upstream, a missing binding of `system:public-info-viewer` starts as a copy of that of `system:discovery`.
/// Where that one is maintained by hand, anonymous users thus get no access back.
async fn inherit_public_binding(api_service: &ApiService) -> anyhow::Result<()> {
    const NAME: &str = "system:public-info-viewer";
    let bindings = api_service.registry().cache().resource(RBAC, "clusterrolebindings");
    let Some(source) = bindings.get("", "system:discovery").filter(|_| bindings.get("", NAME).is_none())
    else {
        return Ok(());
    };
    let source = source.object().context("cannot read the ClusterRoleBinding system:discovery")?.into_value();
    let metadata = &source["metadata"];
    let copy = json!({
        "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding", "subjects": source["subjects"],
        "metadata": {"name": NAME, "labels": metadata["labels"], "annotations": metadata["annotations"]},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": NAME},
    });
    match create(api_service, RBAC, "clusterrolebindings", "", &copy).await {
        Err(status) if status.reason != Reason::AlreadyExists => {
            Err(status).context("cannot create the binding")
        }
        _ => Ok(()),
    }
}

/// Release 0.1.0 used the name of metrics-server's ClusterRole, which kept its chart from installing.
/// The role stays if somebody has bound or adopted it.
async fn release_metrics_reader(api_service: &ApiService) -> anyhow::Result<()> {
    const NAME: &str = "system:aggregated-metrics-reader";
    let registry = api_service.registry();
    let role =
        registry.cache().resource(RBAC, "clusterroles").get("", NAME).and_then(|stored| stored.object().ok());
    let is_ours = |role: Object| {
        role.annotation(AUTOUPDATE) == Some("true") && role.labels().is_some_and(|labels| labels.len() == 2)
    };
    let bindings = ["rolebindings", "clusterrolebindings"]
        .into_iter()
        .flat_map(|resource| registry.cache().resource(RBAC, resource).all());
    if !role.is_some_and(is_ours)
        || bindings
            .filter_map(|stored| stored.object().ok())
            .any(|binding| binding.text(&["roleRef", "name"]) == NAME)
    {
        return Ok(());
    }
    let kind = registry.kinds().find(RBAC, "v1", "clusterroles").context("ClusterRoles are not served")?;
    let address = Address { kind, namespace: String::new(), name: NAME.to_owned() };
    match registry.delete(&Caller::server(), &address, &DeleteOptions::default()).await {
        Err(status) if status.reason != Reason::NotFound => Err(status.into()),
        _ => Ok(()),
    }
}

/// The entries of both files, by role name.
fn declarations() -> anyhow::Result<Value> {
    let mut file = api::yaml::parse(ROLES).context("cannot parse the built-in roles")?;
    let controllers = api::yaml::parse(CONTROLLER_ROLES).context("cannot parse the controllers' roles")?;
    let mut accounts = Vec::new();
    for (account, entry) in controllers.as_object().into_iter().flatten() {
        let mut entry = entry.clone();
        entry["subjects"] = json!([format!("serviceaccount:kube-system:{account}")]);
        file[format!("system:controller:{account}")] = entry;
        accounts.push(account);
    }
    file["controller-impersonator"] = json!({
        "namespace": "kube-system", "subjects": file[CONTROLLER_MANAGER]["subjects"],
        "rules": [{"verbs": ["impersonate"], "groups": [""], "resources": ["serviceaccounts"], "names": accounts}],
    });
    file[CONTROLLER_MANAGER]["retired"] = file[LEGACY]["rules"].clone();
    Ok(file)
}

/// Whether the controller manager's role still has the wildcard rule of release 0.1.0.
fn has_legacy_rules(api_service: &ApiService, file: &Value) -> bool {
    let role = api_service.registry().cache().resource(RBAC, "clusterroles").get("", CONTROLLER_MANAGER);
    let Some(role) = role.and_then(|stored| stored.object().ok()) else { return false };
    let wildcard = rule(&file[LEGACY]["rules"][0]);
    role.annotation(AUTOUPDATE) == Some("true")
        && role.get("rules").and_then(Value::as_array).is_some_and(|rules| rules.contains(&wildcard))
}

/// The declared roles and bindings, as objects.
fn objects(file: &Value) -> Vec<Value> {
    let entries: BTreeMap<&String, &Value> = file.as_object().into_iter().flatten().collect();
    let mut objects = Vec::new();
    for (name, entry) in &entries {
        let (role, binding) = match entry["namespace"].as_str() {
            Some(_) if name.starts_with("system:") => ("Role", (*name).clone()),
            Some(_) => ("Role", format!("system::{name}")),
            None => ("ClusterRole", (*name).clone()),
        };
        let mut object = json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": role,
            "metadata": metadata(name, entry), "rules": rules(&entries, entry),
        });
        if let Some(gathered) = entry["gathers"].as_str() {
            let selector = json!({"matchLabels": {label_for(gathered): "true"}});
            object["aggregationRule"] = json!({"clusterRoleSelectors": [selector]});
        }
        objects.push(object);
        if let Some(subjects) = entry["subjects"].as_array() {
            let subjects: Vec<Value> = subjects.iter().filter_map(Value::as_str).map(subject).collect();
            objects.push(json!({
                "apiVersion": format!("{RBAC}/v1"), "kind": format!("{role}Binding"),
                "metadata": metadata(&binding, entry), "subjects": subjects,
                "roleRef": {"apiGroup": RBAC, "kind": role, "name": name},
            }));
        }
    }
    objects
}

/// The label by which a role's rules become those of another.
fn label_for(role: &str) -> String {
    format!("rbac.authorization.k8s.io/aggregate-to-{role}")
}

fn metadata(name: &str, entry: &Value) -> Value {
    let mut metadata = json!({
        "name": name,
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        "annotations": {AUTOUPDATE: "true"},
    });
    for role in entry["for"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        metadata["labels"][label_for(role)] = "true".into();
    }
    if let Some(namespace) = entry["namespace"].as_str() {
        metadata["namespace"] = namespace.into();
    }
    metadata
}

/// The rules of an entry. Those that a role gathers are there from the first second, in
/// the order in which the controller that looks after them puts them.
fn rules(entries: &BTreeMap<&String, &Value>, entry: &Value) -> Vec<Value> {
    let Some(gathered) = entry["gathers"].as_str() else {
        return entry["rules"].as_array().into_iter().flatten().map(rule).collect();
    };
    let is_for =
        |other: &&&Value| other["for"].as_array().is_some_and(|all| all.iter().any(|one| one == gathered));
    let mut all: Vec<Value> = Vec::new();
    for rule in entries.values().filter(is_for).flat_map(|other| rules(entries, other)) {
        if !all.contains(&rule) {
            all.push(rule);
        }
    }
    all
}

fn rule(entry: &Value) -> Value {
    let mut rule = json!({"verbs": entry["verbs"]});
    for (from, to) in [
        ("groups", "apiGroups"),
        ("resources", "resources"),
        ("names", "resourceNames"),
        ("paths", "nonResourceURLs"),
    ] {
        if let Some(list) = entry.get(from) {
            rule[to] = list.clone();
        }
    }
    rule
}

fn subject(text: &str) -> Value {
    let (kind, name) = text.split_once(':').unwrap_or(("user", text));
    match kind {
        "group" => json!({"kind": "Group", "apiGroup": RBAC, "name": name}),
        "serviceaccount" => {
            let (namespace, name) = name.split_once(':').unwrap_or(("default", name));
            json!({"kind": "ServiceAccount", "namespace": namespace, "name": name})
        }
        _ => json!({"kind": "User", "apiGroup": RBAC, "name": name}),
    }
}

async fn ensure_one(api_service: &ApiService, object: &Value, retired: Vec<Value>) -> anyhow::Result<()> {
    let resource = format!("{}s", object["kind"].as_str().unwrap_or_default().to_lowercase());
    let kind =
        api_service.registry().kinds().find(RBAC, "v1", &resource).context("RBAC is not in the catalogue")?;
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default().to_owned();
    let address = Address { kind, namespace, name: name_of(object).to_owned() };
    let stored =
        api_service.registry().cache().resource(RBAC, &resource).get(&address.namespace, &address.name);
    if stored
        .and_then(|stored| stored.object().ok())
        .is_some_and(|current| completed(&current, object, &retired) == current)
    {
        return Ok(());
    }
    match create(api_service, RBAC, &resource, &address.namespace, object).await {
        Ok(()) => return Ok(()),
        Err(status) if status.reason == Reason::AlreadyExists => {}
        Err(status) => {
            return Err(status).with_context(|| format!("cannot create {resource} {:?}", address.name));
        }
    }
    let transform = |current: &Object| Ok((completed(current, object, &retired), Vec::new()));
    api_service
        .registry()
        .change(&Caller::server(), &address, resources::Part::Main, &UpdateOptions::default(), &transform)
        .await
        .with_context(|| format!("cannot update {resource} {:?}", address.name))?;
    Ok(())
}

/// A role or binding with all that it should have, and what it has beyond that.
fn completed(current: &Object, wanted: &Value, retired: &[Value]) -> Object {
    let mut new = current.clone();
    if current.annotation(AUTOUPDATE) != Some("true") {
        return new;
    }
    for (label, value) in wanted["metadata"]["labels"].as_object().into_iter().flatten() {
        new.set_at(&["metadata", "labels", label], value.clone());
    }
    // The rules of a role that gathers them are its controller's.
    let lists: &[&str] = match wanted.get("aggregationRule") {
        Some(rule) => {
            new.set("aggregationRule", rule.clone());
            &[]
        }
        None => &["rules", "subjects"],
    };
    for field in lists {
        let missing: Vec<Value> = wanted[*field].as_array().cloned().unwrap_or_default();
        let mut all = current.get(field).and_then(Value::as_array).cloned().unwrap_or_default();
        all.retain(|rule| !retired.contains(rule));
        all.extend(missing.into_iter().filter(|one| !all.contains(one)).collect::<Vec<_>>());
        if !all.is_empty() {
            new.set(field, all);
        }
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role<'o>(objects: &'o [Value], name: &str) -> &'o Value {
        let found = objects.iter().find(|one| one["kind"] == "ClusterRole" && name_of(one) == name);
        found.unwrap_or_else(|| panic!("no role {name}"))
    }

    #[test]
    fn the_roles_read() {
        let objects = objects(&declarations().expect("reads"));
        assert!(
            objects.iter().any(|one| one["kind"] == "ClusterRoleBinding" && name_of(one) == "cluster-admin")
        );
        for role in objects.iter().filter(|one| one["kind"] == "ClusterRole") {
            let rules: Vec<crate::filters::authz::Rule> =
                serde_json::from_value(role["rules"].clone()).expect("rules");
            assert!(!rules.is_empty(), "{}", role["metadata"]["name"]);
            assert!(rules.iter().all(|rule| !rule.verbs.is_empty()), "{}", role["metadata"]["name"]);
        }
    }

    #[test]
    fn the_roles_of_people_gather_theirs_from_others() {
        let objects = objects(&declarations().expect("reads"));
        let of = |name: &str| role(&objects, name)["rules"].as_array().expect("rules").clone();
        let (view, edit, admin) = (of("view"), of("edit"), of("admin"));
        assert!(view.iter().all(|rule| edit.contains(rule)));
        assert!(edit.iter().all(|rule| admin.contains(rule)));
        assert!(admin.len() > edit.len() && edit.len() > view.len());
        let selector = &role(&objects, "edit")["aggregationRule"]["clusterRoleSelectors"][0];
        assert_eq!(selector["matchLabels"]["rbac.authorization.k8s.io/aggregate-to-edit"], "true");
    }

    #[test]
    fn what_was_added_by_hand_stays() {
        let wanted = json!({"metadata": {"labels": {}}, "rules": [{"verbs": ["get"]}, {"verbs": ["list"]}]});
        let mut current = Object::from_value(json!({
            "metadata": {"annotations": {AUTOUPDATE: "true"}},
            "rules": [{"verbs": ["delete"]}, {"verbs": ["get"]}],
        }))
        .expect("an object");
        let rules = json!([{"verbs": ["delete"]}, {"verbs": ["get"]}, {"verbs": ["list"]}]);
        assert_eq!(completed(&current, &wanted, &[]).get("rules"), Some(&rules));
        current.set_at(&["metadata", "annotations", AUTOUPDATE], "false");
        assert_eq!(completed(&current, &wanted, &[]), current);
    }
}
