//! By default, Pods stay for five minutes on a node that is not ready or not reachable,
//! unless they say otherwise; who updates a pod need not repeat it.

use api::Status;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::{Operation, Plugin, Request};
use crate::options::{DEFAULT_TOLERATION_SECONDS, ServerOptions};

const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// The seconds for each of [`TAINTS`].
#[derive(Clone, Copy)]
pub(super) struct DefaultTolerationSeconds([i64; 2]);

impl DefaultTolerationSeconds {
    pub(super) const fn new(options: &ServerOptions) -> Self {
        Self([options.default_not_ready_toleration_seconds, options.default_unreachable_toleration_seconds])
    }
}

impl Default for DefaultTolerationSeconds {
    fn default() -> Self {
        Self([DEFAULT_TOLERATION_SECONDS; 2])
    }
}

impl Plugin for DefaultTolerationSeconds {
    fn resource(&self) -> Option<&str> {
        Some("pods")
    }

    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(async move {
            if request.is("", "pods", "")
                && matches!(request.operation, Operation::Create | Operation::Update)
                && let Some(pod) = &mut request.object
            {
                add(pod, self.0);
            }
            Ok(())
        })
    }
}

fn add(pod: &mut api::Object, seconds: [i64; 2]) {
    let mut tolerations: Vec<Value> =
        pod.at(&["spec", "tolerations"]).and_then(Value::as_array).cloned().unwrap_or_default();
    let before = tolerations.len();
    for (taint, seconds) in TAINTS.into_iter().zip(seconds) {
        let tolerated = tolerations.iter().any(|one| {
            let key = one["key"].as_str().unwrap_or_default();
            let effect = one["effect"].as_str().unwrap_or_default();
            (key == taint || key.is_empty()) && matches!(effect, "" | "NoExecute")
        });
        if !tolerated {
            tolerations.push(json!({
                "key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds,
            }));
        }
    }
    if tolerations.len() > before {
        pod.set_at(&["spec", "tolerations"], tolerations);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_missing_is_added() {
        let mut pod = api::Object::default();
        pod.set_at(&["spec", "tolerations"], json!([{"key": TAINTS[0], "operator": "Exists"}]));
        add(&mut pod, [300; 2]);
        let keys: Vec<_> = pod
            .at(&["spec", "tolerations"])
            .and_then(Value::as_array)
            .expect("list")
            .iter()
            .map(|one| one["key"].clone())
            .collect();
        assert_eq!(keys, TAINTS.map(Value::from));
        let mut all = api::Object::default();
        all.set_at(&["spec", "tolerations"], json!([{"operator": "Exists"}]));
        let before = all.clone();
        add(&mut all, [300; 2]);
        assert_eq!(all, before);
    }
}
