//! An ext4 file system on a loop device whose power can be cut.

use anyhow::{Context as _, Result, ensure};
use nix::mount::{MntFlags, MsFlags, mount, umount, umount2};
use nix::sched::{CloneFlags, unshare};
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::process::Command;

const SIZE: u64 = 1 << 30;
/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: write neither data nor the journal.
const NO_FLUSH: u32 = 2;

/// Keeps this process's mounts to itself, so that they go when it does.
pub(crate) fn unshare_mounts() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).context("create a mount namespace (needs root)")?;
    Ok(mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)?)
}

pub(crate) struct Volume(tempfile::TempDir);

impl Volume {
    pub(crate) fn create() -> Result<Self> {
        let volume = Self(tempfile::tempdir()?);
        File::create(volume.image())?.set_len(SIZE)?;
        fs::create_dir(volume.path())?;
        run(Command::new("mkfs.ext4").args(["-q", "-E", "lazy_journal_init=1"]).arg(volume.image()))?;
        volume.mount()?;
        Ok(volume)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("mount")
    }

    /// Drops all unsynced data and mounts again. With `commits_journal`, renames and removals reach the
    /// disk first, as they do when another process syncs a file.
    pub(crate) fn cut_power(&self, commits_journal: bool) -> Result<()> {
        let canary = self.path().join("canary");
        if commits_journal {
            File::create(&canary)?.sync_all()?;
        }
        fs::write(&canary, "never synced")?;
        self.shut_down()?;
        umount(&self.path())?;
        self.mount()?;
        ensure!(fs::read(&canary).unwrap_or_default() != b"never synced", "the cut kept unsynced data");
        Ok(())
    }

    #[expect(unsafe_code, reason = "EXT4_IOC_SHUTDOWN has no safe wrapper")]
    fn shut_down(&self) -> Result<()> {
        use std::os::unix::fs::MetadataExt as _;
        let root = File::open(self.path())?;
        ensure!(root.metadata()?.dev() != self.0.path().metadata()?.dev(), "the volume is not mounted");
        let request = nix::request_code_read!(b'X', 125, size_of::<u32>());
        // SAFETY: the descriptor is open, and the kernel reads one u32 from the pointer.
        let result = unsafe { nix::libc::ioctl(root.as_raw_fd(), request, &NO_FLUSH) };
        nix::errno::Errno::result(result).map(drop).context("shut the file system down")
    }

    fn image(&self) -> PathBuf {
        self.0.path().join("image")
    }

    /// Without ext4's periodic commits and its implicit flushes on rename, which hide missing syncs.
    fn mount(&self) -> Result<()> {
        let options = "loop,data=writeback,noauto_da_alloc,commit=300,noinit_itable";
        run(Command::new("mount").args(["-t", "ext4", "-o", options]).arg(self.image()).arg(self.path()))
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // It is not mounted after a failure to mount.
        let _ = umount2(&self.path(), MntFlags::MNT_DETACH);
    }
}

fn run(command: &mut Command) -> Result<()> {
    ensure!(command.status().with_context(|| format!("run {command:?}"))?.success(), "{command:?} failed");
    Ok(())
}
