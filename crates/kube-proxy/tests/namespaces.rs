//! Real packets through real rules, in network namespaces of this test's own: a
//! client outside the cluster, a node, and two pods. Needs root, `ip` and `nft`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::Duration;

use api::ObjectKey;
use api::types::core::v1::Service;
use api::types::discovery::v1::EndpointSlice;
use kube_proxy::network_policy::evaluation::PolicyPod;
use kube_proxy::network_policy::rules;
use kube_proxy::nftables::command::Nft;
use kube_proxy::nftables::programmer::Programmer;
use kube_proxy::nftables::ruleset::Rules;
use kube_proxy::pod_network::routes::{RouteTable, Routes};
use kube_proxy::services::endpoints::NodeTopology;
use kube_proxy::services::rules::{NodeContext, compute};
use nix::sched::{CloneFlags, setns};
use serde_json::{Value, json};

const PODS: [&str; 2] = ["10.244.1.2", "10.244.2.2"];
const CLIENT: &str = "192.0.2.2";

/// The namespaces; gone when dropped, also after a failure.
pub(crate) struct World(String);

impl World {
    pub(crate) fn new(letter: char) -> Self {
        let world = Self(format!("kp{}{letter}", std::process::id()));
        let links = [("client", "192.0.2"), ("pod1", "10.244.1"), ("pod2", "10.244.2")];
        ip(&format!("netns add {}", world.name("node")));
        ip(&format!("-n {} link set lo up", world.name("node")));
        for (number, (name, prefix)) in links.into_iter().enumerate() {
            let (node, other) = (world.name("node"), world.name(name));
            ip(&format!("netns add {other}"));
            ip(&format!("link add up{number} netns {node} type veth peer name eth0 netns {other}"));
            ip(&format!("-n {node} address add {prefix}.1/24 dev up{number}"));
            ip(&format!("-n {node} link set up{number} up"));
            ip(&format!("-n {other} address add {prefix}.2/24 dev eth0"));
            ip(&format!("-n {other} link set lo up"));
            ip(&format!("-n {other} link set eth0 up"));
            ip(&format!("-n {other} route add default via {prefix}.1"));
        }
        // A node knows a way for everything; connection addresses are changed before it is taken.
        ip(&format!("-n {} route add default via {CLIENT}", world.name("node")));
        // The kernel limits how often it says "unreachable", which is not what is tested.
        for (switch, value) in
            [("ip_forward", "1"), ("icmp_ratelimit", "0"), ("conf/all/send_redirects", "0")]
        {
            let path = format!("/proc/sys/net/ipv4/{switch}");
            world.inside("node", move || std::fs::write(path, value)).expect("set a switch");
        }
        world
    }

    pub(crate) fn name(&self, part: &str) -> String {
        format!("{}-{part}", self.0)
    }

    /// Runs something on a thread of its own in a namespace.
    pub(crate) fn inside<T: Send + 'static>(
        &self,
        part: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        self.start(part, work).join().expect("the thread ends well")
    }

    fn start<T: Send + 'static>(
        &self,
        part: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::thread::JoinHandle<T> {
        let file = File::open(format!("/run/netns/{}", self.name(part))).expect("the namespace");
        std::thread::spawn(move || {
            setns(&file, CloneFlags::CLONE_NEWNET).expect("enter the namespace");
            work()
        })
    }

    /// Answers on TCP and UDP with the pod's name and the peer's address.
    pub(crate) fn serve(&self, part: &'static str) {
        let (tcp, udp) = self.inside(part, || {
            (TcpListener::bind("0.0.0.0:8080").expect("tcp"), UdpSocket::bind("0.0.0.0:8080").expect("udp"))
        });
        // Sockets belong to the namespace they were made in; the threads end with the test.
        std::thread::spawn(move || {
            while let Ok((mut stream, peer)) = tcp.accept() {
                // A client that has left is no concern of the server.
                let _ = write!(stream, "{part} {}", peer.ip());
            }
        });
        std::thread::spawn(move || {
            let mut buffer = [0; 64];
            while let Ok((_, peer)) = udp.recv_from(&mut buffer) {
                let _ = udp.send_to(format!("{part} {}", peer.ip()).as_bytes(), peer);
            }
        });
    }

    pub(crate) fn tcp(&self, from: &str, to: &str) -> Result<String, ErrorKind> {
        let to: SocketAddr = to.parse().expect("an address");
        self.inside(from, move || {
            let limit = Duration::from_secs(2);
            let mut stream = TcpStream::connect_timeout(&to, limit)?;
            stream.set_read_timeout(Some(limit))?;
            let mut text = String::new();
            stream.read_to_string(&mut text)?;
            Ok(text)
        })
        .map_err(|error: std::io::Error| error.kind())
    }

    fn udp(&self, from: &str, to: &str) -> Result<String, ErrorKind> {
        let to: SocketAddr = to.parse().expect("an address");
        self.inside(from, move || {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.connect(to)?;
            socket.set_read_timeout(Some(Duration::from_secs(2)))?;
            socket.send(b"?")?;
            let mut buffer = [0; 64];
            let length = socket.recv(&mut buffer)?;
            Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
        })
        .map_err(|error: std::io::Error| error.kind())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        for part in ["client", "pod1", "pod2", "node"] {
            // What was never made cannot be deleted.
            let _ = Command::new("ip").args(["netns", "del", &self.name(part)]).output();
        }
    }
}

