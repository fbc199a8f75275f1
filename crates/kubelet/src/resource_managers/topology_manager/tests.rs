//! Tests of admission and alignment on two NUMA nodes, also across restarts.

use std::collections::BTreeMap;

use api::types::core::v1::Pod;
use container_runtime::pod::{self, Role};
use serde_json::{Value, json};

use super::TopologyManager;
use super::assign::{Machine, Scope};
use super::devices::{Device, Inventory};
use super::hints::Policy;
use super::memory_manager::Memory;
use super::topology::{CpuInfo, Topology, format, parse};

/// Eight processors and 8 GiB, half near each node; the first processor is reserved.
fn machine(policy: Policy, scope: Scope) -> Machine {
    let place = |cpu: u32| CpuInfo { node: cpu / 4, socket: cpu / 4, core: cpu, cache: 0 };
    let sizes = || [("memory".to_owned(), 4 << 30)].into();
    Machine {
        nodes: [0, 1].into_iter().collect(),
        topology: Topology((0..8).map(|cpu| (cpu, place(cpu))).collect()),
        reserved: parse("0"),
        memory: Some(Memory([(0, sizes()), (1, sizes())].into())),
        policy,
        scope,
        ..Machine::default()
    }
}

/// A card near each node.
fn cards() -> Inventory {
    let card = |node: u32| Device { works: true, nodes: [node].into_iter().collect() };
    [("a.com/card".to_owned(), [("x".to_owned(), card(0)), ("y".to_owned(), card(1))].into())].into()
}

fn container(name: &str, cpu: &str, memory: &str, cards: u32) -> Value {
    let mut limits = json!({"cpu": cpu, "memory": memory});
    if cards > 0 {
        limits["a.com/card"] = cards.to_string().into();
    }
    json!({"name": name, "resources": {"limits": limits}})
}

fn a_pod(uid: &str, init: Vec<Value>, main: Vec<Value>) -> Pod {
    let spec = json!({"initContainers": init, "containers": main});
    serde_json::from_value(json!({"metadata": {"name": uid, "uid": uid}, "spec": spec})).expect("a pod")
}

/// What a pod has, as text: processors, memory nodes, devices, for each container.
fn shown(all: &TopologyManager, uid: &str) -> Vec<String> {
    let own = all.of_pod(uid).into_iter();
    own.map(|one| {
        let nodes = format(&one.memory.nodes.iter().collect());
        let devices: Vec<String> = one.devices.into_values().flatten().collect();
        format!("{}: {} @{nodes} {}", one.container, format(&one.cpus), devices.join(","))
    })
    .collect()
}

#[test]
fn policies_and_scopes() {
    let one = |cpu, memory, cards| vec![container("c", cpu, memory, cards)];
    let two = || vec![container("c", "3", "1Gi", 0), container("d", "3", "1Gi", 0)];
    let far = Err("TopologyAffinityError");
    let unexpected = Err("UnexpectedAdmissionError");
    let (best, restricted, single) = (Policy::BestEffort, Policy::Restricted, Policy::SingleNumaNode);
    let cases = [
        (Policy::None, Scope::Container, one("2", "1Gi", 0), Ok(&["c: 1-2 @0 "][..])),
        (Policy::None, Scope::Container, one("500m", "1Gi", 0), Ok(&["c:  @0 "][..])),
        (Policy::None, Scope::Container, one("8", "1Gi", 0), unexpected),
        (Policy::None, Scope::Container, one("1", "9Gi", 0), unexpected),
        (Policy::None, Scope::Container, one("1", "1Gi", 3), unexpected),
        (best, Scope::Container, one("4", "1Gi", 1), Ok(&["c: 4-7 @1 y"][..])),
        (best, Scope::Container, one("5", "1Gi", 0), Ok(&["c: 1,4-7 @0-1 "][..])),
        (restricted, Scope::Container, one("5", "6Gi", 2), Ok(&["c: 1,4-7 @0-1 x,y"][..])),
        (restricted, Scope::Container, one("5", "1Gi", 0), far),
        (single, Scope::Container, one("4", "1Gi", 1), Ok(&["c: 4-7 @1 y"][..])),
        (single, Scope::Container, one("5", "1Gi", 0), far),
        (single, Scope::Container, one("1", "1Gi", 2), far),
        (single, Scope::Container, two(), Ok(&["c: 1-3 @0 ", "d: 4-6 @1 "][..])),
        (single, Scope::Pod, two(), far),
        (best, Scope::Pod, one("3", "1Gi", 0), Ok(&["c: 1-3 @0 "][..])),
    ];
    for (policy, scope, containers, expected) in cases {
        let all = TopologyManager::new(machine(policy, scope)).expect("a machine");
        let name = format!("{policy:?} {scope:?} {containers:?}");
        let admitted = all.admit(&a_pod("p", Vec::new(), containers), &cards());
        match expected {
            Ok(expected) => {
                assert_eq!(admitted, Ok(()), "{name}");
                assert_eq!(shown(&all, "p"), expected, "{name}");
            }
            Err(reason) => assert_eq!(admitted.map_err(|why| why.reason), Err(reason.to_owned()), "{name}"),
        }
    }
}

