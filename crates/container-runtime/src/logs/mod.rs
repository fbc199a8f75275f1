//! Container logs: their paths, and the reader ([`read`]). [`kubelet_logger`] writes them.

mod cursor;
pub mod read;

use std::path::{Path, PathBuf};

use crate::pod::{self, PodId};

/// The file of one attempt of a container, where upstream has it.
#[must_use]
pub fn path(root: &Path, id: &PodId, container: &str, attempt: u32) -> PathBuf {
    root.join(pod::log_directory(id)).join(container).join(format!("{attempt}.log"))
}

/// How many attempts of a container left a log: what is known of them when containerd has
/// lost its records.
#[must_use]
pub fn attempts(root: &Path, id: &PodId, container: &str) -> u32 {
    let directory = root.join(pod::log_directory(id)).join(container);
    let attempt = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let (number, rest) = name.split_once('.')?;
        // Rotated ones have more after it.
        rest.starts_with("log").then(|| number.parse::<u32>().ok())?
    };
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(attempt).max().map_or(0, |last| last.saturating_add(1))
}

/// Removes a file, and the files whose names add a dot and a suffix to its name.
pub(crate) fn remove_with_rotations(file: &Path) -> std::io::Result<()> {
    let (Some(directory), Some(name)) = (file.parent(), file.file_name()) else { return Ok(()) };
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let other = entry.file_name();
        if matches!(other.as_encoded_bytes().strip_prefix(name.as_encoded_bytes()), Some([] | [b'.', ..])) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_removed_with_its_rotations() {
        let root = tempfile::tempdir().expect("temp dir");
        let names = ["1.log", "1.log.1", "termination-1", "11.log", "termination-10"];
        names.iter().for_each(|name| std::fs::write(root.path().join(name), "").expect("write"));
        for name in ["1.log", "termination-1", "missing/1.log"] {
            remove_with_rotations(&root.path().join(name)).expect("remove");
        }
        assert_eq!(names.map(|name| root.path().join(name).exists()), [false, false, false, true, true]);
    }

    #[test]
    fn logs_tell_how_often_a_container_was_started() {
        let root = tempfile::tempdir().expect("temp dir");
        let id = PodId { namespace: "n".to_owned(), name: "p".to_owned(), uid: "u".to_owned() };
        assert_eq!(attempts(root.path(), &id, "c"), 0);
        let directory = root.path().join("n_p_u/c");
        std::fs::create_dir_all(&directory).expect("mkdir");
        for (name, expected) in
            [("0.log", 1), ("10.log.1", 11), ("2.log", 11), ("20.txt", 11), ("x.log", 11), ("note", 11)]
        {
            std::fs::write(directory.join(name), "").expect("write");
            assert_eq!(attempts(root.path(), &id, "c"), expected, "with {name}");
        }
    }
}
