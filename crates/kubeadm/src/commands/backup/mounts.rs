//! Keeps backups and volumes out of the mount point of a disk that is not mounted.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use super::status::Success;
use crate::host::Host;

/// Fails if `/etc/fstab` or the `last` backup places the directory on a disk that is not mounted.
pub(super) fn check(host: &Host, directory: &Path, last: Option<&Success>) -> anyhow::Result<()> {
    check_fstab(&read_fstab()?, directory)?;
    let Some(Success { backup, mount: Some(mount), .. }) = last else { return Ok(()) };
    let backup = Path::new(backup);
    ensure!(
        backup.parent() != Some(directory)
            || backup.exists()
            || mount_point(directory)?.starts_with(mount)
            // The store runs, so this host has another layout than the one that it replaced.
            || host.data.starts_with(mount) && mount != &host.data,
        "{} is not mounted, but the last backup was written there; mount it, or schedule another --dir",
        mount.display()
    );
    Ok(())
}

/// Empty on a host without that file.
pub(super) fn read_fstab() -> anyhow::Result<String> {
    match fs::read("/etc/fstab") {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        read => Ok(String::from_utf8_lossy(&read.context("cannot read /etc/fstab")?).into_owned()),
    }
}

/// Fails if `fstab` places the path on a disk that is not mounted.
pub(super) fn check_fstab(fstab: &str, path: &Path) -> anyhow::Result<()> {
    let Some(point) = unmounted(fstab, path)? else { return Ok(()) };
    bail!(
        "{} is in /etc/fstab, but is not mounted; mount it, or remove its line if the disk is gone for good",
        point.display()
    )
}

/// The mount point of the file system that has `path`, or would have it. Empty in a chroot that has no mount for it.
pub(super) fn mount_point(path: &Path) -> anyhow::Result<PathBuf> {
    // A bind mount has the device of its source, so only this table shows it.
    mount_point_in(Path::new("/proc/self/mountinfo"), path)
}

fn mount_point_in(table: &Path, path: &Path) -> anyhow::Result<PathBuf> {
    let path = resolve(path);
    let bytes = fs::read(table).with_context(|| format!("cannot read {}", table.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    let point = column(&text, 4).filter(|point| path.starts_with(point)).max();
    Ok(point.unwrap_or_default())
}

fn unmounted(fstab: &str, directory: &Path) -> anyhow::Result<Option<PathBuf>> {
    let (mounted, directory) = (mount_point(directory)?, resolve(directory));
    let points = column(fstab, 1).filter(|point| point.is_absolute()).map(|point| resolve(&point));
    Ok(points
        .filter(|point| directory.starts_with(point) && mounted.is_absolute() && !mounted.starts_with(point))
        .max())
}

fn column(table: &str, index: usize) -> impl Iterator<Item = PathBuf> {
    let rows = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    rows.filter_map(move |line| Some(line.split_ascii_whitespace().nth(index)?.replace("\\040", " ").into()))
}

/// A path without links, as far as it exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = |start: &Path| Some(start.canonicalize().ok()?.join(path.strip_prefix(start).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_default().components().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_whose_disk_is_not_mounted_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let (host, directory) = (crate::fixtures::host(root.path()), root.path().join("disk/backups"));
        let accepts = |directory_now: &Path, mount: PathBuf| {
            let backup = directory.join("last.backup").display().to_string();
            let last = Success { time: crate::fixtures::NOW, backup, bytes: 1, mount: Some(mount) };
            check(&host, directory_now, Some(&last)).is_ok()
        };
        assert!(accepts(&directory, mount_point(&directory).unwrap()), "its backups were deleted");
        assert!(!accepts(&directory, root.path().join("disk")));
        assert!(accepts(root.path(), root.path().join("disk")), "the schedule has changed");

        let disk = resolve(&root.path().join("disk"));
        let fstab = format!("/dev/a / ext4\n/dev/b none swap\nnas:/b\t{} nfs nofail\n", disk.display());
        assert_eq!(unmounted(&fstab, &directory).unwrap(), Some(disk));
        assert_eq!(unmounted(&fstab, root.path()).unwrap(), None);
        assert_eq!(unmounted(&fstab.replace("nas", "# nas"), &directory).unwrap(), None);
    }

    #[test]
    fn a_mount_table_that_cannot_be_read_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        let table = root.path().join("mountinfo");
        assert!(mount_point_in(&table, root.path()).is_err());
        fs::write(&table, b"1 0 8:1 / / rw\n2 1 8:2 / /caf\xe9 rw\n").unwrap();
        assert_eq!(mount_point_in(&table, root.path()).unwrap(), Path::new("/"));
    }
}
