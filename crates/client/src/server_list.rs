//! The file that lists a cluster's API servers for failover.

use std::path::{Path, PathBuf};

use http::Uri;
use serde_json::Value;

/// The name of the kubeconfig's extension.
pub const EXTENSION: &str = "corten.dev/api-servers";

/// The file that a cluster's extensions name.
pub(crate) fn file(extensions: Option<&Value>) -> Option<PathBuf> {
    let extensions = extensions?.as_array()?.iter();
    let ours = extensions.filter(|entry| entry["name"] == EXTENSION);
    ours.filter_map(|entry| entry["extension"]["file"].as_str()).map(PathBuf::from).next()
}

/// The servers in the file. The current ones come first, shuffled so that clients do not all fail over to
/// the same one.
pub(crate) fn read(file: &Path) -> Vec<Uri> {
    // A cluster with one server may have no such file.
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let parse =
        |lines: &str| -> Vec<Uri> { lines.lines().filter_map(|line| line.trim().parse().ok()).collect() };
    let (current, former) = text.split_once("\n\n").unwrap_or((text.as_str(), ""));
    let mut servers = parse(current);
    servers.sort_by_cached_key(|_| rand::random::<u32>());
    servers.extend(parse(former));
    servers
}
