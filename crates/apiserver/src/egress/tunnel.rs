//! One connection to a port of a pod, through the port-forward stream of its node.

use std::net::SocketAddr;

use api::Status;
use bytes::Bytes;
use daemon::tasks;
use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tonic::Streaming;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use wire::node::port_forward_data::Message;
use wire::node::{POD_IP_METADATA, PodRef, PortForwardData, PortForwardStart};

use super::NodeClient;

/// Messages under way to the node. One may have a megabyte.
pub(crate) const QUEUE: usize = 2;
/// Bytes under way between a proxied connection and the node's stream.
const BUFFER: usize = 64 << 10;

/// One connection to a port.
pub(crate) struct Connection {
    pub(crate) to_pod: mpsc::Sender<PortForwardData>,
    pub(crate) from_pod: Streaming<PortForwardData>,
}

/// A connection to a Pod, as a stream of bytes.
pub(super) struct Tunnel {
    pub(super) stream: DuplexStream,
    /// Kubelets up to 0.2.0 ignore the Pod's IP, and connect to its loopback.
    pub(super) is_loopback: bool,
}

/// Opens a connection to the Pod's loopback.
pub(crate) async fn connect(node: NodeClient, pod: PodRef, port: u32) -> Result<Connection, Status> {
    Ok(start(node, pod, port, MetadataMap::new()).await?.0)
}

/// Returns the connection, and the metadata of the kubelet's response.
async fn start(
    mut node: NodeClient,
    pod: PodRef,
    port: u32,
    metadata: MetadataMap,
) -> Result<(Connection, MetadataMap), Status> {
    let (to_pod, queue) = mpsc::channel(QUEUE);
    // The receiver is alive: it is handed to the call below.
    send_frame(&to_pod, Message::Start(PortForwardStart { pod: Some(pod), port })).await;
    let mut request = tonic::Request::new(tokio_stream::wrappers::ReceiverStream::new(queue));
    *request.metadata_mut() = metadata;
    let response = node.port_forward(request).await.map_err(|status| client::of_grpc(&status))?;
    let (metadata, from_pod, _) = response.into_parts();
    Ok((Connection { to_pod, from_pod }, metadata))
}

/// Sends the pod something; whether it could be.
pub(crate) async fn send_frame(to_pod: &mpsc::Sender<PortForwardData>, message: Message) -> bool {
    to_pod.send(PortForwardData { message: Some(message) }).await.is_ok()
}

/// The next bytes from the pod; `None` when it closed, or the node is gone.
pub(crate) async fn received(from_pod: &mut Streaming<PortForwardData>) -> Option<Bytes> {
    loop {
        match from_pod.next().await?.ok()?.message {
            Some(Message::Data(data)) => return Some(data),
            Some(Message::Close(_)) => return None,
            Some(Message::Start(_)) | None => {}
        }
    }
}

/// Opens a connection to one of the Pod's IPs.
pub(super) async fn tunnel(node: NodeClient, pod: PodRef, address: SocketAddr) -> Result<Tunnel, Status> {
    let mut metadata = MetadataMap::new();
    let ip: AsciiMetadataValue = address.ip().to_string().parse().map_err(Status::internal)?;
    metadata.insert(POD_IP_METADATA, ip);
    let (Connection { to_pod, mut from_pod }, metadata) =
        start(node, pod, address.port().into(), metadata).await?;
    let (ours, theirs) = tokio::io::duplex(BUFFER);
    let (mut read, mut write) = tokio::io::split(ours);
    tasks::spawn_contained("tunnel-out", async move {
        let mut buffer = vec![0; 32 << 10];
        while let Ok(count @ 1..) = read.read(&mut buffer).await {
            if !send_frame(&to_pod, Message::Data(Bytes::copy_from_slice(&buffer[..count]))).await {
                return;
            }
        }
    });
    tasks::spawn_contained("tunnel-in", async move {
        while let Some(data) = received(&mut from_pod).await {
            if write.write_all(&data).await.is_err() {
                return;
            }
        }
        // The reader sees the end, or is gone.
        drop(write.shutdown().await);
    });
    Ok(Tunnel { stream: theirs, is_loopback: !metadata.contains_key(POD_IP_METADATA) })
}
