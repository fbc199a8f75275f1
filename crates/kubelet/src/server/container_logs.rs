//! Container logs as a stream.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use container_runtime::logs::read::{self, Options};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Reads a log in a task of its own. If reading fails, the last item is the error.
pub(super) fn read(
    path: PathBuf,
    options: Options,
    over: impl Future<Output = ()> + Send + 'static,
) -> BoxStream<'static, io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel::<Bytes>(64);
    let reading =
        daemon::tasks::spawn_contained(
            "logs",
            async move { read::stream(&path, &options, over, &sender).await },
        );
    let failure = stream::once(reading).filter_map(|joined| {
        std::future::ready(match joined {
            Ok(Ok(result)) => result.err().map(Err),
            _ => Some(Err(io::Error::other("the log reader was aborted"))),
        })
    });
    ReceiverStream::new(receiver).map(Ok).chain(failure).boxed()
}