pub(crate) fn ip(arguments: &str) {
    let output = Command::new("ip").args(arguments.split(' ')).output().expect("run ip");
    assert!(output.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&output.stderr));
}

fn rules(name: &str, spec: Value, pods: &[&str]) -> (ObjectKey, Rules) {
    let key = ObjectKey::new("ns", name);
    let service: Service =
        serde_json::from_value(json!({"metadata": {"namespace": "ns", "name": name}, "spec": spec}))
            .expect("a service");
    let endpoints: Vec<Value> =
        pods.iter().map(|pod| json!({"addresses": [pod], "nodeName": "node"})).collect();
    let slice: EndpointSlice = serde_json::from_value(json!({
        "metadata": {"namespace": "ns", "name": name}, "addressType": "IPv4", "endpoints": endpoints,
        "ports": [{"name": "t", "port": 8080}, {"name": "u", "port": 8080, "protocol": "UDP"}],
    }))
    .expect("a slice");
    let place = NodeContext {
        spot: NodeTopology { node: "node".into(), zone: String::new() },
        cluster_cidr: vec!["10.244.0.0/16".parse().expect("a range")],
    };
    let computed = compute(&key, &service, &[&slice], &place);
    (key, computed)
}

fn spec(address: &str, more: Value) -> Value {
    let mut spec = json!({
        "clusterIP": address, "clusterIPs": [address],
        "ports": [{"name": "t", "port": 80}, {"name": "u", "port": 80, "protocol": "UDP"}],
    });
    api::patch::merge_patch(&mut spec, more);
    spec
}

fn services(with_empty: bool) -> BTreeMap<ObjectKey, Rules> {
    let udp = json!({"name": "u", "port": 80, "protocol": "UDP", "nodePort": 30081});
    let node_port = json!({"type": "NodePort", "ports": [{"name": "t", "port": 80, "nodePort": 30080}, udp]});
    let ports = json!([{"name": "t", "port": 80, "nodePort": 30090}]);
    let local = json!({"type": "NodePort", "externalTrafficPolicy": "Local", "ports": ports});
    let mut all = BTreeMap::from([
        rules("plain", spec("10.96.0.1", node_port), &PODS),
        rules("sticky", spec("10.96.0.2", json!({"sessionAffinity": "ClientIP"})), &PODS),
        rules("local", spec("10.96.0.4", local), &PODS),
        rules("single", spec("10.96.0.5", json!({})), &PODS[..1]),
    ]);
    if with_empty {
        all.extend([rules("empty", spec("10.96.0.3", json!({})), &[])]);
    }
    all
}

fn backends(answers: impl IntoIterator<Item = Result<String, ErrorKind>>) -> BTreeSet<String> {
    answers
        .into_iter()
        .map(|answer| answer.expect("an answer").split(' ').next().unwrap_or_default().to_owned())
        .collect()
}

