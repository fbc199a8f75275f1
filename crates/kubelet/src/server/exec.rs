//! Exec: starts a process in a container and connects it to a client.

use std::io;

use bytes::Bytes;
use container_runtime::runtime::Runtime;
use container_runtime::runtime::exec::{Command, Process};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use wire::node as pb;
use wire::node::exec_output::Output;

use super::remote_command::{QUEUE, Sender, Target, relay, send_status};
use super::{Answers, bad_request};

/// Starts a process and connects it.
pub(super) async fn exec(
    runtime: &Runtime,
    container: &str,
    start: pb::ExecStart,
    input: Streaming<pb::ExecInput>,
) -> Result<Answers<pb::ExecOutput>, Status> {
    if start.command.is_empty() {
        return Err(bad_request("you must specify at least 1 command for the container"));
    }
    let command = Command { arguments: start.command.clone(), terminal: start.tty, stdin: start.stdin };
    let (sender, receiver) = mpsc::channel(QUEUE);
    match runtime.exec(container, &command).await {
        Ok(process) => {
            daemon::tasks::spawn_contained("exec", connect(process, start, input, sender));
        }
        Err(error) => {
            let message = api::text::chain(&error);
            send_status(&sender, Err(message)).await;
        }
    }
    Ok(Box::pin(ReceiverStream::new(receiver)))
}

async fn connect(
    mut process: Process,
    start: pb::ExecStart,
    mut input: Streaming<pb::ExecInput>,
    sender: Sender,
) {
    let stdin = process.stdin.take();
    let output = stream::select(
        read(process.stdout.take(), Output::Stdout),
        read(process.stderr.take(), Output::Stderr),
    );
    let (target, exited) = (Target::Exec(&process), CancellationToken::new());
    let waiting = async {
        let code = process.wait().await;
        exited.cancel();
        code
    };
    let feeding = async {
        target.feed(&mut input, stdin).await;
        if start.stdin {
            target.close_stdin().await;
        }
        while target.feed(&mut input, None).await {}
    };
    let killing = async {
        sender.closed().await;
        if let Err(error) = process.kill().await {
            tracing::debug!(%error, "cannot kill an exec process whose client is gone");
        }
    };
    let serving = async {
        tokio::join!(feeding, killing);
        std::future::pending::<()>().await;
    };
    let (code, relayed) = tokio::select! {
        ended = async { tokio::join!(waiting, relay(output, &start, &exited, &sender)) } => ended,
        () = serving => return,
    };
    let relayed = relayed.map_err(|error| format!("read the command's output: {error}"));
    send_status(&sender, relayed.and(code.map_err(|error| error.to_string()))).await;
    if let Err(error) = process.delete().await {
        tracing::debug!(%error, "cannot delete an exec process");
    }
}

fn read(pipe: Option<pipe::Receiver>, wrap: fn(Bytes) -> Output) -> BoxStream<'static, io::Result<Output>> {
    match pipe {
        Some(pipe) => ReaderStream::with_capacity(pipe, 32 << 10).map_ok(wrap).boxed(),
        None => stream::empty().boxed(),
    }
}
