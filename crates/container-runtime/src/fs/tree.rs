//! Directory traversal that cannot escape a volume.
//!
//! Pods have filled the volume, or fill it now, and may mean harm. So each directory is opened
//! below the volume without following links, what is in it is changed through descriptors, and
//! neither stack nor descriptors nor the length of a path run out, however deep it goes.

use std::fs::{DirEntry, File, Metadata};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, renameat};
use nix::unistd::{UnlinkatFlags, unlinkat};

/// The longest path by which a directory is looked for below one that is open, in bytes.
const FAR: usize = 2_000;

fn how(flags: OFlag) -> OpenHow {
    let inside =
        ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_XDEV;
    OpenHow::new().flags(flags | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC).resolve(inside)
}

/// Opens a path with `O_PATH` as if `root` were the root directory.
pub(crate) fn open_in_root(root: &File, path: &Path) -> io::Result<File> {
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_IN_ROOT);
    // The kernel asks for a retry if any mount or rename raced with a `..` in the path.
    let mut attempts = (0..100).map(|_| openat2(root.as_fd(), path, how));
    Ok(attempts.find(|result| !matches!(result, Err(Errno::EAGAIN))).unwrap_or(Err(Errno::EAGAIN))?.into())
}

/// Visits all that is in a directory and below, each with the directory that it is in.
///
/// # Errors
/// The visitor's first error. A directory that vanishes meanwhile is none.
pub fn entries<E>(top: File, mut visit: impl FnMut(&File, &DirEntry) -> Result<(), E>) -> Result<(), E> {
    let mut pending = vec![(Arc::new(top), PathBuf::new())];
    while let Some((mut base, mut path)) = pending.pop() {
        let directory = if path.as_os_str().is_empty() {
            Arc::clone(&base)
        } else {
            match openat2(base.as_fd(), &path, how(OFlag::O_RDONLY | OFlag::O_DIRECTORY)) {
                Ok(found) => Arc::new(File::from(found)),
                Err(_) => continue,
            }
        };
        if path.as_os_str().len() > FAR {
            (base, path) = (Arc::clone(&directory), PathBuf::new());
        }
        for entry in std::fs::read_dir(itself(&directory)).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push((Arc::clone(&base), path.join(entry.file_name())));
            }
            visit(&directory, &entry)?;
        }
    }
    Ok(())
}

/// Visits everything in a volume, links themselves included; its top directory is last, so
/// that what is found there says that all is done.
///
/// # Errors
/// The visitor's first error, or when the volume cannot be read. A single file that vanishes
/// meanwhile is none.
pub fn each(root: &Path, mut visit: impl FnMut(&File, &Metadata) -> io::Result<()>) -> io::Result<()> {
    let top = File::open(root)?;
    let meta = top.metadata()?;
    if meta.is_dir() {
        entries(top.try_clone()?, |directory, entry| {
            let name = entry.file_name();
            let Ok(found) = openat2(directory.as_fd(), name.as_os_str(), how(OFlag::O_PATH)) else {
                return Ok(());
            };
            let file = File::from(found);
            file.metadata().map_or(Ok(()), |meta| visit(&file, &meta))
        })?;
    }
    visit(&top, &meta)
}

