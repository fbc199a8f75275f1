//! Which entries of the store's and the kubelet's directories are Corten's own.
//!
//! Either may be the mount point of a large disk, where operators also put backups and volumes.

use std::path::Path;

/// Without the extensions that they have while they are replaced.
const STORE: [&str; 17] = [
    "state",
    "raft",
    "history",
    "index",
    "lock",
    "identity",
    "membership.json",
    "duplicate-of",
    "diverged",
    "rival",
    "recover",
    "recovering",
    "restored",
    "restoring",
    "restore-copy",
    "restore-new",
    "restore-old",
];
const TEMPORARY_EXTENSIONS: [&str; 3] = [".new", ".replaced", ".partial"];
/// Each is followed by a number of 16 digits.
const SNAPSHOTS: [&str; 3] = ["snapshot-", "incoming-", "outgoing-"];
const KUBELET_DIRECTORIES: [&str; 7] =
    ["pods", "pki", "plugins", "plugins_registry", "device-plugins", "pod-resources", "restic-cache"];
const KUBELET_FILES: [&str; 6] = [
    "api-servers",
    "checkpoint.json",
    "cluster-id",
    "cpu_manager_state",
    "duplicate-of",
    "volume-trash.json",
];

/// Whether an entry of a data directory belongs to its store. A store that a restore has replaced does not.
pub(crate) fn is_of_store(path: &Path) -> bool {
    let name = final_name(path);
    let number = SNAPSHOTS.iter().find_map(|start| name.strip_prefix(start));
    STORE.contains(&name)
        || number.is_some_and(|text| text.len() == 16 && u64::from_str_radix(text, 16).is_ok())
}

/// Whether an entry of the kubelet's directory is the kubelet's.
pub(crate) fn is_of_kubelet(path: &Path) -> bool {
    if path.is_dir() {
        KUBELET_DIRECTORIES.contains(&name(path))
    } else {
        KUBELET_FILES.contains(&final_name(path))
    }
}

fn final_name(path: &Path) -> &str {
    let name = name(path);
    TEMPORARY_EXTENSIONS.iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name)
}

fn name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_only_begins_like_the_stores_is_not_its_own() {
        for name in ["state", "state.replaced", "membership.json.partial", "snapshot-00000000000000a1"] {
            assert!(is_of_store(Path::new(name)), "{name}");
        }
        for name in ["backups", "history-2026", "state.bak", "recovery", "snapshot-20261230", "before-1"] {
            assert!(!is_of_store(Path::new(name)), "{name}");
        }
    }
}
