//! Port forwarding: one stream is one connection, to the Pod's loopback or to its IP.

use std::net::{IpAddr, SocketAddr};

use api::types::core::v1::PodStatus;
use bytes::Bytes;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use wire::node as pb;
use wire::node::port_forward_data::Message;

use super::{Answers, bad_request};

/// Reads the first message.
pub(super) async fn begin(
    mut input: Streaming<pb::PortForwardData>,
) -> Result<(pb::PortForwardStart, Streaming<pb::PortForwardData>), Status> {
    match input.message().await?.and_then(|message| message.message) {
        Some(Message::Start(start)) => Ok((start, input)),
        _ => Err(bad_request("the stream must begin with a start message")),
    }
}

/// Connects from the node's network, as a probe does. The address must be the Pod's now: the API server's
/// may be stale, and another Pod's.
pub(super) async fn dial_pod_ip(status: &PodStatus, ip: &str, port: u16) -> Result<TcpStream, Status> {
    let own: Vec<IpAddr> = status.pod_ips.iter().flatten().filter_map(|one| one.ip.parse().ok()).collect();
    let found = ip.parse::<IpAddr>().ok().filter(|ip| own.contains(ip));
    let address =
        SocketAddr::new(found.ok_or_else(|| bad_request(format!("{ip} is not an IP of the Pod")))?, port);
    let connected = TcpStream::connect(address).await;
    let stream = connected.map_err(|error| bad_request(format!("dial tcp {address}: {error}")))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Passes bytes both ways. Each direction ends by itself: what is
/// under way in the other still arrives.
pub(super) fn forward(
    connection: TcpStream,
    port: u16,
    input: Streaming<pb::PortForwardData>,
) -> Answers<pb::PortForwardData> {
    let (reader, writer) = connection.into_split();
    let (sender, receiver) = mpsc::channel(64);
    daemon::tasks::spawn_contained("port-forward", async move {
        // A server may respond and close without reading the whole request. Its response still counts.
        let writing = async {
            if let Err(error) = inward(input, writer).await {
                tracing::debug!(port, %error, "cannot write to a forwarded port");
            }
            std::io::Result::Ok(())
        };
        let both = async { tokio::try_join!(writing, outward(reader, &sender)) };
        tokio::select! {
            passed = both => if let Err(error) = passed {
                tracing::debug!(port, error = %error, "port-forward connection failed");
            },
            () = sender.closed() => {}
        }
    });
    Box::pin(ReceiverStream::new(receiver))
}

/// From the client to the pod.
async fn inward(
    mut input: Streaming<pb::PortForwardData>,
    mut writer: OwnedWriteHalf,
) -> std::io::Result<()> {
    while let Ok(Some(message)) = input.message().await {
        match message.message {
            Some(Message::Data(data)) => writer.write_all(&data).await?,
            _ => break,
        }
    }
    match writer.shutdown().await {
        // The pod's end may be closed already.
        Err(error) if error.kind() == std::io::ErrorKind::NotConnected => Ok(()),
        other => other,
    }
}

/// From the pod to the client.
async fn outward(
    mut reader: OwnedReadHalf,
    sender: &mpsc::Sender<Result<pb::PortForwardData, Status>>,
) -> std::io::Result<()> {
    let mut buffer = vec![0; 32 << 10];
    loop {
        let length = reader.read(&mut buffer).await?;
        let message = if length == 0 {
            Message::Close(true)
        } else {
            Message::Data(Bytes::copy_from_slice(&buffer[..length]))
        };
        let sent = sender.send(Ok(pb::PortForwardData { message: Some(message) })).await;
        if length == 0 || sent.is_err() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn only_the_pods_own_ips_are_dialled() {
        let listener = tokio::net::TcpListener::bind("127.0.0.2:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let status = |ip: &str| -> PodStatus {
            serde_json::from_value(json!({"podIPs": [{"ip": ip}]})).expect("a status")
        };
        let stream = dial_pod_ip(&status("127.0.0.2"), "127.0.0.2", address.port()).await.expect("connects");
        assert_eq!(stream.peer_addr().expect("a peer"), address);
        for ip in ["127.0.0.2", "localhost", ""] {
            let refused = dial_pod_ip(&status("127.0.0.3"), ip, address.port()).await.expect_err("refused");
            assert_eq!(refused.message(), format!("{ip} is not an IP of the Pod"));
        }
    }
}
