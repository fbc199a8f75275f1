//! The mount table: finds and removes mounts, whichever process created them.

use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};

/// Mount points, as the kernel lists them.
fn mount_points() -> Vec<PathBuf> {
    parse(&std::fs::read("/proc/self/mountinfo").unwrap_or_default())
}

/// The fifth field of each line, with its escapes undone.
fn parse(table: &[u8]) -> Vec<PathBuf> {
    use std::os::unix::ffi::OsStringExt as _;
    let point = |line: &[u8]| line.split(|byte| *byte == b' ').nth(4).map(unescape);
    table
        .split(|byte| *byte == b'\n')
        .filter_map(point)
        .map(|path| PathBuf::from(std::ffi::OsString::from_vec(path)))
        .collect()
}

/// Undoes `\040`: the kernel writes spaces, tabs, line ends and backslashes so.
fn unescape(field: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((byte, tail)) = rest.split_first() {
        let escaped = tail
            .get(..3)
            .filter(|digits| *byte == b'\\' && digits.iter().all(|digit| (b'0'..b'8').contains(digit)));
        match escaped {
            Some(digits) => {
                plain.push(
                    digits.iter().fold(0_u8, |value, digit| value.wrapping_mul(8).wrapping_add(digit - b'0')),
                );
                rest = &tail[3..];
            }
            None => {
                plain.push(*byte);
                rest = tail;
            }
        }
    }
    plain
}

/// An entry of the mount table.
pub(crate) struct MountInfo {
    pub(crate) point: PathBuf,
    pub(crate) is_shared: bool,
    pub(crate) super_options: String,
}

/// The mount that holds a path.
pub(crate) fn containing(path: &Path) -> Option<MountInfo> {
    let (path, table) = (path.canonicalize().ok()?, std::fs::read("/proc/self/mountinfo").ok()?);
    let entries = table.split(|byte| *byte == b'\n').filter_map(|line| Some((parse(line).pop()?, line)));
    let (point, line) = entries
        .filter(|(point, _)| path.starts_with(point))
        .max_by_key(|(point, _)| point.as_os_str().len())?;
    let line = String::from_utf8_lossy(line);
    let (mount, file_system) = line.split_once(" - ")?;
    Some(MountInfo {
        point,
        is_shared: mount.contains(" shared:"),
        super_options: file_system.rsplit(' ').next()?.to_owned(),
    })
}

/// Marks the mount that holds a path as shared, which mount propagation needs. systemd does this for
/// all mounts at boot; other init systems do not.
pub(crate) fn ensure_shared(path: &Path) -> io::Result<()> {
    let Some(MountInfo { point, is_shared: false, .. }) = containing(path) else { return Ok(()) };
    tracing::info!(mount = %point.display(), "making a mount shared for mount propagation");
    Ok(nix::mount::mount(None::<&str>, &point, None::<&str>, nix::mount::MsFlags::MS_SHARED, None::<&str>)?)
}

/// A path as the mount table spells it: the kubelet's directory is often a link to another disk. The last
/// component is not accessed, because it may be a hung mount.
fn resolved(path: &Path) -> PathBuf {
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    parent.zip(path.file_name()).map_or_else(|| path.to_owned(), |(parent, name)| parent.join(name))
}

/// Whether something is mounted there.
pub fn is_mounted(path: &Path) -> bool {
    mount_points().contains(&resolved(path))
}

/// Unmounts everything at and below a directory, the latest first.
pub fn unmount_below(directory: &Path) -> io::Result<()> {
    let directory = resolved(directory);
    let points = mount_points().into_iter().filter(|point| point.starts_with(&directory));
    for point in points.collect::<Vec<_>>().into_iter().rev() {
        match umount2(&point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            // Somebody else was quicker.
            Ok(()) | Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => {}
            Err(errno) => return Err(io::Error::other(format!("unmount {}: {errno}", point.display()))),
        }
    }
    Ok(())
}

/// Removes a directory if nothing is in it: what is left of a volume that is still
/// mounted must not be emptied.
pub fn remove_empty(directory: &Path) -> io::Result<()> {
    match std::fs::remove_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_found_through_a_linked_parent() {
        let dir = tempfile::tempdir().expect("temp dir");
        std::os::unix::fs::symlink("/", dir.path().join("root")).expect("link");
        std::os::unix::fs::symlink("/proc", dir.path().join("proc")).expect("link");
        assert!(is_mounted(&dir.path().join("root/proc")));
        assert!(!is_mounted(&dir.path().join("proc")), "the last component is not followed");
    }

    #[test]
    fn strange_names_are_found() {
        let table = b"22 1 0:5 / /var/a\\040b rw - tmpfs x rw\n23 1 0:5 / /c\\134d\\011 rw - tmpfs x rw\n24 1 0:5 / /e\\9 rw\n\nbroken\n";
        let points = parse(table);
        assert_eq!(points, ["/var/a b", "/c\\d\t", "/e\\9"].map(PathBuf::from));
    }
}
