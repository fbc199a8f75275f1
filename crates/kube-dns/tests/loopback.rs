//! Real packets on the loopback: cluster names, other names through a second
//! server, large answers, and nonsense.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use daemon::{Shell, SystemClock};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use kube_dns::app::{Running, start};
use kube_dns::config_map::DnsConfig;
use kube_dns::forwarder::Forwarder;
use kube_dns::handler::{QueryHandler, Responder, Transport};
use kube_dns::metrics::Metrics;
use kube_dns::nodes::NodeIndex;
use kube_dns::server::listen;
use kube_dns::zone::Zone;
use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

fn responder(domain: &str, upstream: Vec<SocketAddr>) -> Responder {
    let zone = Zone::empty(domain);
    for (name, spec) in [
        ("plain", json!({"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"]})),
        ("many", json!({"clusterIP": "None", "clusterIPs": ["None"]})),
        ("alias", json!({"type": "ExternalName", "externalName": "plain.ns.svc.other.test"})),
        ("round", json!({"type": "ExternalName", "externalName": format!("round.ns.svc.{domain}")})),
    ] {
        let object = json!({"metadata": {"namespace": "ns", "name": name}, "spec": spec});
        zone.services.insert(serde_json::from_value(object).expect("a service"));
    }
    let endpoints: Vec<Value> =
        (0..200).map(|number| json!({"addresses": [format!("10.244.1.{number}")]})).collect();
    zone.slices.insert(
        serde_json::from_value(json!({
            "metadata": {"namespace": "ns", "name": "many-1", "labels": {"kubernetes.io/service-name": "many"}},
            "addressType": "IPv4", "endpoints": endpoints,
        }))
        .expect("a slice"),
    );
    zone.namespaces.insert(serde_json::from_value(json!({"metadata": {"name": "ns"}})).expect("a namespace"));
    zone.services.advance(1);
    zone.slices.advance(1);
    zone.namespaces.advance(1);
    let forwarder = Arc::new(Forwarder::new(upstream, SystemClock::shared()));
    Responder { zone: Arc::new(zone), forwarder, metrics: Metrics::default() }
}

async fn server(shell: &Shell, domain: &str, upstream: Vec<SocketAddr>) -> (Running, SocketAddr) {
    let any = ["127.0.0.1:0".parse().expect("an address")];
    let running = start(responder(domain, upstream), &any, shell).await.expect("starts");
    let address = running.addresses[0];
    (running, address)
}

fn question(name: &str, payload: Option<u16>) -> Message {
    let mut message = Message::new(77, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), RecordType::A));
    if let Some(payload) = payload {
        let mut edns = Edns::new();
        edns.set_max_payload(payload);
        message.set_edns(edns);
    }
    message
}

async fn udp(server: SocketAddr, bytes: &[u8]) -> (usize, Message) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    socket.send_to(bytes, server).await.expect("sent");
    let mut buffer = vec![0; 65_535];
    let received = tokio::time::timeout(Duration::from_secs(10), socket.recv(&mut buffer)).await;
    let length = received.expect("an answer in time").expect("an answer");
    (length, Message::from_vec(&buffer[..length]).expect("a message"))
}

async fn tcp(server: SocketAddr, message: &Message) -> Message {
    let mut stream = TcpStream::connect(server).await.expect("connects");
    let bytes = message.to_vec().expect("encodes");
    stream.write_u16(u16::try_from(bytes.len()).expect("short")).await.expect("sent");
    stream.write_all(&bytes).await.expect("sent");
    let mut buffer = vec![0; usize::from(stream.read_u16().await.expect("a length"))];
    stream.read_exact(&mut buffer).await.expect("an answer");
    Message::from_vec(&buffer).expect("a message")
}

async fn ask(server: SocketAddr, name: &str) -> Message {
    udp(server, &question(name, None).to_vec().expect("encodes")).await.1
}

