//! Keeps connections open to each API server that cannot dial this kubelet, and relays them to the
//! kubelet's own port: see [`client::failover::tunnel`].

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use client::Session;
use client::failover::{self, tunnel};
use daemon::{Shutdown, tasks};
use http::{Request, StatusCode, Uri, header};
use http_body_util::Empty;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// Idle connections to each API server. One that is taken is replaced at once.
const IDLE_CONNECTIONS: usize = 3;
/// How often the list of API servers and this host's address are read.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How often an API server is asked again whether it needs the tunnel.
const PROBE_INTERVAL: Duration = Duration::from_mins(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const MIN_BACKOFF: Duration = Duration::from_millis(500);
/// Every node of a cluster probes, but few have a tunnel.
const MAX_PROBE_BACKOFF: Duration = Duration::from_secs(30);
const MAX_TUNNEL_BACKOFF: Duration = Duration::from_secs(4);
const HTTP1: &[&[u8]] = &[b"http/1.1"];

/// Serves the API servers of a kubeconfig until shutdown. The kubelet listens on `listener`.
pub(super) async fn run(kubeconfig: PathBuf, mut listener: SocketAddr, shutdown: Shutdown) {
    if listener.ip().is_unspecified() {
        listener.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut running: HashMap<String, AbortOnDropHandle<()>> = HashMap::new();
    loop {
        if let Ok(servers) = Session::from_file(&kubeconfig).map(servers_of) {
            running.retain(|server, _| servers.contains(server));
            for server in servers {
                running.entry(server.clone()).or_insert_with(|| {
                    let tunnel = Tunnel { kubeconfig: kubeconfig.clone(), server, listener };
                    AbortOnDropHandle::new(tasks::spawn("tunnel", tunnel.run()))
                });
            }
        }
        tokio::select! {
            () = shutdown.begun() => return,
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}

/// The kubeconfig's own server may be the only address that this host can reach.
fn servers_of(session: Session) -> BTreeSet<String> {
    if session.identity.is_none() {
        return BTreeSet::new();
    }
    let listed = session.servers_file.as_deref().map(failover::known_servers).unwrap_or_default();
    listed.into_iter().chain([session.server]).collect()
}

/// The tunnel to one API server.
struct Tunnel {
    kubeconfig: PathBuf,
    server: String,
    listener: SocketAddr,
}

impl Tunnel {
    async fn run(self) {
        loop {
            self.wait_until_needed_is(true).await;
            tracing::info!(server = %self.server, "the API server cannot dial this kubelet; opening a tunnel");
            let connections = futures::future::join_all((0..IDLE_CONNECTIONS).map(|_| self.keep_idle()));
            let unneeded = async {
                self.wait_for_next_probe().await;
                self.wait_until_needed_is(false).await;
            };
            tokio::select! {
                _ = connections => {}
                () = unneeded => {}
            }
        }
    }

    async fn wait_until_needed_is(&self, expected: bool) {
        let mut backoff = MIN_BACKOFF;
        loop {
            match self.probe().await {
                Ok(is_needed) if is_needed == expected => return,
                Ok(_) => {
                    backoff = MIN_BACKOFF;
                    self.wait_for_next_probe().await;
                }
                Err(error) => {
                    tracing::debug!(server = %self.server, error = format!("{error:#}"), "tunnel probe failed");
                    sleep(backoff).await;
                    backoff = MAX_PROBE_BACKOFF.min(backoff * 2);
                }
            }
        }
    }

    /// Ends early if this host moves to another network.
    async fn wait_for_next_probe(&self) {
        let before = self.source_address();
        let moved = async {
            while self.source_address() == before {
                sleep(POLL_INTERVAL).await;
            }
        };
        let jitter = 1.0 - rand::random::<f64>() / 2.0;
        timeout(PROBE_INTERVAL.mul_f64(jitter), moved).await.ok();
    }

    /// This host's address on the route to the API server, unless that has a DNS name.
    fn source_address(&self) -> Option<IpAddr> {
        let server: SocketAddr = self.server.strip_prefix("https://")?.parse().ok()?;
        let any: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        // Connecting a UDP socket sends nothing.
        socket.connect(server).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }

    /// Read for each connection, as the CA may have been rotated.
    fn session(&self) -> anyhow::Result<Session> {
        let session = Session::from_file(&self.kubeconfig)?;
        Ok(Session { server: self.server.clone(), servers_file: None, ..session })
    }

    async fn probe(&self) -> anyhow::Result<bool> {
        let session = self.session()?;
        Ok(timeout(REQUEST_TIMEOUT, tunnel::is_needed(&session)).await??)
    }

    async fn keep_idle(&self) {
        let mut backoff = MIN_BACKOFF;
        loop {
            match self.wait_for_use().await {
                Ok(Some(stream)) => {
                    tasks::spawn_contained("tunnel-connection", relay(stream, self.listener));
                    backoff = MIN_BACKOFF;
                }
                Ok(None) => {
                    backoff = MIN_BACKOFF;
                    sleep(backoff).await;
                }
                Err(error) => {
                    if backoff == MIN_BACKOFF {
                        tracing::warn!(server = %self.server, error = format!("{error:#}"), "cannot open the tunnel");
                    }
                    sleep(backoff).await;
                    backoff = MAX_TUNNEL_BACKOFF.min(backoff * 2);
                }
            }
        }
    }

    /// Opens a connection, and returns it when the API server begins its handshake; `None` if it ends idle.
    async fn wait_for_use(&self) -> anyhow::Result<Option<BufReader<TokioIo<Upgraded>>>> {
        let upgraded = timeout(REQUEST_TIMEOUT, self.open()).await??;
        let mut stream = BufReader::new(TokioIo::new(upgraded));
        let is_used = stream.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty());
        Ok(is_used.then_some(stream))
    }

    async fn open(&self) -> anyhow::Result<Upgraded> {
        let (session, server) = (self.session()?, self.server.parse::<Uri>()?);
        let stream = session.connect(&server, HTTP1).await?.stream;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let request = Request::get(tunnel::PATH)
            .header(header::HOST, server.authority().context("the server's URL has no host")?.as_str())
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, tunnel::PROTOCOL)
            .body(Empty::<Bytes>::new())?;
        let upgrade = async move {
            let response = sender.send_request(request).await?;
            let status = response.status();
            ensure!(status == StatusCode::SWITCHING_PROTOCOLS, "the API server answered {status}");
            anyhow::Ok(hyper::upgrade::on(response).await?)
        };
        let driver = async move { connection.with_upgrades().await.map_err(anyhow::Error::from) };
        let (upgraded, ()) = futures::future::try_join(upgrade, driver).await?;
        Ok(upgraded)
    }
}

async fn relay(mut stream: BufReader<TokioIo<Upgraded>>, listener: SocketAddr) {
    let relayed = async {
        let mut local = TcpStream::connect(listener).await?;
        local.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut stream, &mut local).await
    };
    if let Err(error) = relayed.await {
        tracing::debug!(%error, "a connection of the tunnel ended");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use testkit::{ControlPlane, Node};

    use super::*;

    const LOG: &str = "/api/v1/namespaces/default/pods/web/log";
    const TIMEOUT: Duration = Duration::from_secs(60);

    /// Publishes a closed port for a node, and returns the address on which it listens.
    async fn hide(plane: &ControlPlane, node: &str) -> anyhow::Result<SocketAddr> {
        let (rest, path) = (plane.rest()?, format!("/api/v1/nodes/{node}/status"));
        let status = rest.get(&path).await?.json()["status"].take();
        let port = status["daemonEndpoints"]["kubeletEndpoint"]["Port"].as_u64().context("no port")?;
        let closed = json!({"kubeletEndpoint": {"Port": testkit::free_port()?}});
        ensure!(rest.merge(&path, &json!({"status": {"daemonEndpoints": closed}})).await?.code == 200);
        Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, u16::try_from(port)?)))
    }

    fn start(
        plane: &ControlPlane,
        node: &str,
        listener: SocketAddr,
    ) -> anyhow::Result<AbortOnDropHandle<()>> {
        let kubeconfig = plane.kubeconfig_of(&format!("system:node:{node}"), &["system:nodes"])?;
        Ok(AbortOnDropHandle::new(tasks::spawn("tunnels", run(kubeconfig, listener, Shutdown::new()))))
    }

    async fn wait_for_log(plane: &ControlPlane, expected: &str) -> anyhow::Result<()> {
        testkit::poll(expected, TIMEOUT, async || {
            let answer = plane.rest()?.get(LOG).await?;
            let text = String::from_utf8_lossy(&answer.body);
            ensure!(text.contains(expected), "{text}");
            Ok(())
        })
        .await
    }

    #[tokio::test]
    async fn a_kubelet_that_cannot_be_dialled_is_reached_through_its_tunnel() -> anyhow::Result<()> {
        let plane = ControlPlane::start().await?;
        let node = Node::start(&plane, "one").await?;
        node.run("web").await?;
        assert!(!tunnel::is_needed(&plane.session("system:node:one", &["system:nodes"])?).await?);
        let listener = hide(&plane, "one").await?;
        wait_for_log(&plane, "refused").await?;

        let _tunnel = start(&plane, "one", listener)?;
        wait_for_log(&plane, "three").await?;
        let rest = plane.rest()?;
        for answer in futures::future::try_join_all((0..4 * IDLE_CONNECTIONS).map(|_| rest.get(LOG))).await? {
            assert_eq!(answer.body, "one\ntwo\nthree\n");
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_tunnel_needs_the_nodes_client_and_serving_certificates() -> anyhow::Result<()> {
        let plane = ControlPlane::start().await?;
        let (one, _two) = (Node::start(&plane, "one").await?, Node::start(&plane, "two").await?);
        one.run("web").await?;
        assert_eq!(plane.rest()?.get(tunnel::PATH).await?.code, 403);
        hide(&plane, "one").await?;
        let _tunnel = start(&plane, "one", hide(&plane, "two").await?)?;
        wait_for_log(&plane, "not valid for name").await
    }
}
