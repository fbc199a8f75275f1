//! Makes sled's writes as durable as sled believes them to be.
//!
//! sled 0.34 takes a write for stable after `sync_file_range`, which commits no file system metadata
//! and does not flush the disk's cache. It then reuses the segment that held the page before, so a power
//! cut can take both copies of data that was checkpointed long ago. `O_DSYNC` rules that out, but sled
//! has no option for it and `fcntl` cannot set it: the descriptor has to be replaced.

use nix::libc;
use std::fs::{File, Permissions};
use std::io::{Error, Result};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// Reopens `file`, which `_owner` alone has open in this process, with `O_DSYNC`.
#[expect(unsafe_code, reason = "sled does not expose its file")]
pub(super) fn enable(_owner: &sled::Db, file: &Path) -> Result<()> {
    let descriptor = descriptor_of(file)?;
    let synchronous = File::options().read(true).write(true).custom_flags(libc::O_DSYNC).open(file)?;
    // SAFETY: `_owner` keeps the descriptor open. `dup3` replaces it atomically by one for the same
    // file, and sled uses positional IO only, so no file offset is lost.
    if unsafe { libc::dup3(synchronous.as_raw_fd(), descriptor, libc::O_CLOEXEC) } < 0 {
        return Err(Error::last_os_error());
    }
    // sled's lock went with the descriptor that was replaced.
    synchronous.lock()?;
    // Some file systems have no modes.
    let _ = synchronous.set_permissions(Permissions::from_mode(0o600));
    synchronous.sync_all()
}

fn descriptor_of(file: &Path) -> Result<RawFd> {
    let file = file.canonicalize()?;
    let entries = std::fs::read_dir("/proc/self/fd")?.flatten();
    let open = entries.filter(|entry| entry.path().read_link().is_ok_and(|target| target == file));
    let found: Vec<RawFd> = open.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    match found[..] {
        [descriptor] => Ok(descriptor),
        _ => Err(Error::other(format!("expected one descriptor in /proc/self/fd, found {}", found.len()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_database_is_synchronous_and_stays_locked() {
        let dir = tempfile::tempdir().unwrap();
        let _tree = crate::engine::SledTree::open(dir.path(), 1 << 20).unwrap();
        let file = dir.path().join("db");
        let info =
            std::fs::read_to_string(format!("/proc/self/fdinfo/{}", descriptor_of(&file).unwrap())).unwrap();
        let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap();
        assert_ne!(i32::from_str_radix(flags.trim(), 8).unwrap() & libc::O_DSYNC, 0);
        assert!(File::open(file).unwrap().try_lock().is_err());
    }
}
