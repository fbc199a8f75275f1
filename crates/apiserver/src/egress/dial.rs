//! Connects to a Pod at its IP: directly if this host has a route, and otherwise through its kubelet.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::Object;
use api::json::Fields as _;
use client::Stream;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use nix::sys::socket::{setsockopt, sockopt};
use tokio::net::TcpStream;
use wire::node::PodRef;

use super::endpoints::{Endpoint, PodReference};
use super::kubelet::Kubelets;
use super::route;
use super::tunnel::{Tunnel, tunnel};
use crate::storage::watch_cache::WatchCache;

/// How long an attempt runs alone. Several fit into the shortest webhook timeout, one second.
const HEAD_START: Duration = Duration::from_millis(200);
/// Upstream's dial timeout.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The idle time before TCP keepalive probes, and between them, as in Go's dialer by default.
const KEEPALIVE_SECONDS: u32 = 15;
/// How many failed attempts an error names.
const MAX_ERRORS: usize = 3;

/// One way to get a connection.
pub(crate) type Attempt<'a, T> = BoxFuture<'a, Result<T, String>>;

/// Opens TCP connections to endpoints.
#[derive(Clone, Copy)]
pub(crate) struct Dialer<'a> {
    pub(crate) cache: &'a WatchCache,
    pub(crate) kubelets: &'a Kubelets,
    /// Whether a user chooses the target and sets the pace. Then only the IPs of Pods are dialled, and a
    /// tunnel has its own connection to the kubelet.
    pub(crate) is_proxy: bool,
}

impl Dialer<'_> {
    pub(crate) async fn dial(self, endpoint: &Endpoint) -> Result<Box<dyn Stream>, String> {
        let pod = endpoint.pod.as_ref().map(|reference| self.find(reference)).transpose()?;
        let ip = endpoint.host.parse::<IpAddr>().ok();
        match pod.zip(ip).filter(|(pod, ip)| pod_ips(pod).any(|own| own == *ip)) {
            Some((pod, ip)) => self.dial_pod(&pod, SocketAddr::new(ip, endpoint.port)).await,
            None if self.is_proxy => Err(format!("{} is not the IP of the endpoint's Pod", endpoint.host)),
            None => {
                let (host, port) = (endpoint.host.as_str(), endpoint.port);
                direct(host, port).await.map_err(|error| format!("dial tcp {host}:{port}: {error}"))
            }
        }
    }

    /// The kubelet is tried even with a route, which a firewall or a NetworkPolicy may close.
    pub(crate) async fn dial_pod(self, pod: &Object, address: SocketAddr) -> Result<Box<dyn Stream>, String> {
        check_target(pod, address.ip())?;
        let is_refused = &AtomicBool::new(false);
        let mut attempts: Vec<Attempt<'_, Box<dyn Stream>>> = Vec::new();
        // A hostNetwork Pod has its Node's address, which is reached as the kubelet is.
        let has_route = pod.field("spec").flag("hostNetwork") || route::leads_to_pod(address.ip());
        // The address of a node behind NAT may be that of another host here.
        if has_route && !self.kubelets.tunnels().is_used_by(pod.text(&["spec", "nodeName"])) {
            let attempt = async move {
                direct(&address.ip().to_string(), address.port()).await.map_err(|error| {
                    is_refused.store(error.kind() == io::ErrorKind::ConnectionRefused, Ordering::Relaxed);
                    format!("dial tcp {address}: {error}")
                })
            };
            attempts.push(attempt.boxed());
        }
        let attempt = async move {
            let opened = self.open_tunnel(pod, address).await;
            let Tunnel { stream, is_loopback } =
                opened.map_err(|why| format!("through the kubelet: {why}"))?;
            if is_loopback && is_refused.load(Ordering::Relaxed) {
                return Err("the port is open only on the Pod's loopback".to_owned());
            }
            Ok(Box::new(stream) as Box<dyn Stream>)
        };
        attempts.push(attempt.boxed());
        first_success(attempts).await
    }

    async fn open_tunnel(self, pod: &Object, address: SocketAddr) -> Result<Tunnel, String> {
        let node_name = pod.text(&["spec", "nodeName"]);
        let node = if self.is_proxy {
            self.kubelets.dedicated(self.cache, node_name)
        } else {
            self.kubelets.node(self.cache, node_name)
        };
        let node = node.map_err(|status| status.message)?;
        let reference = PodRef {
            namespace: pod.namespace().to_owned(),
            name: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            container: String::new(),
            node: node_name.to_owned(),
        };
        tunnel(node, reference, address).await.map_err(|status| status.message)
    }

    fn find(self, PodReference { namespace, name, uid }: &PodReference) -> Result<Object, String> {
        let found = self.cache.resource("", "pods").get(namespace, name);
        let pod = found.and_then(|stored| stored.object().ok());
        let pod = pod.filter(|pod| uid.is_empty() || pod.uid() == uid.as_str());
        pod.ok_or_else(|| format!("pod {namespace}/{name} is gone"))
    }
}

