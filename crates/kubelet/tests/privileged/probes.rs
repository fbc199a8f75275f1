//! What probes and hooks find, and who hears of it when.

use std::sync::Arc;

use kubelet::cluster::PodChange;
use serde_json::{Value, json};

use crate::fake::Fake;
use crate::machine::{IMAGE, Kubelet, Machine, pod, run, until};

fn a_pod(name: &str, container: Value) -> Value {
    let mut whole = json!({"name": "c", "image": IMAGE});
    whole.as_object_mut().expect("an object").extend(container.as_object().expect("an object").clone());
    json!({
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-of-{name}")},
        "spec": {"terminationGracePeriodSeconds": 60, "containers": [whole]}
    })
}

fn is_ready(status: &Value) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
}

async fn probes_and_hooks(machine: &Machine) {
    let cluster = Arc::new(Fake::default());
    let tools = machine.tools(&cluster).await;
    let kubelet = Kubelet::start(&tools);
    kubelet.synced().await;

    // Ready as soon as it has started, although that probe is rare.
    let ends = "touch /ready; trap 'rm /ready' TERM; until [ -e /end ]; do sleep 0.1; done";
    let mut serves = a_pod(
        "serves",
        json!({
            "command": ["sh", "-c", ends],
            "env": [{"name": "FILE", "value": "/ready"}],
            "startupProbe": {"exec": {"command": ["test", "-e", "$(FILE)"]}, "periodSeconds": 1},
            "readinessProbe": {"exec": {"command": ["cat", "/ready"]}, "periodSeconds": 1, "failureThreshold": 1},
        }),
    );
    kubelet.send(PodChange::Set(pod(serves.clone()))).await;
    let status = until("a ready pod", async || cluster.status("serves").filter(is_ready)).await;

    // A start hook that fails tells the status why, and the event nothing.
    let hook = json!({"exec": {"command": ["sh", "-c", "echo secret; exit 3"]}});
    let fails = json!({"command": ["sleep", "1000"], "lifecycle": {"postStart": hook}});
    let mut fails = a_pod("fails", fails);
    fails["spec"]["terminationGracePeriodSeconds"] = 1.into();
    kubelet.send(PodChange::Set(pod(fails))).await;
    let waiting = until("the hook's failure", async || {
        let history = cluster.status_history.lock().clone();
        let mut states = history.iter().map(|status| &status["containerStatuses"][0]["state"]["waiting"]);
        states.find(|waiting| waiting["reason"] == "PostStartHookError").cloned()
    })
    .await;
    assert!(waiting["message"].as_str().is_some_and(|text| text.contains("exited with 3")), "{waiting}");
    assert!(cluster.has_told("FailedPostStartHook PostStartHook failed"));
    kubelet.send(PodChange::Gone(container_runtime::pod::id(&pod(a_pod("fails", json!({})))))).await;

    // The next kubelet does not take it for unready until it has looked.
    kubelet.crash().await;
    let kubelet = Kubelet::start(&tools);
    serves["status"] = status;
    kubelet.send(PodChange::Set(pod(serves.clone()))).await;
    kubelet.synced().await;
    let first = until("a status", async || {
        let (_, shown) = kubelet.pods.find("default", "serves", "")?;
        shown.observed.latest("c").map(|_| json!(shown.status))
    })
    .await;
    assert!(is_ready(&first), "{first:#}");

    // While it stops it says that it is not ready any more, and its end is still to come.
    let end = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(60);
    serves["metadata"]["deletionTimestamp"] = json!(end.to_string());
    serves["metadata"]["deletionGracePeriodSeconds"] = json!(60);
    kubelet.send(PodChange::Set(pod(serves))).await;
    let status =
        until("an unready pod", async || cluster.status("serves").filter(|status| !is_ready(status))).await;
    assert_eq!(status["phase"], "Running", "{status:#}");
    let (_, shown) = kubelet.pods.find("default", "serves", "").expect("it is still there");
    let id = &shown.observed.latest("c").expect("a container").id;
    let touch = ["touch", "/end"].map(str::to_owned);
    tools.runtime.exec_to_end(id, &touch, crate::machine::PATIENCE).await.expect("exec");
    until("the deletion", async || cluster.deleted.lock().contains(&"serves".to_owned()).then_some(())).await;
    kubelet.send(PodChange::Gone(container_runtime::pod::id(&pod(a_pod("serves", json!({})))))).await;
    until("the end of all", async || kubelet.pods.list().is_empty().then_some(())).await;
    machine.assert_clean(&tools).await;
    kubelet.crash().await;
}

#[test]
fn what_probes_and_hooks_find() {
    run(async |machine| probes_and_hooks(machine).await);
}
