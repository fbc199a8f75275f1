//! One connection to a port of a pod, through the port-forward stream of its node.

use api::Status;
use bytes::Bytes;
use daemon::tasks;
use futures::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tonic::Streaming;
use wire::node::port_forward_data::Message;
use wire::node::{PodRef, PortForwardData, PortForwardStart};

use super::NodeClient;

/// Messages under way to the node.
pub(crate) const QUEUE: usize = 16;
/// Bytes under way between a proxied connection and the node's stream.
const BUFFER: usize = 64 << 10;

/// One connection to a port.
pub(crate) struct Connection {
    pub(crate) to_pod: mpsc::Sender<PortForwardData>,
    pub(crate) from_pod: Streaming<PortForwardData>,
}

/// Opens a connection.
pub(crate) async fn connect(mut node: NodeClient, pod: PodRef, port: u32) -> Result<Connection, Status> {
    let (to_pod, queue) = mpsc::channel(QUEUE);
    // The receiver is alive: it is handed to the call below.
    send_frame(&to_pod, Message::Start(PortForwardStart { pod: Some(pod), port })).await;
    let queue = tokio_stream::wrappers::ReceiverStream::new(queue);
    let from_pod = node.port_forward(queue).await.map_err(|status| client::of_grpc(&status))?.into_inner();
    Ok(Connection { to_pod, from_pod })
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

/// One connection to a pod's port, as a stream of bytes.
pub(crate) async fn tunnel(node: NodeClient, pod: PodRef, port: u32) -> Result<DuplexStream, Status> {
    let Connection { to_pod, mut from_pod } = connect(node, pod, port).await?;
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
    Ok(theirs)
}
