//! Which signatures the description has: one of each token that may sign.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::types::core::v1::Secret;
use jiff::Timestamp;
use reconcile::{Action, Plan};
use serde_json::{Map, Value, json};

use super::Observed;
use super::signature::sign;
use crate::objects::owners;

const SIGNED: &str = "kubeconfig";
const SIGNATURE: &str = "jws-kubeconfig-";

pub(super) fn plan(observed: &Observed, now: Timestamp) -> Plan {
    let description = &*observed.description;
    let none = BTreeMap::new();
    let data = description.data.as_ref().unwrap_or(&none);
    let Some(text) = data.get(SIGNED) else { return Plan::default() };
    let present: BTreeMap<&str, &str> = data
        .iter()
        .filter(|(key, _)| key.starts_with(SIGNATURE))
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect();
    let mut changes: Map<String, Value> =
        present.keys().map(|key| ((*key).to_owned(), Value::Null)).collect();
    let mut wake = Vec::new();
    for token in &observed.tokens {
        let Some((id, secret)) = signing(token, now) else { continue };
        wake.extend(expiration(token));
        let key = format!("{SIGNATURE}{id}");
        let signature = sign(text, &id, &secret);
        if present.get(key.as_str()) == Some(&signature.as_str()) {
            changes.remove(&key);
        } else {
            changes.insert(key, signature.into());
        }
    }
    let mut plan = Plan::default();
    if !changes.is_empty() {
        plan.actions.push(Action::patch_unchanged(description, json!({"data": changes})));
    }
    for end in wake {
        if let Ok(left) = end.duration_since(now).try_into() {
            plan.wake(left);
        }
    }
    plan
}

fn text(token: &Secret, key: &str) -> Option<String> {
    let data = token.data.as_ref()?.get(key)?;
    String::from_utf8(data.0.clone()).ok().filter(|text| !text.is_empty())
}

fn expiration(token: &Secret) -> Option<Timestamp> {
    text(token, "expiration")?.parse().ok()
}

/// The id and the secret of a token that may sign; its name must hold the id.
fn signing(token: &Arc<Secret>, now: Timestamp) -> Option<(String, String)> {
    let id = text(token, "token-id")?;
    let secret = text(token, "token-secret")?;
    let is_valid = |id: &str| id.len() == 6 && id.bytes().all(|one| matches!(one, b'a'..=b'z' | b'0'..=b'9'));
    let named =
        owners::name(&**token).strip_prefix("bootstrap-token-").filter(|id| is_valid(id)) == Some(&id);
    let signs = text(token, "usage-bootstrap-signing").as_deref() == Some("true");
    // A time that cannot be read is over.
    let expired = text(token, "expiration").is_some() && expiration(token).is_none_or(|end| end <= now);
    (named && signs && !expired).then_some((id, secret))
}

#[cfg(test)]
mod tests {
    use api::types::core::v1::ConfigMap;
    use base64::Engine as _;

    use super::*;
    use crate::fault_simulation::{Trial, delete, merge, put};
    use crate::testing::{now, object};

    fn token(id: &str, changes: &[(&str, &str)]) -> Arc<Secret> {
        let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
        let mut data = BTreeMap::from([
            ("token-id", encode(id)),
            ("token-secret", encode("0123456789abcdef")),
            ("usage-bootstrap-signing", encode("true")),
        ]);
        data.extend(changes.iter().map(|(key, value)| (*key, encode(value))));
        Arc::new(object(json!({"metadata": {"name": format!("bootstrap-token-{id}")}, "data": data})))
    }

    fn changes(data: Value, tokens: Vec<Arc<Secret>>) -> Value {
        let description = Arc::new(object(json!({"metadata": {"name": "cluster-info"}, "data": data})));
        let planned = plan(&Observed { description, tokens }, now());
        match planned.actions.first() {
            Some(Action::Patch { patch: client::Patch::Merge(patch), .. }) => patch["data"].clone(),
            _ => Value::Null,
        }
    }

    #[test]
    fn each_valid_token_signs_and_no_other_signature_stays() {
        let signature = sign("x", "abcdef", "0123456789abcdef");
        let signed = json!({"jws-kubeconfig-abcdef": signature});
        assert_eq!(changes(json!({"kubeconfig": "x"}), vec![token("abcdef", &[])]), signed);
        assert_eq!(changes(json!({}), vec![token("abcdef", &[])]), Value::Null);
        let done = json!({"kubeconfig": "x", "jws-kubeconfig-abcdef": signature});
        assert_eq!(changes(done.clone(), vec![token("abcdef", &[])]), Value::Null);
        let long = changes(json!({"kubeconfig": "x"}), vec![token("abcdefg", &[])]);
        assert_eq!(long, Value::Null, "such a token cannot be");
        for barred in [
            ("usage-bootstrap-signing", "false"),
            ("token-id", "ghijkl"),
            ("expiration", "2026-11-23T11:00:00Z"),
            ("expiration", "soon"),
            ("token-secret", ""),
        ] {
            let left = changes(done.clone(), vec![token("abcdef", &[barred])]);
            assert_eq!(left, json!({"jws-kubeconfig-abcdef": null}), "{barred:?}");
        }
    }

    #[test]
    fn in_any_order_and_with_faults_the_description_is_signed_by_all_who_may() {
        let end = Trial {
            loops: vec![crate::auth::bootstrap_signer::start],
            given: |world| {
                put::<ConfigMap>(
                    world,
                    json!({"metadata": {"name": "cluster-info", "namespace": "kube-public"}, "data": {"kubeconfig": "old"}}),
                );
                for id in ["aaaaaa", "bbbbbb"] {
                    world.put(&in_system(id, &[]));
                }
            },
            deeds: vec![
                |world| {
                    let new = json!({"data": {"kubeconfig": "new"}});
                    merge::<ConfigMap>(world, "kube-public", "cluster-info", new)
                },
                |world| delete::<Secret>(world, "kube-system", "bootstrap-token-aaaaaa"),
                |world| {
                    world.put(&in_system("cccccc", &[("expiration", "2026-11-23T12:02:00Z")]));
                    world.put(&in_system("dddddd", &[]));
                    true
                },
            ],
            ..Trial::default()
        }
        .endure();
        let signed = |id: &str| (format!("{SIGNATURE}{id}"), sign("new", id, "0123456789abcdef"));
        let expected: Map<String, Value> = [signed("bbbbbb"), signed("dddddd")]
            .into_iter()
            .chain([("kubeconfig".to_owned(), "new".to_owned())])
            .map(|(key, value)| (key, value.into()))
            .collect();
        assert_eq!(end.objects["configmaps/kube-public/cluster-info"]["data"], Value::Object(expected));
    }

    fn in_system(id: &str, changes: &[(&str, &str)]) -> Secret {
        let mut token = (*token(id, changes)).clone();
        token.metadata.namespace = Some("kube-system".to_owned());
        token
    }
}
