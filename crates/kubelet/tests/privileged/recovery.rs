//! The container runtime by itself, while its node changes or loses state.

use std::future::poll_fn;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use api::types::core::v1::Pod;
use container_runtime::containerd::{Containerd, DEFAULT_SNAPSHOTTER};
use container_runtime::images::credentials::Credentials;
use container_runtime::images::registry::Registries;
use container_runtime::images::store::ImageStore;
use container_runtime::oci::ContainerEdits;
use container_runtime::pod::Role;
use container_runtime::runtime::Runtime;
use container_runtime::runtime::containers::NewContainer;
use container_runtime::runtime::record::{ContainerStart, State};
use container_runtime::time::monotonic;
use containerd_client::services::v1::CreateTaskRequest;
use containerd_client::services::v1::snapshots::MountsRequest;
use containerd_client::services::v1::snapshots::snapshots_client::SnapshotsClient;
use containerd_client::services::v1::tasks_client::TasksClient;
use containerd_client::tonic::Request;
use containerd_client::with_namespace;
use kubelet::pods::images::gc::{ImageGc, Limits};
use kubelet::pods::worker::task::Dependencies;
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::machine::{IMAGE, Machine, pod, run, until};
use crate::registry_server::{Front, Registry};

fn host_network_pod(command: &[&str]) -> Arc<Pod> {
    pod(json!({
        "metadata": {"name": "p", "namespace": "default", "uid": "uid-p"},
        "spec": {"hostNetwork": true, "containers": [{"name": "c", "image": IMAGE, "command": command}]}
    }))
}

async fn create_sandbox(runtime: &Runtime, pod: &Pod) -> String {
    runtime.create_sandbox(pod, 0, "", &[]).await.expect("a sandbox").id
}

/// Starts the Pod's container with the variable `KEY` in a new sandbox, and returns its ID.
async fn start(tools: &Dependencies, pod: &Pod, value: &str) -> Result<String, String> {
    let sandbox = create_sandbox(&tools.runtime, pod).await;
    let image = tools.images.store().find(IMAGE).await.expect("find").expect("the image");
    let start = ContainerStart { name: "c".to_owned(), role: Role::Main, attempt: 0, backoff_seconds: 0 };
    let (environment, extras) = ([("KEY".to_owned(), value.to_owned())], ContainerEdits::default());
    let new = NewContainer {
        pod,
        container: &container_runtime::pod::spec(pod).containers[0],
        start: &start,
        image: &image,
        sandbox: &sandbox,
        handler: "",
        shim: None,
        environment: &environment,
        mounts: Vec::new(),
        extras: &extras,
        process_of: None,
    };
    tools.runtime.start_container(new).await.map_err(|error| error.cause.to_string())
}

#[test]
fn each_sandbox_gets_the_current_resolv_conf() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools_with(&Arc::default(), Registries::default()).await;
        let path = machine.path("resolv.conf");
        let runtime = tools.runtime.clone().with_resolv_conf(path.clone());
        for text in ["nameserver 192.0.2.53\n", "nameserver 192.0.2.54\n"] {
            std::fs::write(&path, text).expect("write");
            create_sandbox(&runtime, &host_network_pod(&[])).await;
            let written = std::fs::read_to_string(runtime.pod_directory("uid-p").join("resolv.conf"));
            assert_eq!(written.expect("the Pod's file"), text);
        }
    });
}

#[test]
fn a_host_network_sandbox_is_lost_with_the_state_directory() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools_with(&Arc::default(), Registries::default()).await;
        let runtime = &tools.runtime;
        create_sandbox(runtime, &host_network_pod(&[])).await;
        assert!(runtime.observe("uid-p").await.expect("observe").sandbox().is_some());
        std::fs::rename(machine.path("state"), machine.path("lost")).expect("rename");
        assert!(runtime.observe("uid-p").await.expect("observe").sandbox().is_none());
    });
}

#[test]
fn start_errors_name_variables_without_their_values() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools(&Arc::default()).await;
        for (program, value) in [("sh", "hunter2\0"), ("$(KEY)", "hunter2"), ("/bin/$(KEY)", "hunter2\n")] {
            let error = start(&tools, &host_network_pod(&[program]), value).await.expect_err("no start");
            assert!(error.contains("KEY") && !error.contains("hunter2"), "{error}");
        }
        let observed = tools.runtime.observe("uid-p").await.expect("observe");
        assert!(!format!("{observed:?}").contains("hunter2"), "{observed:?}");
    });
}

