//! Finds and kills the processes that an exec probe or hook has started.
//!
//! A child can leave its process group and session, clear its environment and lose its parent. It
//! keeps its resource limits, though. Linux has ignored `RLIMIT_LOCKS` since 2.4.25, so a random
//! soft limit marks exactly the descendants of one exec, and has no effect on them.

use std::time::Duration;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use oci_spec::runtime::{PosixRlimitBuilder, PosixRlimitType, Process};

/// Scans after which processes that still fork, or that the kernel holds, are given up.
const MAX_SCANS: usize = 20;
/// Time for killed processes to exit before the next scan.
const SCAN_INTERVAL: Duration = Duration::from_millis(10);

/// The soft `RLIMIT_LOCKS` of one exec.
#[derive(Clone, Copy)]
pub(super) struct ExecMark(u64);

/// A live process on the node.
struct HostProcess {
    pid: i32,
    parent: i32,
    is_marked: bool,
}

impl ExecMark {
    pub(super) fn random() -> Self {
        // The low half of a UUID has 62 random bits. The result is large and fits a signed integer.
        Self((uuid::Uuid::new_v4().as_u64_pair().1 & ((1 << 62) - 1)) | (1 << 62))
    }

    /// Marks a process, unless the node or the container's spec restricts the limit.
    pub(super) fn apply(self, process: &mut Process) {
        let mut limits = process.rlimits().clone().unwrap_or_default();
        let is_unlimited = getrlimit(Resource::RLIMIT_LOCKS).is_ok_and(|(_, hard)| hard == RLIM_INFINITY);
        if is_unlimited && limits.iter().all(|limit| limit.typ() != PosixRlimitType::RlimitLocks) {
            let limit = PosixRlimitBuilder::default().typ(PosixRlimitType::RlimitLocks);
            limits.extend(limit.soft(self.0).hard(u64::MAX).build());
            process.set_rlimits(Some(limits));
        }
    }

    /// Kills the marked processes and their descendants. Blocks.
    pub(super) fn kill_all(self) {
        for _ in 0..MAX_SCANS {
            let pids = marked_trees(&self.scan());
            if pids.is_empty() {
                return;
            }
            // All are stopped first, so that no script continues after its child's death.
            for signal in [Signal::SIGSTOP, Signal::SIGKILL] {
                for pid in &pids {
                    // It may have exited since the scan.
                    let _ignored = kill(Pid::from_raw(*pid), signal);
                }
            }
            std::thread::sleep(SCAN_INTERVAL);
        }
        tracing::warn!("processes of an abandoned exec survive SIGKILL");
    }

    fn scan(self) -> Vec<HostProcess> {
        let read = |entry: std::fs::DirEntry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let stat = std::fs::read(entry.path().join("stat")).ok()?;
            let parent = parent_if_alive(&String::from_utf8_lossy(&stat))?;
            let limits = std::fs::read_to_string(entry.path().join("limits")).ok()?;
            Some(HostProcess { pid, parent, is_marked: soft_lock_limit(&limits) == Some(self.0) })
        };
        std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(read).collect()
    }
}

/// The marked processes, and descendants whose limits were reset, as `su` does.
fn marked_trees(processes: &[HostProcess]) -> Vec<i32> {
    let mut pids: Vec<i32> = processes.iter().filter(|one| one.is_marked).map(|one| one.pid).collect();
    let mut next = 0;
    while let Some(&parent) = pids.get(next) {
        pids.extend(processes.iter().filter(|one| !one.is_marked && one.parent == parent).map(|one| one.pid));
        next += 1;
    }
    pids
}

/// The parent's PID in `/proc/PID/stat`; `None` for a zombie.
fn parent_if_alive(stat: &str) -> Option<i32> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.next().filter(|state| *state != "Z")?;
    fields.next()?.parse().ok()
}

fn soft_lock_limit(limits: &str) -> Option<u64> {
    let values = limits.lines().find_map(|line| line.strip_prefix("Max file locks"))?;
    values.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_marked_processes_and_their_descendants_are_selected() {
        let table =
            [(1, 0, false), (5, 1, false), (8, 9, false), (9, 10, false), (10, 0, true), (11, 1, true)];
        let processes = table.map(|(pid, parent, is_marked)| HostProcess { pid, parent, is_marked });
        assert_eq!(marked_trees(&processes), [10, 11, 9, 8]);
    }

    #[test]
    fn proc_files_are_parsed() {
        assert_eq!(parent_if_alive("7 (a) S 1 (b) S 42 7 7"), Some(42));
        assert_eq!(parent_if_alive("7 (sh) Z 42 7 7"), None);
        assert_eq!(
            soft_lock_limit("Max open files  8  9  files\nMax file locks  5  unlimited  locks"),
            Some(5)
        );
        assert_eq!(soft_lock_limit("Max file locks  unlimited  unlimited  locks"), None);
    }
}
