//! Allocates the ClusterIPs and NodePorts of Services.
//!
//! An address is an `IPAddress` object, a node port a key of its own; both are
//! written in the same transaction as the service, so two servers can never give
//! out the same one, and a service that is deleted gives them back.

mod node_ports;
mod repair;

use std::collections::HashSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use api::{FieldError, Object, Path, Status};
use daemon::Clock;
use futures::future::BoxFuture;
use ipnet::IpNet;
use resources::Descriptor;
use resources::kinds::service as rules;
use serde_json::{Value, json};
use store::{Compare, Operation};

use node_ports::NodePorts;
pub(super) use node_ports::refuse_shared_node_ports;

use crate::json_strings::texts;
use crate::registry::{Companions, Planner};
use crate::storage::stored;
use crate::storage::watch_cache::{self, WatchCache};

/// Random tries before the range is searched from its start.
const RANDOM_TRIES: u32 = 64;

/// Allocates from the service ranges.
pub struct ServiceAllocator {
    /// Those of the flags.
    ranges: Vec<IpNet>,
    node_ports: RangeInclusive<u16>,
    cache: Arc<WatchCache>,
    clock: Arc<dyn Clock>,
}

impl ServiceAllocator {
    /// An allocator over one range for each address family, the preferred first.
    #[must_use]
    pub fn new(
        ranges: Vec<IpNet>,
        node_ports: RangeInclusive<u16>,
        cache: Arc<WatchCache>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { ranges, node_ports, cache, clock }
    }

    /// The address of the API server's own service: the first of the range.
    #[must_use]
    pub fn first(&self) -> Option<IpAddr> {
        self.ranges.first().and_then(first_host)
    }

    /// The ranges that have addresses for new services: those of the flags, then those that
    /// `ServiceCIDR` objects add, without what is about to go.
    fn open_ranges(&self) -> Vec<IpNet> {
        let (mut open, mut closed) = (Vec::new(), HashSet::new());
        for added in self.cache.resource("networking.k8s.io", "servicecidrs").all() {
            let Ok(object) = added.object() else { continue };
            let nets = texts(object.at(&["spec", "cidrs"]));
            let nets = nets.iter().filter_map(|net| net.parse::<IpNet>().ok());
            if object.deletion_timestamp().is_none() && is_ready(&object) {
                open.extend(nets);
            } else if object.deletion_timestamp().is_some() {
                closed.extend(nets);
            }
        }
        let own = self.ranges.iter().filter(|range| open.contains(range) || !closed.contains(range));
        let added = open.iter().filter(|range| !self.ranges.contains(range));
        own.chain(added).copied().collect()
    }

    fn settle(&self, old: Option<&Object>, new: Option<&mut Object>) -> Result<Companions, Status> {
        let mut companions = Companions::default();
        let (held_ips, held_ports) = old.map(holdings).unwrap_or_default();
        let (mut wanted_ips, mut wanted_ports) = (Vec::new(), Vec::new());
        if let Some(service) = new {
            self.fill_addresses(service, old)?;
            if rules::has_node_ports(service) {
                let own = held_ports.iter().copied().collect();
                let (range, used) = (self.node_ports.clone(), self.used_ports());
                NodePorts { range, used, own }.fill(service, old)?;
            }
            (wanted_ips, wanted_ports) = holdings(service);
            for ip in wanted_ips.iter().filter(|ip| !held_ips.contains(ip)) {
                let key = address_key(ip);
                companions.compare.push(Compare::absent(key.clone()));
                companions.operations.push(Operation::put(key, self.address_object(service, ip)));
            }
            for port in wanted_ports.iter().filter(|port| !held_ports.contains(port)) {
                let key = port_key(*port);
                let owner = format!("{}/{}", service.namespace(), service.name());
                companions.compare.push(Compare::absent(key.clone()));
                companions.operations.push(Operation::put(key, owner));
            }
        }
        let freed_ips = held_ips.iter().filter(|ip| !wanted_ips.contains(ip)).map(address_key);
        let freed_ports =
            held_ports.iter().filter(|port| !wanted_ports.contains(port)).map(|port| port_key(*port));
        companions.operations.extend(freed_ips.chain(freed_ports).map(Operation::delete));
        Ok(companions)
    }