#[test]
fn refusals_are_worded_as_upstream() {
    let all = TopologyManager::new(machine(Policy::SingleNumaNode, Scope::Container)).expect("a machine");
    let message =
        |containers| all.admit(&a_pod("p", Vec::new(), containers), &cards()).expect_err("too much").message;
    let far = "Resources cannot be allocated with Topology locality";
    assert_eq!(message(vec![container("c", "5", "1Gi", 0)]), far);
    let none = TopologyManager::new(machine(Policy::None, Scope::Container)).expect("a machine");
    let refused = none.admit(&a_pod("p", Vec::new(), vec![container("c", "8", "1Gi", 0)]), &cards());
    assert_eq!(
        refused.expect_err("too much").message,
        "Allocate failed due to not enough cpus available to satisfy request: requested=8, available=7, which is unexpected"
    );
    assert!(
        TopologyManager::new(Machine { reserved: parse(""), ..machine(Policy::None, Scope::Pod) }).is_err()
    );
    let large = Machine { nodes: (0..9).collect(), ..machine(Policy::Restricted, Scope::Pod) };
    assert!(TopologyManager::new(large).is_err_and(|why| why.contains("more than 8 NUMA Nodes")));
}

#[test]
fn whole_cores_only() {
    let options = "full-pcpus-only=true,strict-cpu-reservation=true".parse().expect("options");
    let place = |cpu: u32| CpuInfo { node: 0, socket: 0, core: cpu / 2, cache: 0 };
    let topology = Topology((0..8).map(|cpu| (cpu, place(cpu))).collect());
    let cores = Machine { topology, cpu_options: options, ..machine(Policy::None, Scope::Container) };
    let all = TopologyManager::new(cores).expect("a machine");
    assert_eq!(*all.shared().borrow(), "1-7", "what is reserved is for no pod");
    let admit = |uid, cpu| {
        let admitted = all.admit(&a_pod(uid, Vec::new(), vec![container("c", cpu, "1Gi", 0)]), &cards());
        admitted.map_err(|why| (why.reason, why.message))
    };
    let refused = |why: &str| Err(("SMTAlignmentError".to_owned(), format!("SMT Alignment Error: {why}")));
    assert_eq!(admit("a", "3"), refused("requested 3 cpus not multiple cpus per core = 2"));
    assert_eq!(admit("a", "4"), Ok(()));
    assert_eq!(shown(&all, "a"), ["c: 2-5 @0 "], "nobody shares a core with what is reserved");
    assert_eq!(
        admit("b", "4"),
        refused(
            "not enough free physical CPUs: available physical CPUs = 2, requested CPUs = 4, CPUs per core = 2"
        )
    );
    assert_eq!(admit("b", "2"), Ok(()));
}

