//! Tables for the plan and the stages.

mod extremes;

use api::types::core::v1::Pod;
use container_runtime::pod::resources::ContainerResources;
use container_runtime::pod::{self, Role};
use container_runtime::runtime::record::{ContainerRecord, Exit, Observed, Sandbox, State};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use crate::pods::plan::{Plan, ProbeResults, plan};
use crate::pods::stage::{Action, Ending, Inputs, Stage, advance};
use crate::verdict::Verdict;

pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(1_000_000).expect("a time")
}

pub(crate) fn a_pod(spec: Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n", "uid": "u"}, "spec": spec}))
        .expect("a pod")
}

pub(crate) fn with_sandbox(containers: Vec<ContainerRecord>) -> Observed {
    let sandbox = Sandbox {
        id: "box".to_owned(),
        attempt: 0,
        created_at: now(),
        is_ready: true,
        addresses: vec!["10.0.0.2".parse().expect("an address")],
        handler: String::new(),
    };
    Observed { sandboxes: vec![sandbox], containers }.sorted()
}

/// A container made ten seconds ago.
pub(crate) fn record(pod: &Pod, name: &str, attempt: u32, state: State) -> ContainerRecord {
    let (role, container) = pod::container(pod, name).unwrap_or_else(|| panic!("no container {name}"));
    ContainerRecord {
        id: format!("{name}-{attempt}"),
        name: name.to_owned(),
        role,
        attempt,
        hash: pod::container_hash(&container),
        image: "i".to_owned(),
        image_id: "i@sha256:0".to_owned(),
        sandbox_id: "box".to_owned(),
        shim: "box".to_owned(),
        backoff_seconds: 0,
        share: Some(ContainerResources::of(pod, &container)),
        is_replaced: false,
        user: None,
        created_at: now() - SignedDuration::from_secs(10),
        state,
    }
}

pub(crate) const RUNNING: State = State::Running { pid: 1 };

pub(crate) fn exited(code: i32) -> State {
    let reason = if code == 0 { "Completed" } else { "Error" };
    State::Exited(Exit {
        code,
        reason: reason.to_owned(),
        message: None,
        finished_at: now() - SignedDuration::from_secs(1),
    })
}

fn planned(pod: &Pod, observed: &Observed, probes: &ProbeResults) -> Plan {
    plan(pod, observed, probes, now())
}

fn starts(plan: &Plan) -> Vec<(&str, u32, u32)> {
    plan.start.iter().map(|start| (start.name.as_str(), start.attempt, start.backoff_seconds)).collect()
}

#[test]
fn init_containers_run_in_order() {
    let pod = a_pod(json!({
        "initContainers": [{"name": "i"}, {"name": "s", "restartPolicy": "Always"}, {"name": "j"}],
        "containers": [{"name": "a"}, {"name": "b"}]
    }));
    let none = ProbeResults::default();
    assert_eq!(planned(&pod, &Observed::default(), &none).create_sandbox, Some(0));
    let started = ProbeResults { started: ["s-0".to_owned()].into(), ..ProbeResults::default() };
    let of = |list: &[(&str, State)]| {
        with_sandbox(list.iter().map(|(name, state)| record(&pod, name, 0, state.clone())).collect())
    };
    let (i, s, j) = (("i", exited(0)), ("s", RUNNING), ("j", exited(0)));
    let cases: [(&[(&str, State)], &ProbeResults, &[(&str, u32, u32)]); 7] = [
        (&[], &none, &[("i", 0, 0)]),
        (&[("i", RUNNING)], &none, &[]),
        (&[("i", exited(1))], &none, &[("i", 1, 10)]),
        (std::slice::from_ref(&i), &none, &[("s", 0, 0)]),
        (&[i.clone(), s.clone()], &none, &[]),
        (&[i.clone(), s.clone()], &started, &[("j", 0, 0)]),
        (&[i.clone(), s, j], &started, &[("a", 0, 0), ("b", 0, 0)]),
    ];
    for (have, probes, expected) in cases {
        assert_eq!(starts(&planned(&pod, &of(have), probes)), expected, "{have:?}");
    }
    // A sidecar that dies later is started again, beside the main containers.
    let later = of(&[("i", exited(0)), ("s", exited(1)), ("j", exited(0)), ("a", RUNNING), ("b", RUNNING)]);
    assert_eq!(starts(&planned(&pod, &later, &none)), [("s", 1, 10)]);
}

