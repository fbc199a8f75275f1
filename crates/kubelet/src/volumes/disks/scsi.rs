//! The machine's disks as the kernel shows them: links to them, and the paths that one
//! disk has.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use crate::volumes::kernel::run;

/// `/dev` and `/sys`.
#[derive(Clone, Debug)]
pub(super) struct Devices {
    system: PathBuf,
}

impl Devices {
    pub(super) fn new(system: &Path) -> Self {
        Self { system: system.to_owned() }
    }

    /// The names in a directory of the system, in order; none if there is no such directory.
    pub(super) fn names(&self, directory: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.system.join(directory)).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// What a file of the system says.
    pub(super) fn read(&self, file: &str) -> Option<String> {
        Some(std::fs::read_to_string(self.system.join(file)).ok()?.trim().to_owned())
    }

    /// The kernel's names of the disks that links lead to.
    pub(super) fn linked(&self, directory: &str, is_right: impl Fn(&str) -> bool) -> Vec<String> {
        let links = self.names(directory).into_iter().filter(|name| is_right(name));
        let target = |link: String| std::fs::read_link(self.system.join(directory).join(link)).ok();
        links.filter_map(|link| target(link)?.file_name()?.to_str().map(str::to_owned)).collect()
    }

    /// The device that puts a disk's several paths together.
    fn above(&self, disk: &str) -> Option<String> {
        let mut mappers = self.names("sys/block").into_iter().filter(|name| name.starts_with("dm-"));
        mappers.find(|mapper| self.system.join("sys/block").join(mapper).join("slaves").join(disk).exists())
    }

    /// The device to use of a disk that is there by these names: the one above them if
    /// there is one, else the first; and whether there is one above.
    pub(super) fn best(&self, disks: &[String]) -> Option<(PathBuf, bool)> {
        let above = disks.iter().find_map(|disk| self.above(disk));
        let is_above = above.is_some();
        let name = above.or_else(|| disks.first().cloned())?;
        Some((self.system.join("dev").join(name), is_above))
    }

    /// Has a host adapter look for disks: `channel target unit`, or `- - -` for all.
    pub(super) fn scan(&self, host: &str, what: &str) -> io::Result<()> {
        std::fs::write(self.system.join("sys/class/scsi_host").join(host).join("scan"), what)
    }

    /// Makes the kernel forget a disk that is there by these names, with all its paths.
    pub(super) async fn remove(&self, disks: &[String]) -> io::Result<()> {
        let above: BTreeSet<String> = disks.iter().filter_map(|disk| self.above(disk)).collect();
        let mut paths: BTreeSet<String> = disks.iter().cloned().collect();
        for mapper in above {
            paths.extend(self.names(&format!("sys/block/{mapper}/slaves")));
            let device = self.system.join("dev").join(&mapper).display().to_string();
            run("multipath", &["-f", &device]).await.map_err(|(_, why)| io::Error::other(why))?;
        }
        for disk in paths {
            let device = self.system.join("dev").join(&disk).display().to_string();
            if let Err((_, why)) = run("blockdev", &["--flushbufs", &device]).await {
                tracing::warn!(disk, why, "cannot flush a disk");
            }
            match std::fs::write(self.system.join("sys/block").join(&disk).join("device/delete"), "1") {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