#[tokio::test]
async fn packets_follow_the_rules() {
    let world = World::new('a');
    world.serve("pod1");
    world.serve("pod2");
    let nft = Nft::in_namespace(&world.name("node"));
    let mut programmer = Programmer::new(nft.clone());
    let all = services(true);
    let script = programmer.update(all).await.expect("programmed");
    assert!(script.contains("delete table"), "the first time all is made");
    let both = BTreeSet::from(["pod1".to_owned(), "pod2".to_owned()]);

    // The cluster address, from a pod, from outside, and from the node itself.
    for from in ["pod1", "client", "node"] {
        assert_eq!(backends((0..30).map(|_| world.tcp(from, "10.96.0.1:80"))), both, "tcp from {from}");
        assert_eq!(backends((0..30).map(|_| world.udp(from, "10.96.0.1:80"))), both, "udp from {from}");
    }
    // Pods are seen as they are, others behind the node; a pod reaches itself.
    assert_eq!(world.tcp("pod2", "10.96.0.5:80").as_deref(), Ok("pod1 10.244.2.2"));
    assert_eq!(world.tcp("client", "10.96.0.5:80").as_deref(), Ok("pod1 10.244.1.1"));
    assert_eq!(world.tcp("pod1", "10.96.0.5:80").as_deref(), Ok("pod1 10.244.1.1"));
    // Node ports, masqueraded or with the client's address.
    assert_eq!(backends((0..30).map(|_| world.tcp("client", "192.0.2.1:30080"))), both);
    assert_eq!(backends((0..30).map(|_| world.udp("client", "192.0.2.1:30081"))), both);
    assert!(world.tcp("client", "192.0.2.1:30080").expect("an answer").ends_with(".1"));
    assert!(world.tcp("client", "192.0.2.1:30090").expect("an answer").ends_with(CLIENT));
    // Affinity: each client stays.
    for from in ["client", "pod1"] {
        assert_eq!(backends((0..15).map(|_| world.tcp(from, "10.96.0.2:80"))).len(), 1, "{from}");
    }
    // Without endpoints connections are refused at once.
    for from in ["pod1", "client", "node"] {
        assert_eq!(world.tcp(from, "10.96.0.3:80"), Err(ErrorKind::ConnectionRefused), "tcp from {from}");
        // On the node itself the send fails already.
        let expected =
            if from == "node" { ErrorKind::PermissionDenied } else { ErrorKind::ConnectionRefused };
        assert_eq!(world.udp(from, "10.96.0.3:80"), Err(expected), "udp from {from}");
    }
    // What needs no change changes nothing, also for one that starts anew.
    assert_eq!(programmer.verify().await.expect("read"), None);
    let again: BTreeMap<_, _> = [rules("empty", spec("10.96.0.3", json!({})), &[])].into();
    assert_eq!(programmer.update(again).await.expect("nothing to do"), "");

    updates(&world, &nft, programmer).await;
}

async fn updates(world: &World, nft: &Nft, mut programmer: Programmer) {
    // Only the difference is sent.
    let filled: BTreeMap<_, _> = [rules("empty", spec("10.96.0.3", json!({})), &PODS[1..])].into();
    let script = programmer.update(filled).await.expect("programmed");
    assert!(
        !script.contains("10.96.0.1") && !script.contains("delete table") && script.lines().count() < 40,
        "{script}"
    );
    assert!(world.tcp("pod1", "10.96.0.3:80").expect("an answer").starts_with("pod2"));
    let gone: BTreeMap<_, _> = [(ObjectKey::new("ns", "empty"), Rules::default())].into();
    programmer.update(gone).await.expect("programmed");
    assert_eq!(programmer.verify().await.expect("read"), None);

    // A new process finds the table as it should be, and leaves it.
    let mut restarted = Programmer::new(nft.clone());
    let all = services(false);
    assert_eq!(restarted.update(all).await.expect("read"), "");

    // An operator can save the ruleset and load it again.
    let listed =
        Command::new("ip").args(["netns", "exec", &world.name("node"), "nft", "list", "ruleset"]).output();
    let saved = String::from_utf8(listed.expect("run ip").stdout).expect("text");
    nft.send(&format!("flush ruleset\n{saved}")).await.expect("loaded");
    assert!(world.tcp("pod2", "10.96.0.5:80").is_ok());

    // What others break is mended.
    nft.send("flush chain inet corten services").await.expect("flush");
    assert!(world.tcp("pod2", "10.96.0.5:80").is_err());
    assert!(restarted.verify().await.expect("mended").is_some());
    assert!(world.tcp("pod2", "10.96.0.5:80").is_ok());
}

