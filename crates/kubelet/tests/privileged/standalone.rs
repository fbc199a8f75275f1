//! The daemon itself, with manifests and nothing else.

use std::sync::Arc;

use serde_json::json;
use testkit::Process;

use crate::fake::Fake;
use crate::machine::{IMAGE, Machine, PATIENCE, run, until};

fn daemon(machine: &Machine) -> Process {
    machine
        .start_kubelet(&["--hostname-override=alone", "--pod-cidr=10.88.7.0/24"])
        .expect("the kubelet starts")
}

fn stop(mut daemon: Process) {
    assert!(daemon.terminate().expect("it runs").success(), "the kubelet ends as asked");
}

async fn check_cri(machine: &Machine, id: &str) {
    use std::os::unix::fs::MetadataExt as _;
    let socket = machine.path("state/cri.sock");
    let channel = until("the CRI socket", async || containerd_client::connect(&socket).await.ok()).await;
    let mut client = wire::cri::runtime_service_client::RuntimeServiceClient::new(channel);
    let request = wire::cri::ContainerStatusRequest { container_id: id[..13].to_owned(), verbose: false };
    let status =
        client.container_status(request).await.expect("a short ID").into_inner().status.expect("a status");
    assert_eq!((status.id.as_str(), status.state()), (id, wire::cri::ContainerState::ContainerRunning));
    assert!(std::path::Path::new(&status.log_path).exists());
    assert_eq!(socket.metadata().expect("stat").mode() & 0o777, 0o600);
}

/// Follows a Pod as Falco does: events, then the verbose status.
async fn events_and_security_fields(machine: &Machine) {
    use wire::cri_full::{self as cri, ContainerEventType as Kind, NamespaceMode as Mode};
    let tools = machine.tools(&Arc::new(Fake::default())).await;
    std::fs::create_dir(machine.path("manifests")).expect("mkdir");
    let (kubelet, socket) = (daemon(machine), machine.path("state/cri.sock"));
    let channel = until("the CRI socket", async || containerd_client::connect(&socket).await.ok()).await;
    let mut client = cri::runtime_service_client::RuntimeServiceClient::new(channel);
    let mut events =
        client.get_container_events(cri::GetEventsRequest {}).await.expect("a stream").into_inner();
    let mut next = async |expected: Kind| {
        let event = tokio::time::timeout(PATIENCE, events.message()).await;
        let event = event.expect("in time").expect("no error").expect("an event");
        assert_eq!(event.container_event_type(), expected, "{event:?}");
        event
    };
    let file = machine.path("manifests/a.yaml");
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"},
        "spec": {"terminationGracePeriodSeconds": 1, "hostNetwork": true, "containers": [
            {"name": "c", "image": IMAGE, "command": ["sleep", "1000"], "resources": {"limits": {"memory": "64Mi"}},
                "securityContext": {"privileged": true, "runAsUser": 7}}]}});
    std::fs::write(&file, pod.to_string()).expect("write");
    let sandbox = next(Kind::ContainerCreatedEvent).await.container_id;
    next(Kind::ContainerStartedEvent).await;
    let created = next(Kind::ContainerCreatedEvent).await;
    let id = next(Kind::ContainerStartedEvent).await.container_id;
    let of_pod = created.pod_sandbox_status.expect("the sandbox's status");
    assert_eq!((&created.container_id, &of_pod.id), (&id, &sandbox));
    let options = of_pod.linux.and_then(|linux| linux.namespaces?.options).expect("namespace options");
    assert_eq!((options.network(), options.pid(), options.ipc()), (Mode::Node, Mode::Container, Mode::Pod));

    let request = cri::ContainerStatusRequest { container_id: id.clone(), verbose: true };
    let answer = client.container_status(request).await.expect("a status").into_inner();
    let info: serde_json::Value = serde_json::from_str(&answer.info["info"]).expect("JSON");
    assert_eq!(info["config"]["linux"]["security_context"]["privileged"], true);
    let status = answer.status.expect("a status");
    assert_eq!(status.user.and_then(|user| user.linux).expect("a user").uid, 7);
    assert_eq!(
        status.resources.and_then(|all| all.linux).expect("resources").memory_limit_in_bytes,
        64 << 20
    );

    std::fs::remove_file(&file).expect("remove");
    for kind in [Kind::ContainerStoppedEvent, Kind::ContainerDeletedEvent] {
        assert_eq!(next(kind).await.container_id, id);
        assert_eq!(next(kind).await.container_id, sandbox);
    }
    for directory in ["kubelet/pods", "logs"] {
        let is_empty = || std::fs::read_dir(machine.path(directory)).ok()?.next().is_none().then_some(());
        until("the Pod's removal", async || is_empty()).await;
    }
    stop(kubelet);
    machine.assert_clean(&tools).await;
}

#[test]
fn a_security_agent_follows_containers_over_cri() {
    run(async |machine| events_and_security_fields(machine).await);
}

async fn alone(machine: &Machine) {
    let tools = machine.tools(&Arc::new(Fake::default())).await;
    std::fs::create_dir(machine.path("manifests")).expect("mkdir");
    let file = machine.path("manifests/a.yaml");
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "uid": "by-hand"},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [
            {"name": "c", "image": IMAGE, "command": ["sleep", "1000"]}]}});
    std::fs::write(&file, pod.to_string()).expect("write");
    let first = daemon(machine);
    let running = async || {
        let observed = tools.runtime.observe("by-hand").await.ok()?;
        observed.latest("c").filter(|record| record.is_running()).map(|record| record.id.clone())
    };
    let id = until("the pod", running).await;
    check_cri(machine, &id).await;
    stop(first);
    assert_eq!(running().await.as_ref(), Some(&id), "a container outlives the kubelet");
    let second = daemon(machine);
    std::fs::remove_file(&file).expect("remove");
    until("the end", async || tools.runtime.pods().await.ok()?.is_empty().then_some(())).await;
    for directory in ["kubelet/pods/by-hand", "logs/default_a-alone_by-hand"] {
        until("the directory's end", async || (!machine.path(directory).exists()).then_some(())).await;
    }
    stop(second);
    machine.assert_clean(&tools).await;
    println!("stood alone within {PATIENCE:?}");
}

#[test]
fn a_node_without_an_api_server() {
    run(async |machine| alone(machine).await);
}
