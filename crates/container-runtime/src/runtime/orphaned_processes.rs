//! Kills the shims and loggers that containerd forgets when it dies while it creates or deletes a task.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use containerd_client::services::v1::{Container, ListContainersRequest};
use containerd_client::types::v1::{Process as Task, Status};
use kubelet_logger::Invocation;

use super::processes::{self, Process};
use super::sandbox::blocking;
use super::{Runtime, ids, labels, stdio};
use crate::containerd::{RuntimeError, failed};

/// Only this shim is known to be the parent of its containers.
const SHIM: &str = "containerd-shim-runc-v2";

impl Runtime {
    /// Kills the processes that two searches in a row find orphaned. One search is not enough,
    /// because a container can start between the look at containerd and that at the processes.
    pub(super) async fn kill_orphaned_processes(&self) -> Result<(), RuntimeError> {
        let previous = std::mem::take(&mut *self.suspects.lock());
        // Containers of every client count, not only ours.
        let request = self.containerd.request(ListContainersRequest::default());
        let listed = self.containerd.containers().list(request).await.map_err(failed("list containers"))?;
        let (containers, tasks) = (listed.into_inner().containers, self.list_tasks().await?);
        let runtime = self.clone();
        blocking(move || {
            let orphans = runtime.find_orphans(&containers, &tasks);
            for process in orphans.iter().filter(|process| previous.contains(&process.id)) {
                tracing::info!(pid = process.id.pid, program = process.name, "killing an orphaned process");
                process.kill();
            }
            *runtime.suspects.lock() = orphans.iter().map(|process| process.id).collect();
            Ok(())
        })
        .await
    }

    fn find_orphans(&self, containers: &[Container], tasks: &[Task]) -> Vec<Process> {
        let all = processes::list();
        let loggers: HashMap<i32, Invocation> =
            all.iter().filter_map(|process| Some((process.id.pid, self.as_own_logger(process)?))).collect();
        let others = all.iter().filter(|process| !loggers.contains_key(&process.id.pid));
        let parents: HashSet<i32> = others.map(|process| process.parent).collect();
        let is_orphan = |process: &Process| match loggers.get(&process.id.pid) {
            Some(logger) => self.container_of(logger).is_some_and(|id| {
                !containers.iter().any(|container| container.id == id)
                    && !tasks.iter().any(|task| task.id == id)
            }),
            None if parents.contains(&process.id.pid) => false,
            None => self
                .as_own_shim(process)
                .is_some_and(|id| !may_need_shim(&id, containers, tasks, &self.root_label())),
        };
        all.into_iter().filter(is_orphan).collect()
    }

    /// The argument of a logger that writes to this kubelet's log directory.
    fn as_own_logger(&self, process: &Process) -> Option<Invocation> {
        if process.name != kubelet_logger::PROGRAM {
            return None;
        }
        let invocation: Invocation = serde_json::from_str(process.arguments().last()?).ok()?;
        let logs = &self.settings.logs;
        (invocation.config.file.starts_with(logs) && process.shares_file(logs, logs)).then_some(invocation)
    }

    /// The ID of a logger's container. Loggers of earlier releases do not name it; they end with their shim.
    fn container_of<'a>(&self, logger: &'a Invocation) -> Option<&'a str> {
        let socket = logger.attach_socket.as_deref()?;
        stdio::owner(socket.file_name()?.to_str()?).filter(|id| self.attach_socket(id) == socket)
    }

    /// The ID of the first container of a shim of our containerd and namespace.
    fn as_own_shim(&self, process: &Process) -> Option<String> {
        if process.name != SHIM[..15] {
            return None;
        }
        let arguments = process.arguments();
        let flag = |name: &str| arguments.iter().skip_while(|argument| *argument != name).nth(1);
        let is_own = Path::new(arguments.first()?).ends_with(SHIM)
            && flag("-namespace")? == self.containerd.namespace()
            && process.shares_file(Path::new(flag("-address")?), self.containerd.socket());
        flag("-id").filter(|_| is_own).cloned()
    }
}

/// Whether a shim without children must stay: it has a task, its Pod is another client's, or one of
/// its Pod's containers is being started or has an exit status that is not yet recorded.
fn may_need_shim(id: &str, containers: &[Container], tasks: &[Task], root: &str) -> bool {
    let is_running = |id: &str| tasks.iter().any(|task| task.id == id && task.status() == Status::Running);
    let may_need = |container: &Container| {
        let label = |key: &str| container.labels.get(key).map(String::as_str);
        let is_settled = label(labels::KIND) == Some("sandbox")
            || label(labels::CONCLUDED).is_some()
            || is_running(&container.id);
        label(labels::ROOT) != Some(root) || !is_settled
    };
    tasks.iter().any(|task| task.id == id)
        || containers.iter().filter(|container| ids::share_pod(id, &container.id)).any(may_need)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shim_stays_while_its_pod_may_need_it() {
        let (shim, sibling, unrelated) = (ids::generate("a"), ids::generate("a"), ids::generate("b"));
        for (id, root, is_concluded, status, expected) in [
            (&unrelated, "/own", false, None, false),
            (&sibling, "/own", true, None, false),
            (&sibling, "/own", false, Some(Status::Running), false),
            (&sibling, "/own", false, Some(Status::Stopped), true),
            (&sibling, "/own", false, None, true),
            (&sibling, "/other", true, None, true),
            (&shim, "/own", false, Some(Status::Running), true),
        ] {
            let mut labels = HashMap::from([(labels::ROOT.to_owned(), root.to_owned())]);
            labels.extend(is_concluded.then(|| (labels::CONCLUDED.to_owned(), "true".to_owned())));
            let container = Container { id: id.clone(), labels, ..Container::default() };
            let task = status.map(|status| Task { id: id.clone(), status: status.into(), ..Task::default() });
            let found = may_need_shim(&shim, &[container], task.as_slice(), "/own");
            assert_eq!(found, expected, "{root} {is_concluded} {status:?}");
        }
    }
}
