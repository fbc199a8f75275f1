//! What a secret with a token lacks.

use std::sync::Arc;

use api::types::core::v1::{ObjectReference, Secret, ServiceAccount};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use client::verbs::target;
use reconcile::action::Continuation;
use reconcile::{Action, Plan, Precondition};
use serde_json::{Value, json};

use super::Observed;
use crate::objects::owners;

const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// As long as a token can be valid: such a token ends with its secret.
const SECONDS: i64 = 1 << 32;

fn annotation<'a>(secret: &'a Secret, name: &str) -> &'a str {
    secret.metadata.annotations.as_ref().and_then(|all| all.get(name)).map_or("", String::as_str)
}

/// The name of a secret's account.
pub(super) fn account_of(secret: &Secret) -> Option<&str> {
    Some(annotation(secret, ACCOUNT)).filter(|name| !name.is_empty())
}

pub(super) fn plan(observed: &Observed) -> Plan {
    let secret = &*observed.secret;
    let Some(name) = account_of(secret).filter(|_| secret.metadata.deletion_timestamp.is_none()) else {
        return Plan::default();
    };
    let uid = annotation(secret, ACCOUNT_UID);
    let account =
        observed.account.as_deref().filter(|account| uid.is_empty() || uid == owners::uid(*account));
    let Some(account) = account else {
        let target = target::<ServiceAccount>(owners::namespace(secret), name);
        let gone = Precondition::Absent { target, uid: uid.to_owned() };
        return Plan::of(vec![Action::Require(gone), Action::delete(secret)]);
    };
    let has = |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map(|held| &*held.0);
    let mut data = json!({});
    let certificate = &*observed.certificate;
    // Without a root certificate there is none to give.
    if !certificate.is_empty() && has("ca.crt") != Some(certificate.as_bytes()) {
        data["ca.crt"] = BASE64_STANDARD.encode(certificate).into();
    }
    if has("namespace").is_none_or(<[u8]>::is_empty) {
        data["namespace"] = BASE64_STANDARD.encode(owners::namespace(secret)).into();
    }
    let described = json!({"metadata": {"annotations": {ACCOUNT_UID: owners::uid(account)}}, "data": data});
    if has("token").is_none_or(<[u8]>::is_empty) {
        return Plan::of(vec![ask(secret, account, described)]);
    }
    if described["data"] == json!({}) {
        return Plan::default();
    }
    Plan::of(vec![Action::patch_unchanged(secret, described)])
}

/// Takes a secret that is no more out of its account's list.
pub(super) fn forget(account: &ServiceAccount, secret: &str) -> Plan {
    let is_it = |one: &ObjectReference| one.name.as_deref() == Some(secret);
    let listed = account.secrets.as_deref().unwrap_or_default();
    if !listed.iter().any(is_it) {
        return Plan::default();
    }
    let rest: Vec<&ObjectReference> = listed.iter().filter(|one| !is_it(one)).collect();
    // A new one of the same name may not be in the cache yet.
    let gone = Precondition::Absent {
        target: target::<Secret>(owners::namespace(account), secret),
        uid: String::new(),
    };
    Plan::of(vec![Action::Require(gone), Action::patch_unchanged(account, json!({"secrets": rest}))])
}

fn ask(secret: &Secret, account: &ServiceAccount, patch: Value) -> Action {
    let mut target = target::<ServiceAccount>(owners::namespace(account), owners::name(account));
    "token".clone_into(&mut target.subresource);
    let bound = json!({"apiVersion": "v1", "kind": "Secret", "name": owners::name(secret), "uid": owners::uid(secret)});
    let question = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"audiences": [], "expirationSeconds": SECONDS, "boundObjectRef": bound},
    });
    Action::Ask { target, question: Some(question), then: Arc::new(Keep { secret: secret.clone(), patch }) }
}

/// Writes an issued token into its secret.
#[derive(Clone, Debug)]
struct Keep {
    secret: Secret,
    /// What else the secret lacks.
    patch: Value,
}

