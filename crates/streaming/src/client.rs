//! The client side of the streaming protocols: numbered channels over a WebSocket or over SPDY.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{SinkExt as _, Stream, StreamExt as _, TryStreamExt as _};
use hyper::upgrade::Upgraded;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::spdy::frame::{Reader, Received, Sent, Writer};
use crate::websocket::{self, CLOSE, ChannelMessage};

/// Keeps load balancers from closing an idle session.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Messages to the server.
pub type Input = BoxStream<'static, ChannelMessage>;
/// Messages from the server. Polling it also sends the input; dropping it closes the connection.
pub type Output = BoxStream<'static, io::Result<ChannelMessage>>;
/// A channel's number, and the headers of the SPDY stream that carries it.
pub type SpdyChannel = (u8, Vec<(&'static str, String)>);

/// Speaks `v5.channel.k8s.io` on an upgraded connection.
pub async fn websocket(upgraded: Upgraded, input: Input) -> Output {
    let (mut sink, source) = websocket::open(upgraded, Role::Client).await.split();
    let messages = input.map(|message| match message {
        ChannelMessage::Data(channel, data) => Message::binary([&[channel], &data[..]].concat()),
        ChannelMessage::Closed(channel) => Message::binary(vec![CLOSE, channel]),
    });
    let mut messages = stream::select(messages, ticks().map(|()| Message::Ping(Bytes::new()))).map(Ok);
    let output = source.map_err(io::Error::other).try_filter_map(|message| async move {
        let Message::Binary(data) = message else { return Ok(None) };
        Ok((data.len() > 1).then(|| ChannelMessage::Data(data[0], data.slice(1..))))
    });
    duplex(async move { sink.send_all(&mut messages).await.map_err(io::Error::other) }, output)
}

/// Speaks SPDY inside a WebSocket, as port-forward does.
pub async fn tunnelled_spdy(upgraded: Upgraded, channels: Vec<SpdyChannel>, input: Input) -> Output {
    spdy(websocket::byte_stream(websocket::open(upgraded, Role::Client).await), channels, input)
}

/// Speaks SPDY, with a stream for each channel. `channels` must be in ascending order.
pub fn spdy(
    connection: impl AsyncRead + AsyncWrite + Send + 'static,
    channels: Vec<SpdyChannel>,
    input: Input,
) -> Output {
    let id = |channel: u8| u32::from(channel) * 2 + 1;
    let (source, mut sink) = tokio::io::split(connection);
    let opens =
        stream::iter(channels).map(move |(channel, headers)| Sent::Open { stream: id(channel), headers });
    let data = input.map(move |message| match message {
        ChannelMessage::Data(channel, data) => Sent::Data { stream: id(channel), data, fin: false },
        ChannelMessage::Closed(channel) => Sent::Data { stream: id(channel), data: Bytes::new(), fin: true },
    });
    let mut frames = stream::select(opens.chain(data), ticks().map(|()| Sent::Ping { id: 1 })).boxed();
    let write = async move {
        let (mut writer, mut buffer) = (Writer::new()?, BytesMut::new());
        while let Some(frame) = frames.next().await {
            writer.encode(&frame, &mut buffer)?;
            sink.write_all_buf(&mut buffer).await?;
            sink.flush().await?;
        }
        Ok(())
    };
    let frames = stream::try_unfold(Reader::new(source), |mut reader| async move {
        io::Result::Ok(reader.next().await?.map(|frame| (frame, reader)))
    });
    duplex(write, frames.map_ok(|frame| stream::iter(messages(frame)).map(Ok)).try_flatten())
}

fn messages(frame: Received) -> Vec<ChannelMessage> {
    let (stream, data, fin) = match frame {
        Received::Data { stream, data, fin } => (stream, data, fin),
        Received::Reset { stream } => (stream, Bytes::new(), true),
        _ => return Vec::new(),
    };
    let Ok(channel) = u8::try_from(stream / 2) else { return Vec::new() };
    let data = (!data.is_empty()).then_some(ChannelMessage::Data(channel, data));
    data.into_iter().chain(fin.then_some(ChannelMessage::Closed(channel))).collect()
}

fn ticks() -> BoxStream<'static, ()> {
    stream::repeat(PING_INTERVAL).then(tokio::time::sleep).boxed()
}

fn duplex(
    write: impl Future<Output = io::Result<()>> + Send + 'static,
    output: impl Stream<Item = io::Result<ChannelMessage>> + Send + 'static,
) -> Output {
    let write = async move {
        // A command may exit before it has read its input; its output is still to be read.
        drop(write.await);
        std::future::pending::<()>().await;
    };
    output.take_until(write).boxed()
}
