//! Makes the host's loopback name servers, such as systemd-resolved's 127.0.0.53, answer inside the
//! cluster's network namespaces, whose daemons share the host's `/etc/resolv.conf`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use daemon::tasks;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

use super::{Layout, network};

const RESOLV_CONF: &str = "/etc/resolv.conf";
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_DATAGRAM: usize = 4096;

/// Writes the `resolv.conf` for pods with `dnsPolicy: Default`, which have a loopback of their own.
pub(super) fn write_pod_resolv_conf(layout: &Layout) -> anyhow::Result<PathBuf> {
    let host = std::fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    let rest: Vec<&str> = host.lines().filter(|line| !line.starts_with("nameserver")).collect();
    let path = layout.state.join("resolv.conf");
    std::fs::write(&path, format!("nameserver {}\n{}\n", layout.control_address(), rest.join("\n")))
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(path)
}

/// Listens in a namespace on each loopback name server's address, and forwards to the host's.
pub(super) fn start(namespace: &str) -> anyhow::Result<()> {
    let host = std::fs::read_to_string(RESOLV_CONF).unwrap_or_default();
    let servers = host
        .lines()
        .filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok());
    for server in servers.filter(IpAddr::is_loopback).map(|address| SocketAddr::new(address, 53)) {
        let bind = move || Ok((std::net::UdpSocket::bind(server)?, std::net::TcpListener::bind(server)?));
        let (udp, tcp) =
            network::inside(namespace, bind).with_context(|| format!("cannot listen on {server}"))?;
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        tasks::spawn("dns-udp", relay_udp(Arc::new(UdpSocket::from_std(udp)?), server));
        tasks::spawn("dns-tcp", relay_tcp(TcpListener::from_std(tcp)?, server));
    }
    Ok(())
}

async fn relay_udp(socket: Arc<UdpSocket>, server: SocketAddr) {
    loop {
        let mut buffer = vec![0; MAX_DATAGRAM];
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        let socket = Arc::clone(&socket);
        let exchange = async move {
            let upstream = UdpSocket::bind((server.ip(), 0)).await?;
            upstream.connect(server).await?;
            upstream.send(&buffer[..length]).await?;
            let length = upstream.recv(&mut buffer).await?;
            socket.send_to(&buffer[..length], client).await
        };
        tasks::spawn("dns-query", timeout(TIMEOUT, exchange));
    }
}

async fn relay_tcp(listener: TcpListener, server: SocketAddr) {
    loop {
        let Ok((mut client, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let exchange = async move {
            tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await
        };
        tasks::spawn("dns-query", timeout(TIMEOUT, exchange));
    }
}
