//! The parts that exec and attach share: forwarding input, relaying output with backpressure, and
//! the final `metav1.Status` that carries the exit code.

use std::collections::VecDeque;
use std::io;

use container_runtime::runtime::Runtime;
use container_runtime::runtime::exec::Process;
use futures::{Stream, StreamExt as _};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use wire::node as pb;
use wire::node::exec_input::Input;
use wire::node::exec_output::Output;

use super::bad_request;

/// Messages queued for a client.
pub(super) const QUEUE: usize = 64;
/// Bytes read ahead of the client once the process has exited: more than all its pipes can hold.
const READ_AHEAD: usize = 8 << 20;

pub(super) type Sender = mpsc::Sender<Result<pb::ExecOutput, Status>>;

/// Reads the first message.
pub(super) async fn begin(
    mut input: Streaming<pb::ExecInput>,
) -> Result<(pb::ExecStart, Streaming<pb::ExecInput>), Status> {
    match input.message().await?.and_then(|message| message.input) {
        Some(Input::Start(start)) => Ok((start, input)),
        _ => Err(bad_request("the stream must begin with a start message")),
    }
}

/// The process that receives a client's input.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Exec(&'a Process),
    Container(&'a Runtime, &'a str),
}

impl Target<'_> {
    /// Forwards input and terminal sizes, and then drops `stdin`. Returns true if the client closed
    /// its stdin, and false if its messages ended.
    pub(super) async fn feed(
        self,
        input: &mut Streaming<pb::ExecInput>,
        mut stdin: Option<pipe::Sender>,
    ) -> bool {
        while let Ok(Some(message)) = input.message().await {
            match message.input {
                Some(Input::Stdin(data)) => {
                    if let Some(pipe) = &mut stdin
                        && pipe.write_all(&data).await.is_err()
                    {
                        stdin = None;
                    }
                }
                Some(Input::Resize(size)) => self.resize(size.width, size.height).await,
                Some(Input::CloseStdin(_)) => return true,
                Some(Input::Start(_)) | None => {}
            }
        }
        false
    }

    async fn resize(self, width: u32, height: u32) {
        let resized = match self {
            Self::Exec(process) => process.resize(width, height).await,
            Self::Container(runtime, id) => runtime.resize(id, width, height).await,
        };
        if let Err(error) = resized {
            tracing::debug!(%error, "cannot resize a terminal");
        }
    }

    pub(super) async fn close_stdin(self) {
        let closed = match self {
            Self::Exec(process) => process.close_stdin().await,
            Self::Container(runtime, id) => runtime.close_stdin(id).await,
        };
        if let Err(error) = closed {
            tracing::debug!(%error, "cannot close stdin");
        }
    }
}

/// Sends the streams that `start` asks for at the client's pace, and discards them once it is gone.
///
/// After `exited`, the rest is read without waiting for the client: deleting the task gives the
/// shim only two seconds to empty its pipes.
pub(super) async fn relay(
    source: impl Stream<Item = io::Result<Output>>,
    start: &pb::ExecStart,
    exited: &CancellationToken,
    sender: &Sender,
) -> io::Result<()> {
    let wanted_length = |output: &Output| match output {
        Output::Stdout(data) if start.stdout => data.len(),
        Output::Stderr(data) if start.stderr => data.len(),
        _ => 0,
    };
    let mut source = std::pin::pin!(source);
    let mut queue: VecDeque<Output> = VecDeque::new();
    let (mut queued, mut limit) = (0_usize, 0_usize);
    let mut result: Option<io::Result<()>> = None;
    while result.is_none() || !queue.is_empty() {
        tokio::select! {
            next = source.next(), if result.is_none() && queued <= limit => match next {
                Some(Ok(output)) if wanted_length(&output) > 0 => {
                    queued += wanted_length(&output);
                    queue.push_back(output);
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => result = Some(Err(error)),
                None => result = Some(Ok(())),
            },
            permit = sender.reserve(), if !queue.is_empty() => {
                let output = queue.pop_front();
                queued -= output.as_ref().map_or(0, wanted_length);
                if let Ok(permit) = permit {
                    permit.send(Ok(pb::ExecOutput { output }));
                }
            }
            () = exited.cancelled(), if limit == 0 => limit = READ_AHEAD,
        }
    }
    result.unwrap_or(Ok(()))
}

/// Sends the last message: the exit code, or why there is none.
pub(super) async fn send_status(sender: &Sender, code: Result<i32, String>) {
    let status = code.map_or_else(|message| failure(&message), ending);
    let output = Some(Output::Status(status.to_string().into()));
    // The client may be gone.
    drop(sender.send(Ok(pb::ExecOutput { output })).await);
}

fn ending(code: i32) -> Value {
    if code == 0 {
        return json!({"metadata": {}, "status": "Success"});
    }
    json!({
        "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
        "message": format!("command terminated with non-zero exit code: exit status {code}"),
        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
    })
}

fn failure(message: &str) -> Value {
    json!({"metadata": {}, "status": "Failure", "reason": "InternalError", "code": 500, "message": message})
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn exit_codes() {
        assert_eq!(ending(0)["status"], "Success");
        let failed = ending(3);
        assert_eq!(failed["details"]["causes"][0], json!({"reason": "ExitCode", "message": "3"}));
        assert_eq!(failed["reason"], "NonZeroExitCode");
    }

    #[tokio::test]
    async fn output_waits_for_the_client_until_the_process_exits() {
        let read = Cell::new(0);
        let pieces = (0..10_u8).map(|number| Ok(Output::Stdout(vec![number].into())));
        let rest = [Ok(Output::Stderr("unwanted".into())), Err(io::Error::other("logger died"))];
        let source = futures::stream::iter(pieces.chain(rest)).inspect(|_| read.set(read.get() + 1));
        let start = pb::ExecStart { stdout: true, ..Default::default() };
        let (exited, (sender, mut receiver)) = (CancellationToken::new(), mpsc::channel(1));
        let mut relaying = std::pin::pin!(relay(source, &start, &exited, &sender));
        assert!(futures::poll!(&mut relaying).is_pending());
        assert_eq!(read.get(), 2, "one piece is in the channel and one waits for it");
        exited.cancel();
        assert!(futures::poll!(&mut relaying).is_pending());
        assert_eq!(read.get(), 12);
        let receiving = async {
            for number in 0..10_u8 {
                let message = receiver.recv().await.expect("a message").expect("no error");
                assert_eq!(message.output, Some(Output::Stdout(vec![number].into())));
            }
        };
        let (result, ()) = tokio::join!(relaying, receiving);
        assert!(result.is_err() && receiver.is_empty());
    }
}
