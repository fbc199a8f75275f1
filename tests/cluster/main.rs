//! A whole cluster of two nodes with real containers, as an operator meets it:
//! brought up by `kubeadm dev`, used by our kubectl and by a
//! stock kubectl, and hurt while an application serves. Needs root.
//!
//! Each test is one story, since a cluster is what costs here.

#![allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a test of the real thing runs on the machine's own clock, and says how far it is"
)]

mod cluster;
mod commands;
mod faults;
mod full_disk;
mod host;
mod manifests;
mod networking;
mod probe;
mod rootless;
mod workloads;

use cluster::Cluster;
use host::TestHost;

/// Two clusters at once would starve each other.
static ONE_CLUSTER: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

#[test]
fn a_cluster_serves_through_every_fault() {
    let _turn = ONE_CLUSTER.lock();
    let cluster = Cluster::start(&["--no-restart"]);
    commands::the_example_runs(&cluster);
    commands::the_example_answers(&cluster);
    commands::both_kubectls_work(&cluster);
    faults::each_daemon_is_killed_while_the_application_serves(&cluster);
    faults::the_api_server_is_killed_while_it_opens_its_store(&cluster);
    faults::pods_go_with_their_deployment(&cluster);
    cluster.end();
}

/// The suites `containerd-1.7` and `containerd-2` repeat this one.
#[test]
fn a_cluster_works_on_an_ordinary_host() {
    let _turn = ONE_CLUSTER.lock();
    TestHost::run(|host| {
        let before = host::network_state();
        let mut cluster = Cluster::start(&["--outside-access"]);
        networking::misconfigure_nodes(&cluster);
        commands::the_example_runs(&cluster);
        host.push_image(&cluster);
        networking::pods_pull_images_and_reach_the_outside(&cluster);
        networking::services_open_from_the_host(&cluster);
        workloads::a_loaded_image_runs_under_the_host_name_of_its_node(&cluster);
        workloads::a_volume_is_writable_private_and_deleted_without_an_image(&cluster);
        workloads::the_proxy_reaches_pod_ips_and_tries_every_endpoint(&cluster);
        cluster.flags = &[];
        cluster.up().expect("the cluster is isolated again");
        assert_eq!(host::network_state(), before);
        cluster.flags = &["--outside-access"];
        cluster.up().expect("the cluster is connected again");
        cluster.end();
        assert_eq!(host::network_state(), before);
    });
}

#[test]
fn three_control_planes_keep_objects_and_come_back() {
    let _turn = ONE_CLUSTER.lock();
    let mut cluster = Cluster::start(&["--control-planes=3", "--no-restart"]);
    let kubectl = cluster.kubectl();
    manifests::exports_can_be_restored(&kubectl);
    manifests::a_failed_forced_replacement_keeps_the_object(&kubectl);
    manifests::selectors_narrow_files(&kubectl);
    manifests::dry_runs_and_descriptions_are_truthful(&kubectl);
    for prefix in ["", "control2-", "control3-"] {
        cluster.kill(&format!("{prefix}kube-apiserver")).expect("it is killed");
    }
    cluster.flags = &["--control-planes=3"];
    cluster.up().expect("the API servers start together");
    cluster.kill("kube-apiserver").expect("it is killed");
    cluster::eventually("the supervisor restarts it", || kubectl.try_run(&["get", "configmap", "exported"]));
    cluster.end();
}