#[test]
fn init_containers_leave_what_they_had() {
    let all = TopologyManager::new(machine(Policy::SingleNumaNode, Scope::Container)).expect("a machine");
    let pod = a_pod("p", vec![container("i", "4", "3Gi", 1)], vec![container("c", "2", "2Gi", 1)]);
    assert_eq!(all.admit(&pod, &cards()), Ok(()));
    assert_eq!(shown(&all, "p"), ["i: 4-7 @1 y", "c: 4-5 @1 y"]);
    assert_eq!(*all.shared().borrow(), "0-3");
    let begin = |name: &str, inventory: &Inventory| {
        let (role, container) = pod::containers(&pod).find(|(_, one)| one.name == name).expect(name);
        let (own, has_changed) =
            all.begin((&pod, role, container), inventory, &BTreeMap::new()).expect("enough");
        (format(&own.cpus), own.devices["a.com/card"].iter().cloned().collect::<String>(), has_changed)
    };
    let same = |cpus: &str, card: &str, has_changed| (cpus.to_owned(), card.to_owned(), has_changed);
    assert_eq!(begin("i", &cards()), same("4-7", "y", false));
    assert_eq!(begin("c", &cards()), same("4-5", "y", true));
    assert_eq!(*all.shared().borrow(), "0-3,6-7", "the init container is done");
    assert_eq!(begin("c", &cards()), same("4-5", "y", false), "started again");
    let main = &pod::spec(&pod).containers[0];
    let absent = all.begin((&pod, Role::Main, main), &Inventory::new(), &BTreeMap::new());
    assert_eq!(absent.expect_err("no plugin"), "cannot allocate unregistered device a.com/card");
    let mut broken = cards();
    broken.get_mut("a.com/card").expect("cards").get_mut("y").expect("a card").works = false;
    assert_eq!(begin("c", &broken), same("4-5", "y", false), "it keeps a broken card");
    assert_eq!(shown(&all, "p"), ["i:  @ y", "c: 4-5 @1 y"]);
    assert!(begin("i", &cards()).2, "a new sandbox begins with init containers");
}

#[test]
fn restarted_kubelets_find_what_was_given() {
    let (first, second) = (
        TopologyManager::new(machine(Policy::SingleNumaNode, Scope::Pod)).expect("a machine"),
        TopologyManager::new(machine(Policy::SingleNumaNode, Scope::Pod)).expect("a machine"),
    );
    let pod = |uid| a_pod(uid, Vec::new(), vec![container("c", "3", "2Gi", 0)]);
    assert_eq!(first.admit(&pod("a"), &cards()), Ok(()));
    let text = serde_json::to_string(&first.of_pod("a")).expect("json");
    second.adopt("a", serde_json::from_str(&text).expect("assignments"));
    assert_eq!(second.admit(&pod("a"), &cards()), Ok(()));
    assert_eq!(shown(&second, "a"), shown(&first, "a"));
    assert_eq!(second.admit(&pod("b"), &cards()), Ok(()));
    assert_eq!(shown(&second, "b"), ["c: 4-6 @1 "]);
    assert!(second.admit(&pod("c"), &cards()).is_err());
    second.release("a");
    assert_eq!(second.admit(&pod("c"), &cards()), Ok(()));
    assert_eq!(shown(&second, "c"), ["c: 1-3 @0 "]);
}

#[test]
fn plugins_choose_among_near_devices() {
    let all = TopologyManager::new(machine(Policy::BestEffort, Scope::Container)).expect("a machine");
    let mut inventory = cards();
    let near = Device { works: true, nodes: [0].into_iter().collect() };
    inventory.get_mut("a.com/card").expect("cards").insert("z".to_owned(), near);
    let pod = a_pod("p", Vec::new(), vec![container("c", "3", "1Gi", 1)]);
    assert_eq!(all.admit(&pod, &inventory), Ok(()));
    assert_eq!(shown(&all, "p"), ["c: 1-3 @0 x"]);
    let main = &pod::spec(&pod).containers[0];
    let choices = all.choices(&pod, main, &inventory);
    assert_eq!(choices["a.com/card"], (1, vec!["x".to_owned(), "z".to_owned()]));
    let preferred = [("a.com/card".to_owned(), vec!["z".to_owned()])].into();
    let (own, has_changed) = all.begin((&pod, Role::Main, main), &inventory, &preferred).expect("enough");
    assert_eq!((own.devices["a.com/card"].first().map(String::as_str), has_changed), (Some("z"), true));
}