/// Runs attempts in order until one succeeds. The next begins when one fails or is slow, so that an
/// address that never answers does not use up the caller's time.
pub(crate) async fn first_success<T>(attempts: Vec<Attempt<'_, T>>) -> Result<T, String> {
    let mut waiting = attempts.into_iter();
    let (mut running, mut errors) = (FuturesUnordered::new(), Vec::new());
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        if let Some(attempt) = waiting.next() {
            running.push(attempt);
        }
        let has_more = !waiting.as_slice().is_empty();
        tokio::select! {
            outcome = running.next() => match outcome {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(error)) if errors.len() < MAX_ERRORS => errors.push(error),
                Some(Err(_)) => {}
                None => return Err(errors.join("; ")),
            },
            () = tokio::time::sleep(HEAD_START), if has_more => {}
            () = tokio::time::sleep_until(deadline) => {
                errors.push("i/o timeout".to_owned());
                return Err(errors.join("; "));
            }
        }
    }
}

/// A Pod's IPs, the primary one first.
pub(crate) fn pod_ips(pod: &Object) -> impl Iterator<Item = IpAddr> {
    let status = pod.field("status");
    let listed = status.list("podIPs").iter().map(|one| one.text("ip"));
    listed.chain([status.text("podIP")]).filter_map(|ip| ip.parse().ok())
}

/// Go's `IsGlobalUnicast`. A kubelet writes its Pods' IPs, and must not be able to direct the API server
/// to its own host or to a cloud's metadata service.
pub(crate) fn is_allowed(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let is_link_scoped = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_scoped || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
}

fn check_target(pod: &Object, ip: IpAddr) -> Result<(), String> {
    if !is_allowed(ip) {
        return Err("address not allowed".to_owned());
    }
    // Its status keeps the IP, which another Pod may have by now.
    if matches!(pod.text(&["status", "phase"]), "Succeeded" | "Failed") {
        return Err(format!("pod {}/{} has terminated", pod.namespace(), pod.name()));
    }
    Ok(())
}

async fn direct(host: &str, port: u16) -> io::Result<Box<dyn Stream>> {
    let stream = TcpStream::connect((host, port)).await?;
    set_options(&stream)?;
    Ok(Box::new(stream))
}

fn set_options(stream: &TcpStream) -> io::Result<()> {
    // A call must not wait for the acknowledgement of its first part.
    stream.set_nodelay(true)?;
    // A proxied watch only reads, and would otherwise never notice that its Pod's Node is gone.
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    setsockopt(stream, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &KEEPALIVE_SECONDS)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures::future::{pending, ready};
    use nix::sys::socket::getsockopt;
    use serde_json::json;

    use super::*;

    fn fails(why: &str) -> Attempt<'static, u8> {
        ready(Err(why.to_owned())).boxed()
    }

    #[tokio::test]
    async fn failed_and_silent_attempts_give_way_to_the_next() {
        let attempts = vec![fails("refused"), pending().boxed(), ready(Ok(3)).boxed(), ready(Ok(4)).boxed()];
        assert_eq!(first_success(attempts).await, Ok(3));
        assert_eq!(first_success(vec![fails("a"), fails("b")]).await, Err("a; b".to_owned()));
    }

    #[tokio::test]
    async fn a_slow_attempt_outlasts_the_failure_of_later_ones() {
        let (started, has_started) = tokio::sync::oneshot::channel::<()>();
        let slow = async move { has_started.await.map(|()| 1_u8).map_err(|error| error.to_string()) };
        let later = async move {
            started.send(()).expect("the first attempt still runs");
            Err("refused".to_owned())
        };
        assert_eq!(first_success(vec![slow.boxed(), later.boxed()]).await, Ok(1));
    }

    #[tokio::test]
    async fn direct_connections_probe_a_silent_peer() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connects");
        set_options(&stream).expect("set");
        assert_eq!(getsockopt(&stream, sockopt::KeepAlive), Ok(true));
        assert_eq!(getsockopt(&stream, sockopt::TcpKeepIdle), Ok(KEEPALIVE_SECONDS));
    }

    #[test]
    fn only_the_global_addresses_of_live_pods_are_targets() {
        let check = |phase: &str, ip: &str| {
            let pod = Object::from_value(json!({"status": {"phase": phase}})).expect("an object");
            check_target(&pod, ip.parse().expect("an IP")).is_ok()
        };
        assert!(check("Running", "10.244.0.5") && check("Pending", "fd00::5"));
        assert!(!check("Succeeded", "10.244.0.5") && !check("Failed", "10.244.0.5"));
        for ip in
            ["127.0.0.2", "::1", "::ffff:127.0.0.1", "169.254.0.1", "fe80::1", "0.0.0.0", "::", "224.0.0.1"]
        {
            assert!(!check("Running", ip), "{ip}");
        }
    }
}