#[test]
fn who_had_their_turn_hold_nobody_up() {
    let pod = a_pod(json!({
        "initContainers": [{"name": "s", "restartPolicy": "Always"}, {"name": "i"}, {"name": "t", "restartPolicy": "Always"}],
        "containers": [{"name": "a"}]
    }));
    let started = ProbeResults { started: ["t-0".to_owned()].into(), ..ProbeResults::default() };
    let cases: [(&[(&str, State)], &[(&str, u32, u32)]); 5] = [
        (&[("s", exited(1))], &[("s", 1, 10)]),
        (&[("s", exited(1)), ("i", exited(1))], &[("s", 1, 10), ("i", 1, 10)]),
        (&[("s", exited(1)), ("i", RUNNING)], &[("s", 1, 10)]),
        (&[("s", exited(1)), ("i", exited(0)), ("t", RUNNING)], &[("s", 1, 10), ("a", 0, 0)]),
        (&[("t", RUNNING)], &[("s", 0, 0), ("a", 0, 0)]),
    ];
    for (have, expected) in cases {
        let records = have.iter().map(|(name, state)| record(&pod, name, 0, state.clone()));
        assert_eq!(starts(&planned(&pod, &with_sandbox(records.collect()), &started)), expected, "{have:?}");
    }
}

#[test]
fn what_a_failed_probe_means() {
    for (policy, own, expected) in [
        ("Always", json!(null), ("Container c failed liveness probe, will be restarted", true)),
        ("Never", json!(null), ("Container c failed liveness probe", false)),
        ("Never", json!("OnFailure"), ("Container c failed liveness probe, will be restarted", true)),
        ("Always", json!("Never"), ("Container c failed liveness probe", false)),
    ] {
        let pod = a_pod(json!({"restartPolicy": policy, "containers": [{"name": "c", "restartPolicy": own}],
            "initContainers": [{"name": "s", "restartPolicy": "Always"}]}));
        let running = with_sandbox(vec![record(&pod, "s", 0, RUNNING), record(&pod, "c", 0, RUNNING)]);
        let failed = ["c-0", "s-0"].map(|id| (id.to_owned(), "liveness")).into();
        let plan = planned(&pod, &running, &ProbeResults { failed, ..ProbeResults::default() });
        let kills: Vec<_> = plan.kill.iter().map(|kill| (kill.message.as_str(), kill.is_replaced)).collect();
        assert_eq!(kills, [("Init container s failed liveness probe", true), expected], "{policy} {own}");
    }
}

#[test]
fn what_runs_once_does_not_run_twice() {
    let of = |policy: &str, state: Value| {
        let mut pod = a_pod(json!({"restartPolicy": policy, "containers": [{"name": "c"}]}));
        let told = json!([{"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": state}]);
        pod.status =
            serde_json::from_value(json!({"phase": "Running", "containerStatuses": told})).expect("a status");
        crate::pods::stage::has_finished(&pod, &Observed::default())
    };
    assert!(of("Never", json!({"running": {}})), "the runtime has lost it");
    assert!(of("OnFailure", json!({"terminated": {"exitCode": 0}})));
    assert!(!of("OnFailure", json!({"running": {}})));
    assert!(!of("Never", json!({"waiting": {}})), "it never ran");
}