    fn fill_addresses(&self, service: &mut Object, old: Option<&Object>) -> Result<(), Status> {
        let available: Vec<&str> = self.ranges.iter().map(family).collect();
        rules::settle_families(service, old, &available)
            .map_err(|errors| Status::invalid("", "Service", service.name(), &errors))?;
        let old = old.filter(|old| rules::needs_cluster_ip(old));
        if !rules::needs_cluster_ip(service) || rules::is_headless(old.unwrap_or(service)) {
            return Ok(());
        }
        // What it has it keeps: the rules refuse another.
        let held = old.map_or(0, |old| texts(old.at(&["spec", "clusterIPs"])).len());
        let mut addresses = texts(service.at(&["spec", "clusterIPs"]));
        for (index, family) in texts(service.at(&["spec", "ipFamilies"])).iter().enumerate().skip(held) {
            match addresses.get(index) {
                Some(asked) => self.check_address(service, asked)?,
                None => addresses.push(self.pick(service, family)?.to_string()),
            }
        }
        if let Some(first) = addresses.first() {
            service.set_at(&["spec", "clusterIP"], first.as_str());
            service.set_at(&["spec", "clusterIPs"], addresses);
        }
        Ok(())
    }

    /// Whether a service can have the address that it asks for.
    fn check_address(&self, service: &Object, asked: &str) -> Result<(), Status> {
        let refuse = |why: &str| {
            let (spec, all) = (Path::new("spec"), service.at(&["spec", "clusterIPs"]).cloned());
            let why = format!("failed to allocate IP {asked}: {why}");
            let error = FieldError::invalid(&spec.child("clusterIPs"), all.unwrap_or_default(), why);
            Status::invalid("", "Service", service.name(), &[error])
        };
        let address: IpAddr = asked.parse().map_err(|_| refuse("not a valid IP"))?;
        let ranges = self.open_ranges();
        let is_usable =
            |range: &IpNet| address != range.network() && (address != range.broadcast() || address.is_ipv6());
        let mut holding = ranges.iter().filter(|range| range.contains(&address)).peekable();
        if holding.peek().is_none() {
            let ours = ranges.first().map(|range| format!(" {range}")).unwrap_or_default();
            return Err(refuse(&format!("the provided network does not match the current range{ours}")));
        }
        if !holding.any(is_usable) {
            return Err(refuse("the provided IP is not usable in the range"));
        }
        if self.is_used(&address) {
            return Err(refuse("provided IP is already allocated"));
        }
        Ok(())
    }

    fn is_used(&self, address: &IpAddr) -> bool {
        self.cache.resource("networking.k8s.io", "ipaddresses").get("", &address.to_string()).is_some()
    }

    /// A free address, at random: two servers rarely try the same one.
    fn pick(&self, service: &Object, wanted: &str) -> Result<IpAddr, Status> {
        let full = || {
            Status::internal(format!("failed to allocate a serviceIP for {}: range is full", service.name()))
        };
        let ranges = self.open_ranges();
        ranges
            .iter()
            .filter(|range| family(range) == wanted)
            .find_map(|range| self.free(range))
            .ok_or_else(full)
    }

    /// A free address of a range; its first is the API server's own.
    fn free(&self, range: &IpNet) -> Option<IpAddr> {
        let first = first_host(range);
        let mut tries = (0..RANDOM_TRIES).map(|_| random_address(range));
        let found = tries.find(|address| Some(*address) != first && !self.is_used(address));
        found.or_else(|| range.hosts().take(1 << 16).skip(1).find(|address| !self.is_used(address)))
    }

