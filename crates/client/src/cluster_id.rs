//! The ID of the cluster to which a node belongs.
//!
//! The kubelet records the ID of its first cluster in a file beside the [list of API servers](crate::failover).
//! Every client with that list sends the ID in [`HEADER`], and an API server of another cluster refuses it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use http::HeaderValue;

/// In a request, the client's cluster. In the response to `/version`, the server's.
pub const HEADER: &str = "corten-cluster-id";
/// The name of the file with the ID.
pub const FILE: &str = "cluster-id";
/// The name of the file with which a daemon marks its directory as a copy of another host's.
pub const DUPLICATE_FILE: &str = "duplicate-of";

/// The file that belongs to a list of API servers.
#[must_use]
pub fn beside(servers_file: &Path) -> PathBuf {
    servers_file.with_file_name(FILE)
}

/// The recorded ID. A process that may not read the file is no daemon of that node, and has none.
///
/// # Errors
/// The file cannot be read, or holds no ID.
pub fn read(file: &Path) -> io::Result<Option<HeaderValue>> {
    let failed = |error: &dyn std::fmt::Display| io::Error::other(format!("{}: {error}", file.display()));
    match std::fs::read(file) {
        Ok(bytes) => HeaderValue::from_bytes(bytes.trim_ascii()).map(Some).map_err(|error| failed(&error)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => Ok(None),
        Err(error) => Err(failed(&error)),
    }
}