impl Continuation for Keep {
    fn follow(&self, answer: Option<Value>) -> Result<Action, String> {
        let answer = answer.unwrap_or_default();
        let token = answer["status"]["token"].as_str().ok_or("the TokenRequest response has no token")?;
        let mut patch = self.patch.clone();
        patch["data"]["token"] = BASE64_STANDARD.encode(token).into();
        Ok(Action::patch_unchanged(&self.secret, patch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault_simulation::{Trial, delete, put};
    use crate::testing::object;

    fn planned(secret: Value, account: Option<&str>) -> Vec<Action> {
        let mut whole = json!({"metadata": {"name": "t", "namespace": "ns", "uid": "u", "resourceVersion": "7",
            "annotations": {ACCOUNT: "robot"}}});
        api::patch::merge_patch(&mut whole, secret);
        let account = account.map(|uid| {
            Arc::new(object(json!({"metadata": {"name": "robot", "namespace": "ns", "uid": uid}})))
        });
        plan(&Observed { secret: Arc::new(object(whole)), account, certificate: "PEM".into() }).actions
    }

    #[test]
    fn an_empty_secret_gets_a_token_of_its_account() {
        let [Action::Ask { target, question: Some(question), then }] = &planned(json!({}), Some("a"))[..]
        else {
            panic!("no question")
        };
        assert_eq!((&*target.name, &*target.subresource), ("robot", "token"));
        assert_eq!(question["spec"]["boundObjectRef"]["uid"], "u");
        let Ok(Action::Patch { patch: client::Patch::Merge(patch), .. }) =
            then.follow(Some(json!({"status": {"token": "abc"}})))
        else {
            panic!("no patch")
        };
        assert_eq!(patch["data"], json!({"token": "YWJj", "ca.crt": "UEVN", "namespace": "bnM="}));
        assert_eq!(patch["metadata"]["annotations"][ACCOUNT_UID], "a");
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        assert!(then.follow(None).is_err());
    }

    #[test]
    fn a_full_secret_stays_until_its_account_goes() {
        let full = json!({"metadata": {"annotations": {ACCOUNT_UID: "a"}},
            "data": {"token": "YWJj", "ca.crt": "UEVN", "namespace": "bnM="}});
        assert_eq!(planned(full.clone(), Some("a")), []);
        let verbs = |actions: Vec<Action>| actions.iter().map(Action::verb).collect::<Vec<_>>();
        assert_eq!(verbs(planned(full.clone(), Some("b"))), ["require", "delete"]);
        assert_eq!(verbs(planned(full.clone(), None)), ["require", "delete"]);
        let with = |field: &str, value: &str| {
            let mut changed = full.clone();
            changed["data"][field] = value.into();
            verbs(planned(changed, Some("a")))
        };
        assert_eq!(with("ca.crt", "b2xk"), ["patch"]);
        assert_eq!(with("namespace", "b3RoZXI="), [""; 0], "what somebody put there stays");
        assert_eq!(with("namespace", ""), ["patch"]);
        assert_eq!(with("token", ""), ["ask"]);
        let going = json!({"metadata": {"deletionTimestamp": "2026-11-23T11:00:00Z"}});
        assert_eq!(planned(going, None), []);
        assert_eq!(planned(json!({"metadata": {"annotations": {ACCOUNT: ""}}}), None), []);
    }

    #[test]
    fn an_account_forgets_a_secret_that_is_gone() {
        let account: ServiceAccount =
            object(json!({"metadata": {"name": "robot", "namespace": "ns", "uid": "a"},
            "secrets": [{"name": "t"}, {"name": "u"}]}));
        assert_eq!(forget(&account, "x"), Plan::default());
        let [Action::Require(_), Action::Patch { patch: client::Patch::Merge(patch), .. }] =
            &forget(&account, "t").actions[..]
        else {
            panic!("no patch")
        };
        assert_eq!(patch["secrets"], json!([{"name": "u"}]));
    }

    #[test]
    fn in_any_order_and_with_faults_secrets_live_and_die_with_their_accounts() {
        let end = Trial {
            loops: vec![crate::auth::service_account_token::start, crate::auth::service_account_token::start_references],
            given: |world| {
                for name in ["stays", "goes"] {
                    put::<ServiceAccount>(
                        world,
                        json!({"metadata": {"name": name, "namespace": "ns"}, "secrets": [{"name": "t"}, {"name": "other"}]}),
                    );
                }
                for (name, account) in [("s", "stays"), ("t", "stays"), ("g", "goes"), ("lost", "nobody")] {
                    let metadata = json!({"name": name, "namespace": "ns", "annotations": {ACCOUNT: account}});
                    put::<Secret>(world, json!({"metadata": metadata}));
                }
            },
            deeds: vec![
                |world| delete::<ServiceAccount>(world, "ns", "goes"),
                |world| delete::<Secret>(world, "ns", "t"),
            ],
            clerk: Some(|_, _| json!({"status": {"token": "abc"}})),
            // An account forgets a secret whose end was seen; a lost watch may hide it.
            open: vec!["secrets"],
            ..Trial::default()
        }
        .endure();
        assert_eq!(end.names("secrets"), ["ns/s"]);
        assert_eq!(end.objects["secrets/ns/s"]["data"]["token"], "YWJj");
    }
}
