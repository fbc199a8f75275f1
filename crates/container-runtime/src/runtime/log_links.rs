//! The symbolic links in `/var/log/containers` that log collectors read.

use std::io;
use std::path::{Path, PathBuf};

use crate::pod::PodId;

/// The longest name of a file.
const LONGEST: usize = 255;

/// The directory of links beside a directory of logs; none unless that has its usual name.
fn directory(logs: &Path) -> Option<PathBuf> {
    (logs.file_name()? == "pods").then(|| logs.with_file_name("containers"))
}

fn name(id: &PodId, container: &str, container_id: &str) -> String {
    let end = format!("-{container_id}.log");
    let mut start = format!("{}_{}_{container}", id.name, id.namespace);
    start.truncate(LONGEST - end.len());
    start + &end
}

/// Links to a container's log.
///
/// # Errors
/// When the link cannot be made.
pub(super) fn link(
    logs: &Path,
    log: &Path,
    id: &PodId,
    container: &str,
    container_id: &str,
) -> io::Result<()> {
    let Some(directory) = directory(logs) else { return Ok(()) };
    std::fs::create_dir_all(&directory)?;
    match std::os::unix::fs::symlink(log, directory.join(name(id, container, container_id))) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Removes the link to a container's log.
///
/// # Errors
/// When it is there and cannot be removed.
pub(super) fn unlink(logs: &Path, container_id: &str) -> io::Result<()> {
    let Some(directory) = directory(logs) else { return Ok(()) };
    let end = format!("-{container_id}.log");
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().ends_with(&end) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_come_and_go() {
        let dir = tempfile::tempdir().expect("temp dir");
        let logs = dir.path().join("pods");
        let id = PodId { uid: "u".to_owned(), namespace: "n".to_owned(), name: "p".repeat(250) };
        let log = logs.join("c/0.log");
        link(&logs, &log, &id, "c", "abc").expect("linked");
        link(&logs, &log, &id, "c", "abc").expect("linked again");
        let links =
            || std::fs::read_dir(dir.path().join("containers")).expect("links").flatten().collect::<Vec<_>>();
        assert_eq!(std::fs::read_link(links()[0].path()).expect("a link"), log);
        assert_eq!(links()[0].file_name().len(), LONGEST);
        unlink(&logs, "other").expect("nothing to do");
        assert_eq!(links().len(), 1);
        unlink(&logs, "abc").expect("removed");
        assert!(links().is_empty());
        link(Path::new("/elsewhere"), &log, &id, "c", "abc").expect("nowhere to link");
    }
}
