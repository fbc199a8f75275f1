//! Exec and attach sessions, connected to the terminal or to a caller's streams.

use futures::TryStreamExt as _;
use wire::node::exec_input::Input;
use wire::node::exec_output::Output;

use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use wire::node::ExecStart;

use crate::connection::transport::Responses;
use crate::error::Error;
use crate::kube::Kube;
use crate::{printers, terminal};

/// Messages under way to the server.
const QUEUE: usize = 16;
/// Bytes of one message.
const CHUNK: usize = 32 * 1024;

/// A running remote command.
pub(crate) struct Remote {
    pub(crate) inputs: mpsc::Sender<Input>,
    outputs: Responses<Output>,
}

impl Remote {
    /// The next output. The last one is a status; without it, the command's result is unknown.
    pub(crate) async fn next(&mut self) -> Result<Output, Error> {
        self.outputs
            .try_next()
            .await?
            .ok_or_else(|| Error::Connection("the connection closed before the command finished".into()))
    }
}

/// Starts a command, or attaches if `start` has none.
pub(crate) async fn open(kube: &Kube, start: ExecStart) -> Result<Remote, Error> {
    let (inputs, queue) = mpsc::channel(QUEUE);
    let outputs = kube.transport().await?.exec(start, Box::pin(ReceiverStream::new(queue))).await?;
    Ok(Remote { inputs, outputs })
}

/// Parses a key sequence such as `ctrl-p,ctrl-q`.
pub(crate) fn parse_detach_keys(keys: &str) -> Result<Vec<u8>, Error> {
    keys.split_terminator(',')
        .map(|key| match (key.as_bytes(), key.strip_prefix("ctrl-").map(str::as_bytes)) {
            ([byte], _) => Ok(*byte),
            (_, Some([byte @ (b'@'..=b'_' | b'a'..=b'z')])) => Ok(byte & 0x1f),
            _ => {
                Err(Error::message(format!("invalid detach key {key:?}: use a character or ctrl-CHARACTER")))
            }
        })
        .collect()
}

/// Runs a command with this process's streams until it ends. A command that
/// ends with another code than zero is an error that carries it.
pub(crate) async fn run(kube: &Kube, start: ExecStart, detach_keys: Vec<u8>) -> Result<(), Error> {
    let (with_stdin, tty) = (start.stdin, start.tty);
    let raw = if tty { Some(terminal::Raw::enter()?) } else { None };
    let outcome = async {
        let mut remote = open(kube, start).await?;
        if tty {
            client::spawn_task(follow_size(remote.inputs.clone()));
        }
        if !with_stdin {
            return show(&mut remote).await;
        }
        let inputs = remote.inputs.clone();
        let detached =
            tokio::task::spawn_blocking(move || send_stdin(std::io::stdin(), &inputs, &detach_keys));
        tokio::select! {
            outcome = show(&mut remote) => outcome,
            Ok(true) = detached => Err(Error::Exit(0)),
        }
    };
    let outcome = if tty {
        tokio::select! {
            outcome = outcome => outcome,
            code = terminal::ended() => Err(Error::Exit(code?)),
        }
    } else {
        outcome.await
    };
    drop(raw);
    outcome
}

/// Forwards input until it ends. Returns whether the user typed the detach sequence.
fn send_stdin(mut source: impl std::io::Read, inputs: &mpsc::Sender<Input>, detach_keys: &[u8]) -> bool {
    let (mut buffer, mut pending) = (vec![0; CHUNK], bytes::BytesMut::new());
    while let Ok(length @ 1..) = source.read(&mut buffer) {
        pending.extend_from_slice(&buffer[..length]);
        // A possible start of the sequence is held back.
        let held = (1..=detach_keys.len()).rev().find(|length| pending.ends_with(&detach_keys[..*length]));
        let ready = pending.split_to(pending.len() - held.unwrap_or(0)).freeze();
        if !ready.is_empty() && inputs.blocking_send(Input::Stdin(ready)).is_err() {
            return false;
        }
        if held == Some(detach_keys.len()) {
            return true;
        }
    }
    // The command may have exited already.
    inputs.blocking_send(Input::CloseStdin(true)).ok();
    false
}

async fn follow_size(inputs: mpsc::Sender<Input>) {
    let Ok(mut changes) = signal(SignalKind::window_change()) else { return };
    loop {
        if let Some(size) = terminal::size()
            && inputs.send(Input::Resize(size)).await.is_err()
        {
            return;
        }
        changes.recv().await;
    }
}

async fn show(remote: &mut Remote) -> Result<(), Error> {
    loop {
        match remote.next().await? {
            Output::Stdout(bytes) => printers::write_bytes(&bytes)?,
            Output::Stderr(bytes) => printers::error_bytes(&bytes)?,
            Output::Status(json) => return outcome(&json),
        }
    }
}

/// Converts a command's final Status to its exit code.
pub(crate) fn outcome(json: &[u8]) -> Result<(), Error> {
    let status: Value = serde_json::from_slice(json)?;
    if status["status"] == "Success" {
        return Ok(());
    }
    if status["reason"] == "NonZeroExitCode" {
        let causes = status["details"]["causes"].as_array();
        let code = causes.into_iter().flatten().find(|cause| cause["reason"] == "ExitCode");
        let code = code.and_then(|cause| cause["message"].as_str()).and_then(|text| text.parse::<i64>().ok());
        return match code {
            // Codes of processes are bytes.
            Some(code) => Err(Error::Ended(u8::try_from(code & 0xff).unwrap_or(1))),
            None => Err(Error::message("error stream protocol error: unknown error")),
        };
    }
    Err(Error::Message(status["message"].as_str().unwrap_or("the command failed").to_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_detach_sequence_is_not_forwarded() {
        use std::io::Read as _;
        let (inputs, mut sent) = mpsc::channel(QUEUE);
        let typed = b"a\x10".chain(&b"b\x10"[..]).chain(&b"\x11"[..]);
        assert!(send_stdin(typed, &inputs, &parse_detach_keys("ctrl-p,ctrl-q").expect("valid")));
        let sent: Vec<_> = std::iter::from_fn(|| sent.try_recv().ok()).collect();
        assert_eq!(sent, [Input::Stdin("a".into()), Input::Stdin("\x10b".into())]);
    }

    #[test]
    fn exit_codes_are_passed_on() {
        let read = |value: Value| outcome(value.to_string().as_bytes());
        assert!(read(json!({"status": "Success"})).is_ok());
        let error = read(json!({"status": "Failure", "reason": "NonZeroExitCode",
            "details": {"causes": [{"reason": "ExitCode", "message": "3"}]}}))
        .expect_err("code");
        assert_eq!((error.code(), error.to_string().as_str()), (3, "command terminated with exit code 3"));
        let error = read(json!({"status": "Failure", "message": "no such container"})).expect_err("message");
        assert_eq!((error.code(), error.to_string().as_str()), (1, "error: no such container"));
    }
}
