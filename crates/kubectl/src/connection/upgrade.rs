//! Exec, attach and port-forward on upgraded HTTP connections: handshakes and channel numbers.

use base64::Engine as _;
use bytes::Bytes;
use futures::future::ready;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Request;
use streaming::client::{self as channels, SpdyChannel};
use streaming::websocket::ChannelMessage::{Closed, Data};
use wire::node::ExecStart;
use wire::node::exec_input::Input;
use wire::node::exec_output::Output;

use super::transport::{Inputs, Responses, pod_url, when};
use crate::error::Error;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const RESIZE: u8 = 4;

const PORT_ERROR: u8 = 0;
const PORT_DATA: u8 = 1;

pub(super) fn websocket_request(protocol: &'static str) -> Request<Bytes> {
    Request::get("/")
        .header("connection", "Upgrade")
        .header("upgrade", "websocket")
        .header("sec-websocket-version", "13")
        .header("sec-websocket-key", base64::prelude::BASE64_STANDARD.encode(rand::random::<[u8; 16]>()))
        .header("sec-websocket-protocol", protocol)
        .body(Bytes::new())
        .expect("the headers are ASCII")
}

pub(super) fn spdy_request(protocol: &'static str) -> Request<Bytes> {
    Request::post("/")
        .header("connection", "Upgrade")
        .header("upgrade", "SPDY/3.1")
        .header("x-stream-protocol-version", protocol)
        .body(Bytes::new())
        .expect("the headers are ASCII")
}

pub(super) fn exec_url(start: &ExecStart) -> String {
    let flags =
        [("stderr", start.stderr), ("stdin", start.stdin), ("stdout", start.stdout), ("tty", start.tty)];
    let mut parameters: Vec<_> =
        start.command.iter().map(|argument| ("command", argument.as_str())).collect();
    parameters.extend(flags.map(|(name, is_set)| (name, when(is_set, "true"))));
    pod_url(
        &start.pod.clone().unwrap_or_default(),
        if start.command.is_empty() { "attach" } else { "exec" },
        &parameters,
    )
}

pub(super) fn exec_channels(start: &ExecStart) -> Vec<SpdyChannel> {
    let all = [
        (STDIN, "stdin", start.stdin),
        (STDOUT, "stdout", start.stdout),
        (STDERR, "stderr", start.stderr),
        (STATUS, "error", true),
        (RESIZE, "resize", start.tty),
    ];
    all.into_iter()
        .filter(|(.., is_used)| *is_used)
        .map(|(channel, name, _)| (channel, vec![("streamtype", name.to_owned())]))
        .collect()
}

pub(super) fn exec_input(input: Inputs<Input>) -> channels::Input {
    let message = |input| match input {
        Input::Stdin(bytes) => Some(Data(STDIN, bytes)),
        Input::CloseStdin(_) => Some(Closed(STDIN)),
        Input::Resize(size) => Some(Data(
            RESIZE,
            serde_json::json!({"Width": size.width, "Height": size.height}).to_string().into(),
        )),
        Input::Start(_) => None,
    };
    input.map(message).filter_map(ready).boxed()
}

pub(super) fn exec_output(output: channels::Output) -> Responses<Output> {
    let message = |message| match message {
        Data(STDOUT, bytes) => Some(Output::Stdout(bytes)),
        Data(STDERR, bytes) => Some(Output::Stderr(bytes)),
        Data(STATUS, json) => Some(Output::Status(json)),
        _ => None,
    };
    output
        .map_err(|error| Error::connection(&error))
        .try_filter_map(move |next| ready(Ok(message(next))))
        .boxed()
}

pub(super) fn port_input(port: u16, input: Inputs<Bytes>) -> (Vec<SpdyChannel>, channels::Input) {
    let headers = |kind: &str| {
        vec![("streamtype", kind.to_owned()), ("port", port.to_string()), ("requestid", "0".to_owned())]
    };
    let input = stream::iter([Closed(PORT_ERROR)])
        .chain(input.map(|bytes| Data(PORT_DATA, bytes)))
        .chain(stream::iter([Closed(PORT_DATA)]));
    (vec![(PORT_ERROR, headers("error")), (PORT_DATA, headers("data"))], input.boxed())
}

/// Ends when the server has closed both channels.
pub(super) fn port_output(output: channels::Output) -> Responses<Bytes> {
    stream::try_unfold((output, vec![PORT_ERROR, PORT_DATA]), |(mut output, mut open)| async move {
        while !open.is_empty()
            && let Some(message) = output.try_next().await.map_err(|error| Error::connection(&error))?
        {
            match message {
                Data(PORT_DATA, bytes) => return Ok(Some((bytes, (output, open)))),
                Data(_, text) => return Err(Error::message(String::from_utf8_lossy(&text))),
                Closed(closed) => {
                    open.retain(|channel| *channel != closed);
                    if closed == PORT_DATA {
                        return Ok(Some((Bytes::new(), (output, open))));
                    }
                }
            }
        }
        Ok(None)
    })
    .boxed()
}
