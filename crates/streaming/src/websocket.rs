//! WebSockets as Kubernetes' streaming protocols use them: messages whose first
//! byte is a channel, messages that are pieces of one stream, and a tunnel for
//! another protocol.

use std::io;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_util::io::{CopyToBytes, SinkWriter, StreamReader};

/// The largest message taken from a client.
const MAX_MESSAGE: usize = 1 << 20;
/// v5 of the channel protocol: the next byte is the channel to close.
pub(crate) const CLOSE: u8 = 255;
/// Output bytes between two heartbeats. The answers to a slow reader's pings wait behind megabytes
/// of output, so the output itself has to carry pongs.
const HEARTBEAT_BYTES: usize = 16 << 10;
/// How long a silent client may take to answer the close frame. Each ping extends it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

type Socket = WebSocketStream<TokioIo<Upgraded>>;

pub(crate) async fn open(upgraded: Upgraded, role: Role) -> Socket {
    let config =
        WebSocketConfig::default().max_message_size(Some(MAX_MESSAGE)).max_frame_size(Some(MAX_MESSAGE));
    WebSocketStream::from_raw_socket(TokioIo::new(upgraded), role, Some(config)).await
}

/// Message encoding of a subprotocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    /// Binary: the channel byte, then the data.
    Binary,
    /// Text: the channel's digit, then base64.
    Base64,
}

impl Coding {
    /// The coding that a protocol's name says.
    pub fn of(protocol: &str) -> Self {
        if protocol.contains("base64.") { Self::Base64 } else { Self::Binary }
    }

    fn message(self, channel: Option<u8>, data: &[u8]) -> Message {
        match self {
            Self::Binary => {
                let bytes: Vec<u8> = channel.into_iter().chain(data.iter().copied()).collect();
                Message::Binary(bytes.into())
            }
            Self::Base64 => {
                let mut text = channel.map(|number| number.to_string()).unwrap_or_default();
                STANDARD.encode_string(data, &mut text);
                Message::Text(text.into())
            }
        }
    }

    /// The channel and the bytes of a message.
    fn parse(self, message: &[u8]) -> Option<(u8, Bytes)> {
        let (&channel, data) = message.split_first()?;
        match self {
            Self::Binary => Some((channel, Bytes::copy_from_slice(data))),
            Self::Base64 => Some((channel.checked_sub(b'0')?, STANDARD.decode(data).ok()?.into())),
        }
    }
}

/// A message received on a channel.
#[derive(Debug, PartialEq, Eq)]
pub enum ChannelMessage {
    /// Data on a channel.
    Data(u8, Bytes),
    /// A channel is closed (v5).
    Closed(u8),
}

/// The receiving half.
pub struct Receiver {
    socket: SplitStream<Socket>,
    coding: Coding,
    can_close: bool,
}

/// The sending half.
pub struct Sender {
    socket: SplitSink<Socket, Message>,
    coding: Coding,
    /// Bytes sent since the last heartbeat; `None` for protocols whose clients expect none.
    since_heartbeat: Option<usize>,
}

/// Opens the channels of a connection.
pub async fn channels(upgraded: Upgraded, protocol: &str) -> (Sender, Receiver) {
    let coding = Coding::of(protocol);
    let (sink, stream) = open(upgraded, Role::Server).await.split();
    let is_v5 = protocol.starts_with("v5.");
    let sender = Sender { socket: sink, coding, since_heartbeat: is_v5.then_some(0) };
    (sender, Receiver { socket: stream, coding, can_close: is_v5 })
}

impl Receiver {
    /// What is said next; `None` when the client is gone or says good-bye.
    pub async fn next(&mut self) -> Option<ChannelMessage> {
        loop {
            let message = self.socket.next().await?.ok()?;
            let parsed = match &message {
                Message::Binary(data) => self.coding.parse(data),
                Message::Text(text) => self.coding.parse(text.as_bytes()),
                Message::Close(_) => return None,
                _ => None,
            };
            match parsed {
                Some((CLOSE, data)) if self.can_close => {
                    if let Some(&channel) = data.first() {
                        return Some(ChannelMessage::Closed(channel));
                    }
                }
                Some((channel, data)) => return Some(ChannelMessage::Data(channel, data)),
                // Pings are answered below us; what cannot be read is passed over.
                None => {}
            }
        }
    }
}

impl Sender {
    /// Sends on a channel; false where the client is gone.
    pub async fn send(&mut self, channel: u8, data: &[u8]) -> bool {
        if self.since_heartbeat.is_some_and(|sent| sent >= HEARTBEAT_BYTES) && !self.heartbeat().await {
            return false;
        }
        self.since_heartbeat = self.since_heartbeat.map(|sent| sent + data.len());
        self.socket.send(self.coding.message(Some(channel), data)).await.is_ok()
    }

    /// Sends an unsolicited pong to a v5 client; false where the client is gone.
    ///
    /// client-go ends a session after a minute without a pong, and its pings wait behind any input
    /// that the command has not read yet.
    pub async fn heartbeat(&mut self) -> bool {
        let Some(sent) = &mut self.since_heartbeat else { return true };
        *sent = 0;
        self.socket.send(Message::Pong(Bytes::new())).await.is_ok()
    }

    /// Sends a piece of the only stream; false where the client is gone.
    pub async fn send_piece(&mut self, data: &[u8]) -> bool {
        self.socket.send(self.coding.message(None, data)).await.is_ok()
    }

    /// Sends a text message as it is; false where the client is gone.
    pub async fn send_text(&mut self, text: &str) -> bool {
        self.socket.send(Message::Text(text.to_owned().into())).await.is_ok()
    }