#[test]
fn a_lease_lasts_exactly_as_long_as_its_pull() {
    run(async |machine: &mut Machine| {
        machine.tools_with(&Arc::default(), Registries::default()).await;
        let registry = Registry::start(&machine.path("registry"), Value::Null).await;
        registry.push_image("app", "1", &[]).await;
        let front = Front::start(registry.address).await;
        front.faults.lock().hangs = true;
        let containerd = Containerd::connect(&machine.path("c.sock"), &machine.namespace()).await;
        let containerd = containerd.expect("containerd").with_lease_owner("/one".to_owned());
        for (id, owner) in [("abandoned", "/one"), ("foreign", "/other")] {
            machine.ctr(&["leases", "create", "--id", id, &format!("corten.dev/lease-owner={owner}")]);
        }
        let own = || {
            machine.ctr(&["leases", "ls"]).lines().find(|line| line.starts_with("corten-")).map(str::to_owned)
        };
        assert!(machine.ctr(&["leases", "ls"]).contains("abandoned"));
        let reference = kubelet::pods::images::parse(&format!("{}/app:1", front.address)).expect("a name");
        let (store, registries, credentials) =
            (ImageStore::new(containerd.clone()), Registries::default(), Credentials::default());
        tokio::select! {
            pulled = registries.pull(&reference, &credentials, &store, &[]) => panic!("{pulled:?}"),
            () = async {
                let lease = until("the lease", async || own()).await;
                assert!(!lease.contains("gc.expire"), "{lease}");
                containerd.remove_abandoned_leases().await.expect("removed");
                let left = machine.ctr(&["leases", "ls"]);
                assert!(own().is_some() && left.contains("foreign") && !left.contains("abandoned"), "{left}");
            } => {}
        }
        until("the cancelled pull's lease to go", async || own().is_none().then_some(())).await;
    });
}

/// Starts a shim that containerd does not know, and returns its ID.
fn start_orphaned_shim(machine: &Machine, namespace: &str) -> String {
    let id = uuid::Uuid::new_v4().simple().to_string().repeat(2);
    let (bundle, socket) = (machine.path(&id), machine.path("c.sock"));
    std::fs::create_dir(&bundle).expect("mkdir");
    for (name, text) in [("config.json", "{}"), ("log", "")] {
        std::fs::write(bundle.join(name), text).expect("write");
    }
    let status = Command::new("containerd-shim-runc-v2")
        .args(["-namespace", namespace, "-id", &id, "-address"])
        .arg(&socket)
        .arg("start")
        .env("TTRPC_ADDRESS", machine.path("c.sock.ttrpc"))
        .current_dir(&bundle)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .status();
    assert!(status.expect("the shim runs").success());
    id
}

/// The PIDs of the processes whose command line contains a text.
fn processes_with(text: &str) -> Vec<Pid> {
    let entries = std::fs::read_dir("/proc").expect("/proc").flatten();
    let found = entries.filter(|entry| {
        std::fs::read_to_string(entry.path().join("cmdline")).is_ok_and(|line| line.contains(text))
    });
    found.filter_map(|entry| entry.file_name().to_str()?.parse().ok().map(Pid::from_raw)).collect()
}

#[test]
fn only_orphaned_shims_of_our_namespace_are_killed() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools(&Arc::default()).await;
        let running = start(&tools, &host_network_pod(&["sleep", "1000"]), "").await.expect("a start");
        let orphan = start_orphaned_shim(machine, &machine.namespace());
        let foreign = start_orphaned_shim(machine, "other");
        tools.runtime.remove_orphans().await.expect("the first search");
        assert_eq!(processes_with(&orphan).len(), 1);
        until("the orphan's end", async || {
            tools.runtime.remove_orphans().await.expect("a search");
            processes_with(&orphan).is_empty().then_some(())
        })
        .await;
        assert_eq!(processes_with(&foreign).len(), 1);
        assert_eq!(processes_with(&running).len(), 2, "the shim and the logger");
    });
}

#[test]
fn a_lost_task_finishes_when_its_loss_is_noticed() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools(&Arc::default()).await;
        let id = start(&tools, &host_network_pod(&["sleep", "1000"]), "").await.expect("a start");
        tools.runtime.remove_unstarted_container(&id).await.expect_err("it runs");
        machine.ctr(&["tasks", "rm", "-f", &id]);
        let lost_at = jiff::Timestamp::now();
        let first = tools.runtime.observe("uid-p").await.expect("observe");
        let exit = first.containers[0].exit().expect("an exit");
        assert!(exit.code == 255 && exit.reason == "Unknown" && exit.finished_at >= lost_at, "{exit:?}");
        assert_eq!(tools.runtime.observe("uid-p").await.expect("observe"), first);
    });
}

