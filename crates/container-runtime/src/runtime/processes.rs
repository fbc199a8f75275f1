//! Processes of the node, as `/proc` shows them.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::containerd::RuntimeError;

/// The flag of a process that has not called `execve` since its fork.
const PF_FORKNOEXEC: u32 = 0x40;
const KILL_ATTEMPTS: u32 = 50;
const KILL_INTERVAL: Duration = Duration::from_millis(100);

/// Tells a process from a later one with the same PID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ProcessId {
    pub(super) pid: i32,
    /// Clock ticks since the boot.
    pub(super) start_time: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) parent: i32,
    /// The kernel's name for the program: at most 15 bytes.
    pub(super) name: String,
    flags: u32,
}

/// All processes, zombies included.
pub(super) fn list() -> Vec<Process> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Process::read(entry.file_name().to_str()?.parse().ok()?)).collect()
}

/// Whether a container's first process has gone from runc's init to the container's program.
pub(super) fn has_executed(container: &str, pid: u32) -> bool {
    Process::read(pid.cast_signed())
        .is_some_and(|process| process.flags & PF_FORKNOEXEC == 0 && process.runs_in(container))
}

/// Kills the processes in the cgroup of a container without a task, and waits for their exit.
pub(super) async fn kill_container(id: &str) -> Result<(), RuntimeError> {
    for _ in 0..KILL_ATTEMPTS {
        let id = id.to_owned();
        let found = tokio::task::spawn_blocking(move || {
            list().into_iter().filter(|process| process.runs_in(&id)).inspect(Process::kill).count()
        });
        if matches!(found.await, Ok(0)) {
            return Ok(());
        }
        tokio::time::sleep(KILL_INTERVAL).await;
    }
    Err(RuntimeError::Unfit(format!("container {id} has lost its task, but its processes survive SIGKILL")))
}

impl Process {
    fn read(pid: i32) -> Option<Self> {
        let stat = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        let field = |index: usize| fields.split(' ').nth(index);
        let id = ProcessId { pid, start_time: field(19)?.parse().ok()? };
        let (parent, flags) = (field(1)?.parse().ok()?, field(6)?.parse().ok()?);
        Some(Self { id, parent, name: name.to_owned(), flags })
    }

    fn path(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.id.pid).into()
    }

    pub(super) fn arguments(&self) -> Vec<String> {
        let line = std::fs::read(self.path("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&line).split_terminator('\0').map(str::to_owned).collect()
    }

    /// Whether the process is in our PID namespace, and its path `theirs` is the file at `ours`. Nodes
    /// that run in containers use equal paths for different files.
    pub(super) fn shares_file(&self, theirs: &Path, ours: &Path) -> bool {
        let theirs = self.path("root").join(theirs.strip_prefix("/").unwrap_or(theirs));
        is_same_file(&self.path("ns/pid"), Path::new("/proc/self/ns/pid")) && is_same_file(&theirs, ours)
    }

    /// Under either driver, a container's cgroup has its ID in its name. Zombies have no arguments.
    fn runs_in(&self, container: &str) -> bool {
        std::fs::read_to_string(self.path("cgroup")).is_ok_and(|cgroups| cgroups.contains(container))
            && !self.arguments().is_empty()
    }

    /// Sends SIGKILL, unless the PID has been reused.
    pub(super) fn kill(&self) {
        if Self::read(self.id.pid).is_some_and(|current| current.id == self.id) {
            let _already_exited = kill(Pid::from_raw(self.id.pid), Signal::SIGKILL);
        }
    }
}

fn is_same_file(first: &Path, second: &Path) -> bool {
    let identity = |path: &Path| std::fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    identity(first).is_some_and(|first| Some(first) == identity(second))
}
