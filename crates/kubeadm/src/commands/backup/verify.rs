//! Reads a backup back after it was written.

use std::fs::File;
use std::io::{self, BufReader, Seek as _, Write};

use anyhow::{Context as _, ensure};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use sha2::{Digest as _, Sha256};

use super::archive::{self, Passphrase};

const DIGEST: usize = 32;

/// Syncs a backup, decrypts it, and compares the store's snapshot with the SHA-256 that the store computed.
pub(super) fn verify(mut file: &File, passphrase: Option<&Passphrase>) -> anyhow::Result<()> {
    file.sync_all().context("cannot write the backup")?;
    // Reads then come from the disk. Where the advice fails, they come from the page cache.
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    file.rewind()?;
    let mut checksum = Checksum::default();
    if let Some(passphrase) = passphrase {
        archive::decrypt(BufReader::new(file), passphrase, &mut checksum)?;
    } else {
        io::copy(&mut file, &mut checksum)?;
    }
    ensure!(checksum.digest.finalize()[..] == checksum.tail[..], "the backup does not match its checksum");
    Ok(())
}

/// The SHA-256 of a whole file.
pub(super) fn digest(mut file: &File) -> io::Result<Vec<u8>> {
    file.rewind()?;
    let mut checksum = Checksum::default();
    io::copy(&mut file, &mut checksum)?;
    Ok(checksum.digest.chain_update(&checksum.tail).finalize().to_vec())
}

/// Hashes all but the last bytes of a stream.
#[derive(Default)]
struct Checksum {
    digest: Sha256,
    tail: Vec<u8>,
}

impl Write for Checksum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.tail.extend_from_slice(bytes);
        let length = self.tail.len().saturating_sub(DIGEST);
        self.digest.update(&self.tail[..length]);
        self.tail.drain(..length);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_snapshot_fails_even_inside_an_intact_archive() {
        let content = vec![7; 100_000];
        let whole = [&content[..], &Sha256::digest(&content)[..]].concat();
        let passphrase = Passphrase::parse(b"correct horse".to_vec()).unwrap();
        for (snapshot, is_whole) in [(&whole[..], true), (&whole[1..], false)] {
            let (mut plain, encrypted) = (tempfile::tempfile().unwrap(), tempfile::tempfile().unwrap());
            plain.write_all(snapshot).unwrap();
            let mut writer = archive::Writer::new(&encrypted, &passphrase, b"{}").unwrap();
            writer.write(snapshot).unwrap();
            writer.finish().unwrap();
            assert_eq!(verify(&plain, None).is_ok(), is_whole);
            assert_eq!(verify(&encrypted, Some(&passphrase)).is_ok(), is_whole);
            assert_eq!(digest(&plain).unwrap(), Sha256::digest(snapshot).to_vec());
        }
        assert!(verify(&tempfile::tempfile().unwrap(), None).is_err());
    }
}
