use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::*;
use crate::apply::export::describe;
use crate::cluster::extra_args::ExtraArgs;
use crate::fixtures;
use crate::host::installation::HostSpec;

fn is_control_plane(number: u8) -> bool {
    number <= 4
}

fn entry(number: u8) -> Value {
    let role = if is_control_plane(number) { "control-plane" } else { "worker" };
    json!({"name": format!("h{number}"), "role": role, "address": format!("10.0.0.{number}")})
}

fn file(version: &str, hosts: impl IntoIterator<Item = Value>) -> Value {
    json!({
        "apiVersion": crate::apply::file::API_VERSION, "kind": "Cluster", "hosts": Vec::from_iter(hosts),
        "release": {"packages": [format!("corten_{version}_amd64.deb")]},
    })
}

fn blank(number: u8) -> HostState {
    let facts = [("systemd", "yes"), ("format", "deb"), ("machine", "x86_64")];
    let mut facts = BTreeMap::from(facts.map(|(name, value)| (name.to_owned(), value.to_owned())));
    facts.extend(["boot", "addresses"].map(|name| (name.to_owned(), format!("10.0.0.{number}"))));
    HostState { facts, ..HostState::default() }
}

fn authority(name: &str) -> String {
    format!("-----BEGIN CERTIFICATE-----\n{name}\n-----END CERTIFICATE-----")
}

fn installed(number: u8) -> HostState {
    let mut spec = HostSpec::of(&fixtures::installation(&fixtures::host(Path::new("/nonexistent"))));
    (spec.node_name, spec.node_ip) = (format!("h{number}"), Some([10, 0, 0, number].into()));
    spec.extra_args = ExtraArgs::default().over_new_cluster_defaults();
    spec.control_plane.take_if(|_| !is_control_plane(number));
    spec.control_plane.iter_mut().for_each(|plane| plane.address = [10, 0, 0, number].into());
    let mut state = HostState { spec: Some(spec), ..blank(number) };
    state
        .facts
        .extend([("version".to_owned(), "kubeadm 0.3.0".to_owned()), ("ca".to_owned(), authority("own"))]);
    state
}

fn cluster(numbers: &[u8], unready: &[u8]) -> ClusterState {
    let node = |number: &u8| {
        let labels = if is_control_plane(*number) {
            json!({"node-role.kubernetes.io/control-plane": ""})
        } else {
            json!({})
        };
        serde_json::from_value(json!({
            "metadata": {"name": format!("h{number}"), "labels": labels},
            "status": {
                "addresses": [{"type": "InternalIP", "address": format!("10.0.0.{number}")}],
                "conditions": [{"type": "Ready", "status": if unready.contains(number) { "Unknown" } else { "True" }}],
            },
        }))
        .unwrap()
    };
    ClusterState {
        settings: fixtures::options().cluster,
        has_local_storage: true,
        nodes: numbers.iter().map(node).collect(),
        volumes: Vec::new(),
        schedule: None,
        record: BTreeMap::new(),
        is_rotating: false,
    }
}

fn running(numbers: &[u8]) -> Observed {
    Observed {
        hosts: numbers.iter().map(|number| Some(installed(*number))).collect(),
        cluster: Some(cluster(numbers, &[])),
    }
}

fn plan(file: &Value, observed: &Observed) -> anyhow::Result<Plan> {
    Plan::new(&Desired::parse(&file.to_string(), Path::new("/nonexistent/cluster.yaml"))?, observed)
}

/// The numbers of the hosts in each stage with such steps.
fn order(plan: &Plan, selected: impl Fn(&Action) -> bool) -> String {
    let stages = plan.stages.iter().filter(|stage| selected(&stage[0].action));
    Vec::from_iter(stages.map(|stage| String::from_iter(stage.iter().map(|step| &step.summary[1..2]))))
        .join(" ")
}

#[test]
fn control_planes_go_one_at_a_time_and_before_the_workers() {
    let numbers = [5, 1, 6, 2, 7, 8];
    for (version, expected) in [("0.4.0", "1 2 567 8"), ("0.2.0", "1 2 567 8"), ("0.3.0", "")] {
        let plan = plan(&file(version, numbers.map(entry)), &running(&numbers)).unwrap();
        assert_eq!(order(&plan, |action| matches!(action, Action::Release { .. })), expected);
    }
    let observed = Observed { hosts: numbers.map(|number| Some(blank(number))).into(), cluster: None };
    let plan = plan(&file("0.3.0", numbers.map(entry)), &observed).unwrap();
    assert_eq!(order(&plan, |_| true), "516278 516278 1 2 567 8");
    assert_eq!(order(&plan, |action| *action == Action::Init), "1");
}

