//! Read-only access to the merged layers of a snapshot.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use containerd_client::types::Mount;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};

use crate::fs::tree;

/// The image's files below a new container's snapshot.
pub(super) struct ImageFiles(File);

impl ImageFiles {
    /// Mounts the snapshot below `scratch` if necessary. Only the descriptor keeps that mount alive.
    pub(super) fn open(mounts: &[Mount], scratch: &Path) -> io::Result<Self> {
        check_supported(mounts)?;
        if let [only] = mounts
            && let Some(directory) = single_directory(only)
        {
            return File::open(directory).map(Self);
        }
        let target = scratch.join("image");
        std::fs::create_dir_all(&target)?;
        let root = mount_read_only(mounts, &target).and_then(|()| File::open(&target));
        while umount2(&target, MntFlags::MNT_DETACH).is_ok() {}
        std::fs::remove_dir(&target)?;
        std::fs::remove_dir(scratch)?;
        root.map(Self)
    }

    pub(super) fn path(&self) -> PathBuf {
        tree::itself(&self.0).into()
    }

    /// Creates `target` as a copy of a directory of the image, or empty if there is none.
    pub(super) fn copy_directory(&self, path: &Path, target: &Path) -> io::Result<()> {
        std::fs::create_dir_all(target)?;
        let source = match tree::open_in_root(&self.0, path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            source => source?,
        };
        let mut copy = Command::new("cp");
        let output = copy
            .current_dir(tree::itself(&source))
            .args(["-a", "."])
            .arg(std::path::absolute(target)?)
            .output()?;
        if output.status.success() {
            Ok(())
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
        }
    }
}

/// Mounts a snapshot so that nothing in it can be written or executed.
pub(super) fn mount_read_only(mounts: &[Mount], target: &Path) -> io::Result<()> {
    check_supported(mounts)?;
    let flags = MsFlags::MS_RDONLY | MsFlags::MS_NOEXEC | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    for snapshot in mounts {
        if let Some(directory) = single_directory(snapshot) {
            mount(Some(directory), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
            // A bind mount takes flags only on a remount.
            mount(
                None::<&str>,
                target,
                None::<&str>,
                MsFlags::MS_BIND | MsFlags::MS_REMOUNT | flags,
                None::<&str>,
            )?;
        } else if let Some(layers) = lower_layers(snapshot) {
            mount_overlay(layers, &std::path::absolute(target)?, flags)?;
        } else {
            let options: Vec<&str> = snapshot
                .options
                .iter()
                .map(String::as_str)
                .filter(|option| !matches!(*option, "ro" | "rw"))
                .collect();
            mount(
                Some(snapshot.source.as_str()),
                target,
                Some(snapshot.r#type.as_str()),
                flags,
                Some(options.join(",").as_str()),
            )?;
        }
    }
    Ok(())
}

/// A type such as `format/mkdir/overlay` is a template for containerd's mount manager, not for the kernel.
fn check_supported(mounts: &[Mount]) -> io::Result<()> {
    let Some(template) = mounts.iter().find(|snapshot| snapshot.r#type.contains('/')) else { return Ok(()) };
    let message = format!(
        "the snapshotter's mount type {} is not supported; set snapshotter = \"overlayfs\" in containerd's configuration",
        template.r#type
    );
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}

fn lower_layers(snapshot: &Mount) -> Option<&str> {
    snapshot.options.iter().find_map(|option| option.strip_prefix("lowerdir="))
}

fn single_directory(snapshot: &Mount) -> Option<&str> {
    if snapshot.r#type == "bind" {
        Some(&snapshot.source)
    } else {
        lower_layers(snapshot).filter(|layers| !layers.contains(':'))
    }
}

/// Mount options must fit in one page, so layers are named relative to their common parent, from a
/// thread with its own working directory.
fn mount_overlay(layers: &str, target: &Path, flags: MsFlags) -> io::Result<()> {
    let layers = layers.split(':').map(Path::new);
    let mut ancestors = layers.clone().take(1).flat_map(Path::ancestors).skip(1);
    let parent = ancestors
        .find(|parent| layers.clone().all(|layer| layer.starts_with(parent)))
        .unwrap_or(Path::new("/"));
    let relative: Vec<_> =
        layers.map(|layer| layer.strip_prefix(parent).unwrap_or(layer).to_string_lossy()).collect();
    let options = format!("lowerdir={}", relative.join(":"));
    let work = || {
        unshare(CloneFlags::CLONE_FS)?;
        nix::unistd::chdir(parent)?;
        mount(Some("overlay"), target, Some("overlay"), flags, Some(options.as_str()))
    };
    Ok(std::thread::scope(|scope| scope.spawn(work).join())
        .map_err(|_| io::Error::other("the mount thread panicked"))??)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_template_is_refused_with_the_remedy() {
        let directory = tempfile::tempdir().expect("temp dir");
        let template = Mount {
            r#type: "format/mkdir/overlay".to_owned(),
            options: vec!["lowerdir={{ overlay 0 1 }}".to_owned()],
            ..Mount::default()
        };
        let Err(error) = ImageFiles::open(&[template], directory.path()) else { panic!("it opened") };
        assert!(error.to_string().contains("set snapshotter = \"overlayfs\""), "{error}");
    }

    #[test]
    fn an_image_volume_copies_nothing_from_the_host() {
        let directory = tempfile::tempdir().expect("temp dir");
        let [root, host, copy] = ["image", "host", "copy"].map(|name| directory.path().join(name));
        for parent in [&root.join("data"), &host] {
            std::fs::create_dir_all(parent).expect("mkdir");
            std::fs::write(parent.join("file"), "").expect("write");
        }
        std::os::unix::fs::symlink(&host, root.join("link")).expect("link");
        let image = ImageFiles(File::open(&root).expect("open"));
        for (volume, is_copied) in [("/../host", false), ("/link", false), ("/data", true)] {
            image.copy_directory(volume.as_ref(), &copy).expect(volume);
            assert_eq!(copy.join("file").exists(), is_copied, "{volume}");
        }
    }
}
