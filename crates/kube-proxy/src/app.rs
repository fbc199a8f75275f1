//! Puts kube-proxy together; reads like the diagram in the architecture page.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use api::types::core::v1::Node;
use client::{Cache, Client, Scope, Session};
use daemon::Shell;
use daemon::shell::serve_health;
use ipnet::IpNet;
use parking_lot::Mutex;
use serde_json::json;
use tokio::net::TcpListener;

use crate::flags::Flags;
use crate::metrics::Metrics;
use crate::network_policy::informers::PolicyInformers;
use crate::nftables::base::TABLE;
use crate::nftables::command::Nft;
use crate::nftables::programmer::Programmer;
use crate::pod_network::iptables;
use crate::pod_network::routes::{RouteTable, Routes};
use crate::proxier::{BY_SERVICE, Caches, Proxier, ProxierParts, service_terms};
use crate::services::endpoints::NodeTopology;
use crate::services::health_check;
use crate::services::rules::NodeContext;

/// Endpoints of services that have an address of their own: the others are for DNS alone.
const WITH_ADDRESS: &str = "!service.kubernetes.io/headless";

/// Runs kube-proxy until shutdown.
///
/// # Errors
/// A kubeconfig that cannot be used, or a kernel that does not forward.
pub async fn assemble(flags: &Flags, shell: &Shell) -> anyhow::Result<()> {
    if flags.cleanup {
        return cleanup().await;
    }
    let session = Session::from_file(&flags.kubeconfig)?;
    let client = Client::new(&session, "kube-proxy").context("connect to the API server")?;
    forward_packets(&flags.cluster_cidr)?;
    if !flags.no_forward_rules {
        daemon::tasks::spawn("forward-rules", iptables::maintain(flags.cluster_cidr.clone()));
    }
    let slices = Scope { labels: WITH_ADDRESS.to_owned(), ..Scope::default() };
    let caches = Caches {
        services: Cache::start(&client, Scope::default()),
        slices: Cache::start_indexed(&client, slices, vec![(BY_SERVICE, service_terms)]),
        nodes: Cache::start(&client, Scope::default()),
        policies: (!flags.no_network_policies).then(|| PolicyInformers::start(&client)),
    };
    // Rules of an earlier run serve until all is known.
    tokio::select! {
        () = shell.shutdown.begun() => return Ok(()),
        _ = async { tokio::join!(caches.services.synced(), caches.slices.synced(), caches.nodes.synced()) } => {}
    }
    let place = NodeContext {
        spot: NodeTopology { node: flags.node_name(), zone: String::new() },
        cluster_cidr: flags.cluster_cidr.clone(),
    };
    let routes = if flags.no_routes { None } else { Some(Routes::open().context("prepare routes")?) };
    let metrics = shell.health.metrics(Metrics::register);
    let nodes = Arc::clone(&caches.nodes);
    let programmer = Programmer::new(Nft::default());
    let work = Proxier::new(
        caches,
        ProxierParts { place, programmer, routes, metrics, clock: Arc::clone(&shell.clock) },
    );
    let work = if flags.no_egress_masquerade { work } else { work.with_egress_masquerade() };
    let programmed = work.programmed();
    let check = Arc::clone(&programmed);
    shell.health.ready("programmed", move || {
        if check.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err("the kernel does not hold the rules".to_owned())
        }
    });
    if let Some(address) = flags.metrics_bind_address {
        let listener = TcpListener::bind(address).await.with_context(|| format!("listen on {address}"))?;
        serve_health(listener, shell.health.clone(), shell.shutdown.clone());
    }
    tell_balancers(shell, (nodes, flags.node_name()), programmed);
    shell.ready();
    work.run(shell.shutdown.clone()).await;
    Ok(())
}

/// Removes everything that kube-proxy programs. A failed step does not skip the others.
async fn cleanup() -> anyhow::Result<()> {
    let table = Nft::default().send(&format!("add table {TABLE}\ndelete table {TABLE}\n")).await;
    let chain = iptables::remove().await;
    Routes::open()?.apply(&RouteTable::new()).await.context("remove the routes to other nodes")?;
    table.context("remove the nftables table")?;
    chain.context("remove the iptables chain")
}

/// Serves what load balancers ask of a node, and the mode, as upstream's kube-proxy does.
fn tell_balancers(shell: &Shell, (nodes, name): (Arc<Cache<Node>>, String), programmed: Arc<AtomicBool>) {
    let clock = Arc::clone(&shell.clock);
    let updated = Mutex::new(clock.now());
    shell.health.page("/healthz", move || {
        let (now, mut updated) = (clock.now(), updated.lock());
        let is_programmed = programmed.load(Ordering::Relaxed);
        if is_programmed {
            *updated = now;
        }
        let is_eligible = nodes.get("", &name).is_none_or(|node| health_check::takes_new_traffic(&node));
        let told = json!({
            "lastUpdated": updated.to_string(), "currentTime": now.to_string(), "nodeEligible": is_eligible,
        });
        (is_programmed && is_eligible, told.to_string())
    });
    shell.health.page("/proxyMode", || (true, "nftables".to_owned()));
}

fn forward_packets(ranges: &[IpNet]) -> anyhow::Result<()> {
    let mut switches = vec!["/proc/sys/net/ipv4/ip_forward"];
    if ranges.iter().any(|range| matches!(range, IpNet::V6(_))) {
        switches.push("/proc/sys/net/ipv6/conf/all/forwarding");
    }
    for switch in switches.into_iter().map(Path::new) {
        let shown = switch.display();
        let state = std::fs::read_to_string(switch).with_context(|| format!("read {shown}"))?;
        if state.trim() == "0" {
            std::fs::write(switch, "1").with_context(|| format!("switch on {shown}"))?;
            tracing::info!(%shown, "switched on");
        }
    }
    Ok(())
}