    fn used_ports(&self) -> HashSet<u16> {
        let services = self.cache.resource("", "services").all();
        let nodes_ports = services
            .iter()
            .filter(|one| matches!(one.field("spec.type"), Some("NodePort" | "LoadBalancer") | None));
        nodes_ports.filter_map(|one| one.object().ok()).flat_map(|one| holdings(&one).1).collect()
    }

    fn address_object(&self, service: &Object, address: &IpAddr) -> bytes::Bytes {
        let object = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IPAddress",
            "metadata": {
                "name": address.to_string(),
                "uid": uuid::Uuid::new_v4().to_string(),
                "creationTimestamp": api::time::format(self.clock.now()),
                "labels": {
                    "ipaddress.kubernetes.io/ip-family": if address.is_ipv4() { "IPv4" } else { "IPv6" },
                    "ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io",
                },
            },
            "spec": {"parentRef": {
                "resource": "services", "namespace": service.namespace(), "name": service.name(),
            }},
        });
        let object = Object::from_value(object).expect("the literal is an object");
        stored::encode(&object, &[])
    }
}

impl Planner for ServiceAllocator {
    fn concerns(&self, kind: &Descriptor) -> bool {
        kind.group.is_empty() && kind.resource == "services"
    }

    fn plan<'a>(
        &'a self,
        old: Option<&'a Object>,
        new: Option<&'a mut Object>,
        attempt: u32,
    ) -> BoxFuture<'a, Result<Companions, Status>> {
        Box::pin(async move {
            if attempt == 0 {
                let mut draft = new.as_deref().cloned();
                if let Ok(companions) = self.settle(old, draft.as_mut()) {
                    if let (Some(new), Some(draft)) = (new, draft) {
                        *new = draft;
                    }
                    return Ok(companions);
                }
            }
            // The cache may lack what another server took, or show what was just released.
            self.cache.refreshed().await.map_err(|error| stored::store_failed(&error))?;
            self.settle(old, new)
        })
    }
}

/// Whether the controller has taken a range over.
fn is_ready(range: &Object) -> bool {
    let conditions = range.at(&["status", "conditions"]).and_then(Value::as_array);
    conditions.into_iter().flatten().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

fn family(range: &IpNet) -> &'static str {
    if range.addr().is_ipv4() { "IPv4" } else { "IPv6" }
}

/// The first usable address. `hosts` includes the network address of an IPv6 CIDR.
fn first_host(range: &IpNet) -> Option<IpAddr> {
    range.hosts().find(|host| *host != range.network())
}

fn random_address(range: &IpNet) -> IpAddr {
    match range {
        IpNet::V4(range) => {
            let size = u32::from(range.broadcast()) - u32::from(range.network());
            let offset = rand::random_range(1..size.max(2));
            IpAddr::V4(u32::from(range.network()).saturating_add(offset).into())
        }
        IpNet::V6(range) => {
            let bits = u32::from(128 - range.prefix_len()).min(32);
            let offset = rand::random_range(1..(1u128 << bits.max(1)));
            IpAddr::V6(u128::from(range.network()).saturating_add(offset).into())
        }
    }
}

/// The addresses and node ports that a service holds.
fn holdings(service: &Object) -> (Vec<IpAddr>, Vec<u16>) {
    let ips = texts(service.at(&["spec", "clusterIPs"])).iter().filter_map(|ip| ip.parse().ok()).collect();
    let mut ports: Vec<u16> = service
        .at(&["spec", "ports"])
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(|port| node_ports::number(port, "nodePort"))
        .chain(service.get("spec").and_then(|spec| node_ports::number(spec, "healthCheckNodePort")))
        .collect();
    ports.sort_unstable();
    ports.dedup();
    (ips, ports)
}

fn address_key(address: &IpAddr) -> String {
    watch_cache::key("networking.k8s.io", "ipaddresses", "", &address.to_string())
}

fn port_key(port: u16) -> String {
    format!("/allocations/nodeports/{port}")
}
