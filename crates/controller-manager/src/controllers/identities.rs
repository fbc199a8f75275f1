//! The identity of each controller: a ServiceAccount in `kube-system` that the controller manager
//! impersonates. The names are upstream's, which admission policies refer to. The roles are in the
//! API server's `bootstrap/controller-roles.yaml`.

use reconcile::Controller;

use crate::context::Context;

/// Makes a loop execute its plans as its controller's ServiceAccount.
pub(crate) fn assign(control: Controller, controller: &'static str, context: &Context) -> Controller {
    let Some(client) = context.client.as_ref().filter(|_| context.flags.use_service_account_credentials)
    else {
        return control;
    };
    let user = format!("system:serviceaccount:kube-system:{}", service_account(controller));
    control.with_client(client.impersonating(&user).expect("controller names are valid header values"))
}

fn service_account(controller: &str) -> &str {
    match controller {
        "bootstrap-signer-controller" => "bootstrap-signer",
        "certificatesigningrequest-approving-controller"
        | "certificatesigningrequest-cleaner-controller"
        | "certificatesigningrequest-signing-controller" => "certificate-controller",
        "daemonset-controller" => "daemon-set-controller",
        "endpoints-controller" => "endpoint-controller",
        "endpointslice-mirroring-controller" => "endpointslicemirroring-controller",
        "garbage-collector-controller" => "generic-garbage-collector",
        "horizontal-pod-autoscaler-controller" => "horizontal-pod-autoscaler",
        "legacy-serviceaccount-token-cleaner-controller" => "legacy-service-account-token-cleaner",
        "node-ipam-controller" | "node-lifecycle-controller" | "taint-eviction-controller" => {
            "node-controller"
        }
        "persistentvolume-attach-detach-controller" => "attachdetach-controller",
        "persistentvolume-binder-controller" => "persistent-volume-binder",
        "persistentvolume-expander-controller" => "expand-controller",
        "persistentvolume-protection-controller" => "pv-protection-controller",
        "persistentvolumeclaim-protection-controller" => "pvc-protection-controller",
        "pod-garbage-collector-controller" => "pod-garbage-collector",
        "replicationcontroller-controller" => "replication-controller",
        "resourceclaim-controller" => "resource-claim-controller",
        "root-ca-certificate-publisher-controller" => "root-ca-cert-publisher",
        "service-cidr-controller" => "service-cidrs-controller",
        "service-lb-controller" => "service-controller",
        "serviceaccount-controller" => "service-account-controller",
        "serviceaccount-token-controller" => "tokens-controller",
        "token-cleaner-controller" => "token-cleaner",
        same => same,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;
    use std::sync::LazyLock;

    use client::Target;
    use reconcile::{Action, Precondition};
    use serde_json::Value;

    /// The rules of each loop, by its name.
    static RULES: LazyLock<BTreeMap<&str, Vec<Value>>> = LazyLock::new(|| {
        let roles = api::yaml::parse(include_str!("../../../apiserver/src/bootstrap/controller-roles.yaml"))
            .expect("YAML");
        let context = crate::testing::context();
        let rules = |controller| {
            roles[super::service_account(controller)]["rules"].as_array().cloned().unwrap_or_default()
        };
        crate::controllers::ALL
            .iter()
            .map(|(controller, start)| (start(&context).name(), rules(controller)))
            .collect()
    });

    /// Fails a simulation in which a loop does what its role forbids.
    pub(crate) fn assert_permitted(control: &str, action: &Action) {
        for (verb, target) in requests(action) {
            let resource = format!("{}/{}", target.resource, target.subresource);
            let permits = |rule: &Value| {
                let has = |list: &str, wanted: &str| {
                    rule[list].as_array().is_none_or(|all| all.iter().any(|one| one == "*" || one == wanted))
                };
                has("verbs", verb)
                    && has("groups", &target.group)
                    && has("names", &target.name)
                    && (has("resources", resource.trim_end_matches('/'))
                        || has("resources", &format!("*/{}", target.subresource)))
            };
            assert!(RULES[control].iter().any(permits), "the role of {control} lacks {verb} on {target:?}");
        }
    }

    fn requests(action: &Action) -> Vec<(&str, &Target)> {
        match action {
            Action::Ask { target, question: None, .. }
            | Action::Require(Precondition::Absent { target, .. }) => {
                vec![("get", target)]
            }
            Action::Ask { target, .. } | Action::Require(Precondition::Allowed { target, .. }) => {
                vec![("create", target)]
            }
            Action::Require(Precondition::NoneOf { target, .. }) if !target.name.is_empty() => {
                vec![("get", target)]
            }
            Action::Require(Precondition::NoneOf { target, .. }) => vec![("list", target)],
            Action::Require(Precondition::Empty(targets)) => {
                targets.iter().map(|target| ("list", target)).collect()
            }
            write => write.target().map(|target| (write.verb(), target)).into_iter().collect(),
        }
    }

    #[test]
    fn every_controller_has_a_role() {
        for (control, rules) in &*RULES {
            assert!(!rules.is_empty(), "{control}");
        }
    }
}
