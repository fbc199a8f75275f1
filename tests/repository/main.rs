//! Checks of the repository itself: crate and module dependencies, field names, Corten's own keys and the manual.

mod dependencies;
mod field_names;
mod imports;
mod manual;
mod own_keys;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// The contents of the files below a folder that have an extension, by their path in the repository.
fn files(folder: &str, extension: &str) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(root().join(folder)).expect(folder) {
        let entry = entry.expect("a directory entry");
        let path = format!("{folder}/{}", entry.file_name().display());
        if entry.file_name() == "node_modules" {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(files(&path, extension));
        } else if entry.path().extension().is_some_and(|own| own == extension) {
            found.insert(path, std::fs::read_to_string(entry.path()).expect("a text file"));
        }
    }
    found
}
