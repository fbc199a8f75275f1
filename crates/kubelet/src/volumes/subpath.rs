//! `subPath` mounts. A container may control the path, so it is resolved inside the volume and mounted
//! by descriptor.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, mkdirat};

/// Binds `sub_path` of the volume at `base` to `target`; a missing directory is
/// made. Done already is fine.
///
/// # Errors
/// When the path leads out of the volume, or the mount fails.
pub fn bind(base: &Path, sub_path: &str, target: &Path) -> io::Result<()> {
    if container_runtime::fs::mounts::is_mounted(target) {
        return Ok(());
    }
    let found = resolve(base, sub_path)?;
    let is_directory = File::from(found.try_clone()?).metadata()?.is_dir();
    if is_directory {
        std::fs::create_dir_all(target)?;
    } else {
        if let Some(parent) = target.parent() {
            std::fs::create_dir_all(parent)?;
        }
        File::create(target)?;
    }
    let source = format!("/proc/self/fd/{}", found.as_raw_fd());
    mount(Some(source.as_str()), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    Ok(())
}

/// Opens a file or directory below another, to read it; links that lead out are not
/// followed.
///
/// # Errors
/// When there is nothing, or the path leads out.
pub fn open_beneath(base: &Path, path: &Path) -> io::Result<File> {
    if path.as_os_str().is_empty() {
        return File::open(base);
    }
    let root = File::open(base)?;
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    Ok(File::from(openat2(root.as_fd(), path, how)?))
}

/// Opens a path below a directory, part by part, making what is missing: who may write to the
/// volume may write there, too.
fn resolve(base: &Path, sub_path: &str) -> io::Result<OwnedFd> {
    let mut current = OwnedFd::from(File::open(base)?);
    let permissions = Permissions::from_mode(std::fs::metadata(base)?.mode() & 0o7777);
    let mut walked = std::path::PathBuf::new();
    for part in sub_path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            return Err(io::Error::other(format!("subPath {sub_path:?} must not contain '..'")));
        }
        walked.push(part);
        // From the volume's root each time, so that links inside it work.
        let root = File::open(base)?;
        let how = OpenHow::new()
            .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        current = match openat2(root.as_fd(), &walked, how) {
            Ok(found) => found,
            Err(nix::errno::Errno::ENOENT) => {
                mkdirat(current.as_fd(), part, Mode::from_bits_truncate(0o755))?;
                let made = File::from(openat2(root.as_fd(), &walked, how)?);
                std::fs::set_permissions(container_runtime::fs::tree::itself(&made), permissions.clone())?;
                made.into()
            }
            Err(errno) => return Err(errno.into()),
        };
    }
    Ok(current)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_inside() {
        let dir = tempfile::tempdir().expect("temp dir");
        let base = dir.path().join("volume");
        std::fs::create_dir(&base).expect("mkdir");
        std::os::unix::fs::symlink("/etc", base.join("out")).expect("link");
        std::os::unix::fs::symlink("inner", base.join("in")).expect("link");
        std::os::unix::fs::symlink("itself", base.join("itself")).expect("link");
        std::os::unix::fs::symlink("nowhere", base.join("dangling")).expect("link");
        std::fs::write(base.join("file"), "").expect("write");
        std::fs::create_dir(base.join("inner")).expect("mkdir");
        assert!(resolve(&base, "a/b").is_ok() && base.join("a/b").is_dir());
        assert!(resolve(&base, "in/x").is_ok() && base.join("inner/x").is_dir());
        assert!(resolve(&base, "file").is_ok());
        for bad in ["out/passwd", "out/new", "../x", "a/../../x", "itself/x", "dangling/x", "file/x"] {
            assert!(resolve(&base, bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn who_may_write_to_the_volume_may_write_to_its_parts() {
        let dir = tempfile::tempdir().expect("temp dir");
        for mode in [0o777, 0o2770, 0o1777, 0o750] {
            let base = dir.path().join(format!("{mode:o}"));
            std::fs::create_dir(&base).expect("mkdir");
            std::fs::set_permissions(&base, Permissions::from_mode(mode)).expect("chmod");
            resolve(&base, "a/b").expect("made");
            for part in ["a", "a/b"] {
                let meta = std::fs::metadata(base.join(part)).expect("a directory");
                assert_eq!(meta.mode() & 0o7777, mode, "{part}");
            }
        }
    }
}
