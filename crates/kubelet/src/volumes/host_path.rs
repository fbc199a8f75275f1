//! `hostPath` volumes, checked or created according to their type.

use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _};
use std::path::{Path, PathBuf};

use api::types::core::v1::HostPathVolumeSource;

use super::blocking;

/// [`prepare`], off the event loop.
pub(super) async fn set_up(source: &HostPathVolumeSource) -> io::Result<PathBuf> {
    let owned = source.clone();
    blocking::with_timeout(Path::new(&source.path), move || prepare(&owned)).await
}

/// [`create_if_missing`], off the event loop.
pub(crate) async fn ensure_exists(path: &Path) -> io::Result<()> {
    let owned = path.to_owned();
    blocking::with_timeout(path, move || create_if_missing(&owned)).await
}

/// Creates a directory for a container that is about to start, as upstream's runtime does.
pub(super) fn create_if_missing(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    std::fs::DirBuilder::new().recursive(true).mode(0o755).create(path)
}

/// Checks or creates a path according to its type. A path without a type is not touched.
///
/// # Errors
/// When there is something else there, or nothing, in upstream's words.
pub(super) fn prepare(source: &HostPathVolumeSource) -> io::Result<PathBuf> {
    let path = PathBuf::from(&source.path);
    let kind = source.type_.as_deref().unwrap_or_default();
    match kind {
        "" => return Ok(path),
        "DirectoryOrCreate" => std::fs::DirBuilder::new().recursive(true).mode(0o755).create(&path)?,
        "FileOrCreate" if !path.exists() => {
            std::fs::File::create(&path)?;
        }
        _ => {}
    }
    let file_type = std::fs::metadata(&path).map(|meta| meta.file_type());
    let (is_right, name): (fn(&std::fs::FileType) -> bool, &str) = match kind {
        "Directory" | "DirectoryOrCreate" => (std::fs::FileType::is_dir, "directory"),
        "File" | "FileOrCreate" => (std::fs::FileType::is_file, "file"),
        "Socket" => (|found| found.is_socket(), "socket file"),
        "CharDevice" => (|found| found.is_char_device(), "character device"),
        "BlockDevice" => (|found| found.is_block_device(), "block device"),
        _ => (|_| false, "known type"),
    };
    match file_type {
        Ok(found) if is_right(&found) => Ok(path),
        _ => Err(io::Error::other(format!("hostPath type check failed: {} is not a {name}", source.path))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types() {
        let dir = tempfile::tempdir().expect("temp dir");
        std::fs::write(dir.path().join("file"), "").expect("write");
        std::os::unix::net::UnixListener::bind(dir.path().join("socket")).expect("bind");
        std::os::unix::fs::symlink("nowhere", dir.path().join("dangling")).expect("link");
        let here = |name: &str| dir.path().join(name).display().to_string();
        for (path, kind, is_fine) in [
            (here("made"), "", true),
            (here("new/deep"), "DirectoryOrCreate", true),
            (here("other"), "FileOrCreate", true),
            (here("missing"), "Directory", false),
            (here("missing"), "File", false),
            (here("file"), "File", true),
            (here("file"), "Directory", false),
            (here("file"), "DirectoryOrCreate", false),
            (here("socket"), "Socket", true),
            (here("socket"), "File", false),
            (here("dangling"), "File", false),
            ("/dev/null".to_owned(), "CharDevice", true),
            ("/dev/null".to_owned(), "BlockDevice", false),
            (here("file"), "Nonsense", false),
        ] {
            let source = HostPathVolumeSource { path: path.clone(), type_: Some(kind.to_owned()) };
            assert_eq!(prepare(&source).is_ok(), is_fine, "{path} {kind}");
        }
    }
}