#[tokio::test]
async fn a_client_gets_its_answers() {
    let shell = Shell::quiet();
    let (other, upstream) = server(&shell, "other.test", vec![]).await;
    let (running, server) = server(&shell, "cluster.local", vec![upstream]).await;

    let plain = ask(server, "plain.ns.svc.cluster.local.").await;
    assert_eq!((plain.metadata.id, plain.metadata.response_code), (77, ResponseCode::NoError));
    assert!(plain.metadata.authoritative && plain.metadata.recursion_available);
    assert_eq!(plain.answers[0].data.to_string(), "10.96.0.5");
    let missing = ask(server, "missing.ns.svc.cluster.local.").await;
    assert_eq!((missing.metadata.response_code, missing.authorities.len()), (ResponseCode::NXDomain, 1));

    // Forwarded, twice: the second time from memory. An answer cut over UDP comes over TCP.
    for _ in 0..2 {
        let found = ask(server, "plain.ns.svc.other.test.").await;
        assert_eq!(found.answers[0].data.to_string(), "10.96.0.5");
        assert!(!found.metadata.authoritative);
    }
    assert_eq!(tcp(server, &question("many.ns.svc.other.test.", None)).await.answers.len(), 200);
    // A name for another name, here and elsewhere, and one that never ends.
    let alias = ask(server, "alias.ns.svc.cluster.local.").await;
    assert_eq!(alias.answers.len(), 2);
    assert_eq!(
        ask(server, "round.ns.svc.cluster.local.").await.metadata.response_code,
        ResponseCode::ServFail
    );
    // Nobody to ask.
    assert_eq!(ask(upstream, "example.com.").await.metadata.response_code, ResponseCode::ServFail);

    // Large answers are cut to what the client takes, and complete over TCP.
    for (payload, limit) in [(None, 512), (Some(1232), 1232), (Some(4096), 1232)] {
        let bytes = question("many.ns.svc.cluster.local.", payload).to_vec().expect("encodes");
        let (length, cut) = udp(server, &bytes).await;
        assert!(
            length <= limit && cut.metadata.truncation && !cut.answers.is_empty(),
            "{payload:?}: {length}"
        );
        assert_eq!(cut.edns.is_some(), payload.is_some());
    }
    assert_eq!(tcp(server, &question("many.ns.svc.cluster.local.", None)).await.answers.len(), 200);

    let metrics = shell.health.metrics_text();
    for series in ["coredns_cache_hits_total{", "coredns_dns_requests_total{", r#"rcode="NXDOMAIN"} 1"#] {
        assert!(metrics.contains(series), "{series} in {metrics}");
    }

    // Nonsense.
    let (_, refused) = udp(server, &[0, 9, 1, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0xff]).await;
    assert_eq!((refused.metadata.id, refused.metadata.response_code), (9, ResponseCode::FormErr));

    shell.shutdown.begin();
    running.finished().await.expect("ends");
    other.finished().await.expect("ends");
}

async fn respond(handler: &QueryHandler, client: &str, query: &Message) -> Message {
    let (bytes, client) = (query.to_vec().expect("encodes"), client.parse().expect("an address"));
    Message::from_vec(&handler.respond(&bytes, client, Transport::Udp).await.expect("a response"))
        .expect("a message")
}

#[tokio::test]
async fn only_pods_and_nodes_are_answered() {
    let handler: Arc<QueryHandler> = responder("cluster.local", vec![]).into();
    let node = json!({
        "metadata": {"name": "node1", "annotations": {"corten.dev/pod-ip-ranges": "10.0.7.0/24,0.0.0.0/0"}},
        "spec": {"podCIDRs": ["10.244.1.0/24", "fd00:1::/64"]},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]},
    });
    let nodes = [Arc::new(serde_json::from_value(node).expect("a Node"))];
    handler.set_nodes(NodeIndex::new(&nodes, vec!["172.16.0.0/16".parse().expect("a CIDR")]));
    for client in
        ["10.244.1.9", "::ffff:10.244.1.9", "fd00:1::9", "192.0.2.1", "172.16.3.3", "127.0.0.1", "10.0.7.9"]
    {
        assert_eq!(
            respond(&handler, client, &question("node1.", None)).await.answers[0].data.to_string(),
            "192.0.2.1"
        );
    }
    for client in ["10.0.0.1", "10.244.2.9", "192.0.2.2", "fd00:2::9"] {
        let response = respond(&handler, client, &question("node1.", None)).await;
        assert_eq!(
            (response.metadata.response_code, response.answers.len()),
            (ResponseCode::Refused, 0),
            "{client}"
        );
    }
}

#[tokio::test]
async fn edns_echoes_the_do_bit_and_rejects_newer_versions() {
    let handler: Arc<QueryHandler> = responder("cluster.local", vec![]).into();
    for (version, expected) in [(0, 0), (1, 16)] {
        let mut query = question("plain.ns.svc.cluster.local.", Some(1232));
        query.edns.as_mut().expect("EDNS").set_version(version).set_dnssec_ok(true);
        let response = respond(&handler, "127.0.0.1", &query).await;
        assert_eq!(u16::from(response.metadata.response_code), expected);
        assert!(response.edns.is_some_and(|edns| edns.flags().dnssec_ok && edns.version() == 0));
    }
}

#[tokio::test]
async fn stub_domains_hosts_and_rewrites_apply_until_they_are_removed() {
    let shell = Shell::quiet();
    let (_stub, stub) = server(&shell, "corp.test", vec![]).await;
    let handler: Arc<QueryHandler> = responder("cluster.local", vec![]).into();
    let data = json!({
        "stubDomains": format!("corp.test: ['{stub}']"), "hosts": "10.96.0.5 printer.corp.test",
        "rewrites": "*.apps.test *.ns.svc.cluster.local",
    });
    let config = DnsConfig::parse(&serde_json::from_value(data).expect("strings")).expect("valid");
    for name in ["plain.ns.svc.corp.test.", "printer.corp.test.", "plain.apps.test."] {
        handler.configure(config.clone(), &[]);
        let record = respond(&handler, "127.0.0.1", &question(name, None)).await.answers.remove(0);
        assert_eq!([record.name.to_ascii(), record.data.to_string()], [name, "10.96.0.5"]);
        handler.configure(DnsConfig::default(), &[]);
        assert!(respond(&handler, "127.0.0.1", &question(name, None)).await.answers.is_empty(), "{name}");
    }
}

