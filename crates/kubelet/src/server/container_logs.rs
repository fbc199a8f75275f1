//! Container logs: which instance of a container is meant, and its log as a stream.

use std::io;
use std::path::PathBuf;

use api::types::core::v1::{ContainerStatus, PodStatus};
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

/// The status of a container of any role.
pub(super) fn container_status<'a>(status: &'a PodStatus, name: &str) -> Option<&'a ContainerStatus> {
    let lists =
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten().find(|one| one.name == name)
}

/// The ID of the instance in `lastState`, which `previous` asks for. During a back-off that is the
/// newest instance.
pub(super) fn last_terminated<'a>(status: &'a PodStatus, name: &str) -> Option<&'a str> {
    let terminated = container_status(status, name)?.last_state.as_ref()?.terminated.as_ref()?;
    terminated.container_id.as_deref()?.strip_prefix("containerd://")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn previous_is_the_instance_in_last_state() {
        let status = json!({"initContainerStatuses": [{
            "name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 1, "containerID": "containerd://newest"}},
        }]});
        let status: PodStatus = serde_json::from_value(status).expect("a status");
        assert_eq!(last_terminated(&status, "c"), Some("newest"));
        assert_eq!(last_terminated(&status, "other"), None);
    }
}
