//! Names under `/var/run/netns` for the network namespaces of sandboxes. Node agents that run in
//! Pods, such as Istio's and Multus, mount only that directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};

const DIRECTORY: &str = "/var/run/netns";

pub(super) fn path(sandbox: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("cni-{sandbox}"))
}

pub(super) fn create(sandbox: &str, namespace: &Path) -> io::Result<()> {
    fs::create_dir_all(DIRECTORY)?;
    // Otherwise the first `ip netns add` mounts over the directory, and our mounts cannot be removed.
    let share =
        || mount(None::<&str>, DIRECTORY, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>);
    let lock = fs::File::open(DIRECTORY)?;
    lock.lock()?;
    share().or_else(|_| bind(Path::new(DIRECTORY), Path::new(DIRECTORY)).and_then(|()| share()))?;
    let path = path(sandbox);
    fs::File::create(&path)?;
    Ok(bind(namespace, &path)?)
}

pub(super) fn remove(sandbox: &str) -> io::Result<()> {
    let path = path(sandbox);
    if !path.exists() {
        return Ok(());
    }
    // It is not mounted if its creation was interrupted.
    let _ = umount2(&path, MntFlags::MNT_DETACH);
    fs::remove_file(path)
}

fn bind(source: &Path, target: &Path) -> nix::Result<()> {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
}