#[test]
fn back_off_grows_and_is_forgiven() {
    let pod = a_pod(json!({"containers": [{"name": "c"}]}));
    let none = ProbeResults::default();
    let with = |backoff_seconds, ran: i64, ended_ago: i64| {
        let finished_at = now() - SignedDuration::from_secs(ended_ago);
        let state = State::Exited(Exit { code: 1, reason: "Error".to_owned(), message: None, finished_at });
        let created_at = finished_at - SignedDuration::from_secs(ran);
        with_sandbox(vec![ContainerRecord { backoff_seconds, created_at, ..record(&pod, "c", 3, state) }])
    };
    let cases: [(u32, i64, i64, &[(&str, u32, u32)], Option<u64>); 6] = [
        (0, 1, 1, &[("c", 4, 10)], None),
        (10, 1, 1, &[], Some(9)),
        (10, 1, 10, &[("c", 4, 20)], None),
        (160, 1, 200, &[("c", 4, 300)], None),
        (300, 1, 299, &[], Some(1)),
        (300, 601, 1, &[("c", 4, 10)], None),
    ];
    for (backoff, ran, ended_ago, expected, wake) in cases {
        let plan = planned(&pod, &with(backoff, ran, ended_ago), &none);
        assert_eq!(starts(&plan), expected, "{backoff} {ran} {ended_ago}");
        assert_eq!(plan.wake_after().map(|time| time.as_secs()), wake, "{backoff} {ran} {ended_ago}");
    }
    let mut rebooted = with(300, 1, 1);
    rebooted.containers[0].sandbox_id = "earlier".to_owned();
    assert_eq!(starts(&planned(&pod, &rebooted, &none)), [("c", 4, 10)]);
}

#[test]
fn probes_and_changes_kill() {
    let pod = a_pod(
        json!({"containers": [{"name": "c", "image": "new", "livenessProbe": {"terminationGracePeriodSeconds": 3}}]}),
    );
    let healthy = with_sandbox(vec![record(&pod, "c", 0, RUNNING)]);
    assert!(planned(&pod, &healthy, &ProbeResults::default()).kill.is_empty());
    let failed = ProbeResults {
        started: ["c-0".to_owned()].into(),
        failed: [("c-0".to_owned(), "liveness")].into(),
        ..ProbeResults::default()
    };
    let kill = planned(&pod, &healthy, &failed).kill;
    assert_eq!((kill[0].id.as_str(), kill[0].grace_override, kill[0].is_replaced), ("c-0", Some(3), true));
    let changed =
        with_sandbox(vec![ContainerRecord { hash: "old".to_owned(), ..record(&pod, "c", 0, RUNNING) }]);
    assert_eq!(planned(&pod, &changed, &ProbeResults::default()).kill.len(), 1);
}

#[test]
fn a_lost_sandbox_is_replaced_only_if_something_is_to_run() {
    let pod = a_pod(json!({"restartPolicy": "OnFailure", "containers": [{"name": "c"}]}));
    let lost = |state: State| {
        let mut observed = with_sandbox(vec![record(&pod, "c", 0, state)]);
        observed.sandboxes[0].is_ready = false;
        planned(&pod, &observed, &ProbeResults::default())
    };
    let plan = lost(RUNNING);
    assert_eq!((plan.kill.len(), plan.create_sandbox), (1, Some(1)));
    assert_eq!(lost(exited(1)).create_sandbox, Some(1));
    assert_eq!(lost(exited(0)).create_sandbox, None);
}

#[test]
fn a_sandbox_that_came_late_is_pruned() {
    let pod = a_pod(json!({"containers": [{"name": "c"}]}));
    let mut observed = with_sandbox(vec![record(&pod, "c", 0, RUNNING)]);
    let created_at = now() + SignedDuration::from_secs(1);
    observed.sandboxes.push(Sandbox {
        id: "late".to_owned(),
        created_at,
        is_ready: false,
        ..observed.sandboxes[0].clone()
    });
    let plan = planned(&pod, &observed.sorted(), &ProbeResults::default());
    assert_eq!(plan, Plan { prune_sandboxes: vec!["late".to_owned()], ..Plan::default() });
}

