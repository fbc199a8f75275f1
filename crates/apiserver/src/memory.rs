//! The memory that this process may use, and the shares of it that clients can fill.

use std::path::Path;

use nix::sys::resource::{Resource, getrlimit};

/// Assumed if the host's memory cannot be read.
const UNKNOWN_HOST: u64 = 8 << 30;
/// Set aside for the empty server, the store's own buffers and requests.
const BASE: u64 = 256 << 20;
const SMALLEST_SHARE: u64 = 16 << 20;

/// The least of the host's memory, the limits of this process's cgroups, and its resource limits.
pub(crate) fn limit() -> u64 {
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let rlimits = [Resource::RLIMIT_DATA, Resource::RLIMIT_AS].map(getrlimit);
    let rlimits = rlimits.into_iter().flatten().map(|(soft, _)| soft);
    rlimits.chain(cgroup_limits(&read)).fold(host_memory(&read).unwrap_or(UNKNOWN_HOST), u64::min)
}

/// The default store quota. An object can be in memory as JSON and as protobuf, and its labels a third time.
pub(crate) fn store_quota(limit: u64) -> u64 {
    (limit.saturating_sub(BASE) / 4).max(SMALLEST_SHARE)
}

/// The size of each shared buffer: for stalled responses, for unfinished lists, and for recent changes.
pub(crate) fn buffer_budget() -> usize {
    usize::try_from((limit().saturating_sub(BASE) / 8).max(SMALLEST_SHARE)).unwrap_or(usize::MAX)
}

fn host_memory(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = read(Path::new("/proc/meminfo"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The limits of this process's cgroup and of its ancestors, in cgroup v1 and v2.
fn cgroup_limits(read: &dyn Fn(&Path) -> Option<String>) -> Vec<u64> {
    let mut limits = Vec::new();
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, file, own) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", own] => ("/sys/fs/cgroup", "memory.max", own),
            [_, "memory", own] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", own),
            _ => continue,
        };
        for cgroup in Path::new(own.trim_start_matches('/')).ancestors() {
            let text = read(&Path::new(root).join(cgroup).join(file));
            limits.extend(text.and_then(|text| text.trim().parse::<u64>().ok()));
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_from_the_host_and_from_every_ancestor_cgroup() {
        let files = [
            ("/proc/meminfo", "MemTotal:        2048 kB\nMemFree: 1 kB\n"),
            ("/proc/self/cgroup", "4:memory:/container\n2:cpu:/\n0::/system.slice/api.service\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "300\n"),
            ("/sys/fs/cgroup/system.slice/api.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "200\n"),
        ];
        let read = |path: &Path| {
            files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
        };
        assert_eq!(host_memory(&read), Some(2 << 20));
        assert_eq!(cgroup_limits(&read), [300, 200]);
    }

    #[test]
    fn the_default_quota_follows_the_memory() {
        for (memory, quota) in [(128, 16), (300, 16), (1024, 192), (8192, 1984)] {
            assert_eq!(store_quota(memory << 20), quota << 20);
        }
    }
}
