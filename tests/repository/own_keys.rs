//! Every `corten.dev/` key of an API object has a row in the table of its writers, and in the manual.

use std::collections::BTreeSet;

use crate::{files, root};

const TABLE: &str = "crates/apiserver/src/admission/reserved/table.rs";
const DOMAIN: &str = "corten.dev/";
/// These crates label containerd's objects, or belong to the tests.
const OTHER_CRATES: [&str; 2] = ["crates/container-runtime/", "crates/invariants/"];
/// Names that are no key of an API object.
const OTHER_NAMES: [&str; 9] = [
    "corten.dev/api-servers",
    "corten.dev/bridge-port",
    "corten.dev/imported-uid",
    "corten.dev/local-path",
    "corten.dev/mac-address",
    "corten.dev/previousAddresses",
    "invariants.corten.dev/only-garbage-collected",
    "invariants.corten.dev/skip",
    "kubeadm.corten.dev/v1",
];

fn keys(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"./-".contains(letter));
    words.map(|word| word.trim_end_matches('.')).filter(|word| word.contains(DOMAIN) && !word.ends_with('/'))
}

#[test]
fn every_key_has_its_writers() {
    let sources = files("crates", "rs");
    let manual = std::fs::read_to_string(root().join("docs/security.md")).expect("the manual");
    let (listed, documented) =
        (BTreeSet::from_iter(keys(&sources[TABLE])), BTreeSet::from_iter(keys(&manual)));
    assert_eq!(listed, documented, "{TABLE} and docs/security.md differ");
    let is_product =
        |path: &str| path.contains("/src/") && !OTHER_CRATES.iter().any(|other| path.starts_with(other));
    for (path, text) in sources.iter().filter(|(path, _)| is_product(path)) {
        for key in keys(text) {
            assert!(listed.contains(key) || OTHER_NAMES.contains(&key), "{path}: add {key} to {TABLE}");
        }
    }
}
