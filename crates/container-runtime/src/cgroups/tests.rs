//! Both interfaces on recorded trees: directories that look like the kernel's.

use std::path::Path;

use super::limits::{CpuLimit, oom_score_adj, quota, shares, weight};
use super::*;

fn pod(resources: &serde_json::Value) -> Pod {
    serde_json::from_value(serde_json::json!({
        "metadata": {"name": "p", "namespace": "n", "uid": "u-1"},
        "spec": {"containers": [{"name": "c", "resources": resources}]}
    }))
    .expect("a pod")
}

fn v2_tree(mount: &Path) {
    std::fs::write(mount.join("cgroup.controllers"), "cpuset cpu io memory pids\n").expect("write");
}

/// In a real tree the kernel makes these files with the directory.
fn fill_v2(group: &Path) {
    for (file, text) in [
        ("cgroup.controllers", "cpu memory pids\n"),
        ("cpu.weight", "100\n"),
        ("cpu.max", "max 100000\n"),
        ("memory.max", "max\n"),
        ("memory.current", "5000000\n"),
        ("memory.stat", "anon 3000000\nfile 2000000\ninactive_file 1500000\npgfault 42\npgmajfault 7\n"),
        ("memory.events", "low 0\nhigh 0\nmax 3\noom 1\noom_kill 1\n"),
        ("cpu.stat", "usage_usec 1234\nuser_usec 1000\nsystem_usec 234\n"),
        ("pids.current", "3\n"),
    ] {
        std::fs::write(group.join(file), text).expect("write");
    }
}

#[test]
fn second_version() {
    let dir = tempfile::tempdir().expect("temp dir");
    v2_tree(dir.path());
    let groups = Cgroups::detect(dir.path(), "/test-node/");
    assert_eq!(groups.version(), Version::V2);
    assert!(!groups.limits_huge_pages());
    let pod =
        pod(&serde_json::json!({"requests": {"cpu": "500m"}, "limits": {"cpu": "1", "memory": "64Mi"}}));
    let group = groups.of_pod("u-1", QosClass::Burstable);
    assert_eq!(group, "/test-node/kubepods/burstable/podu-1");
    // Lay the directories as the kernel would fill them, level by level.
    let mut path = dir.path().to_owned();
    for part in group.split('/').filter(|part| !part.is_empty()) {
        path.push(part);
        std::fs::create_dir(&path).expect("mkdir");
        fill_v2(&path);
    }
    groups.ensure_pod(&pod, CpuLimit::Held).expect("ensure");
    let read = |file| std::fs::read_to_string(path.join(file)).expect("read");
    assert_eq!(read("cpu.weight"), weight(512).to_string());
    assert_eq!(read("cpu.max"), "100000 100000");
    assert_eq!(read("memory.max"), (64 << 20).to_string());
    assert_eq!(
        (groups.memory_limit(&group), groups.memory_limit(&groups.all_pods())),
        (Some(64 << 20), None)
    );
    assert_eq!(std::fs::read_to_string(dir.path().join("cgroup.subtree_control")).expect("read"), "+pids");
    let usage = groups.usage(&group).expect("usage");
    assert_eq!((usage.cpu_nanoseconds, usage.working_set, usage.oom_kills), (1_234_000, 3_500_000, 1));
    assert_eq!(groups.pods(), ["u-1"]);
}

#[test]
fn first_version() {
    let dir = tempfile::tempdir().expect("temp dir");
    for controller in ["cpu", "cpuacct", "memory", "pids", "devices"] {
        std::fs::create_dir(dir.path().join(controller)).expect("mkdir");
    }
    let groups = Cgroups::detect(dir.path(), "");
    assert_eq!(groups.version(), Version::V1);
    let pod = pod(&serde_json::json!({"limits": {"cpu": "250m", "memory": "1Gi"}}));
    groups.ensure_tree().expect("tree");
    let memory = dir.path().join("memory/kubepods/podu-1");
    groups.ensure_pod(&pod, CpuLimit::Held).expect("ensure");
    assert!(memory.is_dir(), "a guaranteed pod is directly below kubepods");
    std::fs::write(memory.join("memory.limit_in_bytes"), "").expect("write");
    std::fs::write(memory.join("memory.usage_in_bytes"), "100\n").expect("write");
    std::fs::write(memory.join("memory.stat"), "rss 1\ntotal_inactive_file 30\ntotal_rss 60\n")
        .expect("write");
    groups.ensure_pod(&pod, CpuLimit::Held).expect("again");
    let limit = std::fs::read_to_string(memory.join("memory.limit_in_bytes")).expect("read");
    assert_eq!(limit, (1_u64 << 30).to_string());
    assert_eq!(groups.memory_limit("/kubepods/podu-1"), Some(1 << 30));
    std::fs::write(memory.join("memory.limit_in_bytes"), "9223372036854771712\n").expect("write");
    assert_eq!(groups.memory_limit("/kubepods/podu-1"), None);
    let cpu_stat = dir.path().join("cpu/kubepods/podu-1/cpu.stat");
    std::fs::write(&cpu_stat, "nr_periods 9\nnr_throttled 8\nthrottled_time 7\n").expect("write");
    let usage = groups.usage("/kubepods/podu-1").expect("usage");
    assert_eq!((usage.working_set, usage.resident, usage.throttling), (70, 60, [9, 8, 7]));
    std::fs::remove_file(cpu_stat).expect("remove");
    for file in ["memory.limit_in_bytes", "memory.usage_in_bytes", "memory.stat"] {
        std::fs::remove_file(memory.join(file)).expect("the kernel's files vanish by themselves");
    }
    groups.remove_pod("u-1").expect("remove");
    assert!(!memory.exists());
    groups.remove_pod("u-1").expect("remove again");
}

