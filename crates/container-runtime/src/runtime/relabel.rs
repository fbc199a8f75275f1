//! SELinux relabelling of a Pod's volumes and of the kubelet's plugin directories.

use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

use crate::fs::tree;

/// The attribute that holds a file's label.
const LABEL: &str = "security.selinux";
/// The label without categories, which every container may use.
const SHARED: &str = "system_u:object_r:container_file_t:s0";

/// Creates a directory in which confined containers may create files. Existing files keep their labels.
///
/// # Errors
/// When the directory cannot be created, or the kernel refuses the label.
pub fn share_directory(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)?;
    setxattr(path, LABEL, SHARED.as_bytes(), XattrFlags::empty()).map_err(io::Error::from)
}

/// Whether a file has a label; the kernel ends labels with a zero.
fn has(path: &str, label: &str) -> bool {
    let mut found = vec![0; label.len() + 2];
    let length = getxattr(path, LABEL, &mut found).unwrap_or_default();
    found[..length].strip_suffix(b"\0").unwrap_or(&found[..length]) == label.as_bytes()
}

/// Gives a file, or a directory and all in it, a label. Done already is fine: the top has it
/// only when all have.
///
/// # Errors
/// When the kernel refuses the label. A file system without labels is none.
pub(super) fn relabel(path: &Path, label: &str) -> io::Result<()> {
    if has(&path.display().to_string(), label) {
        return Ok(());
    }
    tree::each(path, |file, _| {
        match setxattr(tree::itself(file), LABEL, label.as_bytes(), XattrFlags::empty()) {
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::ROFS) => Ok(()),
            Err(errno) => Err(io::Error::other(format!("label {} {label:?}: {errno}", path.display()))),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn a_shared_directory_is_labelled_without_its_files() {
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("staged");
        std::fs::write(&file, "").expect("write");
        share_directory(dir.path()).expect("labelled (needs root)");
        assert!(has(&dir.path().display().to_string(), SHARED));
        assert!(!has(&file.display().to_string(), SHARED));
    }

    #[test]
    #[ignore = "needs root"]
    fn all_files_of_a_volume_and_no_others() {
        let dir = tempfile::tempdir().expect("temp dir");
        let (outside, volume) = (dir.path().join("outside"), dir.path().join("volume"));
        std::fs::create_dir_all(volume.join("a")).expect("mkdir");
        for file in [&outside, &volume.join("a/own")] {
            std::fs::write(file, "").expect("write");
        }
        std::os::unix::fs::symlink(&outside, volume.join("out")).expect("link");
        let label = "system_u:object_r:container_file_t:s0:c1,c2";
        let is = |path: &Path| has(&path.display().to_string(), label);
        relabel(&volume, label).expect("labelled (needs root)");
        assert!(is(&volume) && is(&volume.join("a/own")) && !is(&outside));
        std::fs::write(volume.join("later"), "").expect("write");
        relabel(&volume, label).expect("labelled already");
        assert!(!is(&volume.join("later")), "what is done is not done again");
        relabel(&volume.join("later"), label).expect("a single file");
        assert!(is(&volume.join("later")));
    }
}
