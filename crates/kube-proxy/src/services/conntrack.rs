//! Conntrack cleanup. A UDP flow never ends by itself, so its entry is deleted when it leads to no
//! serving endpoint. Other entries stay, also across a restart. Uses the `conntrack` command.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use api::types::core::v1::Service;
use api::types::discovery::v1::EndpointSlice;

use crate::services::endpoints::{
    Protocol, balancer_addresses, cluster_addresses, endpoints, external_addresses, is_served,
};
use crate::services::rules::NodeContext;
use crate::subprocess;

/// A UDP frontend and one of its endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// The service's address; `None`: a node port, on any address.
    pub address: Option<IpAddr>,
    /// The service's port.
    pub port: u16,
    /// The endpoint; `None`: any.
    pub endpoint: Option<SocketAddr>,
}

/// A Service's valid flows: to every serving endpoint, even one that gets no new flows.
#[must_use]
pub fn flows(service: &Service, slices: &[&EndpointSlice], place: &NodeContext) -> BTreeSet<Flow> {
    let mut flows = BTreeSet::new();
    if !is_served(service) {
        return flows;
    }
    let addresses =
        [cluster_addresses(service), external_addresses(service), balancer_addresses(service)].concat();
    for port in service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()) {
        if Protocol::parse(port.protocol.as_deref()) != Some(Protocol::Udp) {
            continue;
        }
        for ipv6 in [false, true] {
            let name = (port.name.as_deref(), Protocol::Udp);
            let all = endpoints(slices.iter().copied(), name, ipv6, &place.spot);
            for endpoint in all.iter().filter(|one| one.ready || one.leaving) {
                let endpoint = Some(endpoint.address);
                let number = |port: i32| u16::try_from(port).unwrap_or(0);
                let fronts = addresses.iter().filter(|address| address.is_ipv6() == ipv6);
                flows.extend(fronts.map(|address| Flow {
                    address: Some(*address),
                    port: number(port.port),
                    endpoint,
                }));
                if let Some(node_port) = port.node_port.filter(|port| *port > 0) {
                    flows.insert(Flow { address: None, port: number(node_port), endpoint });
                }
            }
        }
    }
    flows
}

/// The flows that may be stale after a change: to removed endpoints, and to frontends that had none.
#[must_use]
pub fn stale(old: &BTreeSet<Flow>, new: &BTreeSet<Flow>) -> BTreeSet<Flow> {
    let front = |flow: &Flow| (flow.address, flow.port);
    let had: BTreeSet<_> = old.iter().map(front).collect();
    let began = new.iter().filter(|flow| !had.contains(&front(flow)));
    old.difference(new).copied().chain(began.map(|flow| Flow { endpoint: None, ..*flow })).collect()
}

/// Deletes the conntrack entries of flows.
pub async fn forget(flows: &BTreeSet<Flow>) {
    for flow in flows {
        let arguments = arguments(flow);
        // It also fails when the entries have expired meanwhile.
        if let Err(error) =
            subprocess::run("conntrack", &Vec::from_iter(arguments.iter().map(String::as_str)), "").await
        {
            tracing::debug!(%error, "no conntrack entries deleted");
        }
    }
}

/// Deletes the entries of the suspects' frontends that are not `valid`.
pub(crate) async fn reconcile(suspects: &BTreeSet<Flow>, valid: &BTreeSet<Flow>, local: &[IpAddr]) {
    for family in ["ipv4", "ipv6"] {
        match subprocess::run("conntrack", &["-L", "-f", family, "-p", "udp"], "").await {
            Ok(listing) => forget(&stale_entries(&listing, suspects, valid, local)).await,
            Err(error) => tracing::warn!(%error, "cannot list conntrack entries; stale UDP flows remain"),
        }
    }
}

fn stale_entries(
    listing: &str,
    suspects: &BTreeSet<Flow>,
    valid: &BTreeSet<Flow>,
    local: &[IpAddr],
) -> BTreeSet<Flow> {
    let frontends: BTreeSet<_> = suspects.iter().map(|flow| (flow.address, flow.port)).collect();
    let is_stale = |entry: &Flow| {
        let is_local = entry.address.is_some_and(|address| local.contains(&address));
        let readings = [*entry, Flow { address: entry.address.filter(|_| !is_local), ..*entry }];
        readings.iter().any(|flow| frontends.contains(&(flow.address, flow.port)))
            && !readings.iter().any(|flow| valid.contains(flow))
    };
    listing.lines().filter_map(parse_entry).filter(is_stale).collect()
}

/// A line of `conntrack -L` has each field twice: for the original direction, then for replies.
fn parse_entry(line: &str) -> Option<Flow> {
    let field = |name: &str, index| line.split(' ').filter_map(|word| word.strip_prefix(name)).nth(index);
    Some(Flow {
        address: Some(field("dst=", 0)?.parse().ok()?),
        port: field("dport=", 0)?.parse().ok()?,
        endpoint: Some(SocketAddr::new(field("src=", 1)?.parse().ok()?, field("sport=", 1)?.parse().ok()?)),
    })
}