#[test]
fn a_flag_that_leaves_the_file_is_removed_or_returns_to_its_default() {
    let mut observed = running(&[1]);
    let spec = observed.hosts[0].as_mut().unwrap().spec.as_mut().unwrap();
    let own = ["history-secrets=false", "a=1", "b=1"].map(|flag| flag.parse().unwrap());
    spec.extra_args = ExtraArgs::default().with("kube-apiserver", &own);
    let mut file = file("0.3.0", [entry(1)]);
    file["flags"] = json!({"kube-apiserver": {"b": ["2", "3"]}});
    let expected =
        ["a-", "b=2", "b=3", "history-secrets=true"].map(|flag| format!("--kube-apiserver-arg={flag}"));
    let steps = Vec::from_iter(plan(&file, &observed).unwrap().steps().map(|step| step.action.clone()));
    assert_eq!(steps, [Action::Reconfigure(expected.into())]);
}

#[test]
fn only_labels_and_taints_from_the_file_are_removed() {
    let mut observed = running(&[1]);
    let cluster = observed.cluster.as_mut().unwrap();
    cluster.nodes[0]
        .metadata
        .labels
        .get_or_insert_default()
        .extend(["old", "foreign"].map(|key| (key.into(), "1".into())));
    let taints = ["old", "foreign"].map(|key| json!({"key": key, "effect": "NoSchedule"}));
    cluster.nodes[0].spec = serde_json::from_value(json!({"taints": taints})).unwrap();
    cluster
        .record
        .insert(record_key("node", "h1"), r#"{"labels": ["old"], "taints": ["old:NoSchedule"]}"#.to_owned());
    let mut host = entry(1);
    host["labels"] = json!({"new": "2"});
    let plan = plan(&file("0.3.0", [host]), &observed).unwrap();
    assert_eq!(
        plan.stages[0][0].action,
        Action::Label(vec!["new=2".into(), "old-".into()], vec!["old:NoSchedule-".into()])
    );
}

#[test]
fn an_exported_file_changes_nothing() {
    let mut observed = running(&[1, 2, 5]);
    for spec in observed.hosts.iter_mut().flatten().filter_map(|state| state.spec.as_mut()) {
        let own = ExtraArgs::default().with("kubelet", &["config=/etc/k.yaml".parse().unwrap()]);
        spec.extra_args =
            spec.extra_args.clone().merged(&own.with("node-kubelet", &["max-pods=9".parse().unwrap()]));
        spec.network.disabled.insert(crate::cluster::features::Feature::Dns);
    }
    let cluster = observed.cluster.as_ref().unwrap();
    let hosts = observed.hosts.iter().flatten().zip(&cluster.nodes);
    let hosts =
        Vec::from_iter(hosts.map(|(state, node)| (node.metadata.name.clone().unwrap(), state.clone(), node)));
    let plan = plan(&describe(&hosts[0].1, cluster, &hosts).unwrap(), &observed).unwrap();
    assert!(plan.stages.is_empty(), "{plan}");
}

#[test]
fn a_file_that_cannot_be_applied_is_refused_with_its_reason() {
    type Change = fn(&mut Value, &mut Observed);
    fn set(observed: &mut Observed, name: &str, value: &str) {
        observed.hosts[2].as_mut().unwrap().facts.insert(name.to_owned(), value.to_owned());
    }
    let cases: [(&str, Change); 12] = [
        ("another cluster", |_, observed| set(observed, "ca", &authority("other"))),
        ("the same machine as h1", |_, observed| set(observed, "boot", "10.0.0.1")),
        ("does not have the address", |_, observed| set(observed, "addresses", "10.0.0.9")),
        ("clock differs", |_, observed| set(observed, "skew", "3600")),
        ("it is the node h5", |file, _| file["hosts"][2]["name"] = json!("other")),
        ("the other role", |file, _| file["hosts"][2]["role"] = json!("control-plane")),
        ("cannot change from 10.42.0.0/16", |file, _| file["network"] = json!({"podCIDRs": ["10.9.0.0/16"]})),
        ("cannot switch it", |file, _| file["disable"] = json!(["secrets-encryption"])),
        ("restore a backup that 0.1.0 took", |file, _| {
            file["release"]["packages"][0] = json!("corten_0.1.0_amd64.deb")
        }),
        ("a Node of this name is Ready", |_, observed| observed.hosts[2] = Some(blank(5))),
        ("the control plane h3 is not in the file", |_, observed| {
            observed.cluster = Some(cluster(&[1, 2, 3, 5], &[]))
        }),
        ("a new cluster would stop its Pods", |_, observed| {
            (observed.hosts[0], observed.hosts[1], observed.cluster) = (Some(blank(1)), Some(blank(2)), None);
        }),
    ];
    for (expected, change) in cases {
        let (mut file, mut observed) = (file("0.3.0", [1, 2, 5].map(entry)), running(&[1, 2, 5]));
        change(&mut file, &mut observed);
        let error = plan(&file, &observed).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn no_file_and_no_state_makes_a_plan_destroy_what_it_may_not() {
    let mut accepted = 0;
    for seed in 0..400 {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let (mut hosts, mut states, mut nodes, mut unready) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut foreign = BTreeSet::new();
        for number in 1..=7 {
            let wanted = ["absent", "lost"].get(random.random_range(0..8)).copied().unwrap_or("present");
            let mut state = if random.random_bool(0.7) { installed(number) } else { blank(number) };
            if state.spec.is_some() && random.random_bool(0.03) {
                state.facts.insert("ca".to_owned(), authority("other"));
                foreign.insert(hosts.len());
            } else if state.spec.is_some() || random.random_bool(0.1) {
                nodes.push(number);
                unready.extend((wanted == "lost" && random.random_bool(0.9)).then_some(number));
            }
            hosts.push(entry(number));
            hosts[usize::from(number) - 1]["state"] = json!(wanted);
            states.push((wanted != "lost").then_some(state));
        }
        let mut observed = Observed { hosts: states, cluster: None };
        observed.cluster = observed.has_cluster().then(|| cluster(&nodes, &unready));
        let Ok(plan) =
            plan(&file(["0.2.0", "0.3.0", "0.4.0"][random.random_range(0..3)], hosts.clone()), &observed)
        else {
            continue;
        };
        accepted += 1;
        for stage in &plan.stages {
            let is_parallel = matches!(stage[0].action, Action::Copy | Action::Prepare { .. });
            assert!(
                is_parallel || stage.len() == 1 || stage.iter().all(|step| step.host >= Some(4)),
                "seed {seed}: {plan}"
            );
        }
        for (step, index) in plan.steps().filter_map(|step| Some((step, step.host?))) {
            let state = hosts[index]["state"].as_str().unwrap();
            assert_eq!(
                matches!(step.action, Action::Remove { .. }),
                state != "present",
                "seed {seed}: {plan}"
            );
            assert!(state != "lost" || unready.contains(&(index as u8 + 1)), "seed {seed}: {plan}");
            assert!(state == "lost" || !foreign.contains(&index), "seed {seed}: {plan}");
            let has_node = observed.hosts.iter().flatten().any(|state| state.spec.is_some());
            assert!(step.action != Action::Init || !has_node, "seed {seed}: {plan}");
        }
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn a_control_plane_leaves_after_its_successor_has_joined_unless_it_is_down() {
    for (is_down, expected) in [(false, "4 3"), (true, "3 4")] {
        let mut observed = running(&[1, 2, 3]);
        observed.hosts[2]
            .as_mut()
            .unwrap()
            .facts
            .extend(is_down.then(|| ("unready".to_owned(), "yes".to_owned())));
        observed.hosts.push(Some(blank(4)));
        let mut file = file("0.3.0", [1, 2, 3, 4].map(entry));
        file["hosts"][2]["state"] = json!("absent");
        let plan = plan(&file, &observed).unwrap();
        assert_eq!(order(&plan, |action| matches!(action, Action::Join | Action::Remove { .. })), expected);
    }
}

#[test]
fn the_features_of_a_control_plane_without_a_spec_are_recognised() {
    let host = crate::host::Host::new(None, "/run/containerd/containerd.sock").unwrap();
    let mut installation = fixtures::installation(&host);
    installation.extra_args =
        ExtraArgs::default().with("kube-apiserver", &["audit-policy-file=/own".parse().unwrap()]);
    let mut facts = BTreeMap::from_iter(
        installation.units().into_iter().map(|unit| (format!("units/{}", unit.name), unit.text)),
    );
    facts.insert("configuration/extra-args.json".to_owned(), json!(installation.extra_args).to_string());
    let spec = HostState::of(facts).unwrap().spec.unwrap();
    for feature in installation.features {
        assert!(crate::apply::observe::has_feature(&spec, Some(&cluster(&[1], &[])), feature), "{feature}");
    }
}