#[tokio::test]
async fn policies_refuse_what_no_rule_allows() {
    let world = World::new('c');
    world.serve("pod1");
    world.serve("pod2");
    let members = ["pod1", "pod2"].into_iter().zip(PODS).map(|(name, address)| {
        let pod = json!({
            "metadata": {"namespace": "ns", "name": name, "labels": {"app": name}},
            "spec": {"nodeName": "node", "containers": [{"name": "c", "ports": [{"name": "web", "containerPort": 8080}]}]},
            "status": {"podIP": address},
        });
        PolicyPod::of(&serde_json::from_value(pod).expect("a pod")).expect("it has an address")
    });
    let members: Vec<PolicyPod> = members.collect();
    let computed = |spec: Value| {
        let policy = json!({"metadata": {"namespace": "ns", "name": "p"}, "spec": spec});
        let policies = [std::sync::Arc::new(serde_json::from_value(policy).expect("a policy"))];
        let world = kube_proxy::network_policy::evaluation::ClusterState {
            policies: &policies,
            pods: &members,
            namespaces: &BTreeMap::new(),
        };
        BTreeMap::from([(ObjectKey::new("", "policies"), rules::compute(world, "node"))])
    };
    let mut programmer = Programmer::new(Nft::in_namespace(&world.name("node")));
    let single = rules("single", spec("10.96.0.5", json!({})), &PODS[..1]);
    programmer.update([single].into()).await.expect("programmed");
    assert!(world.tcp("client", "10.244.1.2:8080").is_ok());

    let from =
        json!([{"from": [{"podSelector": {"matchLabels": {"app": "pod2"}}}], "ports": [{"port": "web"}]}]);
    let spec = json!({"podSelector": {"matchLabels": {"app": "pod1"}}, "ingress": from});
    programmer.update(computed(spec)).await.expect("programmed");
    assert!(world.tcp("client", "10.244.1.2:8080").is_err());
    assert!(world.tcp("pod2", "10.244.1.2:8080").is_ok());
    assert!(world.tcp("pod2", "10.96.0.5:80").is_ok(), "through a service");
    assert!(world.udp("pod2", "10.244.1.2:8080").is_err(), "another protocol");
    assert!(world.tcp("node", "10.244.1.2:8080").is_ok(), "the node probes its pods");
    assert!(world.tcp("client", "10.244.2.2:8080").is_ok(), "nobody speaks of this pod");

    let spec = json!({"podSelector": {"matchLabels": {"app": "pod2"}}, "policyTypes": ["Egress"]});
    programmer.update(computed(spec)).await.expect("programmed");
    assert!(world.tcp("pod2", "10.244.1.2:8080").is_err());
    assert!(world.tcp("client", "10.244.2.2:8080").is_ok(), "answers go out");
    assert_eq!(programmer.verify().await.expect("read"), None);
}

#[test]
fn routes_of_ours_and_no_others() {
    let world = World::new('b');
    let node = world.name("node");
    let apply = |routes: &[(&str, &str)]| {
        let table: RouteTable = routes
            .iter()
            .map(|(a, b)| (a.parse().expect("a range"), b.parse().expect("an address")))
            .collect();
        world.inside("node", move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime
                .block_on(async { Routes::open().expect("netlink").apply(&table).await.expect("applied") });
        });
    };
    let shown = || {
        let output =
            Command::new("ip").args(["-n", &node, "route", "show", "proto", "199"]).output().expect("run ip");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.lines()
            .map(|line| line.split(" dev ").next().unwrap_or_default().trim().to_owned())
            .collect::<Vec<_>>()
    };
    ip(&format!("-n {node} route add 10.200.0.0/24 via 10.244.1.2"));
    // The last gateway is on no link of the node: the kernel does not take that route.
    apply(&[
        ("10.245.1.0/24", "10.244.1.2"),
        ("10.245.2.0/24", "10.244.2.2"),
        ("10.245.3.0/24", "172.16.0.1"),
    ]);
    assert_eq!(shown(), ["10.245.1.0/24 via 10.244.1.2", "10.245.2.0/24 via 10.244.2.2"]);
    apply(&[("10.245.1.0/24", "10.244.2.2"), ("10.200.0.0/24", "10.244.2.2")]);
    assert_eq!(shown(), ["10.245.1.0/24 via 10.244.2.2"]);
    apply(&[]);
    assert!(shown().is_empty());
    let output = Command::new("ip").args(["-n", &node, "route"]).output().expect("run ip");
    assert!(String::from_utf8_lossy(&output.stdout).contains("10.200.0.0/24"), "a route of others stays");
}

