//! `subPath` mounts. A container may control the path, so it is resolved inside the volume and mounted
//! by descriptor.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use container_runtime::fs::{mounts, tree};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, mkdirat};

/// Binds `sub_path` of the volume at `base` to `target`, in place of any earlier mount. A missing
/// directory is created.
///
/// # Errors
/// When the path leads out of the volume, or the mount fails.
pub fn bind(base: &Path, sub_path: &str, target: &Path) -> io::Result<()> {
    attach(&resolve(base, sub_path)?, target)
}

/// Mounts an open file or directory. An earlier mount is never reused: its source may have been
/// replaced, have gone stale, or be another path of a `subPathExpr`.
pub(super) fn attach(source: &File, target: &Path) -> io::Result<()> {
    detach(target)?;
    if source.metadata()?.is_dir() {
        std::fs::create_dir_all(target)?;
    } else {
        target.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        File::create(target)?;
    }
    let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
    Ok(mount(Some(tree::itself(source).as_str()), target, None::<&str>, flags, None::<&str>)?)
}

/// Unmounts all `VOLUME/CONTAINER/INDEX` below a directory.
pub(super) fn detach_all(directory: &Path) -> io::Result<()> {
    let list = |path: PathBuf| std::fs::read_dir(path).into_iter().flatten().flatten().map(|one| one.path());
    list(directory.to_owned()).flat_map(list).flat_map(list).try_for_each(|target| detach(&target))?;
    mounts::unmount_below(directory)
}

/// Unmounts and removes a target without a `stat`, which fails on a corrupted mount.
fn detach(target: &Path) -> io::Result<()> {
    loop {
        // Otherwise, unmounting the mounts below the target would propagate to their originals.
        let private = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
        let _fails_unless_mounted = mount(None::<&str>, target, None::<&str>, private, None::<&str>);
        match umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::ENOENT) => return Ok(()),
            Err(Errno::EINVAL) => break,
            Err(errno) => return Err(errno.into()),
        }
    }
    match std::fs::remove_file(target) {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => std::fs::remove_dir(target),
        removed => removed,
    }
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

/// Opens a path of a volume, and creates missing directories with the volume's mode. As upstream,
/// symbolic links are evaluated on the host, and may take any route that ends inside the volume.
pub(super) fn resolve(base: &Path, sub_path: &str) -> io::Result<File> {
    let base = base.canonicalize()?;
    let root = File::options().read(true).custom_flags(OFlag::O_PATH.bits()).open(&base)?;
    // No link is followed here, so one that was swapped in since the evaluation cannot lead out.
    let open = |path: &Path| -> io::Result<File> {
        let inside = path
            .strip_prefix(&base)
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "subPath leads outside the volume"))?;
        if inside.as_os_str().is_empty() {
            return root.try_clone();
        }
        let how = OpenHow::new()
            .flags(OFlag::O_PATH | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
        Ok(File::from(openat2(root.as_fd(), inside, how)?))
    };
    let mut current = base.clone();
    for part in sub_path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            return Err(io::Error::other("subPath must not contain '..'"));
        }
        let next = current.join(part);
        if !next.try_exists()? {
            let parent = open(&current)?;
            match mkdirat(parent.as_fd(), part, Mode::from_bits_truncate(0o755)) {
                Ok(()) => {
                    let created = open(&next)?;
                    let permissions = Permissions::from_mode(root.metadata()?.mode() & 0o7777);
                    std::fs::set_permissions(tree::itself(&created), permissions)?;
                }
                // Another Pod was faster, or it is a dangling link.
                Err(Errno::EEXIST) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
        current = next.canonicalize()?;
    }
    open(&current)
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

    #[test]
    fn links_may_take_any_route_that_ends_inside() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (base, sibling) = (dir.path().join("volume"), dir.path().join("volume2"));
        std::fs::create_dir_all(base.join("inner")).expect("mkdir");
        std::fs::create_dir(&sibling).expect("mkdir");
        let link =
            |target: &Path, name: &str| std::os::unix::fs::symlink(target, base.join(name)).expect("link");
        link(&base.join("inner"), "absolute");
        link(Path::new("../volume/inner"), "detour");
        link(Path::new(".."), "up");
        link(&sibling, "sibling");
        for path in ["absolute/a", "detour/b", "up/volume/inner/c"] {
            let found = resolve(&base, path).and_then(|file| file.metadata()).expect(path);
            let expected = base.join("inner").join(Path::new(path).file_name().expect("a name"));
            assert_eq!(found.ino(), expected.metadata().expect(path).ino(), "{path}");
        }
        for path in ["up", "up/new", "sibling", "sibling/new"] {
            assert!(resolve(&base, path).is_err(), "{path}");
        }
        assert!(!sibling.join("new").exists() && !dir.path().join("new").exists());
    }
}
