//! The programs of a release in their directory, and those of the previous release during an upgrade.
//!
//! The previous programs are hard links in `.corten-previous`. For a package, its `preinst` makes them.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;

use crate::layout::{PACKAGE_DIRECTORY, RPM_DIRECTORY};
use crate::os::files::sync_parent;

/// The programs of a release.
pub const PROGRAMS: [&str; 9] = [
    "kube-apiserver",
    "kube-scheduler",
    "kube-controller-manager",
    "kube-dns",
    "kubelet",
    "kubelet-logger",
    "kube-proxy",
    "kubeadm",
    "kubectl",
];
const PREVIOUS: &str = ".corten-previous";
/// Its name while it is made or deleted, so that it is whole or absent.
const PARTIAL: &str = ".corten-previous.partial";

/// The directory that holds the files of the programs that units name in `directory`.
fn real(directory: &Path) -> &Path {
    let rpm = Path::new(RPM_DIRECTORY);
    if directory == Path::new(PACKAGE_DIRECTORY) && rpm.join("kubeadm").exists() { rpm } else { directory }
}

pub(crate) fn has_previous(directory: &Path) -> anyhow::Result<bool> {
    let previous = real(directory).join(PREVIOUS);
    previous.try_exists().with_context(|| format!("cannot read {}", previous.display()))
}

/// Keeps the present programs for [`restore`].
pub(crate) fn keep_previous(directory: &Path) -> anyhow::Result<()> {
    discard_previous(directory)?;
    let partial = directory.join(PARTIAL);
    let keep = || {
        fs::create_dir(&partial)?;
        for name in PROGRAMS {
            match fs::hard_link(directory.join(name), partial.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                linked => linked?,
            }
        }
        fs::File::open(&partial)?.sync_all()?;
        fs::rename(&partial, directory.join(PREVIOUS))?;
        sync_parent(&partial)
    };
    keep().with_context(|| format!("cannot keep the programs of {} for a rollback", directory.display()))
}

pub(crate) fn discard_previous(directory: &Path) -> anyhow::Result<()> {
    let [previous, partial] = [PREVIOUS, PARTIAL].map(|name| real(directory).join(name));
    let discard = || {
        if partial.try_exists()? {
            fs::remove_dir_all(&partial)?;
        }
        if previous.try_exists()? {
            fs::rename(&previous, &partial)?;
            sync_parent(&partial)?;
            fs::remove_dir_all(&partial)?;
        }
        io::Result::Ok(())
    };
    discard().with_context(|| format!("cannot remove {}", previous.display()))
}

/// Puts back those of the previous programs whose names are `selected`.
pub(crate) fn restore(directory: &Path, selected: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let directory = real(directory);
    let previous = directory.join(PREVIOUS);
    for entry in fs::read_dir(&previous).with_context(|| format!("cannot read {}", previous.display()))? {
        let name = entry?.file_name();
        if selected(&name.to_string_lossy()) {
            replace(&directory.join(&name), |new| fs::hard_link(previous.join(&name), new))?;
        }
    }
    Ok(())
}

/// Replaces the programs with links to those of `release`, so that old ones do not shadow them in `PATH`.
pub(crate) fn link(release: &Path, directory: &Path) -> anyhow::Result<()> {
    let link = |name: &str| {
        replace(&directory.join(name), |new| std::os::unix::fs::symlink(release.join(name), new))
    };
    PROGRAMS.into_iter().try_for_each(link)
}

/// Replaces the programs with copies. Sources that are one file get one copy, so that they share their pages.
pub(crate) fn copy(release: &Path, directory: &Path) -> anyhow::Result<()> {
    let mut copies = BTreeMap::<(u64, u64), PathBuf>::new();
    for name in PROGRAMS {
        let (source, path) = (release.join(name), directory.join(name));
        let file = fs::metadata(&source).with_context(|| format!("cannot read {}", source.display()))?;
        match copies.get(&(file.dev(), file.ino())) {
            Some(copy) => replace(&path, |new| fs::hard_link(copy, new))?,
            None => {
                replace(&path, |new| fs::copy(&source, new).and_then(|_| fs::File::open(new)?.sync_all()))?
            }
        }
        copies.insert((file.dev(), file.ino()), path);
    }
    Ok(())
}

fn replace(path: &Path, create: impl Fn(&Path) -> io::Result<()>) -> anyhow::Result<()> {
    let new = path.with_file_name(format!(".{}.new", path.file_name().unwrap_or_default().display()));
    let replace = || {
        atomic_file::remove(&new)?;
        create(&new)?;
        fs::rename(&new, path)?;
        // A rename between two links to one file leaves both.
        atomic_file::remove(&new)?;
        sync_parent(path)
    };
    replace().with_context(|| format!("cannot replace {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_links_stay_linked_and_roll_back_separately() {
        let (release, installed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(release.path().join("kubelet"), "shared").unwrap();
        fs::write(release.path().join("kubectl"), "own").unwrap();
        for name in PROGRAMS {
            fs::write(installed.path().join(name), name).unwrap();
            if !release.path().join(name).exists() {
                fs::hard_link(release.path().join("kubelet"), release.path().join(name)).unwrap();
            }
        }
        let names = ["kubelet", "kubeadm", "kubectl"];
        let paths = names.map(|name| installed.path().join(name));
        let contents = || paths.each_ref().map(|path| fs::read_to_string(path).unwrap());
        for replace in [copy, link] {
            keep_previous(installed.path()).unwrap();
            replace(release.path(), installed.path()).unwrap();
            assert_eq!(contents(), ["shared", "shared", "own"]);
            assert_eq!(paths.each_ref().map(|path| fs::metadata(path).unwrap().nlink()), [8, 8, 1]);
            for _ in 0..2 {
                restore(installed.path(), |_| true).unwrap();
            }
            discard_previous(installed.path()).unwrap();
            assert_eq!(contents(), names);
            assert_eq!(fs::read_dir(installed.path()).unwrap().count(), PROGRAMS.len());
        }
    }
}