#[tokio::test]
async fn a_wide_policy_holds_through_changes_and_a_restart() {
    let world = World::new('p');
    world.serve("pod1");
    let computed = |last_port: i32| {
        let block =
            |index: i32| json!({"ipBlock": {"cidr": format!("198.18.{}.{}/31", index / 64, index % 64 * 4)}});
        let mut from = Vec::from_iter((0..1000).map(block));
        from.extend([0, 1].map(block));
        from.push(json!({"ipBlock": {"cidr": "128.0.0.0/1", "except": ["198.19.0.0/16", "198.18.8.0/21"]}}));
        from.push(json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.244.2.0/24"]}}));
        let ports = Vec::from_iter((0..20).map(|index| json!({"port": last_port - 2 * index})));
        let policy =
            json!({"metadata": {"namespace": "ns"}, "spec": {"ingress": [{"from": from, "ports": ports}]}});
        let pod = json!({
            "metadata": {"namespace": "ns"}, "spec": {"nodeName": "node", "containers": []}, "status": {"podIP": PODS[0]},
        });
        let pods = [PolicyPod::of(&api::json::from_value(&pod).expect("a Pod")).expect("it has an address")];
        let policies = [std::sync::Arc::new(api::json::from_value(&policy).expect("a policy"))];
        let state = kube_proxy::network_policy::evaluation::ClusterState {
            policies: &policies,
            pods: &pods,
            namespaces: &BTreeMap::new(),
        };
        BTreeMap::from([(ObjectKey::new("", "policies"), rules::compute(state, "node"))])
    };
    let nft = Nft::in_namespace(&world.name("node"));
    let mut programmer = Programmer::new(nft.clone());
    programmer.update(computed(8081)).await.expect("programmed");
    assert!(world.tcp("client", "10.244.1.2:8080").is_err(), "a port between two allowed ones");
    let script = programmer.update(computed(8080)).await.expect("programmed");
    assert!(
        script.lines().count() < 10 && !script.contains("198.18."),
        "the peers are not sent again: {script}"
    );
    assert!(world.tcp("client", "10.244.1.2:8080").is_ok());
    assert!(world.tcp("pod2", "10.244.1.2:8080").is_err(), "an excepted address");
    assert_eq!(Programmer::new(nft).update(computed(8080)).await.expect("read"), "");
}

#[tokio::test]
async fn only_traffic_that_leaves_the_pod_cidr_is_masqueraded() {
    let world = World::new('d');
    world.serve("client");
    world.serve("pod2");
    assert_eq!(world.tcp("pod1", "192.0.2.2:8080").as_deref(), Ok("client 10.244.1.2"));
    let cidrs = ["10.244.0.0/16", "fd00::/56"].map(|cidr| cidr.parse().expect("a CIDR"));
    let mut programmer = Programmer::new(Nft::in_namespace(&world.name("node")));
    let rules = kube_proxy::pod_network::masquerade::compute(&cidrs);
    programmer.update([(ObjectKey::new("", "masquerade"), rules)].into()).await.expect("programmed");
    assert_eq!(world.tcp("pod1", "192.0.2.2:8080").as_deref(), Ok("client 192.0.2.1"));
    assert_eq!(world.tcp("pod1", "10.244.2.2:8080").as_deref(), Ok("pod2 10.244.1.2"));
    assert_eq!(programmer.verify().await.expect("read"), None);
}

#[tokio::test]
async fn rejected_rules_block_no_other_object_and_policies_fail_closed() {
    let world = World::new('e');
    world.serve("pod1");
    world.serve("pod2");
    let mut all = services(false);
    let (key, mut broken) = rules("broken", spec("10.96.0.9", json!({})), &PODS);
    broken.chains.insert("broken".to_owned(), vec!["tcp dport 70000 return".to_owned()]);
    let mut policies = Rules::default();
    policies.sets.insert("ports".to_owned(), "type inet_service; elements = { 8080 };".to_owned());
    for (pod, chain, line) in
        [(PODS[0], "valid", "tcp dport @ports return"), (PODS[1], "refused", "tcp dport 70000 return")]
    {
        policies.chains.insert(chain.to_owned(), vec![line.to_owned()]);
        policies.elements.insert(("ingress4".to_owned(), pod.to_owned()), format!("jump {chain}"));
    }
    all.extend([(key, broken), (ObjectKey::new("", "policies"), policies)]);
    let mut programmer = Programmer::new(Nft::in_namespace(&world.name("node")));
    programmer.update(all.clone()).await.expect("programmed");
    assert!(world.tcp("client", "10.96.0.5:80").is_ok());
    assert!(world.tcp("client", "10.244.2.2:8080").is_err());
    assert_eq!(programmer.update(all).await.expect("nothing to do"), "");
    assert_eq!(programmer.verify().await.expect("read"), None);
    programmer
        .update([rules("broken", spec("10.96.0.9", json!({})), &PODS[..1])].into())
        .await
        .expect("programmed");
    assert!(world.tcp("client", "10.96.0.9:80").is_ok(), "a corrected Service is programmed");
}

#[test]
fn pods_pass_a_forward_policy_of_drop_until_cleanup() {
    let world = World::new('g');
    world.serve("pod2");
    let run = |command: &[&str]| {
        let output = Command::new("ip").args(["netns", "exec", &world.name("node")]).args(command).output();
        output.expect("run ip").status.success()
    };
    assert!(run(&["iptables-nft", "-P", "FORWARD", "DROP"]));
    // Not every kernel has the legacy back end.
    run(&["iptables-legacy", "-P", "FORWARD", "DROP"]);
    assert!(world.tcp("pod1", "10.244.2.2:8080").is_err());
    world.inside("node", || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            kube_proxy::pod_network::iptables::sync(&["10.244.0.0/16".parse().expect("a CIDR")])
                .await
                .expect("synced");
            Programmer::new(Nft::default()).update(services(false)).await.expect("programmed");
        });
    });
    assert!(world.tcp("pod1", "10.244.2.2:8080").is_ok());
    assert!(run(&["iptables", "-t", "mangle", "-N", "KUBE-IPTABLES-HINT"]));
    for _ in 0..2 {
        assert!(run(&[env!("CARGO_BIN_EXE_kube-proxy"), "--cleanup"]));
    }
    assert!(!run(&["iptables", "-t", "mangle", "-S", "KUBE-IPTABLES-HINT"]));
    assert!(!run(&["nft", "list", "table", "inet", "corten"]));
    for program in ["iptables-nft", "iptables-legacy"] {
        assert!(!run(&[program, "-S", "CORTEN-FORWARD"]), "{program}");
    }
}

