//! RBAC privilege escalation prevention: without `escalate` or `bind`, a user grants only
//! permissions that they hold.

use api::{Object, Status};

use crate::filters::authn::{MASTERS, User};
use crate::filters::authz::{Rule, escalation};
use crate::request::{Address, RequestAttributes};
use crate::service::ApiService;
use crate::storage::stored::store_failed;

const RBAC: &str = "rbac.authorization.k8s.io";

impl ApiService {
    /// Lets [`Self::guard_escalation`] see a role that was written just before.
    pub(crate) async fn refresh_roles(&self, user: &User, address: &Address) -> Result<(), Status> {
        if is_guarded(user, address) {
            self.registry().cache().refreshed().await.map_err(|error| store_failed(&error))?;
        }
        Ok(())
    }

    /// Refuses a role or binding that grants more than the user holds.
    pub(crate) fn guard_escalation(
        &self,
        user: &User,
        address: &Address,
        object: &Object,
    ) -> Result<(), Status> {
        if !is_guarded(user, address) {
            return Ok(());
        }
        let resource = address.kind.resource.as_str();
        let old = self.rbac_object(resource, &address.namespace, &address.name);
        if old.as_ref().is_some_and(|old| without_gc_fields(old) == without_gc_fields(object)) {
            return Ok(());
        }
        let forbidden = |why: &str| Status::forbidden(RBAC, resource, object.name(), why);
        let held = self.authorizer().rules(user, &address.namespace);
        let granted = if resource.ends_with("bindings") {
            let name = object.text(&["roleRef", "name"]);
            let (roles, namespace) = match object.text(&["roleRef", "kind"]) {
                "ClusterRole" => ("clusterroles", ""),
                _ => ("roles", address.namespace.as_str()),
            };
            if self.has_rbac_verb(user, "bind", roles, address, name) {
                return Ok(());
            }
            let role = self.rbac_object(roles, namespace, name);
            rules_of(&role.ok_or_else(|| Status::not_found(RBAC, roles, name))?)?
        } else {
            if self.has_rbac_verb(user, "escalate", resource, address, &address.name) {
                return Ok(());
            }
            // An aggregation rule can select any role, cluster-admin included.
            if old.iter().chain([object]).any(aggregates) && escalation(&held, &[everything()]).is_some() {
                return Err(forbidden("must have cluster-admin privileges to use the aggregationRule"));
            }
            rules_of(object)?
        };
        let Some(rule) = escalation(&held, &granted) else { return Ok(()) };
        Err(forbidden(&format!(
            "user {:?} (groups={:?}) is attempting to grant RBAC permissions not currently held:\n{}",
            user.name,
            user.groups,
            serde_json::to_string(rule).unwrap_or_default()
        )))
    }

    fn rbac_object(&self, resource: &str, namespace: &str, name: &str) -> Option<Object> {
        self.registry().cache().resource(RBAC, resource).get(namespace, name)?.object().ok()
    }

    fn has_rbac_verb(&self, user: &User, verb: &str, resource: &str, address: &Address, name: &str) -> bool {
        let attributes = RequestAttributes {
            verb: verb.into(),
            group: RBAC.into(),
            version: address.kind.version.clone(),
            resource: resource.into(),
            namespace: address.namespace.clone(),
            name: name.into(),
            ..RequestAttributes::default()
        };
        self.authorizer().allows(user, &attributes).is_ok()
    }
}

fn is_guarded(user: &User, address: &Address) -> bool {
    address.kind.group == RBAC && !user.is_in(MASTERS)
}

/// The garbage collector edits these fields of any role. The resource version stays, so that two
/// objects are equal only if the write is conditional on the one that was compared.
fn without_gc_fields(object: &Object) -> Object {
    let mut object = object.clone();
    for field in ["ownerReferences", "finalizers", "managedFields"] {
        object.remove_at(&["metadata", field]);
    }
    object
}

fn aggregates(role: &Object) -> bool {
    role.get("aggregationRule").is_some_and(|rule| !rule.is_null())
}

fn everything() -> Rule {
    let all = || vec!["*".to_owned()];
    Rule {
        verbs: all(),
        api_groups: all(),
        resources: all(),
        resource_names: Vec::new(),
        non_resource_urls: all(),
    }
}

/// A rule without verbs grants nothing, and validation refuses it.
fn rules_of(role: &Object) -> Result<Vec<Rule>, Status> {
    let rules = role.get("rules").and_then(serde_json::Value::as_array).into_iter().flatten();
    let rules = rules.filter(|rule| !rule["verbs"].is_null());
    rules.map(|rule| serde_json::from_value(rule.clone()).map_err(Status::internal)).collect()
}
