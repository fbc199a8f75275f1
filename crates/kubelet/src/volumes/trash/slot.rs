//! One volume in the trash, on the volume's own file system.
//!
//! ```text
//! ROOT/.trash/VOLUME/record.json   the Task that put it there
//!                   /data          the volume's directory
//!                   /erased        the same once it is given up; emptied, and left as a marker
//! ```
//!
//! A restore and an eviction both begin by renaming `data`, so exactly one of them gets the files.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use component_rules::local_path::TRASH_DIRECTORY;
use component_rules::volume_trash::Task;

use crate::host::disk;

pub(super) struct Slot {
    path: PathBuf,
}

impl Slot {
    pub(super) fn new(root: &Path, volume: &str) -> Self {
        Self { path: root.join(TRASH_DIRECTORY).join(volume) }
    }

    /// The slots of a root. One without a readable record, such as a newer release's, is left alone.
    pub(super) fn list(root: &Path) -> Vec<(Self, Task)> {
        let read = |entry: fs::DirEntry| {
            let slot = Self { path: entry.path() };
            slot.task().map(|task| (slot, task))
        };
        fs::read_dir(root.join(TRASH_DIRECTORY)).into_iter().flatten().flatten().filter_map(read).collect()
    }

    /// Reads the record.
    pub(super) fn task(&self) -> Option<Task> {
        let task = Task::read(&fs::read_to_string(self.record()).ok()?);
        task.inspect_err(|why| tracing::warn!(path = %self.path.display(), why, "skipping trash")).ok()
    }

    pub(super) fn has_data(&self) -> bool {
        fs::symlink_metadata(self.data()).is_ok()
    }

    pub(super) fn is_erased(&self) -> bool {
        fs::symlink_metadata(self.erased()).is_ok()
    }

    /// The space that a volume takes, whether it is still in `directory` or here.
    pub(super) fn measure(&self, directory: &Path) -> io::Result<u64> {
        Ok(disk::measure(&if exists(directory)? { directory.to_owned() } else { self.data() }).bytes)
    }

    /// Moves a directory in. If there is none, now or from an earlier try, the slot counts as erased.
    pub(super) fn put(&self, directory: &Path, task: &Task) -> io::Result<()> {
        let is_there = exists(directory)?;
        if is_there {
            // What an earlier volume of this name left.
            self.remove()?;
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let draft = self.path.join("record.tmp");
        let mut file = File::create(&draft)?;
        file.write_all(task.encode().as_bytes())?;
        file.sync_all()?;
        fs::rename(draft, self.record())?;
        if is_there {
            fs::rename(directory, self.data())?;
        } else if !exists(&self.data())? && !self.is_erased() {
            fs::create_dir(self.erased())?;
        }
        self.sync();
        Ok(())
    }

    /// Moves the data back. Succeeds if an earlier try did.
    pub(super) fn take(&self, directory: &Path) -> io::Result<()> {
        match fs::rename(self.data(), directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if self.is_erased() || !exists(directory)? {
                    return Err(io::Error::other(
                        "the data is not in the trash; it was erased, or its disk is not mounted",
                    ));
                }
            }
            moved => moved?,
        }
        self.sync();
        // What may be left is a record without data, which expires.
        let _ = self.remove();
        Ok(())
    }

    /// Gives the data up; false if it is gone already. [`Self::free`] frees its space.
    pub(super) fn give_up(&self) -> io::Result<bool> {
        match fs::rename(self.data(), self.erased()) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes the files that were given up.
    pub(super) fn free(&self) -> io::Result<()> {
        // A link to another disk is not followed.
        if !fs::symlink_metadata(self.erased()).is_ok_and(|metadata| metadata.is_dir()) {
            return Ok(());
        }
        for entry in fs::read_dir(self.erased())? {
            let entry = entry?;
            let is_directory = entry.file_type()?.is_dir();
            unless_absent(if is_directory {
                fs::remove_dir_all(entry.path())
            } else {
                fs::remove_file(entry.path())
            })?;
        }
        Ok(())
    }

    /// Deletes the slot. The record goes last, so that an interrupted removal is resumed.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.give_up()?;
        self.free()?;
        unless_absent(fs::remove_dir_all(&self.path))
    }

    fn sync(&self) {
        for directory in self.path.ancestors().take(3) {
            // Some file systems cannot sync a directory.
            let _ = File::open(directory).and_then(|directory| directory.sync_all());
        }
    }

    fn record(&self) -> PathBuf {
        self.path.join("record.json")
    }

    pub(super) fn data(&self) -> PathBuf {
        self.path.join("data")
    }

    fn erased(&self) -> PathBuf {
        self.path.join("erased")
    }
}

/// Whether a path exists, be it a dangling link.
pub(super) fn exists(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

pub(super) fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