#[test]
fn the_cfs_settings_shape_every_quota() {
    let dir = tempfile::tempdir().expect("temp dir");
    v2_tree(dir.path());
    let group = dir.path().join("kubepods/podu-1");
    std::fs::create_dir_all(&group).expect("mkdir");
    fill_v2(&group);
    fill_v2(&dir.path().join("kubepods"));
    let pod = pod(&serde_json::json!({"limits": {"cpu": "500m", "memory": "1Gi"}}));
    for (is_enforced, cpu_max, quota) in [(true, "5000 10000", Some(5000)), (false, "max 100000", None)] {
        let period = std::time::Duration::from_millis(10);
        let groups = Cgroups::detect(dir.path(), "").with_cfs_quota(is_enforced, period);
        groups.ensure_pod(&pod, CpuLimit::Held).expect("ensure");
        assert_eq!(std::fs::read_to_string(group.join("cpu.max")).expect("read"), cpu_max);
        let mut resources = oci_spec::runtime::LinuxResources::default();
        let container = &crate::pod::spec(&pod).containers[0];
        super::limits::set_container_limits(
            &mut resources,
            (&pod, container),
            CpuLimit::Held,
            &[],
            groups.cfs,
        );
        let cpu = resources.cpu().as_ref().expect("CPU settings");
        assert_eq!((cpu.quota(), cpu.period()), (quota, Some(10_000)));
    }
}

#[test]
fn numbers() {
    assert_eq!((shares(0), shares(1000), shares(1)), (2, 1024, 2));
    assert_eq!((weight(2), weight(1024), weight(262_144)), (1, 39, 10_000));
    assert_eq!((quota(1), quota(1500)), (1_000, 150_000));
}

#[test]
fn a_pod_grows_before_its_containers_and_shrinks_after_them() {
    let dir = tempfile::tempdir().expect("temp dir");
    v2_tree(dir.path());
    let groups = Cgroups::detect(dir.path(), "");
    let group = dir.path().join("kubepods/podu-1");
    std::fs::create_dir_all(&group).expect("mkdir");
    fill_v2(&group);
    fill_v2(&dir.path().join("kubepods"));
    let of = |cpu: &str, memory: &str| pod(&serde_json::json!({"limits": {"cpu": cpu, "memory": memory}}));
    let read = |file| std::fs::read_to_string(group.join(file)).expect("read");
    groups.ensure_pod(&of("1", "100"), CpuLimit::Held).expect("made");
    let changed = of("2", "50");
    groups.loosen_pod(&changed, CpuLimit::Held).expect("more CPU");
    assert_eq!((read("cpu.max"), read("memory.max")), ("200000 100000".to_owned(), "100".to_owned()));
    groups.ensure_pod(&changed, CpuLimit::Held).expect("less memory");
    assert_eq!(read("memory.max"), "50");
    let share = "1,-,10,20".parse().expect("a share");
    groups.resize("/kubepods/podu-1", &share, CpuLimit::Held).expect("resized");
    assert_eq!((read("cpu.max"), read("memory.max")), ("max 100000".to_owned(), "20".to_owned()));
    groups.ensure_pod(&changed, CpuLimit::Held).expect("bounded");
    assert_eq!(read("cpu.max"), "200000 100000");
    groups.ensure_pod(&changed, CpuLimit::Lifted).expect("it has processors of its own");
    assert_eq!((read("cpu.max"), read("memory.max")), ("max 100000".to_owned(), "50".to_owned()));
    for (new, old, expected) in
        [("5", "4", true), ("4", "5", false), ("max", "5", true), ("-1", "max", true), ("1", "-1", false)]
    {
        assert_eq!(limits::is_looser(new, old), expected, "{new} {old}");
    }
}

