//! The account that a namespace lacks.

use api::metav1::ObjectMeta;
use api::types::core::v1::{Namespace, ServiceAccount};
use reconcile::{Action, Plan};

use crate::objects::namespaces::is_active;

pub(super) fn plan(namespace: &Namespace, account: Option<&ServiceAccount>) -> Plan {
    if account.is_some() || !is_active(namespace) {
        return Plan::default();
    }
    let metadata = ObjectMeta {
        name: Some(super::DEFAULT.to_owned()),
        namespace: namespace.metadata.name.clone(),
        ..ObjectMeta::default()
    };
    Plan::of(vec![Action::create(&ServiceAccount { metadata, ..ServiceAccount::default() })])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fault_simulation::{Trial, delete, merge, put};

    #[test]
    fn only_an_active_namespace_without_the_account_gets_it() {
        let mut namespace = Namespace::default();
        namespace.metadata.name = Some("web".to_owned());
        let account = ServiceAccount::default();
        let plan_of = |namespace: &Namespace, account| plan(namespace, account).actions.len();
        assert_eq!(plan_of(&namespace, None), 1);
        assert_eq!(plan_of(&namespace, Some(&account)), 0);
        namespace.status.get_or_insert_default().phase = Some("Terminating".to_owned());
        assert_eq!(plan_of(&namespace, None), 0);
    }

    #[test]
    fn in_any_order_and_with_faults_each_namespace_has_the_account_once() {
        let end = Trial {
            loops: vec![crate::auth::service_account::start],
            given: |world| {
                for name in ["a", "b"] {
                    put::<Namespace>(
                        world,
                        json!({"metadata": {"name": name}, "status": {"phase": "Active"}}),
                    );
                }
            },
            deeds: vec![
                |world| {
                    put::<Namespace>(world, json!({"metadata": {"name": "c"}, "status": {"phase": "Active"}}))
                },
                |world| delete::<ServiceAccount>(world, "a", "default"),
                |world| {
                    let has_it = world.list::<ServiceAccount>().len() == 3;
                    has_it && merge::<Namespace>(world, "", "b", json!({"status": {"phase": "Terminating"}}))
                },
                |world| delete::<ServiceAccount>(world, "b", "default"),
            ],
            ..Trial::default()
        }
        .endure();
        assert_eq!(end.names("serviceaccounts"), ["a/default", "c/default"]);
    }
}