#[tokio::test]
async fn a_silent_upstream_gets_only_health_checks_until_it_responds() {
    let shell = Shell::quiet();
    let silent = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let (_working, working) = server(&shell, "other.test", vec![]).await;
    let (_server, server) =
        server(&shell, "cluster.local", vec![silent.local_addr().expect("an address"), working]).await;
    let client = async {
        for number in 0_u32.. {
            let response = ask(server, &format!("n{number}.other.test.")).await;
            assert_eq!(response.metadata.response_code, ResponseCode::NXDomain);
        }
    };
    let upstream = async {
        let mut buffer = [0; 512];
        for expected in [RecordType::A, RecordType::NS, RecordType::A] {
            let (length, sender) = silent.recv_from(&mut buffer).await.expect("a query");
            let mut message = Message::from_vec(&buffer[..length]).expect("a message");
            assert_eq!(message.queries[0].query_type(), expected);
            if expected == RecordType::NS {
                message.metadata.message_type = MessageType::Response;
                silent.send_to(&message.to_vec().expect("encodes"), sender).await.expect("sent");
            }
        }
    };
    tokio::select! {
        () = client => {}
        recovered = tokio::time::timeout(Duration::from_secs(60), upstream) => recovered.expect("it is used again"),
    }
}

/// The complete response to a query.
fn answer(query: &[u8]) -> Vec<u8> {
    let mut message = Message::from_vec(query).expect("a query");
    (message.metadata.message_type, message.edns) = (MessageType::Response, None);
    let name = message.queries[0].name().clone();
    message.add_answer(Record::from_rdata(name, 30, RData::A(A::new(192, 0, 2, 1))));
    message.to_vec().expect("encodes")
}

/// The first `length` bytes of a response, with flags and a response code added.
fn damaged(query: &[u8], length: usize, flags: [u8; 2]) -> Vec<u8> {
    let mut bytes = answer(query);
    bytes.truncate(length);
    bytes[2] |= flags[0];
    bytes[3] |= flags[1];
    if length == 12 {
        bytes[4..].fill(0);
    }
    bytes
}

#[tokio::test]
async fn cut_responses_and_servers_without_edns_are_asked_again() {
    const TC: u8 = 2;
    // The question ends at byte 24, and the record at byte 40.
    for (length, flags, is_only_for_edns, expected) in [
        (37, [TC, 0], false, ResponseCode::NoError),
        (37, [0, 0], false, ResponseCode::NoError),
        (15, [TC, 0], false, ResponseCode::NoError),
        (12, [TC, 0], false, ResponseCode::NoError),
        (12, [0, 1], true, ResponseCode::NoError),
        (40, [0, 1], true, ResponseCode::NoError),
        (40, [0, 4], true, ResponseCode::NoError),
        (12, [0, 1], false, ResponseCode::ServFail),
        (12, [0, 5], false, ResponseCode::Refused),
    ] {
        let (socket, listener) = listen("127.0.0.1:0".parse().expect("an address")).await.expect("bound");
        let forwarder =
            Forwarder::new(vec![listener.local_addr().expect("an address")], SystemClock::shared());
        let over_udp = async {
            let mut buffer = [0; 512];
            while let Ok((size, client)) = socket.recv_from(&mut buffer).await {
                let query = &buffer[..size];
                let is_understood =
                    is_only_for_edns && Message::from_vec(query).expect("a query").edns.is_none();
                let response = if is_understood { answer(query) } else { damaged(query, length, flags) };
                socket.send_to(&response, client).await.expect("sent");
            }
        };
        let over_tcp = async {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut query = vec![0; usize::from(stream.read_u16().await.expect("a length"))];
                stream.read_exact(&mut query).await.expect("a query");
                let response = answer(&query);
                stream.write_u16(u16::try_from(response.len()).expect("short")).await.expect("sent");
                stream.write_all(&response).await.expect("sent");
            }
        };
        let name = Name::from_ascii("a.test.").expect("a name");
        let response = tokio::select! {
            response = forwarder.ask(&name, RecordType::A, false) => response.expect("a response"),
            () = over_udp => panic!("the UDP socket failed"),
            () = over_tcp => panic!("the listener failed"),
        };
        let outcome = (response.metadata.response_code, response.answers.len());
        assert_eq!(outcome, (expected, usize::from(expected == ResponseCode::NoError)), "{length} {flags:?}");
    }
}

proptest! {
    #[test]
    fn nothing_that_comes_breaks_it(noise in proptest::collection::vec(any::<u8>(), 0..600), at in 0..60_usize, byte in any::<u8>()) {
        let responder = responder("cluster.local", vec![]);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut almost = question("_a._tcp.plain.ns.svc.cluster.local.", Some(1232)).to_vec().expect("encodes");
        let at = at % almost.len();
        almost[at] = byte;
        for bytes in [noise, almost] {
            if let Some(response) = runtime.block_on(responder.respond(&bytes, Transport::Udp)) {
                prop_assert!(response.len() <= 1232);
                prop_assert_eq!(&response[..2], &bytes[..2]);
            }
        }
    }
}
