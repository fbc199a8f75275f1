//! Attach: connects a client to a container's main process, with the rules of containerd's CRI
//! plugin for the end of the input.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Pod;
use bytes::Bytes;
use container_runtime::logs;
use container_runtime::pod::{self, PodId};
use container_runtime::runtime::Runtime;
use container_runtime::runtime::attach::{Attachment, ContainerOutput};
use container_runtime::runtime::record::ContainerRecord;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use wire::node as pb;
use wire::node::exec_output::Output;

use super::Answers;
use super::remote_command::{QUEUE, Sender, Target, relay, send_status};
use crate::pods::worker::manager::PodManager;

/// Delay before waiting for the container again while containerd is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

type Source = BoxStream<'static, io::Result<Output>>;

struct Session {
    pods: Arc<PodManager>,
    pod: PodId,
    record: ContainerRecord,
    start: pb::ExecStart,
    /// The end of the client's input closes the container's stdin, instead of detaching the client.
    closes_stdin: bool,
}

/// Connects to the container's stdin, and to its output from now on.
pub(super) async fn attach(
    pods: &Arc<PodManager>,
    pod: &Pod,
    record: ContainerRecord,
    start: pb::ExecStart,
    input: Streaming<pb::ExecInput>,
) -> Result<Answers<pb::ExecOutput>, Status> {
    let is_once = pod::container(pod, &record.name).is_some_and(|(_, spec)| spec.stdin_once == Some(true));
    let closes_stdin = start.stdin && is_once && !start.tty;
    let session = Session { pods: Arc::clone(pods), pod: pod::id(pod), record, start, closes_stdin };
    // The output is connected before any input is forwarded, so that no response is missed.
    let attachment = session.runtime().attach(&session.record.id).await;
    let source = match attachment.map_err(|error| Status::internal(api::text::chain(&error)))? {
        Some(attachment) => read_socket(attachment),
        None => {
            let stdout = session.follow_log("stdout", Output::Stdout);
            stream::select(stdout, session.follow_log("stderr", Output::Stderr)).boxed()
        }
    };
    let (sender, receiver) = mpsc::channel(QUEUE);
    daemon::tasks::spawn_contained("attach", session.run(source, input, sender));
    Ok(Box::pin(ReceiverStream::new(receiver)))
}

fn read_socket(attachment: Attachment) -> Source {
    stream::try_unfold(attachment, |mut attachment| async move {
        let output = attachment.read().await?.map(|output| match output {
            ContainerOutput::Stdout(data) => Output::Stdout(data),
            ContainerOutput::Stderr(data) => Output::Stderr(data),
        });
        io::Result::Ok(output.map(|output| (output, attachment)))
    })
    .boxed()
}

impl Session {
    fn runtime(&self) -> &Runtime {
        &self.pods.tools().runtime
    }

    /// One stream of the log from now on, for a logger without an attach socket.
    fn follow_log(&self, name: &'static str, wrap: fn(Bytes) -> Output) -> Source {
        let path =
            logs::path(&self.runtime().settings().logs, &self.pod, &self.record.name, self.record.attempt);
        let since = Some(container_runtime::time::now());
        let options = logs::read::Options { follow: true, since, stream: Some(name), ..Default::default() };
        let over = self.pods.end_of(&self.pod, &self.record.id);
        super::container_logs::read(path, options, over).map(move |data| data.map(wrap)).boxed()
    }

    async fn run(self, source: Source, mut input: Streaming<pb::ExecInput>, sender: Sender) {
        let target = Target::Container(self.runtime(), &self.record.id);
        let exited = CancellationToken::new();
        let watching = async {
            // The Pod's status shows the exit only after the task is deleted, too late for `relay`.
            while self.runtime().wait(&self.record.id).await.is_err() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            exited.cancel();
            std::future::pending::<()>().await;
        };
        let relaying = async {
            let relayed = relay(source, &self.start, &exited, &sender).await;
            match relayed {
                Ok(()) => Ok(self.exit_code().await),
                Err(error) => Err(format!("read the container's output: {error}")),
            }
        };
        let code = tokio::select! {
            code = relaying => code,
            () = self.feed(target, &mut input) => Ok(0),
            () = sender.closed() => Ok(0),
            () = watching => Ok(0),
        };
        if self.closes_stdin && !exited.is_cancelled() {
            target.close_stdin().await;
        }
        send_status(&sender, code).await;
    }

    /// Forwards the client's input. Returns when the client is to be detached.
    async fn feed(&self, target: Target<'_>, input: &mut Streaming<pb::ExecInput>) {
        let path = self.runtime().stdin_path(&self.record.id);
        let open = || pipe::OpenOptions::new().read_write(true).open_sender(&path).ok();
        let stdin = if self.start.stdin { open() } else { None };
        target.feed(input, stdin).await;
        if self.closes_stdin {
            target.close_stdin().await;
        } else if self.start.stdin {
            return;
        }
        while target.feed(input, None).await {}
        std::future::pending::<()>().await;
    }

    /// Waits for the container's exit code; 0 if its record is gone.
    async fn exit_code(&self) -> i32 {
        self.pods.end_of(&self.pod, &self.record.id).await;
        let code =
            self.pods.find(&self.pod.namespace, &self.pod.name, &self.pod.uid).and_then(|(_, shown)| {
                let ended =
                    shown.observed.containers.into_iter().find(|record| record.id == self.record.id)?;
                ended.exit().map(|exit| exit.code)
            });
        code.unwrap_or(0)
    }
}