#[tokio::test]
async fn a_contested_address_stays_with_its_first_service_until_that_is_deleted() {
    let world = World::new('h');
    world.serve("pod1");
    world.serve("pod2");
    let external = || json!({"externalIPs": ["203.0.113.7"]});
    let (first, second) = (
        rules("z", spec("10.96.0.1", external()), &PODS[..1]),
        rules("a", spec("10.96.0.2", external()), &PODS[1..]),
    );
    let deleted = (first.0.clone(), Rules::default());
    let mut programmer = Programmer::new(Nft::in_namespace(&world.name("node")));
    programmer.verify().await.expect("an empty table");
    for (changed, expected) in
        [(vec![first.clone()], "pod1"), (vec![first, second], "pod1"), (vec![deleted], "pod2")]
    {
        let script = programmer.update(changed.into_iter().collect()).await.expect("programmed");
        assert!(!script.contains("delete table"), "shared chains are counted");
        assert!(world.tcp("client", "203.0.113.7:80").expect("an answer").starts_with(expected));
        assert_eq!(programmer.verify().await.expect("read"), None);
    }
}

#[tokio::test]
async fn node_ports_open_only_on_the_given_addresses() {
    let world = World::new('i');
    world.serve("pod1");
    world.serve("pod2");
    let mut all = services(false);
    all.insert(
        ObjectKey::new("", "node"),
        kube_proxy::services::rules::restrict_node_ports(&["192.0.2.0/24".parse().expect("a CIDR")]),
    );
    Programmer::new(Nft::in_namespace(&world.name("node"))).update(all).await.expect("programmed");
    assert!(world.tcp("client", "192.0.2.1:30080").is_ok());
    assert_eq!(world.tcp("client", "10.244.1.1:30080"), Err(ErrorKind::ConnectionRefused));
}