#[test]
fn a_resource_that_a_claim_provides_takes_no_device_of_a_plugin() {
    let all = TopologyManager::new(Machine::default()).expect("a machine");
    let mut pod = a_pod("p", Vec::new(), vec![container("c", "1", "1Gi", 3)]);
    assert!(all.admit(&pod, &cards()).is_err());
    let mapping = json!({"containerName": "c", "resourceName": "a.com/card", "requestName": "r"});
    let claim = json!({"resourceClaimName": "made", "requestMappings": [mapping]});
    pod.status = serde_json::from_value(json!({"extendedResourceClaimStatus": claim})).expect("a status");
    assert_eq!(all.admit(&pod, &cards()), Ok(()));
    assert_eq!(shown(&all, "p"), [""; 0]);
}

#[test]
fn a_preference_moves_the_devices_of_later_containers() {
    let all = TopologyManager::new(Machine::default()).expect("a machine");
    let [init, first, second] = ["i", "a", "b"].map(|name| container(name, "1", "1Gi", 1));
    let pod = a_pod("p", vec![init], vec![first, second]);
    assert_eq!(all.admit(&pod, &cards()), Ok(()));
    assert_eq!(shown(&all, "p"), ["i:  @ x", "a:  @ x", "b:  @ y"]);
    all.prefer(&pod, "i", &cards(), &[("a.com/card".to_owned(), vec!["y".to_owned()])].into());
    assert_eq!(shown(&all, "p"), ["i:  @ y", "a:  @ y", "b:  @ x"]);
}

#[tokio::test]
async fn cpu_manager_state_follows_the_assignments() {
    let root = tempfile::tempdir().expect("temp dir");
    let all = TopologyManager::new(machine(Policy::SingleNumaNode, Scope::Container)).expect("a machine");
    let mut publishing = std::pin::pin!(super::state_file::publish(&all, root.path()));
    let mut state = || {
        assert!(futures::FutureExt::now_or_never(publishing.as_mut()).is_none());
        serde_json::from_slice::<Value>(
            &std::fs::read(root.path().join("cpu_manager_state")).expect("a file"),
        )
    };
    assert_eq!(
        state().expect("JSON"),
        json!({"policyName": "static", "defaultCpuSet": "0-7", "checksum": 0})
    );
    assert_eq!(all.admit(&a_pod("p", Vec::new(), vec![container("c", "3", "1Gi", 0)]), &cards()), Ok(()));
    let state = state().expect("JSON");
    assert_eq!((&state["defaultCpuSet"], &state["entries"]), (&json!("0,4-7"), &json!({"p": {"c": "1-3"}})));
}

#[test]
fn a_container_whose_cpus_are_gone_after_a_reboot_gets_others() {
    let one = a_pod("p", Vec::new(), vec![container("c", "2", "1Gi", 0)]);
    let all = TopologyManager::new(machine(Policy::None, Scope::Container)).expect("a machine");
    all.admit(&one, &cards()).expect("admitted");
    for (before, expected) in [("6-7", "6-7"), ("7-8", "1-2")] {
        let mut stored = all.of_pod("p");
        stored[0].cpus = parse(before).expect("a list");
        all.adopt("p", stored);
        let starting = (&one, Role::Main, &pod::spec(&one).containers[0]);
        let (given, _) = all.begin(starting, &cards(), &BTreeMap::new()).expect("room");
        assert_eq!(format(&given.cpus), expected);
    }
}

#[test]
fn the_replacement_of_lost_cpus_takes_none_of_a_sibling() {
    let one = a_pod("p", Vec::new(), vec![container("c", "2", "1Gi", 0), container("d", "2", "1Gi", 0)]);
    let all = TopologyManager::new(machine(Policy::None, Scope::Container)).expect("a machine");
    all.admit(&one, &cards()).expect("admitted");
    let mut stored = all.of_pod("p");
    (stored[0].cpus, stored[1].cpus) = (parse("7-8").expect("a list"), parse("1-2").expect("a list"));
    all.adopt("p", stored.clone());
    let starting = (&one, Role::Main, &pod::spec(&one).containers[0]);
    let (given, _) = all.begin(starting, &cards(), &BTreeMap::new()).expect("room");
    assert!(given.cpus.len() == 2 && given.cpus.is_disjoint(&stored[1].cpus), "{:?}", given.cpus);
}