#[test]
fn oom_scores() {
    let score = |resources: serde_json::Value| {
        let pod = pod(&resources);
        oom_score_adj(&pod, &crate::pod::spec(&pod).containers[0], 1000)
    };
    assert_eq!(score(serde_json::json!({})), 1000);
    assert_eq!(score(serde_json::json!({"limits": {"cpu": "1", "memory": "10"}})), -997);
    assert_eq!(score(serde_json::json!({"requests": {"memory": "250"}})), 750);
    assert_eq!(score(serde_json::json!({"requests": {"memory": "1000"}})), 3);
    let scores = |mut spec: serde_json::Value, side: &str, main: [&str; 2]| -> Vec<i64> {
        let one = |name: &str, memory: &str| serde_json::json!({"name": name, "resources": {"requests": {"memory": memory}}});
        let mut sidecar = one("s", side);
        sidecar["restartPolicy"] = "Always".into();
        spec["initContainers"] = serde_json::json!([sidecar]);
        spec["containers"] = serde_json::json!([one("a", main[0]), one("b", main[1])]);
        let pod: Pod = serde_json::from_value(serde_json::json!({"metadata": {"name": "p"}, "spec": spec}))
            .expect("a pod");
        crate::pod::containers(&pod).map(|(_, container)| oom_score_adj(&pod, container, 4000)).collect()
    };
    let none = || serde_json::json!({});
    assert_eq!(scores(none(), "200", ["500", "1000"]), [875, 875, 750], "a sidecar lives as long as others");
    assert_eq!(scores(none(), "2000", ["500", "500"]), [500, 875, 875]);
    let whole = serde_json::json!({"resources": {"requests": {"memory": "2000"}}});
    assert_eq!(scores(whole, "200", ["1000", "500"]), [850, 725, 850], "what is left over is shared out");
    let critical = |class: &str| serde_json::json!({"priority": 2_000_001_000, "priorityClassName": class});
    assert_eq!(scores(critical("system-node-critical"), "0", ["0", "0"]), [-997; 3]);
    assert_eq!(scores(critical("system-cluster-critical"), "0", ["0", "0"]), [1000; 3]);
}

#[test]
#[allow(deprecated, reason = "tests the released adapter too")]
fn swap_is_for_pods_that_may_use_more_than_they_ask_for() {
    let swap = |resources: serde_json::Value, whole: Option<u64>| {
        let pod = pod(&resources);
        let memory = limits::Memory { whole: 8 << 30, swap: whole };
        let files = limits::unified(&pod, &crate::pod::spec(&pod).containers[0], memory);
        assert_eq!(files["memory.oom.group"], "1");
        files["memory.swap.max"].as_str().map(str::to_owned)
    };
    let swap_of = |resources: serde_json::Value| swap(resources, Some(4 << 30)).expect("a limit");
    let half = (2_u64 << 30).to_string();
    assert_eq!(swap_of(serde_json::json!({"requests": {"memory": "4Gi"}})), half);
    assert_eq!(
        swap_of(serde_json::json!({"requests": {"memory": "4Gi"}, "limits": {"memory": "6Gi"}})),
        half
    );
    for none in [
        serde_json::json!({}),
        serde_json::json!({"requests": {"cpu": "1"}}),
        serde_json::json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"cpu": "1", "memory": "1Gi"}}),
        serde_json::json!({"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"memory": "1Gi"}}),
    ] {
        assert_eq!(swap_of(none.clone()), "0", "{none}");
    }
    assert_eq!(swap(serde_json::json!({"requests": {"memory": "4Gi"}}), Some(0)).as_deref(), Some("0"));
    assert_eq!(swap(serde_json::json!({}), None), None, "the kernel cannot");
}

#[test]
fn node_memory_on_cgroup_v2_comes_from_memory_stat() {
    let dir = tempfile::tempdir().expect("temp dir");
    fill_v2(dir.path());
    std::fs::remove_file(dir.path().join("memory.current")).expect("remove");
    let usage = Cgroups::detect(dir.path(), "").root_usage();
    assert_eq!((usage.memory, usage.working_set), (5_000_000, 3_500_000));
}

#[test]
fn only_the_processes_of_the_terminated_pod_are_killed() {
    use std::os::unix::process::ExitStatusExt as _;

    let dir = tempfile::tempdir().expect("temp dir");
    let [mut stray, mut other] = ["u-1", "u-2"].map(|uid| {
        let child = std::process::Command::new("sleep").arg("100").spawn().expect("starts");
        let group = dir.path().join(format!("memory/kubepods/burstable/pod{uid}/container"));
        std::fs::create_dir_all(&group).expect("mkdir");
        std::fs::write(group.join("cgroup.procs"), format!("0\n{}\n", child.id())).expect("write");
        child
    });
    Cgroups::detect(dir.path(), "").kill_pod_processes("u-1");
    assert_eq!(stray.wait().expect("ends").signal(), Some(9));
    assert!(other.try_wait().expect("a status").is_none());
    other.kill().and_then(|()| other.wait()).expect("ends");
}
