//! The manifest of an unencrypted backup.
//!
//! The store's backup is a snapshot, padding, the snapshot's length and a SHA-256. Its readers skip the
//! padding, so the manifest goes there, followed by its length and a tag.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;

use sha2::{Digest as _, Sha256};

const TAG: &[u8; 8] = b"CORTNMF1";
const BLOCK: usize = 512;
/// The snapshot's length and the SHA-256.
const FOOTER: u64 = 40;
const LARGEST: u64 = 4 << 20;

/// Adds a manifest to a complete backup.
pub(super) fn append(mut file: &File, manifest: &[u8]) -> io::Result<()> {
    let at = file.metadata()?.len().checked_sub(FOOTER).ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut footer = [0; FOOTER as usize];
    file.read_exact_at(&mut footer, at)?;
    let (snapshot_length, stored_digest) = footer.split_at(8);

    file.rewind()?;
    let (mut digest, mut content, mut buffer) = (Sha256::new(), file.take(at), vec![0; 1 << 16]);
    while let length @ 1.. = content.read(&mut buffer)? {
        digest.update(&buffer[..length]);
    }
    // A new checksum must not vouch for a backup that arrived damaged.
    if digest.clone().chain_update(snapshot_length).finalize()[..] != *stored_digest {
        return Err(io::Error::other("the backup does not match its checksum"));
    }
    let entry = [manifest, &(manifest.len() as u64).to_le_bytes(), TAG].concat();
    let padding = vec![0; entry.len().next_multiple_of(BLOCK) - entry.len()];
    let tail = [&padding[..], &entry, snapshot_length].concat();
    file.write_all_at(&[&tail[..], &digest.chain_update(&tail).finalize()[..]].concat(), at)
}

/// The manifest, if the backup has one.
pub(super) fn read(file: &File) -> io::Result<Option<Vec<u8>>> {
    let Some(at) = file.metadata()?.len().checked_sub(FOOTER + 16) else { return Ok(None) };
    let (mut length, mut tag) = ([0; 8], [0; 8]);
    file.read_exact_at(&mut length, at)?;
    file.read_exact_at(&mut tag, at + 8)?;
    let length = u64::from_le_bytes(length);
    if tag != *TAG || length > at.min(LARGEST) {
        return Ok(None);
    }
    let mut manifest = vec![0; length as usize];
    file.read_exact_at(&mut manifest, at - length).map(|()| Some(manifest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_with_a_manifest_is_still_a_backup() {
        let content = [&[7; 100][..], &[0; 404], &100_u64.to_le_bytes()].concat();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [&content[..], &Sha256::digest(&content)[..]].concat()).unwrap();
        assert_eq!(read(file.as_file()).unwrap(), None);
        append(file.as_file(), b"manifest").unwrap();
        assert_eq!(read(file.as_file()).unwrap().unwrap(), b"manifest");
        let whole = std::fs::read(&file).unwrap();
        let (body, digest) = whole.split_at(2 * BLOCK);
        assert!(body.starts_with(&content[..100]) && body.ends_with(&100_u64.to_le_bytes()));
        assert_eq!(digest, &Sha256::digest(body)[..]);
    }
}