#[test]
fn image_gc_spares_requested_images_and_image_volumes() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools(&Arc::default()).await;
        let store = tools.images.store();
        let collector = |least_age| {
            let limits = Limits { high: 85, low: 80, least_age, greatest_age: None };
            ImageGc::new(store.clone(), limits, machine.path("lib"), "node", Arc::clone(&tools.cluster))
        };
        let least_age = Duration::from_secs(3);
        let gc = collector(least_age);
        gc.remove_unused().await;
        let first_seen = monotonic();
        until("the minimum age", async || (first_seen.elapsed() > least_age).then_some(())).await;
        store.find(IMAGE).await.expect("find").expect("the image");
        gc.remove_unused().await;
        assert_eq!(store.list().await.expect("list").len(), 1, "a container is about to use it");

        let mounting = pod(json!({
            "metadata": {"name": "p", "namespace": "default", "uid": "uid-p"},
            "spec": {"hostNetwork": true, "containers": [], "volumes": [{"name": "v", "image": {"reference": IMAGE}}]}
        }));
        let sandbox = create_sandbox(&tools.runtime, &mounting).await;
        collector(Duration::ZERO).remove_unused().await;
        assert_eq!(store.list().await.expect("list").len(), 1, "a Pod mounts it");
        let id = container_runtime::pod::id(&mounting);
        tools.runtime.remove_sandbox(&id, &sandbox).await.expect("removed");
        collector(Duration::ZERO).remove_unused().await;
        assert!(store.list().await.expect("list").is_empty());
    });
}

/// Leaves a container as a kubelet does that dies just before its start request.
async fn create_unstarted_container(machine: &Machine, tools: &Dependencies) -> String {
    let id = start(tools, &host_network_pod(&["sleep", "1000"]), "").await.expect("a start");
    machine.ctr(&["tasks", "rm", "-f", &id]);
    let channel = containerd_client::connect(machine.path("c.sock")).await.expect("containerd");
    let namespace = machine.namespace();
    let request = MountsRequest { snapshotter: DEFAULT_SNAPSHOTTER.to_owned(), key: id.clone() };
    let mounts = SnapshotsClient::new(channel.clone()).mounts(with_namespace!(request, namespace)).await;
    let rootfs = mounts.expect("mounts").into_inner().mounts;
    let request = CreateTaskRequest { container_id: id.clone(), rootfs, ..CreateTaskRequest::default() };
    TasksClient::new(channel).create(with_namespace!(request, namespace)).await.expect("a task");
    id
}

#[test]
fn an_interrupted_removal_does_not_fail_a_container_that_never_started() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools(&Arc::default()).await;
        let id = create_unstarted_container(machine, &tools).await;
        for polls in 1.. {
            let observed = tools.runtime.observe("uid-p").await.expect("observe");
            let Some(record) = observed.containers.first() else { break };
            assert_eq!(record.state, State::Created, "after {polls} polls");
            let mut removal = Box::pin(tools.runtime.remove_unstarted_container(&id));
            let mut left = polls;
            poll_fn(|context| {
                left -= 1;
                let is_done = removal.as_mut().poll(context).is_ready();
                if is_done || left == 0 { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
        }
    });
}

#[test]
fn a_container_that_started_late_keeps_its_exit_code() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools(&Arc::default()).await;
        let id = start(&tools, &host_network_pod(&["sh", "-c", "exit 3"]), "").await.expect("a start");
        until("the exit", async || machine.ctr(&["tasks", "ls"]).contains("STOPPED").then_some(())).await;
        tools.runtime.remove_unstarted_container(&id).await.expect_err("it has run");
        let observed = tools.runtime.observe("uid-p").await.expect("observe");
        assert_eq!(observed.containers[0].exit().map(|exit| exit.code), Some(3));
    });
}

#[test]
fn a_program_that_runs_without_its_shim_knowing_is_not_started_again() {
    run(async |machine: &mut Machine| {
        let tools = machine.tools(&Arc::default()).await;
        let id = create_unstarted_container(machine, &tools).await;
        // As when containerd dies and the shim kills `runc start`, which has already released the program.
        let root = format!("--root=/run/containerd/runc/{}", machine.namespace());
        assert!(Command::new("runc").args([&root, "start", &id]).status().expect("runc").success());
        assert!(machine.ctr(&["tasks", "ls"]).contains("CREATED"));
        let state = async || tools.runtime.observe("uid-p").await.expect("observe").containers.remove(0);
        until("the container to count as running", async || state().await.is_running().then_some(())).await;
        tools.runtime.remove_unstarted_container(&id).await.expect_err("it runs");
        tools.runtime.force_stop(&id).await.expect("stopped");
        assert_eq!(state().await.exit().map(|exit| exit.code), Some(137));
    });
}