#[test]
fn a_new_container_shares_the_shim_of_one_that_runs() {
    let pod = a_pod(json!({"containers": [{"name": "a"}, {"name": "b"}]}));
    let of = |a, b| with_sandbox(vec![record(&pod, "a", 0, a), record(&pod, "b", 0, b)]);
    assert_eq!(of(exited(0), RUNNING).shim("box"), Some("box"));
    assert_eq!(of(RUNNING, RUNNING).shim("another"), None);
    assert_eq!(of(exited(0), State::Created).shim("box"), None);
}

#[test]
fn old_containers_are_pruned() {
    let pod = a_pod(json!({"containers": [{"name": "c"}]}));
    let observed = with_sandbox((0..4).map(|attempt| record(&pod, "c", attempt, exited(1))).collect());
    assert_eq!(planned(&pod, &observed, &ProbeResults::default()).prune, ["c-1", "c-0"]);
}

fn step(
    stage: Stage,
    pod: &Pod,
    observed: &Observed,
    change: impl FnOnce(&mut Inputs<'_>),
) -> (Stage, Vec<Action>) {
    let probes = ProbeResults::default();
    let mut inputs = Inputs {
        pod,
        is_gone: false,
        eviction: None,
        observed,
        probes: &probes,
        is_prepared: true,
        is_torn_down: false,
        is_status_final: false,
    };
    change(&mut inputs);
    advance(stage, &inputs, now())
}

const PLAIN: Ending = Ending { verdict: None };

#[test]
fn stages() {
    let pod = a_pod(
        json!({"restartPolicy": "Never", "terminationGracePeriodSeconds": 7, "containers": [{"name": "c"}]}),
    );
    let running = with_sandbox(vec![record(&pod, "c", 0, RUNNING)]);
    let over = with_sandbox(vec![record(&pod, "c", 0, exited(0))]);
    let mut deleted = pod.clone();
    deleted.metadata.deletion_timestamp = Some(crate::cluster::api_time(now()));
    deleted.metadata.deletion_grace_period_seconds = Some(2);

    assert_eq!(
        step(Stage::Syncing, &pod, &running, |inputs| inputs.is_prepared = false).1,
        [Action::Prepare]
    );
    let (stage, actions) = step(Stage::Syncing, &pod, &running, |_| {});
    assert!(stage == Stage::Syncing && matches!(actions[0], Action::Run(_)));

    let (stage, actions) = step(Stage::Syncing, &deleted, &running, |_| {});
    assert_eq!((stage, actions), (Stage::Terminating(PLAIN), vec![Action::Stop { grace_seconds: 2 }]));
    let starting = with_sandbox(vec![record(&pod, "c", 0, State::Created)]);
    let (stage, actions) = step(Stage::Syncing, &deleted, &starting, |_| {});
    assert_eq!((stage, actions), (Stage::Terminating(PLAIN), vec![Action::Stop { grace_seconds: 2 }]));
    let (stage, actions) = step(Stage::Terminating(PLAIN), &deleted, &over, |_| {});
    assert_eq!((stage, actions), (Stage::Terminated(PLAIN), vec![Action::TearDown]));
    let ended = |change: fn(&mut Inputs<'_>)| step(Stage::Terminated(PLAIN), &deleted, &over, change).1;
    assert_eq!(ended(|inputs| inputs.is_torn_down = true), [], "the status must be written first");
    let final_actions = ended(|inputs| {
        inputs.is_torn_down = true;
        inputs.is_status_final = true;
    });
    assert_eq!(final_actions, [Action::Remove, Action::FinishDeletion]);
    let gone = ended(|inputs| {
        inputs.is_torn_down = true;
        inputs.is_gone = true;
    });
    assert_eq!(gone, [Action::Remove, Action::Retire]);

    // A pod that is over by itself stays until it is deleted.
    let (stage, actions) = step(Stage::Syncing, &pod, &over, |_| {});
    assert_eq!((stage, actions), (Stage::Terminated(PLAIN), vec![Action::TearDown]));
    assert_eq!(step(Stage::Terminated(PLAIN), &pod, &over, |inputs| inputs.is_torn_down = true).1, []);
    // One that is gone without a deletion gets a second.
    assert_eq!(
        step(Stage::Syncing, &pod, &running, |inputs| inputs.is_gone = true).1,
        [Action::Stop { grace_seconds: 1 }]
    );
}

#[test]
fn deadlines_and_evictions_are_verdicts() {
    let mut pod = a_pod(json!({"activeDeadlineSeconds": 60, "containers": [{"name": "c"}]}));
    let running = with_sandbox(vec![record(&pod, "c", 0, RUNNING)]);
    let started = |seconds: i64| {
        let start_time = Some(crate::cluster::api_time(now() - SignedDuration::from_secs(seconds)));
        Some(api::types::core::v1::PodStatus { start_time, ..Default::default() })
    };
    pod.status = started(20);
    let actions = step(Stage::Syncing, &pod, &running, |_| {}).1;
    assert_eq!(actions.last(), Some(&Action::Wake(std::time::Duration::from_secs(40))));
    pod.status = started(60);
    let (stage, _) = step(Stage::Syncing, &pod, &running, |_| {});
    let Stage::Terminating(Ending { verdict: Some(verdict) }) = stage else { panic!("{stage:?}") };
    assert_eq!(verdict.reason, "DeadlineExceeded");
    let eviction = Verdict::evicted("memory", Some(0));
    let (stage, _) = advance(
        Stage::Syncing,
        &Inputs {
            pod: &pod,
            is_gone: false,
            eviction: Some(&eviction),
            observed: &running,
            probes: &ProbeResults::default(),
            is_prepared: true,
            is_torn_down: false,
            is_status_final: false,
        },
        now(),
    );
    assert_eq!(stage, Stage::Terminating(Ending { verdict: Some(eviction) }));
}

#[test]
fn roles() {
    let pod = a_pod(
        json!({"initContainers": [{"name": "s", "restartPolicy": "Always"}], "containers": [{"name": "c"}]}),
    );
    assert_eq!(record(&pod, "s", 0, RUNNING).role, Role::Sidecar);
}

#[test]
fn containers_are_resized_or_replaced() {
    let of = |policy: &str, cpu: &str, memory: &str| {
        a_pod(json!({"restartPolicy": "OnFailure", "containers": [{"name": "c",
            "resizePolicy": [{"resourceName": "memory", "restartPolicy": policy}],
            "resources": {"limits": {"cpu": cpu, "memory": memory}}}]}))
    };
    let before = of("NotRequired", "1", "100");
    let running = with_sandbox(vec![record(&before, "c", 0, RUNNING)]);
    let none = ProbeResults::default();
    let same = planned(&of("NotRequired", "1000m", "100"), &running, &none);
    assert_eq!(same, Plan::default(), "the same amount, written differently");
    let changed = planned(&of("NotRequired", "2", "50"), &running, &none);
    assert_eq!((changed.resize.len(), changed.kill.len()), (1, 0));
    let cpu = planned(&of("RestartContainer", "2", "100"), &running, &none);
    assert_eq!((cpu.resize.len(), cpu.kill.len()), (1, 0), "only memory asks for a restart");
    let memory = planned(&of("RestartContainer", "1", "50"), &running, &none);
    assert!(memory.resize.is_empty() && memory.kill[0].is_replaced);
    // It ended well, for its successor's sake: that one starts at once.
    let ended =
        ContainerRecord { is_replaced: true, backoff_seconds: 160, ..record(&before, "c", 0, exited(0)) };
    let next = planned(&of("RestartContainer", "1", "50"), &with_sandbox(vec![ended]), &none);
    assert_eq!(starts(&next), [("c", 1, 0)]);
}

#[test]
fn a_limit_of_the_pod_is_one_of_its_containers() {
    let of = |memory: &str| {
        a_pod(json!({"containers": [{"name": "c"}], "resources": {"limits": {"memory": memory}}}))
    };
    let running = with_sandbox(vec![record(&of("100"), "c", 0, RUNNING)]);
    let resize = planned(&of("200"), &running, &ProbeResults::default()).resize;
    assert_eq!(resize[0].to.memory_limit, Some(api::Quantity::from_units(200)));
}

#[test]
fn less_comes_before_more() {
    let of = |a: &str, b: &str| {
        let container = |name: &str, cpu: &str| json!({"name": name, "resources": {"limits": {"cpu": cpu}}});
        a_pod(json!({"containers": [container("a", a), container("b", b)]}))
    };
    let before = of("1", "2");
    let running = with_sandbox(vec![record(&before, "a", 0, RUNNING), record(&before, "b", 0, RUNNING)]);
    let plan = planned(&of("2", "1"), &running, &ProbeResults::default());
    let names: Vec<&str> = plan.resize.iter().map(|resize| resize.name.as_str()).collect();
    assert_eq!(names, ["b", "a"]);
}

#[test]
fn one_container_can_restart_all() {
    let pod = a_pod(json!({"restartPolicy": "Never", "initContainers": [{"name": "i"}], "containers": [
        {"name": "a", "restartPolicyRules": [{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [9]}}]},
        {"name": "b"}]}));
    let none = ProbeResults::default();
    let first = with_sandbox(vec![
        record(&pod, "i", 0, exited(0)),
        record(&pod, "a", 0, exited(9)),
        record(&pod, "b", 0, RUNNING),
    ]);
    let plan = planned(&pod, &first, &none);
    assert_eq!((plan.kill.len(), plan.begin_anew.len(), plan.start.len()), (1, 3, 0));
    assert_eq!((plan.kill[0].grace_override, plan.begin_anew[2].as_str()), (Some(0), "a-0"));
    let dismissed = |name, code| ContainerRecord {
        is_replaced: true,
        sandbox_id: String::new(),
        ..record(&pod, name, 0, exited(code))
    };
    let next = with_sandbox(vec![dismissed("i", 0), dismissed("a", 9), dismissed("b", 137)]);
    assert_eq!(starts(&planned(&pod, &next, &none)), [("i", 1, 10)]);
    let next = with_sandbox(vec![record(&pod, "i", 1, exited(0)), dismissed("a", 9), dismissed("b", 137)]);
    assert_eq!(starts(&planned(&pod, &next, &none)), [("a", 1, 10), ("b", 1, 10)]);
}

#[test]
fn a_verdict_survives_a_restart() {
    let mut pod = a_pod(json!({"containers": [{"name": "c"}]}));
    let running = with_sandbox(vec![record(&pod, "c", 0, RUNNING)]);
    pod.status = serde_json::from_value(json!({"phase": "Running", "reason": "Evicted", "message": "why",
        "conditions": [{"type": "DisruptionTarget", "status": "True", "message": "why"}]}))
    .expect("a status");
    let (stage, _) = step(Stage::Syncing, &pod, &running, |_| {});
    assert_eq!(stage, Stage::Terminating(Ending { verdict: Some(Verdict::evicted("why", None)) }));
}

#[test]
fn a_termination_is_shortened_by_a_shutdown_or_a_forced_deletion() {
    let mut pod = a_pod(json!({"containers": [{"name": "c"}]}));
    pod.metadata.deletion_timestamp = Some(api::metav1::Time(now()));
    pod.metadata.deletion_grace_period_seconds = Some(300);
    let (running, probes) = (with_sandbox(vec![record(&pod, "c", 0, RUNNING)]), ProbeResults::default());
    let shutdown = Verdict::shutdown(20);
    for (eviction, is_gone, grace_seconds) in
        [(None, false, 300), (Some(&shutdown), false, 20), (None, true, 1)]
    {
        let inputs = Inputs {
            pod: &pod,
            is_gone,
            eviction,
            observed: &running,
            probes: &probes,
            is_prepared: true,
            is_torn_down: false,
            is_status_final: false,
        };
        assert_eq!(advance(Stage::Terminating(PLAIN), &inputs, now()).1, [Action::Stop { grace_seconds }]);
    }
}

#[test]
fn a_container_that_containerd_lost_runs_again_only_by_its_policy() {
    let status = |name: &str, state: Value| json!({"name": name, "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": state});
    for (policy, expected) in [("Never", vec!["new"]), ("OnFailure", vec!["ran", "new"])] {
        let mut pod = a_pod(json!({"restartPolicy": policy, "ephemeralContainers": [{"name": "debugger"}],
            "containers": [{"name": "done"}, {"name": "ran"}, {"name": "new"}]}));
        let statuses = json!({
            "containerStatuses": [status("done", json!({"terminated": {"exitCode": 0}})),
                status("ran", json!({"running": {}})), status("new", json!({"waiting": {}}))],
            "ephemeralContainerStatuses": [status("debugger", json!({"running": {}}))],
        });
        pod.status = serde_json::from_value(statuses).expect("a status");
        let plan = planned(&pod, &with_sandbox(Vec::new()), &ProbeResults::default());
        assert_eq!(plan.start.iter().map(|start| &start.name).collect::<Vec<_>>(), expected, "{policy}");
    }
}

/// The stage and the phase that follow from an observation.
fn stage_and_phase(pod: &Pod, observed: &Observed) -> (Stage, String) {
    let (stage, _) = step(Stage::Syncing, pod, observed, |_| {});
    let inputs = crate::pods::status::Inputs {
        pod,
        stage: &stage,
        observed,
        probes: &ProbeResults::default(),
        waiting: &std::collections::HashMap::new(),
        host_addresses: &[],
        pending: None,
        resize_error: None,
    };
    let phase = crate::pods::status::pod_status(&inputs, now()).phase.unwrap_or_default();
    (stage, phase)
}

#[test]
fn a_pod_does_not_finish_between_two_instances_of_a_container() {
    let rule = json!({"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}});
    let pod = a_pod(json!({"restartPolicy": "Never", "containers": [{"name": "c"}],
        "initContainers": [{"name": "s", "restartPolicy": "Always", "restartPolicyRules": [rule]}]}));
    let killed = with_sandbox(vec![record(&pod, "s", 0, exited(42)), record(&pod, "c", 0, exited(137))]);
    assert_eq!(stage_and_phase(&pod, &killed), (Stage::Syncing, "Running".to_owned()));

    let pod = a_pod(json!({"restartPolicy": "OnFailure", "containers": [{"name": "c"}]}));
    let replaced = ContainerRecord { is_replaced: true, ..record(&pod, "c", 0, exited(0)) };
    let starting = with_sandbox(vec![replaced, record(&pod, "c", 1, State::Created)]);
    assert_eq!(stage_and_phase(&pod, &starting), (Stage::Syncing, "Running".to_owned()));
}

#[test]
fn a_pod_that_succeeded_is_not_failed_by_its_deadline() {
    let spec = json!({"restartPolicy": "Never", "activeDeadlineSeconds": 1, "containers": [{"name": "c"}]});
    let mut pod = a_pod(spec);
    let status = json!({"phase": "Succeeded", "startTime": "1970-01-02T00:00:00Z"});
    pod.status = serde_json::from_value(status).expect("a status");
    let observed = with_sandbox(vec![record(&pod, "c", 0, exited(0))]);
    assert_eq!(stage_and_phase(&pod, &observed), (Stage::Terminated(PLAIN), "Succeeded".to_owned()));
}

#[test]
fn a_pod_that_never_restarts_gets_no_second_sandbox() {
    for (policy, stage, phase) in
        [("Never", Stage::Terminated(PLAIN), "Failed"), ("OnFailure", Stage::Syncing, "Pending")]
    {
        let pod = a_pod(
            json!({"restartPolicy": policy, "initContainers": [{"name": "i"}], "containers": [{"name": "c"}]}),
        );
        let mut rebooted = with_sandbox(vec![record(&pod, "i", 0, exited(0))]);
        rebooted.sandboxes[0].is_ready = false;
        assert_eq!(stage_and_phase(&pod, &rebooted), (stage, phase.to_owned()), "{policy}");
    }
}
