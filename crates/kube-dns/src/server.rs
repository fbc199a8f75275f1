//! The UDP and TCP listeners.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use daemon::panics::contain_future;
use daemon::{Shutdown, tasks};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use crate::handler::{QueryHandler, Transport};
use crate::udp;

/// The limit of pending queries per UDP socket.
const PACKETS: usize = 4096;
/// The limit of TCP connections per listener.
const CONNECTIONS: usize = 256;
/// The idle timeout of TCP connections.
const IDLE: Duration = Duration::from_secs(10);

/// Listens on an address, UDP and TCP on the same port; port 0: a free one.
///
/// # Errors
/// The address cannot be listened on.
pub async fn listen(address: SocketAddr) -> std::io::Result<(UdpSocket, TcpListener)> {
    let mut attempts = 0;
    loop {
        let tcp = TcpListener::bind(address).await?;
        match udp::bind(tcp.local_addr()?).await {
            Ok(udp) => return Ok((udp, tcp)),
            // A free port for TCP may be taken for UDP.
            Err(error) if error.kind() == ErrorKind::AddrInUse && address.port() == 0 && attempts < 20 => {
                attempts += 1
            }
            Err(error) => return Err(error),
        }
    }
}

/// Answers packets until shutdown.
pub async fn serve_udp(socket: UdpSocket, handler: impl Into<Arc<QueryHandler>>, shutdown: Shutdown) {
    tokio::select! {
        () = shutdown.begun() => {}
        () = receive_queries(Arc::new(socket), handler.into()) => {}
    }
}

async fn receive_queries(socket: Arc<UdpSocket>, handler: Arc<QueryHandler>) {
    let (permits, mut buffer) = (Arc::new(Semaphore::new(PACKETS)), vec![0; 65_535]);
    loop {
        // An error concerns an earlier response whose client has left.
        let Ok((length, path)) = udp::receive(&socket, &mut buffer).await else { continue };
        // Clients retry what is dropped under overload.
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else { continue };
        let (request, handler, socket) =
            (buffer[..length].to_vec(), Arc::clone(&handler), Arc::clone(&socket));
        let mut query = Box::pin(contain_future("query", async move {
            if let Some(response) = handler.respond(&request, path.client.ip(), Transport::Udp).await
                && let Err(error) = udp::send(&socket, &response, &path).await
            {
                tracing::debug!(client = %path.client, %error, "cannot send a response");
            }
            drop(permit);
        }));
        // Only a query that waits for an upstream server needs a task.
        if query.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            tasks::spawn("query", query);
        }
    }
}

/// Answers connections until shutdown.
pub async fn serve_tcp(listener: TcpListener, handler: impl Into<Arc<QueryHandler>>, shutdown: Shutdown) {
    let handler = handler.into();
    let permits = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let accepted = tokio::select! {
            () = shutdown.begun() => return,
            accepted = listener.accept() => accepted,
        };
        let Ok((stream, client)) = accepted else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        // Outside clients must not use up the connections.
        if !handler.admit(client.ip()) {
            continue;
        }
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else { continue };
        let (handler, shutdown) = (Arc::clone(&handler), shutdown.clone());
        tasks::spawn_contained("connection", async move {
            let served = tokio::select! {
                () = shutdown.begun() => Ok(()),
                served = serve_connection(stream, client.ip(), &handler) => served,
            };
            if let Err(error) = served {
                tracing::debug!(%client, %error, "connection ended");
            }
            drop(permit);
        });
    }
}

async fn serve_connection(
    mut stream: TcpStream,
    client: IpAddr,
    handler: &QueryHandler,
) -> std::io::Result<()> {
    loop {
        let request = match tokio::time::timeout(IDLE, read(&mut stream)).await {
            Ok(Ok(request)) => request,
            Ok(Err(error)) if error.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            Ok(Err(error)) => return Err(error),
            Err(_) => return Ok(()),
        };
        let Some(response) = handler.respond(&request, client, Transport::Tcp).await else { return Ok(()) };
        let length = u16::try_from(response.len()).map_err(std::io::Error::other)?;
        let bytes = [&length.to_be_bytes(), response.as_slice()].concat();
        tokio::time::timeout(IDLE, stream.write_all(&bytes)).await??;
    }
}

async fn read(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut request = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut request).await?;
    Ok(request)
}
