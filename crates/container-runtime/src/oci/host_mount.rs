//! Bind mounts from the host into a container.

use std::path::{Path, PathBuf};

use nix::sys::statvfs::{FsFlags, statvfs};

/// A mount from the host into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostMount {
    /// Path in the container.
    pub target: String,
    /// Path on the host.
    pub source: PathBuf,
    /// Whether it can be written to.
    pub access: Access,
    /// Kernel's word for propagation: `rprivate`, `rslave`, `rshared`.
    pub propagation: &'static str,
    /// Its files get the container's label, where SELinux is on.
    pub takes_label: bool,
}

/// Whether a mount can be written to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// It can.
    ReadWrite,
    /// It cannot; what is mounted below it may be.
    ReadOnly,
    /// Neither it nor anything below it can.
    RecursiveReadOnly,
}

impl Access {
    pub(super) const fn option(self) -> &'static str {
        match self {
            Self::ReadWrite => "rw",
            Self::ReadOnly => "ro",
            Self::RecursiveReadOnly => "rro",
        }
    }
}

/// The absolute, lexically clean form of a path in a container.
pub(crate) fn container_path(path: &str) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(clean.pop()),
            name => clean.push(name),
        }
    }
    clean
}

/// The options of a source's mount that are locked in a user namespace: a remount without them fails.
pub(crate) fn locked_options(source: &Path) -> Vec<&'static str> {
    let flags = statvfs(source).map_or(FsFlags::empty(), |source| source.flags());
    let locked =
        [(FsFlags::ST_NOSUID, "nosuid"), (FsFlags::ST_NODEV, "nodev"), (FsFlags::ST_NOEXEC, "noexec")];
    locked.into_iter().filter(|(flag, _)| flags.contains(*flag)).map(|(_, name)| name).collect()
}