/// The path that leads to an open file, and nowhere else: to a link itself, too.
pub fn itself(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Removes a directory and all in it; harmless if it is gone. What is two levels down is moved
/// up before its turn comes, so that depth costs nothing.
///
/// # Errors
/// When something refuses to go, as what is mounted does.
pub fn remove(directory: &Path) -> io::Result<()> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW;
    let top = match File::options().read(true).custom_flags(flags.bits()).open(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let moved = uuid::Uuid::new_v4().simple().to_string();
    let mut count = 0_u64;
    loop {
        let mut is_empty = true;
        for entry in std::fs::read_dir(itself(&top))? {
            is_empty = false;
            let name = entry?.file_name();
            if unlink(&top, name.as_ref())? {
                continue;
            }
            let inner =
                match openat2(top.as_fd(), name.as_os_str(), how(OFlag::O_RDONLY | OFlag::O_DIRECTORY)) {
                    // Somebody is at work here still: its turn comes again.
                    Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => continue,
                    opened => File::from(opened?),
                };
            for entry in std::fs::read_dir(itself(&inner))? {
                let name = entry?.file_name();
                if !unlink(&inner, name.as_ref())? {
                    count += 1;
                    let up = format!("{moved}-{count}");
                    renameat(inner.as_fd(), name.as_os_str(), top.as_fd(), up.as_str())?;
                }
            }
            match unlinkat(top.as_fd(), name.as_os_str(), UnlinkatFlags::RemoveDir) {
                Ok(()) | Err(Errno::ENOENT | Errno::ENOTEMPTY | Errno::ENOTDIR) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        if is_empty {
            return std::fs::remove_dir(directory);
        }
    }
}

/// Removes what is no directory; whether it was none.
fn unlink(directory: &File, name: &Path) -> io::Result<bool> {
    match unlinkat(directory.as_fd(), name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(true),
        Err(Errno::EISDIR) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use nix::sys::stat::{Mode, mkdirat};

    use super::*;

    /// Makes directories one in the other, deeper than any path can lead; a file is in the last.
    fn dig(directory: &Path, depth: usize) {
        let mut current = File::open(directory).expect("a directory");
        for _ in 0..depth {
            mkdirat(current.as_fd(), "deeper", Mode::S_IRWXU).expect("mkdir");
            let next = openat2(current.as_fd(), "deeper", how(OFlag::O_RDONLY | OFlag::O_DIRECTORY));
            current = File::from(next.expect("opens"));
        }
        std::fs::write(format!("{}/last", itself(&current)), vec![1; 100_000]).expect("write");
    }

    #[test]
    fn depth_costs_nothing() {
        let dir = tempfile::tempdir().expect("temp dir");
        let volume = dir.path().join("volume");
        std::fs::create_dir(&volume).expect("mkdir");
        dig(&volume, 3_000);
        let mut files = 0;
        each(&volume, |_, meta| {
            files += u32::from(meta.is_file());
            Ok(())
        })
        .expect("visited");
        assert_eq!(files, 1, "the last one is found, too");
        remove(&volume).expect("removed");
        assert!(!volume.exists());
        remove(&volume).expect("gone already");
    }

    #[test]
    fn only_what_is_inside_is_removed() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (outside, volume) = (dir.path().join("outside"), dir.path().join("volume"));
        std::fs::create_dir_all(outside.join("kept")).expect("mkdir");
        std::fs::create_dir_all(volume.join("a/b/c")).expect("mkdir");
        for (target, link) in [("/", "root"), ("../../outside", "a/out"), ("..", "a/b/up"), ("x", "a/b/c/x")]
        {
            std::os::unix::fs::symlink(target, volume.join(link)).expect("link");
        }
        std::os::unix::fs::symlink(&outside, dir.path().join("link")).expect("link");
        assert!(remove(&dir.path().join("link")).is_err(), "a link is no volume");
        remove(&volume).expect("removed");
        assert!(!volume.exists() && outside.join("kept").exists());
    }

    /// Somebody swaps a directory for a link that leads out, again and again, while the volume
    /// is walked and removed.
    #[test]
    fn a_race_leads_nowhere() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (outside, volume) = (dir.path().join("outside"), dir.path().join("volume"));
        std::fs::create_dir_all(&outside).expect("mkdir");
        std::fs::write(outside.join("secret"), "").expect("write");
        std::fs::create_dir_all(volume.join("swapped")).expect("mkdir");
        std::os::unix::fs::symlink(&outside, volume.join("link")).expect("link");
        let secret = std::fs::metadata(outside.join("secret")).expect("a file").ino();
        let is_over = std::sync::atomic::AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (one, other) = (volume.join("swapped"), volume.join("link"));
                let swap = nix::fcntl::RenameFlags::RENAME_EXCHANGE;
                let at = nix::fcntl::AT_FDCWD;
                while !is_over.load(std::sync::atomic::Ordering::Relaxed) {
                    // It fails when the volume is gone.
                    let _ignored = nix::fcntl::renameat2(at, &one, at, &other, swap);
                }
            });
            for _ in 0..2_000 {
                each(&volume, |_, meta| {
                    assert_ne!(meta.ino(), secret);
                    Ok(())
                })
                .expect("visited");
            }
            remove(&volume).expect("removed");
            is_over.store(true, std::sync::atomic::Ordering::Relaxed);
        });
        assert!(outside.join("secret").exists() && !volume.exists());
    }
}