fn arguments(flow: &Flow) -> Vec<String> {
    let sample = flow.address.or(flow.endpoint.map(|endpoint| endpoint.ip()));
    let family = if sample.is_some_and(|address| address.is_ipv6()) { "ipv6" } else { "ipv4" };
    let mut arguments: Vec<String> =
        ["-D", "-f", family, "-p", "udp", "--orig-port-dst"].map(str::to_owned).to_vec();
    arguments.push(flow.port.to_string());
    if let Some(address) = flow.address {
        arguments.extend(["--orig-dst".to_owned(), address.to_string()]);
    }
    if let Some(endpoint) = flow.endpoint {
        let (address, port) = (endpoint.ip().to_string(), endpoint.port().to_string());
        arguments.extend(["--reply-src".to_owned(), address, "--reply-port-src".to_owned(), port]);
    }
    arguments
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_entries_without_a_serving_endpoint_are_stale() {
        let flow = |address: &str, port| Flow {
            address: address.parse().ok(),
            port,
            endpoint: "10.0.0.1:53".parse().ok(),
        };
        let valid = BTreeSet::from([flow("10.96.0.10", 53), flow("", 30053)]);
        for (destination, port, replier, expected) in [
            ("10.96.0.10", 53, "10.0.0.1", 0),
            ("10.96.0.10", 53, "10.0.0.2", 1),
            ("10.96.0.10", 53, "10.96.0.10", 1),
            ("10.96.0.11", 53, "10.0.0.2", 0),
            ("192.0.2.1", 30053, "10.0.0.1", 0),
            ("192.0.2.1", 30053, "10.0.0.2", 1),
            ("192.0.2.9", 30053, "192.0.2.9", 0),
        ] {
            let line = format!(
                "udp      17 29 src=10.0.0.7 dst={destination} sport=9 dport={port} [UNREPLIED] \
                 src={replier} dst=10.0.0.7 sport=53 dport=9 mark=0 use=1"
            );
            assert_eq!(
                stale_entries(&line, &valid, &valid, &[[192, 0, 2, 1].into()]).len(),
                expected,
                "{line}"
            );
        }
    }

    #[test]
    fn gone_endpoints_and_new_beginnings() {
        let flow = |port: u16, endpoint: &str| Flow {
            address: "10.96.0.10".parse().ok(),
            port,
            endpoint: Some(endpoint.parse().expect("an address")),
        };
        let set = |flows: &[Flow]| flows.iter().copied().collect::<BTreeSet<_>>();
        let (a, b) = (flow(53, "10.0.0.1:5353"), flow(53, "10.0.0.2:5353"));
        assert_eq!(stale(&set(&[a, b]), &set(&[b])), set(&[a]));
        assert_eq!(stale(&set(&[a]), &set(&[a, b])), set(&[]));
        assert_eq!(stale(&set(&[]), &set(&[a, b])), set(&[Flow { endpoint: None, ..a }]));
        assert_eq!(
            arguments(&a).join(" "),
            "-D -f ipv4 -p udp --orig-port-dst 53 --orig-dst 10.96.0.10 --reply-src 10.0.0.1 --reply-port-src 5353"
        );
        let moved = flow(53, "10.0.0.1:54");
        assert_eq!(stale(&set(&[a]), &set(&[moved])), set(&[a]), "another port is another way");
    }

    #[test]
    fn flows_go_on_while_their_endpoint_serves() {
        let service: Service = serde_json::from_value(json!({
            "metadata": {"name": "dns", "namespace": "a"},
            "spec": {"clusterIP": "10.96.0.10", "clusterIPs": ["10.96.0.10"], "internalTrafficPolicy": "Local",
                     "ports": [{"port": 53, "protocol": "UDP"}]},
        }))
        .expect("a service");
        let endpoint = |address: &str, ready: bool, serving: bool| {
            json!({"addresses": [address],
                   "conditions": {"ready": ready, "serving": serving, "terminating": !ready}})
        };
        let slice: EndpointSlice = serde_json::from_value(json!({
            "metadata": {"name": "dns-1"}, "addressType": "IPv4", "ports": [{"port": 5353, "protocol": "UDP"}],
            "endpoints": [
                endpoint("10.0.0.1", true, true), endpoint("10.0.0.2", false, true), endpoint("10.0.0.3", false, false),
            ],
        }))
        .expect("a slice");
        let found = flows(&service, &[&slice], &NodeContext::default());
        let endpoints: Vec<String> =
            found.iter().filter_map(|flow| Some(flow.endpoint?.to_string())).collect();
        assert_eq!(endpoints, ["10.0.0.1:5353", "10.0.0.2:5353"]);
    }
}