    /// Ends the connection. Clients take any other end than a normal one for a failure.
    pub async fn close(mut self) {
        let frame = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        // The client may be gone already.
        drop(self.socket.send(Message::Close(Some(frame))).await);
        drop(self.socket.close().await);
    }

    /// Like [`Sender::close`], and then waits for the client's close frame.
    ///
    /// A ping or input that reaches a closed socket resets the TCP connection, which discards the
    /// output that the client has not read yet.
    pub async fn shut_down(self, mut receiver: Receiver) {
        let discarding = async {
            while let Ok(Some(Ok(_))) = tokio::time::timeout(CLOSE_TIMEOUT, receiver.socket.next()).await {}
        };
        tokio::join!(self.close(), discarding);
    }
}

/// The connection as plain bytes both ways, for a protocol inside it.
pub async fn tunnel(upgraded: Upgraded) -> impl AsyncRead + AsyncWrite + Send + Unpin + 'static {
    byte_stream(open(upgraded, Role::Server).await)
}

pub(crate) fn byte_stream(socket: Socket) -> impl AsyncRead + AsyncWrite + Send + Unpin + 'static {
    let (sink, stream) = socket.split();
    let pieces = stream.filter_map(|message| async {
        match message {
            Ok(Message::Binary(data)) => Some(Ok(data)),
            Ok(Message::Close(_)) => Some(Err(io::Error::from(io::ErrorKind::UnexpectedEof))),
            Ok(_) => None,
            Err(error) => Some(Err(io::Error::other(error))),
        }
    });
    let sink = sink
        .sink_map_err(io::Error::other)
        .with(|data: Bytes| std::future::ready(Ok::<_, io::Error>(Message::Binary(data))));
    let reader = StreamReader::new(Box::pin(pieces));
    let writer = SinkWriter::new(CopyToBytes::new(sink));
    tokio::io::join(reader, writer)
}

#[cfg(test)]
mod tests {
    use hyper::body::Incoming;
    use hyper::{Request, Response, StatusCode};
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    /// Both halves of a server, and its client.
    async fn connect(protocol: &str) -> (Sender, Receiver, WebSocketStream<DuplexStream>) {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let head = b"GET / HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
        client.write_all(head).await.expect("request");
        let (upgrades, mut upgrade) = tokio::sync::mpsc::unbounded_channel();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            assert!(upgrades.send(hyper::upgrade::on(request)).is_ok());
            let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS);
            std::future::ready(response.body(String::new()))
        });
        let serving =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server), service);
        serving.with_upgrades().await.expect("serves");
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            response.push(client.read_u8().await.expect("response"));
        }
        let upgraded = upgrade.recv().await.expect("a request").await.expect("upgraded");
        let (sender, receiver) = channels(upgraded, protocol).await;
        (sender, receiver, WebSocketStream::from_raw_socket(client, Role::Client, None).await)
    }

    #[tokio::test]
    async fn the_connection_stays_open_until_the_client_has_read_everything() {
        let (mut sender, receiver, mut client) = connect("v5.channel.k8s.io").await;
        assert!(sender.send(1, b"last").await);
        let mut closing = std::pin::pin!(sender.shut_down(receiver));
        assert!(futures::poll!(&mut closing).is_pending());
        client.send(Message::Ping(Bytes::new())).await.expect("a late ping is accepted");
        assert!(futures::poll!(&mut closing).is_pending());
        let (received, ()) =
            tokio::join!(client.map(|message| message.expect("no reset")).collect::<Vec<_>>(), closing);
        assert!(matches!(received[..], [Message::Binary(_), Message::Close(_)]), "{received:?}");
    }

    #[tokio::test]
    async fn v5_output_carries_pongs() {
        for (protocol, expected) in [("v5.channel.k8s.io", 2), ("v4.channel.k8s.io", 0)] {
            let (mut sender, receiver, client) = connect(protocol).await;
            for _ in 0..3 {
                assert!(sender.send(1, &[0; HEARTBEAT_BYTES]).await);
            }
            let pongs = client.filter(|message| std::future::ready(matches!(message, Ok(Message::Pong(_)))));
            let (pongs, ()) = tokio::join!(pongs.count(), sender.shut_down(receiver));
            assert_eq!(pongs, expected, "{protocol}");
        }
    }

    #[test]
    fn messages_are_coded() {
        assert_eq!(Coding::of("v4.channel.k8s.io"), Coding::Binary);
        assert_eq!(Coding::of("v4.base64.channel.k8s.io"), Coding::Base64);
        assert_eq!(Coding::Binary.message(Some(1), b"hi"), Message::Binary(vec![1, b'h', b'i'].into()));
        assert_eq!(Coding::Base64.message(Some(1), b"hi"), Message::Text("1aGk=".into()));
        assert_eq!(Coding::Base64.message(None, b"hi"), Message::Text("aGk=".into()));
        assert_eq!(Coding::Binary.parse(&[0, b'x']), Some((0, Bytes::from_static(b"x"))));
        assert_eq!(Coding::Base64.parse(b"0aGk="), Some((0, Bytes::from_static(b"hi"))));
        assert_eq!(Coding::Base64.parse(b"0!"), None);
        assert_eq!(Coding::Binary.parse(&[]), None);
    }

    proptest! {
        #[test]
        fn whatever_comes_is_a_channel_or_nothing(message in prop::collection::vec(any::<u8>(), 0..64)) {
            for coding in [Coding::Binary, Coding::Base64] {
                if let Some((_, data)) = coding.parse(&message) {
                    prop_assert!(data.len() < message.len());
                }
            }
        }
    }
}
